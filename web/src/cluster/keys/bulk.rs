//! Undoes changes, reverts keys or deletes a prefix, after a preview.
//!
//! Only [`Bulk::confirm`] starts a write, and no write replaces a change that the preview has not
//! seen.

use super::client::{self, Client, Task};
use super::plan::Plan;
use raft_kv_admin::plan::{Goal, Selection};
use raft_kv_protocol::api::{
    Compare, Delete, KeyRange, Op, Range, RangeResult, Read, Relation, Target, Txn, TxnResult,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Reply;

/// How many keys the preview of a delete lists.
const PREVIEW_KEYS_MAX: usize = 100;

/// What the user has asked for.
#[derive(Clone)]
pub(super) enum Order {
    Plan(Selection),
    Delete(KeyRange),
}

pub(super) enum Preview {
    Plan(Box<Plan>),
    /// The first keys, and the number of all.
    Delete(RangeResult),
    /// Too much has changed for the page to compare.
    TooLarge,
}

pub(super) struct Bulk {
    pub order: Order,
    pub preview: Option<Preview>,
    /// Why the preview or the writes have stopped.
    pub error: Option<Error>,
    pub is_confirmed: bool,
    loading: Option<Task<Preview>>,
    /// The request or the pause that is in progress. A pause has no reply.
    writing: Option<Task<Option<Reply>>>,
}

impl Order {
    pub(super) fn revert(keys: KeyRange, to: Revision) -> Self {
        Self::Plan(Selection::new(Goal::Revert(to), keys))
    }

    pub(super) fn keys(&self) -> &KeyRange {
        match self {
            Self::Plan(selection) => &selection.ranges[0],
            Self::Delete(keys) => keys,
        }
    }
}

impl Bulk {
    /// Starts to load the preview.
    pub(super) fn new(client: &Client, order: Order) -> Self {
        let loading: Task<_> = match order.clone() {
            Order::Plan(selection) => Box::pin(preview_plan(client.clone(), selection)),
            Order::Delete(keys) => Box::pin(preview_delete(client.clone(), keys)),
        };
        let (loading, writing) = (Some(loading), None);
        Self { order, preview: None, error: None, is_confirmed: false, loading, writing }
    }

    pub(super) fn plan(&self) -> Option<&Plan> {
        if let Some(Preview::Plan(plan)) = &self.preview { Some(plan) } else { None }
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether this is a plan whose writes have stopped halfway.
    pub(super) fn is_unfinished(&self) -> bool {
        self.plan().is_some() && self.error.is_some()
    }

    /// Stops the writes, and returns whether there were any. They must not resume unasked.
    pub(super) fn interrupt(&mut self) -> bool {
        let was_writing = self.writing.take().is_some();
        if was_writing {
            self.error = Some(Error::OutcomeUnknown);
            if let Some(Preview::Plan(plan)) = &mut self.preview {
                plan.abandon_request();
            }
        }
        was_writing
    }

    /// Whether a complete preview has something left to write.
    pub(super) fn can_confirm(&self) -> bool {
        match &self.preview {
            _ if self.is_confirmed => self.is_unfinished(),
            Some(Preview::Plan(plan)) => plan.preview.writes() > 0,
            Some(Preview::Delete(listed)) => listed.count > 0,
            Some(Preview::TooLarge) | None => false,
        }
    }

    pub(super) fn confirm(&mut self, client: &Client) {
        let can_confirm = self.can_confirm() && client.is_open();
        self.writing = match self.preview.as_mut().filter(|_| can_confirm) {
            Some(Preview::Plan(plan)) => Some(plan.next_task(client)),
            Some(Preview::Delete(listed)) => {
                let call = client.call(delete(self.order.keys(), listed.revision).into());
                Some(Box::pin(async move { call.await.map(Some) }))
            }
            _ => return,
        };
        (self.is_confirmed, self.error) = (true, None);
    }

    /// Returns the result as a sentence, once all is written and checked.
    pub(super) fn poll(&mut self, client: &Client) -> Option<String> {
        self.advance(client).map_err(|error| self.error = Some(error)).ok()?
    }

    fn advance(&mut self, client: &Client) -> Result<Option<String>, Error> {
        if let Some(preview) = client::poll(&mut self.loading) {
            self.preview = Some(preview?);
        }
        while let Some(result) = client::poll(&mut self.writing) {
            let Some(Preview::Plan(plan)) = &mut self.preview else {
                return result?.map(deletion_result).transpose();
            };
            if let Some(response) = result.transpose() {
                plan.on_response(response)?;
            }
            if plan.is_finished() {
                return Ok(Some(plan.result()));
            }
            self.writing = Some(plan.next_task(client));
        }
        Ok(None)
    }
}

fn deletion_result(reply: Reply) -> Result<String, Error> {
    let TxnResult { succeeded, revision, .. } = reply.try_into()?;
    let result = format!("Deleted at revision {revision}. The list of changes can undo it.");
    succeeded.then_some(result).ok_or(Error::ConditionFailed { revision: None })
}

async fn preview_plan(client: Client, selection: Selection) -> Result<Preview, Error> {
    let plan = Plan::load(&client, selection).await?;
    Ok(plan.map_or(Preview::TooLarge, |plan| Preview::Plan(Box::new(plan))))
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
