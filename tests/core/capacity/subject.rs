//! A store that is driven as a node drives it, and the bounds on its measurements.

use crate::heap::{in_use, peak_of};
use raft_kv_consensus::SnapshotMeta;
use raft_kv_log::wal::snapshot;
use raft_kv_protocol::api::{
    CLUSTER_VERSION_MAX, Caller, Command, NAME_BYTES_MAX, Name, Session, Settings, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::{Store, WorkBudget};
use std::collections::BTreeSet;
use std::fmt::Debug;

pub(crate) const CAPACITY: u64 = 4 << 20;
pub(crate) const SESSIONS_MAX: u32 = 1_024;

/// How far claims may cross the capacity.
const OVERSHOOT_BYTES: u64 = 2 << 20;

/// Allows for the roots of empty trees, one put beyond the capacity, and the test's own memory.
const SLACK_BYTES: u64 = 48 << 10;

/// The buffer of the snapshot's decoder.
const DECODER_BYTES: u64 = 192 << 10;

pub(crate) const WRITE_KINDS: usize = 14;

/// A new kind of write needs a number here, and a load that makes the most of it.
fn kind(write: &Write) -> usize {
    match write {
        Write::Txn(_) => 0,
        Write::Compact { .. } | Write::Purge | Write::PurgeKeys(_) => 1,
        Write::Grant { .. } => 2,
        Write::KeepAlive { .. } | Write::KeepAliveBatch(_) => 3,
        Write::Revoke { .. } => 4,
        Write::Tick => 5,
        Write::Configure(_) => 6,
        Write::Auth(_) => 7,
        Write::SetLimits { .. } | Write::SetQuota { .. } => 8,
        Write::RenewAll => 9,
        Write::Raise(_) => 10,
        Write::Disarm(_) => 11,
        Write::RecordBackup(_) => 12,
        Write::RevokeOwned(_) => 13,
    }
}

#[derive(Default)]
pub(crate) struct Subject {
    pub(crate) store: Store,
    /// The index of the last command.
    pub(crate) index: u64,
    /// How many callers take turns. They have the longest names. With 0, writes are anonymous.
    pub(crate) callers: u64,
    /// The most that there have been.
    pub(crate) callers_max: u64,
    /// What `Load::Users` has added towards the limit on users and roles, in bytes.
    pub(crate) auth_bytes: u64,
    pub(crate) has_claims: bool,
    heap_before: isize,
    /// The highest peak of a job since the last check, with what was counted before the job.
    job: (u64, u64),
    kinds: BTreeSet<usize>,
    report: Vec<String>,
    has_failed: bool,
}

fn name(number: u64) -> Name {
    (format!("{number:05}") + &"n".repeat(NAME_BYTES_MAX - 5)).into()
}

impl Subject {
    pub(crate) fn new() -> Self {
        let mut subject = Self { heap_before: in_use(), ..Self::default() };
        let (cluster_version, sessions_max) = (CLUSTER_VERSION_MAX, SESSIONS_MAX);
        subject.write(Write::Configure(Settings { cluster_version, sessions_max }));
        subject.write(Write::SetLimits { memory: CAPACITY, disk: CAPACITY });
        subject
    }

    /// Applies a write one second after the last. Returns whether it has succeeded.
    pub(crate) fn write(&mut self, write: Write) -> bool {
        self.write_in(None, write)
    }

    pub(crate) fn write_in(&mut self, session: Option<Session>, write: Write) -> bool {
        self.index += 1;
        let user = |number| Caller::User { name: name(number), password_revision: None };
        let caller = self.index.checked_rem(self.callers).map_or(Caller::Anonymous, user);
        let command = Command { session, write, caller, time: UnixTime(1 << 50) };
        // The state may keep the buffer of the log entry alive.
        let command = Command::decode(&command.encode()).unwrap();
        let (index, time) = (Index(self.index), ClusterTime(self.index * 1_000_000));
        let mut budget = WorkBudget::new(Limits::default().inline_work_max);
        let is_job = self.store.charge(&command.write, time, &mut budget).is_err();
        let original = is_job.then(|| (self.store.clone(), self.heap(), self.counted()));
        let ((_, result), peak) = peak_of(|| self.store.apply(index, time, &command));
        if let Some((_, heap, counted)) = original {
            self.job = self.job.max((heap + peak as u64, counted));
        }
        while self.store.has_garbage(Revision(u64::MAX)) {
            self.store.collect_garbage(Revision(u64::MAX), 1_000);
        }
        self.kinds.extend(result.is_ok().then(|| kind(&command.write)));
        result.is_ok()
    }

    fn heap(&self) -> u64 {
        (in_use() - self.heap_before).try_into().unwrap()
    }

    /// What the capacity counts, and the stated sizes of the state that has limits of its own.
    fn counted(&self) -> u64 {
        self.store.footprint().total_bytes()
            + self.store.sessions().len() as u64 * 288
            + self.callers_max * (96 + NAME_BYTES_MAX as u64)
            + self.auth_bytes * 4
    }

    pub(crate) fn check(&mut self, load: &impl Debug) {
        let (heap, counted, job) = (self.heap(), self.counted(), std::mem::take(&mut self.job));
        let bytes = snapshot::encode(&SnapshotMeta::default(), &self.store);
        let (restored, restart) = peak_of(|| {
            let store = snapshot::decode(&bytes).unwrap().store;
            let (index, renewal) = (Index(self.index + 1), Command::new(None, Write::RenewAll));
            store.clone().apply(index, store.last_command_time(), &renewal).1.unwrap();
            store
        });
        assert!(
            restored == self.store
                && restored.footprint().total_bytes() == self.store.footprint().total_bytes()
        );
        let overshoot = if self.has_claims { OVERSHOOT_BYTES } else { 0 };
        let mut line = String::new();
        for (what, bytes, base, percent_max) in [
            ("counted/capacity", self.store.footprint().total_bytes(), CAPACITY + overshoot, 107),
            ("heap/estimate", heap, self.store.footprint().heap_bytes(), 100),
            ("heap", heap, counted, 125),
            ("snapshot", bytes.len() as u64, counted, 125),
            ("restart", (restart as u64).saturating_sub(DECODER_BYTES), counted, 125),
            ("job", job.0, job.1, 160),
        ] {
            let percent = (bytes.saturating_sub(SLACK_BYTES) * 100).div_ceil(base.max(1));
            let mark = if percent > percent_max { " (TOO MUCH)" } else { "" };
            line.extend([format!("{what} {percent:3} %{mark}, ")]);
            self.has_failed |= percent > percent_max;
        }
        self.report.push(format!("{line}after {load:?}\n"));
    }

    /// Fails if any check has. Returns the kinds of the writes that have succeeded.
    pub(crate) fn finish(self) -> BTreeSet<usize> {
        eprintln!("{}", self.report.concat());
        assert!(!self.has_failed, "a measurement exceeds its bound");
        self.kinds
    }
}
