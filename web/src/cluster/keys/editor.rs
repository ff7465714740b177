//! Creates, edits or deletes a key, on condition that it is still as the user saw it.

use super::client::{self, Client, Task, unexpected_reply};
use super::draft::Draft;
use raft_kv_admin::escape;
use raft_kv_admin::value::diff::{self, Mark};
use raft_kv_admin::value::{Format, Value};
use raft_kv_protocol::api::{Condition, Item, Put, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Reply, Request};
use serde_json::Value as Json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Create,
    Edit,
    Delete,
}

/// Why the last attempt did not succeed.
pub(super) enum Failure {
    /// The key has this other version now, or none.
    Conflict(Option<Item>),
    OutcomeUnknown,
    /// The draft is probably not what the user meant, for the reason in this sentence. Saving it
    /// again confirms it.
    Doubtful(String),
    /// Nothing was written, for the reason in this sentence.
    Rejected(String),
}

/// How the stored value differs from the one that a draft began with.
pub(super) struct Change {
    pub rows: diff::Rows,
    /// Editing a secret reveals only the version that the user has chosen.
    pub is_masked: bool,
    current: Item,
}

enum Outcome {
    Written(Revision),
    Conflict(Option<Item>),
}

pub(super) struct Editor {
    pub operation: Operation,
    pub key: Bytes,
    /// The key must still have this version, or not exist if it is `None`. Only the user moves it.
    pub base: Option<Item>,
    /// The controller copies the fields into this before each action.
    pub draft: Draft,
    pub failure: Option<Failure>,
    /// What the last conflict has found.
    pub their_change: Option<Change>,
    /// Whether an attempt had an unknown outcome, and so may itself be the cause of a conflict.
    pub may_have_written: bool,
    /// Whether the dialog was closed on this draft before.
    pub is_resumed: bool,
    /// The version that the draft began with. That of a new key has an empty value.
    origin: Item,
    /// The last key and value about which the user was warned.
    warned_about: Option<(String, String)>,
    task: Option<Task<Outcome>>,
}

