//! The state of the faults that strike, or are followed up, in the middle of a node's step.

use crate::random::{Purpose, Random};
use crate::sometimes::Point;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_replica::PeerBody;
use std::collections::BTreeMap;
use std::time::Duration;

/// The state of the targeted faults.
#[derive(Clone, Debug)]
pub(super) struct Targeted {
    pub(super) random: Random,
    /// The nodes whose log a snapshot is about to replace, and the term of its sender.
    pub(super) conflicting: BTreeMap<NodeId, Term>,
}

impl Targeted {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed, Purpose::Targeted), conflicting: BTreeMap::new() }
    }
}

/// A kind of trigger is named by the coverage point that its fault reaches.
#[derive(Clone, Debug)]
pub(super) struct Triggers {
    pub(super) random: Random,
    /// How often each kind has occurred.
    counts: BTreeMap<Point, u64>,
    /// No acknowledgement causes a fault before this time, so that the cluster can elect a leader.
    pub(super) quiet_until: Instant,
    /// The last acknowledgement that caused a fault, until the next election.
    pub(super) acknowledged: Option<(Point, NodeId)>,
    /// The requests that depend on it.
    pub(super) follow_ups: Vec<(Caller, Request)>,
}

impl Triggers {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed, Purpose::Triggers),
            counts: BTreeMap::new(),
            quiet_until: Instant(0),
            acknowledged: None,
            follow_ups: Vec::new(),
        }
    }

    /// Counts an occurrence of `kind`. Returns `true` about once per `interval`.
    pub(super) fn fires(&mut self, kind: Point, now: Instant, interval: Duration) -> bool {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        self.random.below(micros(interval).saturating_mul(*count)) < now.0
    }
}

/// The job that is being held up. There is at most one at a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct StalledJob {
    pub(super) node: NodeId,
    pub(super) ends_at: Instant,
}

/// A node lacks some values of a file that it has lost, and other members have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Search {
    pub(crate) node: NodeId,
    pub(crate) file: u64,
    /// The member that is down meanwhile.
    pub(crate) absent: Option<NodeId>,
    /// When the search has begun, or a member has last read values for it.
    pub(crate) progressed_at: Instant,
}

/// Which kind of message to lose once, without a sign on its link.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SilentLoss {
    Forward,
    Forwarded,
}

impl SilentLoss {
    pub(super) fn applies_to(self, body: &PeerBody) -> bool {
        match self {
            Self::Forward => matches!(body, PeerBody::Forward { .. }),
            Self::Forwarded => matches!(body, PeerBody::Forwarded { .. }),
        }
    }
}
