//! Work that is too large for the node's main loop, where it would delay heartbeats.
//!
//! Every read and every command is first tried against a small [`WorkBudget`]. If that does not
//! suffice, it becomes a [`Job`] with its own clone of the store, which the driver runs on another
//! thread. While a command is applied that way, reads see the state before it and later entries
//! wait.
//!
//! The same goes for anything that needs a [cold value](raft_kv_store::values). Small queries share
//! a job for that, and do not wait for the large ones.

use crate::state::State;
use crate::storage::{BackfillMessage, RepairMessage, Request, backfill};
use raft_kv_protocol::api::{Caller, Command, Outcome, Read, Receipt, Shape, Txn, TxnOutcome};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Ticket};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::files::{Scrub, Scrubbed};
use raft_kv_store::journal::PageRequest;
use raft_kv_store::references::{NamedValue, lost_values};
use raft_kv_store::values::{CorruptFile, ValueId, ValueReader};
use raft_kv_store::watch::WatchLoad;
use raft_kv_store::{BYTES_PER_UNIT, CancelFlag, ReadError, Store, WorkBudget};
use std::time::Duration;

/// A phase of `effects` stops after this many times [`Limits::inline_work_max`].
const WORK_FACTOR: usize = 8;

/// Without a reservation, a job keeps this many times [`Limits::inline_work_max`] items, and cold
/// values of as many units. It only measures a larger result.
const UNRESERVED_FACTOR: usize = 4;

/// The units of work that the main loop has done in one phase of `effects`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Work(pub(crate) usize);

impl Work {
    pub(crate) fn is_exhausted(&self, limits: &Limits) -> bool {
        self.0 > limits.inline_work_max.saturating_mul(WORK_FACTOR)
    }

    /// Runs `task` with the budget of the main loop, and counts what it used.
    pub(crate) fn run<T>(&mut self, limits: &Limits, task: impl FnOnce(&mut WorkBudget) -> T) -> T {
        let mut budget = WorkBudget::in_memory(limits.inline_work_max);
        let result = task(&mut budget);
        self.0 += budget.spent();
        result
    }
}

/// A computation for the driver to [run](Job::run) off the main loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job(Box<Task>);

/// What a [`Job`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// Applies a command that is large, or that compares a cold value.
    Apply,
    /// Builds a large result.
    Query,
    /// Builds small results that need cold values.
    Load,
    /// Hashes the store for a state check.
    Hash,
    /// Reads the cold values of watch responses.
    WatchLoad,
    /// Verifies a part of a file.
    Scrub,
    /// Reads a few bytes from the device, to find out how fast it is.
    Probe,
    /// Lists the values that a corrupt file has lost.
    Scan,
    /// Reads the values that another member has lost.
    Copy,
    /// Reads a page of the undo history for another member.
    Page,
}

impl JobKind {
    /// Whether such a job has a clone of the store, and not only some of its files.
    pub(crate) fn holds_clone(self) -> bool {
        !matches!(self, Self::WatchLoad | Self::Scrub | Self::Probe)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
enum Task {
    Apply {
        store: Store,
        id: EntryId,
        time: ClusterTime,
        command: Command,
    },
    Query {
        source: JobSource,
        ticket: Ticket,
        query: Query,
        reserved: Reserved,
    },
    /// Small queries that need cold values.
    Load {
        source: JobSource,
        queries: Vec<(Ticket, Query)>,
    },
    Hash {
        store: Store,
        round: u64,
    },
    WatchLoad(WatchLoad),
    Scrub(Scrub),
    Probe(Scrub),
    Scan {
        store: Store,
        file: u64,
    },
    Copy {
        store: Store,
        to: NodeId,
        request: Request,
        bytes_max: usize,
        may_resync: bool,
    },
    Page {
        store: Store,
        to: NodeId,
        request: PageRequest,
        bytes_max: usize,
    },
}

/// What the queries of a job read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JobSource {
    pub(crate) store: Store,
    /// For how long the node had applied no command.
    pub(crate) idle: Duration,
    pub(crate) limits: Limits,
}

/// What the latest reservation for a result covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reserved {
    pub(crate) items: usize,
    pub(crate) bytes: usize,
}

/// The result of a [`Job`], for [`Input::JobDone`](crate::Input::JobDone).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult {
    pub(crate) kind: JobKind,
    pub(crate) done: Box<Done>,
}

/// An `origin` is that of the store's [values](raft_kv_store::values::FileSet).
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "it is only used inside a box")]
pub(crate) enum Done {
    Applied { id: EntryId, command: Command, result: Result<Executed, CorruptFile>, store: Store },
    Answered(Answer),
    Loaded { answers: Vec<Answer>, origin: Index, values: Vec<(ValueId, Bytes)> },
    Hashed(u32),
    WatchValuesLoaded { load: WatchLoad, misses: u64, corruption: Option<CorruptFile> },
    Scrubbed(Scrubbed),
    Probed { is_readable: bool },
    Scanned { origin: Index, file: u64, lost: Vec<NamedValue> },
    Copied { to: NodeId, message: RepairMessage, corruption: Option<CorruptFile> },
    PageRead { to: NodeId, message: BackfillMessage, corrupt_journal: Option<u64> },
}

