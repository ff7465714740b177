//! Work that is too large for the node's main loop, where it would delay heartbeats.
//!
//! Every read and every command is first tried against a small [`Budget`]. If that does not
//! suffice, it becomes a [`Job`] with its own clone of the store, which the driver runs on another
//! thread. While a command is applied that way, reads see the state before it and later entries
//! wait.

use crate::config::Limits;
use crate::error::Error;
use crate::id::{EntryId, Index, Ticket};
use crate::request::Reply;
use crate::store::auth::Caller;
use crate::store::command::{Command, Outcome, Read};
use crate::store::txn::{Receipt, Shape, Txn, TxnOutcome};
use crate::store::undo::{UndoDirectory, UndoHistory, UndoSource};
use crate::store::{Budget, ReadError, Store};
use crate::time::ClusterTime;

/// A phase of `effects` stops after this many times [`Limits::inline_work_max`].
const WORK_FACTOR: usize = 8;

/// The units of work that the main loop has done in one phase of `effects`.
#[derive(Clone, Debug, Default)]
pub(super) struct Work(pub(super) usize);

impl Work {
    pub(super) fn is_exhausted(&self, limits: &Limits) -> bool {
        self.0 > limits.inline_work_max.saturating_mul(WORK_FACTOR)
    }

    /// Runs `task` with the budget of the main loop, and counts what it used.
    pub(super) fn run<T>(&mut self, limits: &Limits, task: impl FnOnce(&mut Budget) -> T) -> T {
        let mut budget = Budget::new(limits.inline_work_max);
        let result = task(&mut budget);
        self.0 += budget.spent();
        result
    }
}

/// A computation for the driver to [run](Job::run) off the main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job(Box<(Store, Task)>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
enum Task {
    Apply {
        id: EntryId,
        time: ClusterTime,
        command: Command,
    },
    Query {
        ticket: Ticket,
        query: Query,
        undo: Option<UndoHistory>,
        limits: Limits,
        items_max: usize,
    },
    Hash {
        round: u64,
    },
}

/// The result of a [`Job`], for [`Input::JobDone`](super::Input::JobDone).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult(pub(super) Box<Done>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
pub(super) enum Done {
    Applied { id: EntryId, command: Command, result: Executed, store: Store },
    Answered { ticket: Ticket, result: Result<Built, ReadError>, work: usize },
    Hashed(u32),
}

/// The result of [`Store::apply`].
type Executed = (Index, Result<Outcome, Error>);

/// Produces the response to a client without changing the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Query {
    Read(Caller, Read),
    /// The result of a transaction that has been applied.
    TxnResult(Txn, TxnOutcome, Receipt),
}

/// The result of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Built {
    /// `None` if it has too many items, and was only measured.
    pub(super) reply: Option<Reply>,
    /// The memory that it needs.
    pub(super) bytes: usize,
    pub(super) items: usize,
}

impl Query {
    pub(super) fn shape(&self) -> Shape {
        match self {
            Self::Read(_, read) => read.shape(),
            Self::TxnResult(txn, ..) => txn.shape(),
        }
    }

    /// See [`Reply::omitted`].
    pub(super) fn omitted(&self, reason: Error) -> Error {
        if let Self::TxnResult(_, outcome, _) = self { outcome.omitted() } else { reason }
    }

    pub(super) fn is_of_write(&self) -> bool {
        !matches!(self, Self::Read(..))
    }

    /// Builds and measures the reply.
    pub(super) fn run(
        &self,
        store: &Store,
        undo: UndoSource<'_>,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<Built, ReadError> {
        let reply = self.evaluate(store, undo, limits, budget)?;
        let bytes = budget.shortfall().unwrap_or_else(|| reply.size().memory());
        Error::check_size(limits.reply_bytes_max, bytes).map_err(|reason| self.omitted(reason))?;
        let reply = budget.shortfall().is_none().then_some(reply);
        Ok(Built { reply, bytes, items: budget.items() })
    }

    fn evaluate(
        &self,
        store: &Store,
        undo: UndoSource<'_>,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<Reply, ReadError> {
        match self {
            Self::Read(caller, read) => {
                budget.spend(read.shape().elements)?;
                // Checking the list of leases takes as long as reading it.
                if matches!(read, Read::Leases) && store.auth().require_root(caller).is_err() {
                    budget.spend(store.lease_count())?;
                }
                store.authorize_read(caller, read).map_err(Error::from)?;
                store.read_with(undo, read, limits, budget)
            }
            Self::TxnResult(txn, outcome, receipt) => {
                let mut result = store.txn_result(txn, *outcome, budget)?;
                result.receipt = Some(*receipt);
                Ok(Reply::Txn(result))
            }
        }
    }
}

impl Job {
    pub(super) fn apply(store: Store, id: EntryId, time: ClusterTime, command: Command) -> Self {
        Self(Box::new((store, Task::Apply { id, time, command })))
    }

    /// The job only measures a result with more than `items_max` items.
    pub(super) fn query(
        store: Store,
        undo: Option<UndoHistory>,
        ticket: Ticket,
        query: Query,
        limits: Limits,
        items_max: usize,
    ) -> Self {
        Self(Box::new((store, Task::Query { ticket, query, undo, limits, items_max })))
    }

    pub(super) fn hash(store: Store, round: u64) -> Self {
        Self(Box::new((store, Task::Hash { round })))
    }

    /// Does the work. This may take seconds, and touches nothing outside the job but the node's
    /// undo files, which it reads from `directory`.
    pub fn run(self, directory: &dyn UndoDirectory) -> JobResult {
        let (mut store, task) = *self.0;
        JobResult(Box::new(match task {
            Task::Apply { id, time, command } => {
                let result = store.apply(id.index, time, &command);
                Done::Applied { id, command, result, store }
            }
            Task::Hash { round } => Done::Hashed(store.state_hash(round)),
            Task::Query { ticket, query, undo, limits, items_max } => {
                let undo = UndoSource { history: undo.as_ref(), directory: Some(directory) };
                let mut budget = Budget::new(usize::MAX);
                budget.limit_items(items_max);
                let result = query.run(&store, undo, &limits, &mut budget);
                Done::Answered { ticket, result, work: budget.spent() }
            }
        }))
    }
}
