//! A node's recent past: notable events and samples of its load, with wall-clock times.
//!
//! The history continues across restarts. It contains no keys or values.

use crate::error::Limit;
use crate::id::{Index, NodeId, Term};
use crate::request::Status;
use crate::telemetry::mass_delete::MassDelete;
use crate::time::UnixTime;
use raft_kv_consensus::{DiskHealth, Event, NotReady};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How far back [`Recent::failovers`] reaches.
pub const FAILOVER_WINDOW: Duration = Duration::from_mins(15);

/// This many crashes of one node within [`FAILOVER_WINDOW`] are a crash loop.
pub const CRASH_LOOP_MIN: u64 = 4;

/// How far back [`Recent::mass_delete`] and [`Recent::restored_at`] reach.
pub const INCIDENT_WINDOW: Duration = Duration::from_hours(24);

/// A disk is slow only if this many samples say so. One slow fsync is no fault.
pub const FSYNC_SAMPLES_MIN: u64 = 3;

/// A node's history, or the part of it that is new or has changed since a [`Cursor`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    /// The node's clock when it responded. A viewer can use it to correct for clock skew.
    pub now: UnixTime,
    /// The cursor for the next request.
    pub cursor: Cursor,
    /// The events, in the order of their first occurrence.
    pub events: Vec<Record>,
    /// One sample per second for the last 10 minutes and around earlier incidents, oldest first.
    pub seconds: Vec<Sample>,
    /// One sample per minute for the last 25 hours, oldest first.
    pub minutes: Vec<Sample>,
}

/// A position in a node's history. A cursor from before a restart selects the whole history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// When the node started.
    pub started_at: UnixTime,
    /// The number of changes to the history so far.
    pub sequence: u64,
}

/// An event, and its repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Increases with each record. A record is sent again, with the same ID, after each repeat. A
    /// gap means that records were evicted.
    pub id: u64,
    /// The time of the first occurrence.
    pub at: UnixTime,
    /// The time of the last occurrence.
    pub last_at: UnixTime,
    /// The number of occurrences.
    pub count: u64,
    /// The last occurrence.
    pub event: NodeEvent,
}

/// A notable event on one node. `Display` gives a phrase that follows the node's name. Variant
/// order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeEvent {
    /// The node started.
    Started {
        /// The version of raft-kv.
        version: String,
        /// The term that it found on its disk.
        term: Term,
    },
    /// An event of the core, other than a commit or a full disk, which is an [`Alarm`].
    Raft(Event),
    /// A follower has not heard from its leader for an election timeout. This is the reason for the
    /// pre-vote that it requests or grants next.
    LeaderLost {
        /// The leader that it followed.
        leader: NodeId,
        /// That leader's term.
        term: Term,
        /// The time since the leader's last message.
        silent_ms: u64,
    },
    /// The node has no connection to a member, or is the leader and gets no response from it.
    PeerLost {
        /// The member.
        node: NodeId,
    },
    /// A member that was lost responds again.
    PeerBack {
        /// The member.
        node: NodeId,
    },
    /// The node learned of the first commit after a change of leader.
    CommitsResumed {
        /// The new leader's term.
        term: Term,
        /// The time since the node last saw the previous leader at work. The new leader's value is
        /// the cluster's. A follower's also includes any time for which it was cut off.
        paused_ms: u64,
    },
    /// An alarm was raised or has cleared.
    Alarm {
        /// The condition.
        alarm: Alarm,
        /// Whether the condition holds now.
        is_raised: bool,
    },
    /// The node's event loop has not run for an election timeout, because the process was
    /// suspended or short of CPU. It is recorded afterwards.
    Stalled {
        /// How late the loop ran.
        duration_ms: u64,
    },
    /// The node stopped.
    Stopped {
        /// Whether it was shut down. Otherwise it was killed, or crashed or lost power, and the
        /// next process has recorded this at the time of its last sign of work.
        is_clean: bool,
    },
    /// The store has lost many keys. Only a leader records this, because a follower may apply the
    /// deletes much later.
    MassDelete(MassDelete),
    /// The node starts a new cluster from a backup.
    Restored,
}