/// What a job has made of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) ticket: Ticket,
    pub(crate) result: Result<Built, ReadError>,
    pub(crate) work: usize,
    /// How many cold values it has read.
    pub(crate) misses: u64,
}

/// The result of [`Store::apply`].
pub(crate) type Executed = (Index, Result<Outcome, Error>);

/// Produces the response to a client without changing the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Read(Caller, Read),
    /// The result of a transaction that has been applied.
    TxnResult(Txn, TxnOutcome, Receipt),
}

/// The result of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Built {
    /// `None` if it has too many items or cold values, and was only measured.
    pub(crate) reply: Option<Reply>,
    /// The memory that it needs.
    pub(crate) bytes: usize,
    pub(crate) items: usize,
}

impl Query {
    pub(crate) fn shape(&self) -> Shape {
        match self {
            Self::Read(_, read) => read.shape(),
            Self::TxnResult(txn, ..) => txn.shape(),
        }
    }

    /// See [`Reply::omitted`].
    pub(crate) fn omitted(&self, reason: Error) -> Error {
        if let Self::TxnResult(_, outcome, _) = self { outcome.omitted() } else { reason }
    }

    pub(crate) fn is_of_write(&self) -> bool {
        !matches!(self, Self::Read(..))
    }

    /// Builds and measures the reply.
    pub(crate) fn run(
        &self,
        store: &Store,
        idle: Duration,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Built, ReadError> {
        let reply = self.evaluate(store, idle, limits, budget)?;
        let bytes = budget.shortfall().unwrap_or_else(|| reply.size().memory());
        let fits = Error::check_size(limits.reply_bytes_max, bytes.max(budget.peak_bytes()));
        fits.map_err(|reason| self.omitted(reason))?;
        let reply = budget.shortfall().is_none().then_some(reply);
        Ok(Built { reply, bytes, items: budget.items() })
    }

    fn evaluate(
        &self,
        store: &Store,
        idle: Duration,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Reply, ReadError> {
        match self {
            Self::Read(caller, read) => {
                budget.spend(read.shape().elements)?;
                // Checking the list of leases takes as long as reading it.
                if matches!(read, Read::Leases) && store.auth().require_root(caller).is_err() {
                    budget.spend(store.lease_count())?;
                }
                store.read_as(caller, idle, read, limits, budget)
            }
            Self::TxnResult(txn, outcome, receipt) => {
                let mut result = match store.txn_result(txn, *outcome, budget) {
                    // The transaction has taken effect, but its result needs an erased value.
                    Err(ReadError::Failed(Error::Compacted { .. })) => {
                        return Err(outcome.omitted().into());
                    }
                    result => result?,
                };
                result.receipt = Some(*receipt);
                Ok(Reply::Txn(result))
            }
        }
    }
}

impl JobSource {
    pub(crate) fn of(state: &State) -> Self {
        Self { store: state.store.clone(), idle: state.idle(), limits: state.config.limits.clone() }
    }

    /// How many bytes of cold values a job may keep without a reservation.
    fn unreserved_bytes(&self) -> usize {
        self.limits.inline_work_max.saturating_mul(UNRESERVED_FACTOR * BYTES_PER_UNIT)
    }

    fn answer(&self, (ticket, query): (Ticket, &Query), budget: &mut WorkBudget) -> Answer {
        let result = query.run(&self.store, self.idle, &self.limits, budget);
        let (misses, cold_work) = budget.cold_reads();
        Answer { ticket, result, work: budget.spent() + cold_work, misses }
    }

    fn load(&self, queries: &[(Ticket, Query)]) -> Done {
        let mut answers = Vec::new();
        let mut values = Vec::new();
        let mut room = self.unreserved_bytes();
        let mut budget = WorkBudget::new(0);
        for (ticket, query) in queries {
            budget = budget.renewed(self.limits.inline_work_max);
            budget.limit_result(usize::MAX, room);
            answers.push(self.answer((*ticket, query), &mut budget));
            for (id, bytes) in budget.take_loaded() {
                room = room.saturating_sub(bytes.len());
                values.push((id, bytes));
            }
        }
        Done::Loaded { answers, origin: self.store.values().files().origin(), values }
    }
}

impl Job {
    pub(crate) fn apply(store: Store, id: EntryId, time: ClusterTime, command: Command) -> Self {
        Self(Box::new(Task::Apply { store, id, time, command }))
    }

    /// The job only measures a result that is much larger than what is `reserved`.
    pub(crate) fn query(
        source: JobSource,
        ticket: Ticket,
        query: Query,
        reserved: Reserved,
    ) -> Self {
        Self(Box::new(Task::Query { source, ticket, query, reserved }))
    }

    /// The cold values of these queries return to the cache. Those of a large query do not, so that
    /// a scan cannot empty it.
    pub(crate) fn load(source: JobSource, queries: Vec<(Ticket, Query)>) -> Self {
        Self(Box::new(Task::Load { source, queries }))
    }

    pub(crate) fn hash(store: Store, round: u64) -> Self {
        Self(Box::new(Task::Hash { store, round }))
    }

    pub(crate) fn watch_load(load: WatchLoad) -> Self {
        Self(Box::new(Task::WatchLoad(load)))
    }

    pub(crate) fn scrub(step: Scrub) -> Self {
        Self(Box::new(Task::Scrub(step)))
    }

    pub(crate) fn probe(part: Scrub) -> Self {
        Self(Box::new(Task::Probe(part)))
    }

    pub(crate) fn scan(store: Store, file: u64) -> Self {
        Self(Box::new(Task::Scan { store, file }))
    }

    pub(crate) fn copy(
        store: Store,
        to: NodeId,
        request: Request,
        bytes_max: usize,
        may_resync: bool,
    ) -> Self {
        Self(Box::new(Task::Copy { store, to, request, bytes_max, may_resync }))
    }

    pub(crate) fn page(store: Store, to: NodeId, request: PageRequest, bytes_max: usize) -> Self {
        Self(Box::new(Task::Page { store, to, request, bytes_max }))
    }

    /// What the job does.
    pub fn kind(&self) -> JobKind {
        match *self.0 {
            Task::Apply { .. } => JobKind::Apply,
            Task::Query { .. } => JobKind::Query,
            Task::Load { .. } => JobKind::Load,
            Task::Hash { .. } => JobKind::Hash,
            Task::WatchLoad(_) => JobKind::WatchLoad,
            Task::Scrub(_) => JobKind::Scrub,
            Task::Probe(_) => JobKind::Probe,
            Task::Scan { .. } => JobKind::Scan,
            Task::Copy { .. } => JobKind::Copy,
            Task::Page { .. } => JobKind::Page,
        }
    }

    /// The request for which alone the job works, if [`Effects::cancelled`](crate::Effects) may
    /// name it later.
    pub fn ticket(&self) -> Option<Ticket> {
        if let Task::Query { ticket, .. } = *self.0 { Some(ticket) } else { None }
    }

    /// Does the work. This may take seconds, and touches nothing outside the job but the node's
    /// files.
    pub fn run(self) -> JobResult {
        self.run_until(CancelFlag::default())
    }

    /// Like [`Job::run`], but a job with a [ticket](Job::ticket) ends early once `flag` is
    /// cancelled. The driver must step its result all the same.
    pub fn run_until(self, flag: CancelFlag) -> JobResult {
        let kind = self.kind();
        let done = match *self.0 {
            Task::Apply { mut store, id, time, command } => {
                let result = store.try_apply(id.index, time, &command);
                Done::Applied { id, command, result, store }
            }
            Task::Hash { store, round } => Done::Hashed(store.state_hash(round)),
            Task::Query { source, ticket, query, reserved } => {
                let mut budget = WorkBudget::until(flag);
                let items = source.limits.inline_work_max.saturating_mul(UNRESERVED_FACTOR);
                let bytes = reserved.bytes.saturating_add(source.unreserved_bytes());
                budget.limit_result(reserved.items.saturating_add(items), bytes);
                Done::Answered(source.answer((ticket, &query), &mut budget))
            }
            Task::Load { source, queries } => source.load(&queries),
            Task::WatchLoad(mut load) => {
                let mut reader = ValueReader::default();
                let corruption = load.run(&mut reader).err();
                Done::WatchValuesLoaded { load, misses: reader.values, corruption }
            }
            Task::Scrub(step) => Done::Scrubbed(step.run()),
            Task::Probe(part) => Done::Probed { is_readable: part.run().fault.is_none() },
            Task::Scan { store, file } => {
                let origin = store.values().files().origin();
                let lost = lost_values(&store, file);
                Done::Scanned { origin, file, lost }
            }
            Task::Copy { store, to, request, bytes_max, may_resync } => {
                let (message, corruption) = request.answer(&store, bytes_max, may_resync);
                Done::Copied { to, message, corruption }
            }
            Task::Page { store, to, request, bytes_max } => {
                let (message, corrupt_journal) = backfill::answer(&store, request, bytes_max);
                Done::PageRead { to, message, corrupt_journal }
            }
        };
        JobResult { kind, done: Box::new(done) }
    }
}
