//! Work that is too large for the node's main loop, where it would delay heartbeats.
//!
//! Every read and every command is first tried against a small [`Budget`]. If that does not
//! suffice, it becomes a [`Job`] with its own clone of the store, which the driver runs on another
//! thread. While a command is applied that way, reads see the state before it and later entries
//! wait.

use crate::config::Limits;
use crate::error::Error;
use crate::id::{EntryId, Index, Ticket};
use crate::request::{Reply, ReplySize};
use crate::store::auth::Caller;
use crate::store::command::{Command, Outcome, Read};
use crate::store::txn::{Receipt, Txn, TxnOutcome};
use crate::store::{Budget, ReadError, Store};
use crate::time::ClusterTime;

/// A computation for the driver to [run](Job::run) off the main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job(Box<(Store, Task)>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
enum Task {
    Apply { id: EntryId, time: ClusterTime, command: Command },
    Query { ticket: Ticket, query: Query, limits: Limits, bytes_max: usize },
    Hash,
}

/// The result of a [`Job`], for [`Input::JobDone`](super::Input::JobDone).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult(pub(super) Box<Done>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
pub(super) enum Done {
    Applied { id: EntryId, command: Command, result: Executed, store: Store },
    Answered { ticket: Ticket, result: Option<Result<(Reply, ReplySize), Error>> },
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

impl Query {
    pub(super) fn is_of_write(&self) -> bool {
        !matches!(self, Self::Read(..))
    }

    /// Builds and measures the reply.
    pub(super) fn run(
        &self,
        store: &Store,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<(Reply, ReplySize), ReadError> {
        let reply = self.evaluate(store, limits, budget)?;
        let size = reply.size();
        let fits = Error::check_size(limits.reply_bytes_max, size.memory());
        fits.map_err(|reason| reply.omitted(self.is_of_write(), reason))?;
        Ok((reply, size))
    }

    fn evaluate(
        &self,
        store: &Store,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<Reply, ReadError> {
        match self {
            Self::Read(caller, read) => {
                // Checking the list of leases takes as long as reading it.
                if matches!(read, Read::Leases) && store.auth().require_root(caller).is_err() {
                    budget.spend(store.lease_count())?;
                }
                store.authorize_read(caller, read).map_err(Error::from)?;
                store.read(read, limits, budget)
            }
            Self::TxnResult(txn, outcome, receipt) => {
                let mut result = store.txn_result(txn, *outcome, limits, budget)?;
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

    /// The job discards a result that takes more memory than `bytes_max`.
    pub(super) fn query(
        store: Store,
        ticket: Ticket,
        query: Query,
        limits: Limits,
        bytes_max: usize,
    ) -> Self {
        Self(Box::new((store, Task::Query { ticket, query, limits, bytes_max })))
    }

    pub(super) fn hash(store: Store) -> Self {
        Self(Box::new((store, Task::Hash)))
    }

    /// Does the work. This may take seconds, and touches nothing outside the job.
    pub fn run(self) -> JobResult {
        let (mut store, task) = *self.0;
        JobResult(Box::new(match task {
            Task::Apply { id, time, command } => {
                let result = store.apply(id.index, time, &command);
                Done::Applied { id, command, result, store }
            }
            Task::Hash => Done::Hashed(store.state_hash()),
            Task::Query { ticket, query, limits, bytes_max } => {
                let result = Budget::unlimited(|budget| query.run(&store, &limits, budget));
                let exceeds = result.as_ref().is_ok_and(|(_, size)| size.memory() > bytes_max);
                Done::Answered { ticket, result: (!exceeds).then_some(result) }
            }
        }))
    }
}