/// The part of a node's history by which its health is judged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent {
    /// A summary of the latest samples with fsyncs: their number, the median of their medians, and
    /// the 99th percentile that [`FSYNC_SAMPLES_MIN`] of them reach.
    pub fsync: Option<Latency>,
    /// The terms whose leaders the node has lost, and seen replaced, within [`FAILOVER_WINDOW`].
    pub failovers: Vec<Term>,
    /// How often it has stopped without a shutdown within that time.
    #[serde(default)]
    pub crashes: u64,
    /// The largest mass delete within [`INCIDENT_WINDOW`], and its time.
    #[serde(default)]
    pub mass_delete: Option<(UnixTime, MassDelete)>,
    /// When it was restored, if that was within the same time.
    #[serde(default)]
    pub restored_at: Option<UnixTime>,
}

/// A condition of a node that needs an operator. Variant order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Alarm {
    /// The disk is full.
    DiskFull,
    /// The disk does not complete a write or a read.
    DiskHung,
    /// The store has reached its quota.
    Quota,
    /// The node's state differs from the majority's.
    Diverged,
    /// An administrator has stopped writes with one of the [store's alarms](crate::api::Alarm).
    Manual,
    /// The node waits for its storage much longer than another member does.
    Slow,
}

/// A node's load during one interval, and its state at the end.
///
/// To get the cluster's sample, take the nodes' samples with the same `at`. Add up `writes` and
/// `reads`, and take the maximum of everything else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The end of the interval, rounded down to a whole second or minute.
    pub at: UnixTime,
    /// The length of the interval. The first is shorter than usual, and a pause makes one longer.
    pub duration_ms: u64,
    /// The writes that clients sent to this node and that were executed, on whichever leader.
    pub writes: u64,
    /// The reads that this node served.
    pub reads: u64,
    /// The time from appending an entry to committing it. Only a leader measures this.
    pub commit: Option<Latency>,
    /// The duration of the log's fsyncs, if there were any.
    pub fsync: Option<Latency>,
    /// The commit index. Its growth shows the cluster's writes even if the node that received them
    /// has lost its history.
    pub commit_index: Index,
    /// The number of keys.
    pub keys: u64,
    /// The size of the store, with its history of keys.
    pub store_bytes: u64,
    /// What counts against the store's nearest limit.
    pub used_bytes: u64,
    /// That limit with its size in bytes, once a leader has set one.
    pub limit: Option<(Limit, u64)>,
}

/// A summary of measured durations. Percentiles are rounded up by at most an eighth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// The number of measurements.
    pub count: u64,
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Self; 6] =
        [Self::DiskFull, Self::DiskHung, Self::Quota, Self::Diverged, Self::Manual, Self::Slow];

    /// The alarm's name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::DiskHung => "disk_hung",
            Self::Quota => "quota",
            Self::Diverged => "diverged",
            Self::Manual => "manual",
            Self::Slow => "slow",
        }
    }

    /// Whether the alarm is raised on a node with this status.
    pub fn is_raised(self, status: &Status) -> bool {
        match self {
            Self::DiskFull => status.disk == DiskHealth::Full || status.full_disk.is_some(),
            Self::DiskHung => status.disk == DiskHealth::Hung,
            Self::Quota => status.store.is_full(),
            Self::Diverged => status.not_ready.contains(&NotReady::Diverged),
            Self::Manual => status.alarms.iter().any(|alarm| alarm.stops_writes()),
            Self::Slow => status.not_ready.contains(&NotReady::Slow),
        }
    }
}

impl fmt::Display for NodeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { version, term } => write!(f, "starts raft-kv {version} in term {term}"),
            Self::Raft(event) => event.fmt(f),
            Self::LeaderLost { leader, term, silent_ms } => {
                write!(f, "has not heard from leader {leader} of term {term} for {silent_ms} ms")
            }
            Self::PeerLost { node } => write!(f, "loses contact with node {node}"),
            Self::PeerBack { node } => write!(f, "is in contact with node {node} again"),
            Self::CommitsResumed { term, paused_ms } => {
                write!(f, "sees the first commit of term {term} after a pause of {paused_ms} ms")
            }
            Self::Stalled { duration_ms } => write!(f, "has not run for {duration_ms} ms"),
            Self::Stopped { is_clean: true } => f.write_str("is shut down"),
            Self::Stopped { is_clean: false } => f.write_str("stops without a shutdown"),
            Self::MassDelete(delete) => write!(f, "sees that {delete}"),
            Self::Restored => f.write_str("is restored from a backup"),
            Self::Alarm { alarm, is_raised } => {
                let verb = if *is_raised { "raises" } else { "clears" };
                write!(f, "{verb} the {} alarm", alarm.code())
            }
        }
    }
}
