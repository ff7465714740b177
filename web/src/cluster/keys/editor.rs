//! Creates, edits or deletes a key, on condition that it is still as the user saw it.

use super::client::{self, Client, Task, unexpected_reply};
use raft_kv_admin::escape;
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

/// The fields of the form. The DOM owns them while the user types, so no update can replace them.
pub(super) struct Draft {
    pub key: String,
    pub value: String,
    pub is_hex: bool,
}

impl Draft {
    /// Uses hex for a value that a text area would alter or show misleadingly.
    fn new(key: &[u8], value: &[u8]) -> Self {
        let text = escape::editable_text(value);
        let value = text.map_or_else(|| escape::hex(value), str::to_owned);
        Self { key: escape::key(key), value, is_hex: text.is_none() }
    }

    fn value_bytes(&self) -> Result<Vec<u8>, &'static str> {
        if !self.is_hex {
            return Ok(self.value.clone().into_bytes());
        }
        escape::parse_hex(&self.value).ok_or("Invalid hex. Write two digits for each byte.")
    }

    /// Converts the value from text to hex or back. A failure leaves it unchanged.
    pub(super) fn toggle_hex(&mut self) -> Result<(), &'static str> {
        let bytes = self.value_bytes()?;
        self.value = if self.is_hex {
            let text = escape::editable_text(&bytes);
            text.ok_or("This value has binary or invisible characters. Edit it as hex.")?.to_owned()
        } else {
            escape::hex(&bytes)
        };
        self.is_hex = !self.is_hex;
        Ok(())
    }
}

/// Why the last attempt did not succeed.
pub(super) enum Failure {
    /// The key has this other version now, or none.
    Conflict(Option<Item>),
    OutcomeUnknown,
    /// The draft would replace JSON with something else. Saving it again confirms that.
    InvalidJson(String),
    /// Nothing was written, for the reason in this sentence.
    Rejected(String),
}

enum Outcome {
    Written(Revision),
    Conflict(Option<Item>),
}

pub(super) struct Editor {
    pub operation: Operation,
    pub key: Bytes,
    /// The key must still have this revision, or not exist if it is `None`. Only the user moves it.
    pub base: Option<Revision>,
    pub failure: Option<Failure>,
    /// Whether an attempt had an unknown outcome, and so may itself be the cause of a conflict.
    pub may_have_written: bool,
    /// The form's first content, until the controller takes it.
    pub initial_draft: Option<Draft>,
    /// Whether the value that is edited is a JSON object or array.
    is_json: bool,
    /// The last value about which the user was warned.
    warned_value: Option<Bytes>,
    task: Option<Task<Outcome>>,
}

impl Editor {
    /// `base` is the version that the user sees. For a new key, `key` is only a suggestion.
    pub(super) fn new(operation: Operation, key: Bytes, base: Option<&Item>) -> Self {
        let edited = base.filter(|_| operation == Operation::Edit);
        let value = edited.and_then(|item| item.value.as_deref()).unwrap_or_default();
        Self {
            operation,
            initial_draft: Some(Draft::new(&key, value)),
            key,
            base: base.map(|item| item.mod_revision),
            failure: None,
            may_have_written: false,
            is_json: serde_json::from_slice(value)
                .is_ok_and(|it: Json| it.is_object() || it.is_array()),
            warned_value: None,
            task: None,
        }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.task.is_some()
    }

    /// Makes the version that a conflict has shown the base of the next attempt.
    pub(super) fn rebase(&mut self) {
        if let Some(Failure::Conflict(current)) = self.failure.take() {
            self.base = current.map(|item| item.mod_revision);
            self.may_have_written = false;
        }
    }

    pub(super) fn submit(&mut self, client: &Client, draft: &Draft) {
        if !self.is_writing() {
            self.failure = self.check_json(draft).map(Failure::InvalidJson);
            if self.failure.is_none() {
                self.failure = self.start(client, draft).err().map(Failure::Rejected);
            }
        }
    }

    /// Returns the syntax error in a draft that replaces JSON, once for each value.
    fn check_json(&mut self, draft: &Draft) -> Option<String> {
        let value = Bytes::from(draft.value_bytes().ok().filter(|_| self.is_json)?);
        let error = serde_json::from_slice::<Json>(&value).err()?;
        (self.warned_value.replace(value.clone()) != Some(value)).then(|| error.to_string())
    }

    fn start(&mut self, client: &Client, draft: &Draft) -> Result<(), String> {
        if !client.is_open() {
            return Err("Not connected, so this attempt was not sent. Retry in a moment.".into());
        }
        if self.operation == Operation::Create {
            self.key = escape::parse_key(&draft.key)?.into();
        }
        let condition = self.base.map_or(Condition::Absent, Condition::Revision);
        let txn = if self.operation == Operation::Delete {
            condition.delete(self.key.clone())
        } else {
            // A plain put would detach the key from its lease, so that it would never expire.
            let put = Put::new(self.key.clone(), draft.value_bytes()?.into());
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
            Ok(Outcome::Conflict(current)) => Failure::Conflict(current),
            Err(Error::OutcomeUnknown) => {
                self.may_have_written = true;
                Failure::OutcomeUnknown
            }
            Err(error) => Failure::Rejected(client::describe(&error)),
        });
        None
    }
}

async fn execute(client: Client, key: Bytes, request: Request) -> Result<Outcome, Error> {
    match client.call(request).await? {
        Reply::Txn(result) if result.succeeded => Ok(Outcome::Written(result.revision)),
        Reply::Txn(_) => client.get(key).await.map(Outcome::Conflict),
        _ => Err(unexpected_reply()),
    }
}
