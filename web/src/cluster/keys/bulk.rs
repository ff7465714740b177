//! Undoes changes, reverts keys or deletes a prefix, after a preview.
//!
//! Only [`Bulk::confirm`] starts a write, and no write replaces a change that the preview has not
//! seen.

use super::client::{self, Client, Task};
use super::past;
use crate::cluster::model::format;
use raft_kv_core::api::{
    Compare, Delete, KeyRange, Op, Range, RangeResult, Read, Relation, Target, Txn, TxnResult,
};
use raft_kv_core::bytes::Bytes;
use raft_kv_core::client::plan::{self, Goal, Header, Selection, Step, Writer};
use raft_kv_core::config::Limits;
use raft_kv_core::error::Error;
use raft_kv_core::id::Revision;
use raft_kv_core::request::{Consistency, Reply, Request, Status};
use raft_kv_display::history::{Warnings, revisions};
use raft_kv_display::value::{Value, diff};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// How many keys the preview of a delete lists.
const PREVIEW_KEYS_MAX: usize = 100;

/// How many runs of revisions a result names.
const RUNS_MAX: usize = 8;

/// The page has no files, so it keeps a plan in memory, and leaves a larger one to `raft-cli`.
const PLAN_BYTES_MAX: usize = 256 << 20;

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

pub(super) struct Plan {
    header: Header,
    steps: Vec<Step>,
    pub preview: plan::Preview,
    pub warnings: Warnings,
    /// How the value changes, if there is only one key.
    pub diff: Option<diff::Rows>,
    /// The beginning of the value that each listed key gets back. Secrets are masked.
    restored_values: BTreeMap<Bytes, String>,
    pub writer: Writer,
    /// The keys that the writer has skipped.
    pub skipped: plan::Preview,
}

pub(super) struct Bulk {
    pub order: Order,
    pub preview: Option<Preview>,
    /// Why the preview or the writes have stopped.
    pub error: Option<Error>,
    pub is_confirmed: bool,
    loading: Option<Task<Preview>>,
    writing: Option<Task<Reply>>,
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

impl Plan {
    pub(super) fn restored_value(&self, key: &Bytes) -> Option<&String> {
        self.restored_values.get(key)
    }

    /// The file for `raft-cli undo --resume`.
    pub(super) fn file(&self) -> String {
        let lines = [json!(self.header)]
            .into_iter()
            .chain(self.steps.iter().map(|it| json!(it.clone().stripped())));
        let mut file = self.writer.progress().finished.line();
        file.extend(lines.map(|line| format!("{line}\n")));
        file
    }

    /// What has been written, as a sentence.
    pub(super) fn result(&self) -> String {
        let plan::Progress { keys, skipped, transactions, .. } = self.writer.progress();
        let at = match self.writer.revisions() {
            [] => String::new(),
            [(first, last)] if first == last => format!(" at revision {last}"),
            runs if runs.len() <= RUNS_MAX => format!(" at revisions {}", revisions(runs)),
            _ => format!(" in {transactions} transactions"),
        };
        let done = format::count(keys as usize, "key") + &at;
        match self.preview.steps() - self.preview.writes() + skipped {
            0 => format!("Put back {done}."),
            skipped => format!("Put back {done}, and skipped {skipped}."),
        }
    }

    /// Sends the next request, if there is one.
    fn send(&mut self, client: &Client) -> Option<Task<Reply>> {
        let request = self.writer.next_request(|index| self.steps.get(index as usize).cloned())?;
        let (client, header) = (client.clone(), self.header.clone());
        let status = client.call(Request::Status);
        Some(Box::pin(async move {
            header.check(&status.await?.try_into()?)?;
            client.call(request).await
        }))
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
            Some(Preview::Plan(plan)) => plan.send(client),
            Some(Preview::Delete(it)) => {
                Some(Box::pin(client.call(delete(self.order.keys(), it.revision).into())))
            }
            _ => return,
        };
        (self.is_confirmed, self.error) = (true, None);
    }

    /// Returns the result as a sentence, once the last write has succeeded.
    pub(super) fn poll(&mut self, client: &Client) -> Option<String> {
        self.advance(client).map_err(|error| self.error = Some(error)).ok()?
    }

    fn advance(&mut self, client: &Client) -> Result<Option<String>, Error> {
        if let Some(preview) = client::poll(&mut self.loading) {
            self.preview = Some(preview?);
        }
        let Some(response) = client::poll(&mut self.writing) else { return Ok(None) };
        let Some(Preview::Plan(plan)) = &mut self.preview else {
            let TxnResult { succeeded, revision, .. } = response?.try_into()?;
            let result =
                format!("Deleted at revision {revision}. The list of changes can undo it.");
            return succeeded
                .then_some(Some(result))
                .ok_or(Error::ConditionFailed { revision: None });
        };
        plan.writer.on_response(response)?.iter().for_each(|step| plan.skipped.add(step));
        self.writing = plan.send(client);
        Ok(self.writing.is_none().then(|| plan.result()))
    }
}

/// Previews are linearizable, because a node that lags would leave keys out.
async fn preview_plan(client: Client, selection: Selection) -> Result<Preview, Error> {
    let status = Status::try_from(client.call(Request::Status).await?)?;
    let (limits, cluster) = (status.txn_limits, status.configuration.cluster_incarnation);
    let title = selection.goal.to_string();
    let found = past::plan(&client, selection, limits, Consistency::Linearizable, PLAN_BYTES_MAX);
    let Some(steps) = found.await?.differences else { return Ok(Preview::TooLarge) };
    let mut preview = plan::Preview::new(limits);
    steps.iter().for_each(|step| preview.add(step));
    let mut warnings = Warnings::default();
    steps.iter().for_each(|step| warnings.add(step));
    let diff = match &steps[..] {
        [Step { old: Some(old), new: Some(new), .. }] => {
            Some(diff::rows(Value::of(new), Value::of(old), None))
        }
        _ => None,
    };
    let listed =
        BTreeSet::from_iter(preview.groups().flat_map(|(.., rows)| rows).map(|row| &row.key));
    let restored_values = (steps.iter().filter(|step| listed.contains(&step.key)))
        .filter_map(|step| Some((step.key.clone(), Value::of(step.old.as_ref()?).preview())))
        .collect();
    Ok(Preview::Plan(Box::new(Plan {
        restored_values,
        header: Header { format: Header::FORMAT, cluster, title, steps: steps.len() as u64 },
        warnings,
        writer: Writer::new(limits, Default::default()),
        skipped: plan::Preview::default(),
        steps,
        preview,
        diff,
    })))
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
