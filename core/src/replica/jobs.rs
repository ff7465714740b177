//! Work that is too large for the node's main loop, where it would delay heartbeats.
//!
//! Every read and every command is first tried against a small [`Budget`]. If that does not
//! suffice, it becomes a [`Job`] with its own clone of the store, which the driver runs on another
//! thread. While a command is applied that way, reads see the state before it and later entries
//! wait.

use crate::config::Limits;
use crate::error::Error;
use crate::id::{EntryId, Index, Ticket};
use crate::request::{Reply, Response};
use crate::store::auth::Caller;
use crate::store::command::{Command, Outcome, Read};
use crate::store::txn::{Txn, TxnOutcome};
use crate::store::{Budget, ReadError, Store};
use crate::time::ClusterTime;
use std::collections::VecDeque;

/// How many queries run as jobs at the same time. Others wait.
const QUERY_JOBS_MAX: usize = 2;

/// A computation for the driver to [run](Job::run) off the main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job(Box<(Store, Task)>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
enum Task {
    Apply { id: EntryId, time: ClusterTime, command: Command },
    Query { ticket: Ticket, query: Query, limits: Limits },
    Hash,
}

/// The result of a [`Job`], for [`Input::JobDone`](super::Input::JobDone).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult(pub(super) Box<Done>);

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
pub(super) enum Done {
    Applied { id: EntryId, command: Command, result: Executed, store: Store },
    Answered { ticket: Ticket, response: Response },
    Hashed(u32),
}

/// The result of [`Store::apply`].
type Executed = (Index, Result<Outcome, Error>);

/// Produces the response to a client without changing the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Query {
    Read(Caller, Read),
    /// The result of a transaction that has been applied.
    TxnResult(Txn, TxnOutcome),
}

impl Query {
    pub(super) fn run(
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
                store.read(read, limits, budget).map(Reply::from)
            }
            Self::TxnResult(txn, outcome) => {
                store.txn_result(txn, *outcome, budget).map(Reply::Txn)
            }
        }
    }
}

impl Job {
    pub(super) fn apply(store: Store, id: EntryId, time: ClusterTime, command: Command) -> Self {
        Self(Box::new((store, Task::Apply { id, time, command })))
    }

    pub(super) fn query(store: Store, ticket: Ticket, query: Query, limits: Limits) -> Self {
        Self(Box::new((store, Task::Query { ticket, query, limits })))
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
            Task::Query { ticket, query, limits } => {
                let response = Budget::unlimited(|budget| query.run(&store, &limits, budget));
                Done::Answered { ticket, response }
            }
        }))
    }
}

/// Limits how many query jobs run at once.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryJobs {
    waiting: VecDeque<Job>,
    running: usize,
}

impl QueryJobs {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.running
    }

    /// Returns the job if it may start now, and queues it otherwise.
    pub(super) fn submit(&mut self, job: Job) -> Option<Job> {
        self.waiting.push_back(job);
        self.start_next()
    }

    /// Records that a job has finished, and returns the next one to start.
    pub(super) fn finish(&mut self) -> Option<Job> {
        self.running = self.running.saturating_sub(1);
        self.start_next()
    }

    fn start_next(&mut self) -> Option<Job> {
        let job = self.waiting.pop_front_if(|_| self.running < QUERY_JOBS_MAX)?;
        self.running += 1;
        Some(job)
    }
}
