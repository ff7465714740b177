//! Reverts keys or deletes a prefix, after a preview.
//!
//! Only [`Bulk::confirm`] starts a write, and no write replaces a change that the preview has not
//! seen.

use super::client::{self, Client, Task};
use super::past;
use super::value::{Value, diff};
use raft_kv_core::client::revert::{Difference, Revert, Summary};
use raft_kv_core::config::Limits;
use raft_kv_core::error::Error;
use raft_kv_core::id::Revision;
use raft_kv_core::request::{Consistency, Reply, Request, Status};
use raft_kv_core::store::command::Read;
use raft_kv_core::store::range::{KeyRange, Range, RangeResult};
use raft_kv_core::store::txn::{Compare, Delete, Op, Relation, Target, Txn, TxnResult};

/// How many keys a preview lists.
pub(super) const PREVIEW_KEYS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Put the state of this revision back.
    Revert(Revision),
    Delete,
}

pub(super) enum Preview {
    Revert {
        revert: Revert,
        summary: Summary,
        /// How the value changes, if there is only one key.
        diff: Option<diff::Rows>,
    },
    /// The first keys, and the number of all.
    Delete(RangeResult),
    /// Too much has changed for the page to compare.
    TooLarge,
}

pub(super) struct Bulk {
    pub keys: KeyRange,
    pub goal: Goal,
    pub preview: Option<Preview>,
    /// Why the preview or the writes have stopped. Only a new preview continues.
    pub error: Option<Error>,
    pub is_confirmed: bool,
    loading: Option<Task<Preview>>,
    writing: Option<Task<Reply>>,
}

impl Bulk {
    /// Starts to load the preview.
    pub(super) fn new(client: &Client, keys: KeyRange, goal: Goal) -> Self {
        let loading: Task<_> = match goal {
            Goal::Revert(to) => Box::pin(preview_revert(client.clone(), keys.clone(), to)),
            Goal::Delete => Box::pin(preview_delete(client.clone(), keys.clone())),
        };
        let (loading, writing) = (Some(loading), None);
        Self { keys, goal, preview: None, error: None, is_confirmed: false, loading, writing }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Stops the writes, and returns whether there were any. They must not resume unasked.
    pub(super) fn interrupt(&mut self) -> bool {
        let was_writing = self.writing.take().is_some();
        if was_writing {
            self.error = Some(Error::OutcomeUnknown);
        }
        was_writing
    }

    /// Whether a complete preview has something to write.
    pub(super) fn can_confirm(&self) -> bool {
        !self.is_confirmed
            && match &self.preview {
                Some(Preview::Revert { revert, .. }) => !revert.pending().is_empty(),
                Some(Preview::Delete(listed)) => listed.count > 0,
                Some(Preview::TooLarge) | None => false,
            }
    }

    pub(super) fn confirm(&mut self, client: &Client) {
        let can_confirm = self.can_confirm() && client.is_open();
        let request = match self.preview.as_mut().filter(|_| can_confirm) {
            Some(Preview::Revert { revert, .. }) => {
                revert.confirm();
                revert.next_request()
            }
            Some(Preview::Delete(listed)) => Some(delete(&self.keys, listed.revision).into()),
            _ => return,
        };
        self.is_confirmed = true;
        self.send(client, request);
    }

    /// Returns the revision of the last write, once all have succeeded.
    pub(super) fn poll(&mut self, client: &Client) -> Option<Option<Revision>> {
        match client::poll(&mut self.loading) {
            Some(Ok(preview)) => self.preview = Some(preview),
            Some(Err(error)) => self.error = Some(error),
            None => {}
        }
        let response = client::poll(&mut self.writing)?;
        // Going on without that lease's keys would write something other than the preview.
        let result = if response == Err(Error::LeaseNotFound) {
            Err(Error::LeaseNotFound)
        } else if let Some(Preview::Revert { revert, .. }) = &mut self.preview {
            revert
                .on_response(response)
                .map(|()| (revert.next_request(), revert.progress().revision))
        } else {
            response.and_then(TxnResult::try_from).and_then(|result| {
                let deleted = result.succeeded.then_some((None, Some(result.revision)));
                deleted.ok_or(Error::ConditionFailed { revision: None })
            })
        };
        match result {
            Ok((None, revision)) => return Some(revision),
            Ok((request, _)) => self.send(client, request),
            Err(error) => self.error = Some(error),
        }
        None
    }

    fn send(&mut self, client: &Client, request: Option<Request>) {
        self.writing = request.map(|request| Box::pin(client.call(request)) as Task<_>);
    }
}

/// Previews are linearizable, because a node that lags would leave keys out.
async fn preview_revert(client: Client, keys: KeyRange, to: Revision) -> Result<Preview, Error> {
    let comparison = past::compare(client.clone(), keys, to, Consistency::Linearizable).await?;
    let Some(differences) = comparison.differences else { return Ok(Preview::TooLarge) };
    let limits = Status::try_from(client.call(Request::Status).await?)?.txn_limits;
    let mut revert = Revert::new(differences, limits);
    while let Some(request) = revert.next_request() {
        revert.on_response(client.call(request).await)?;
    }
    let diff = match revert.pending() {
        [Difference { old: Some(old), new: Some(new), .. }] => {
            Some(diff::rows(Value::of(new), Value::of(old), None))
        }
        _ => None,
    };
    Ok(Preview::Revert { summary: revert.summary(), revert, diff })
}

async fn preview_delete(client: Client, keys: KeyRange) -> Result<Preview, Error> {
    let page = Range::page(keys, PREVIEW_KEYS_MAX as u64, &Limits::default());
    let read = Read::Range(Range { keys_only: true, skip_count: false, ..page });
    client.call(read.into()).await?.try_into().map(Preview::Delete)
}

/// Deletes `keys` in one revision, unless one of them was written after `seen`.
fn delete(keys: &KeyRange, seen: Revision) -> Txn {
    let target = Target::ModRevision(seen.next().0.cast_signed());
    let compare = vec![Compare { keys: keys.clone(), relation: Relation::Less, target }];
    Txn { compare, ..Op::Delete(Delete { keys: keys.clone(), previous: false }).into() }
}