impl Editor {
    /// `base` is the version that the user sees. For a new key, `key` is only a suggestion.
    pub(super) fn new(operation: Operation, key: Bytes, base: Option<Item>) -> Self {
        let origin = base.clone().unwrap_or_else(|| Item {
            key: key.clone(),
            value: Some(Bytes::new()),
            create_revision: Revision(0),
            mod_revision: Revision(0),
            version: 0,
            lease: None,
        });
        let value = origin.value.as_deref().filter(|_| operation == Operation::Edit);
        Self {
            operation,
            draft: Draft::new(&key, value.unwrap_or_default()),
            key,
            base,
            failure: None,
            their_change: None,
            may_have_written: false,
            is_resumed: false,
            origin,
            warned_about: None,
            task: None,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.task.is_some()
    }

    pub(super) fn base_revision(&self) -> Option<Revision> {
        self.base.as_ref().map(|item| item.mod_revision)
    }

    /// Whether both edit the same key, or both create one in the same folder.
    pub(super) fn has_subject_of(&self, other: &Self) -> bool {
        self.operation == other.operation && self.origin.key == other.origin.key
    }

    /// Whether the draft has anything that the user would have to type again.
    pub(super) fn has_work(&self) -> bool {
        self.operation != Operation::Delete
            && (self.draft.key != escape::key(&self.origin.key)
                || self.draft.value_bytes().ok().as_deref() != self.origin.value.as_deref())
    }

    /// Stops waiting for a write, and drops what was read after the draft began.
    pub(super) fn set_aside(&mut self) {
        self.may_have_written |= self.task.take().is_some();
        (self.failure, self.their_change, self.warned_about) = (None, None, None);
        // The change that a later base stands for is no longer shown, so it must conflict again.
        self.base = (self.operation != Operation::Create).then(|| self.origin.clone());
    }

    /// Makes the version that a conflict has shown the base of the next attempt.
    pub(super) fn rebase(&mut self) {
        if let Some(Failure::Conflict(current)) = self.failure.take() {
            (self.base, self.may_have_written) = (current, false);
        }
    }

    pub(super) fn submit(&mut self, client: &Client) {
        if self.is_writing() {
            return;
        }
        let fields = Some((self.draft.key.clone(), self.draft.value.clone()));
        self.failure = match self.doubt().filter(|_| self.warned_about != fields) {
            Some(reason) => {
                self.warned_about = fields;
                Some(Failure::Doubtful(reason))
            }
            None => self.start(client).err().map(Failure::Rejected),
        };
    }

    /// Why the draft looks like a mistake, if it does.
    fn doubt(&self) -> Option<String> {
        match self.operation {
            Operation::Create => {
                let key = escape::parse_key(&self.draft.key).ok()?;
                // The folder was suggested by the page, and exists as it is.
                let typed = key.strip_prefix(&self.origin.key[..]).unwrap_or(&key);
                let escapes = [
                    (b'\t', r"\t stands for a tab"),
                    (b'\n', r"\n stands for a line feed"),
                    (b'\r', r"\r stands for a carriage return"),
                ];
                let found = escapes.iter().filter(|(byte, _)| typed.contains(byte));
                let found = Vec::from_iter(found.map(|(_, meaning)| *meaning)).join(", and ");
                (!found.is_empty())
                    .then(|| format!(r"In this key, {found}. Write \\ for a backslash."))
            }
            Operation::Edit => {
                let stored: Json = serde_json::from_slice(self.origin.value.as_deref()?).ok()?;
                let error =
                    serde_json::from_slice::<Json>(&self.draft.value_bytes().ok()?).err()?;
                (stored.is_object() || stored.is_array())
                    .then(|| format!("The stored value is JSON, but this one is not: {error}."))
            }
            Operation::Delete => None,
        }
    }

    fn start(&mut self, client: &Client) -> Result<(), String> {
        if !client.is_open() {
            return Err("Not connected, so this attempt was not sent. Retry in a moment.".into());
        }
        if self.operation == Operation::Create {
            self.key = escape::parse_key(&self.draft.key)?.into();
            self.their_change = None;
        }
        let condition = self.base_revision().map_or(Condition::Absent, Condition::Revision);
        let txn = if self.operation == Operation::Delete {
            condition.delete(self.key.clone())
        } else {
            // A plain put would detach the key from its lease, so that it would never expire.
            let put = Put::new(self.key.clone(), self.draft.value_bytes()?.into());
            condition.put(Put { keep_lease: self.base.is_some(), ..put })
        };
        let write = Write::Txn(txn);
        let request = Request::Write { session: None, write, count_replicas: false };
        // A node closes the connection on an oversized frame, which would hide the outcome.
        request.validate(&Limits::default()).map_err(|error| client::describe(&error))?;
        self.task = Some(Box::pin(execute(client.clone(), self.key.clone(), request)));
        Ok(())
    }

    /// Returns the write's revision once it has succeeded.
    pub(super) fn poll(&mut self) -> Option<Revision> {
        self.failure = Some(match client::poll(&mut self.task)? {
            Ok(Outcome::Written(revision)) => return Some(revision),
            Ok(Outcome::Conflict(current)) => {
                self.their_change =
                    current.clone().map(|it| Change::between(&self.origin, it, false));
                Failure::Conflict(current)
            }
            Err(Error::OutcomeUnknown) => {
                self.may_have_written = true;
                Failure::OutcomeUnknown
            }
            Err(error) => Failure::Rejected(client::describe(&error)),
        });
        None
    }

    /// Removes the mask from the other client's change.
    pub(super) fn reveal(&mut self) {
        let change = self.their_change.take();
        self.their_change = change.map(|it| Change::between(&self.origin, it.current, true));
    }
}

impl Change {
    /// Compares in the most readable format that shows a difference.
    fn between(origin: &Item, current: Item, is_revealed: bool) -> Self {
        let [old, new] = [origin, &current].map(|item| Value::of(item).reveal_if(is_revealed));
        let mut rows = Vec::new();
        for format in [None, Some(Format::Text), Some(Format::Hex)] {
            rows = diff::rows(old, new, format);
            if rows.iter().any(|(mark, _)| *mark != Mark::Note) {
                break;
            }
        }
        Self { rows, is_masked: old.is_masked() || new.is_masked(), current }
    }
}

async fn execute(client: Client, key: Bytes, request: Request) -> Result<Outcome, Error> {
    match client.call(request).await? {
        Reply::Txn(result) if result.succeeded => Ok(Outcome::Written(result.revision)),
        Reply::Txn(_) => client.get(key).await.map(Outcome::Conflict),
        _ => Err(unexpected_reply()),
    }
}
