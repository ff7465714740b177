//! A node in the scene.

use crate::simulation::role::Role;
use crate::view::geometry::Point;
use raft_kv_protocol::id::{Index, NodeId, Term};

/// A node's position and state.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The node's ID.
    pub id: NodeId,
    /// The node's centre on the stage.
    pub position: Point,
    /// The node's role.
    pub role: Role,
    /// The current term. For a crashed node, the term on its disk.
    pub term: Term,
    /// The candidate that the node voted for in `term`.
    pub vote: Option<NodeId>,
    /// The leader that the node knows of.
    pub leader: Option<NodeId>,
    /// Simulated microseconds until the node starts an election or, as a leader, steps down for
    /// lack of a quorum. `None` if it will do neither.
    pub timer_us: Option<u64>,
    /// The same timer as a fraction of the maximum election timeout, from 0 to 1.
    pub timer_fraction: Option<f64>,
    /// For a candidate, one ballot per voter, including itself.
    pub ballots: Vec<Ballot>,
    /// The number of votes needed to win. `None` during joint consensus, or if the node is down.
    pub majority: Option<usize>,
    /// The index of the last log entry.
    pub last_index: Index,
    /// The index of the last entry on disk.
    pub durable: Index,
    /// The commit index.
    pub commit: Index,
    /// The index of the last entry applied to the state machine.
    pub applied: Index,
    /// The node's membership in the cluster.
    pub membership: Membership,
    /// Whether the node has lost its data, and so cannot vote until a leader readmits it.
    pub is_unadmitted: bool,
    /// For a leader, the operation in progress, apart from replication.
    pub waiting_for: Option<LeaderWait>,
    /// The faults of the node's machine.
    pub machine: Machine,
    /// Whether the node is selected, alone or in a group.
    pub selected: bool,
}

impl Node {
    /// A healthy voter of which nothing else is known.
    pub fn new(id: NodeId, role: Role, term: Term) -> Self {
        Self {
            id,
            position: Point::default(),
            role,
            term,
            vote: None,
            leader: None,
            timer_us: None,
            timer_fraction: None,
            ballots: Vec::new(),
            majority: None,
            last_index: Index(0),
            durable: Index(0),
            commit: Index(0),
            applied: Index(0),
            membership: Membership::Voter,
            is_unadmitted: false,
            waiting_for: None,
            machine: Machine::HEALTHY,
            selected: false,
        }
    }

    /// Whether the node is up and not paused.
    pub fn is_running(&self) -> bool {
        self.role.is_up() && !self.machine.paused
    }

    /// Whether the node counts towards a quorum, provided that it is a voter.
    pub fn can_vote(&self) -> bool {
        self.is_running() && !self.is_unadmitted
    }

    /// The node's role, or its membership if it is up but not a voter.
    pub fn role_label(&self) -> &'static str {
        match self.membership {
            Membership::Learner if self.role.is_up() => "learner",
            Membership::NonMember if self.role.is_up() => "not a member",
            _ => self.role.name(),
        }
    }
}

/// A node's membership in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// Counts towards elections and commits.
    Voter,
    /// Receives the log, but does not vote (thesis §4.2.1).
    Learner,
    /// Removed, or not added yet.
    NonMember,
}

/// The faults of a node's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The process is paused.
    pub paused: bool,
    /// Each fsync is slow.
    pub slow_disk: bool,
    /// Each fsync takes longer than any timeout.
    pub hung_disk: bool,
    /// The disk has no space for more commands.
    pub full_disk: bool,
    /// The clock's rate, in millionths of the true rate.
    pub clock_ppm: u64,
}

impl Machine {
    /// A machine without faults.
    pub const HEALTHY: Self = Self {
        paused: false,
        slow_disk: false,
        hung_disk: false,
        full_disk: false,
        clock_ppm: 1_000_000,
    };

    /// A short label for each fault.
    pub fn labels(self) -> impl Iterator<Item = &'static str> {
        let faults = [
            (self.paused, "paused"),
            (self.slow_disk, "slow disk"),
            (self.hung_disk, "hung disk"),
            (self.full_disk, "full disk"),
            (self.has_fast_clock(), "fast clock"),
            (self.has_slow_clock(), "slow clock"),
        ];
        faults.into_iter().filter_map(|(is_present, label)| is_present.then_some(label))
    }

    /// Whether the machine has any fault.
    pub fn has_faults(self) -> bool {
        self != Self::HEALTHY
    }

    /// Whether the clock runs faster than true time.
    pub fn has_fast_clock(self) -> bool {
        self.clock_ppm > Self::HEALTHY.clock_ppm
    }

    /// Whether the clock runs slower than true time.
    pub fn has_slow_clock(self) -> bool {
        self.clock_ppm < Self::HEALTHY.clock_ppm
    }

    /// Whether the disk can store new entries.
    pub fn can_store(self) -> bool {
        !self.full_disk && !self.hung_disk
    }
}

/// An operation that a leader has in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderWait {
    /// A leadership transfer to this node (thesis §3.10).
    Transferee(NodeId),
    /// A round of heartbeats that confirms its leadership before a read (§8).
    Confirmation,
    /// Catching up this learner, in order to promote it (thesis §4.2.1).
    Learner(NodeId),
}

/// One voter's vote, as a candidate sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ballot {
    /// The voter.
    pub voter: NodeId,
    /// The unit vector from the candidate to the voter. Points outward for its own vote.
    pub direction: Point,
    /// The state of the vote.
    pub state: BallotState,
}

/// The state of a requested vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BallotState {
    /// No reply has arrived.
    Pending,
    /// A reply that grants the vote is in flight.
    InFlight,
    /// The voter granted its vote.
    Granted,
    /// The voter rejected the request.
    Rejected,
}
