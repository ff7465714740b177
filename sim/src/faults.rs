//! Faults and other commands, as data. They come from a seeded plan, a script or a person.

mod display;
pub(crate) mod lock;
mod plan;

pub(crate) use plan::plan;

use crate::clock::TRUE_RATE_PPM;
use crate::faults::lock::{LockAction, LockClientId};
use crate::linearizability::Call;
use raft_kv_consensus::Goal;
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::text;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// An action on the simulated cluster. A command that does not apply (such as crashing a node that
/// is down) is ignored, so the shrinker can remove any command from a list.
///
/// Replay codes encode variants by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Cuts a node's power. Unsynced writes may be lost, partly or entirely.
    Crash(NodeId),
    /// Crashes the leader, if there is one.
    CrashLeader,
    /// Crashes every node.
    CrashAll,
    /// Starts a node that is down, from its disk.
    Restart(NodeId),
    /// Starts every node that is down, except spares that have never run.
    RestartAll,
    /// Freezes a node. Its clock keeps running and incoming messages queue up.
    Pause(NodeId),
    /// Pauses the leader, if there is one.
    PauseLeader,
    /// Resumes a paused node.
    Resume(NodeId),
    /// Resumes every paused node.
    ResumeAll,
    /// Cuts a link in one direction.
    Cut {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// Restores a link in one direction.
    Heal {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// Partitions these nodes from the others.
    Split(BTreeSet<NodeId>),
    /// Cuts each of these links in both directions.
    CutLinks(BTreeSet<(NodeId, NodeId)>),
    /// Partitions the leader, if there is one, from all other nodes.
    IsolateLeader,
    /// Cuts all links to the leader, if there is one. It can still send.
    DeafenLeader,
    /// Restores all cut links, and removes added delays and per-link loss.
    HealAll,
    /// Sets the message loss rate, per million. `None` restores the configured rate.
    Lose(Option<u32>),
    /// Adds this delay, at most [`DELAY_MAX`], to every message. Zero removes the delay.
    Slow(Duration),
    /// Sets a node's fsync latency. An fsync in progress restarts with the new latency.
    SlowDisk {
        /// The node.
        node: NodeId,
        /// The latency. `None` restores the configured range.
        sync: Option<Duration>,
    },
    /// Fills a node's disk, or frees space on it.
    FullDisk {
        /// The node.
        node: NodeId,
        /// Whether the disk is full.
        is_full: bool,
    },
    /// Redelivers a sample of the peer messages sent so far, however old they are.
    ReplayMessages,
    /// Makes a node's next fsync fail, which crashes the node.
    FailSync(NodeId),
    /// Crashes a node and erases its disk; it restarts as a new incarnation. Ignored if too few
    /// nodes would still have the data.
    Wipe(NodeId),
    /// Crashes a node and corrupts its disk. Ignored if too few nodes would still have the data.
    Corrupt {
        /// The node.
        node: NodeId,
        /// The kind of corruption.
        kind: CorruptionKind,
        /// A random number that selects the affected file and bytes.
        selector: u32,
    },
    /// Backs up a node's data directory.
    BackUp(NodeId),
    /// Crashes a node and restarts it from its backup. Ignored if the rollback could break safety
    /// without being detected.
    RestoreBackup(NodeId),
    /// Asks the leader, if there is one, to add a node.
    Add {
        /// The node.
        node: NodeId,
        /// Whether the node becomes a voter or stays a learner.
        goal: Goal,
    },
    /// Asks the leader, if there is one, to promote a learner to voter.
    Promote(NodeId),
    /// Asks the leader, if there is one, to remove a node.
    Remove(NodeId),
    /// Asks the leader, if there is one, to replace one node with another.
    Replace {
        /// The node to remove.
        node: NodeId,
        /// The new node.
        by: NodeId,
    },
    /// Asks the leader, if there is one, to transfer leadership. With `None`, it picks the
    /// transferee.
    Transfer(Option<NodeId>),
    /// Makes these nodes fail permanently when the fault phase ends. Ignored if the others would
    /// not be a quorum.
    Abandon(BTreeSet<NodeId>),
    /// Makes the scripted client (client 0) set a key.
    Write {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Its new value.
        #[serde(with = "text")]
        value: Bytes,
    },
    /// Makes the scripted client read a key.
    Read {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
    },
    /// Ends the fault phase: heals all faults and starts all nodes. A run with a fault plan then
    /// ends once the cluster has recovered.
    EndFaults,
    /// Makes the scripted client set a key conditionally.
    WriteIf {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Its new value.
        #[serde(with = "text")]
        value: Bytes,
        /// The condition that the key must satisfy.
        condition: Condition,
    },
    /// Makes the scripted client delete a key.
    Delete {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
    },
    /// Sets the rate of a node's clock. The rate persists across restarts.
    SetClock {
        /// The node.
        node: NodeId,
        /// The rate in parts per million of true time, clamped to
        /// [`RATE_PPM_MIN`]..=[`RATE_PPM_MAX`].
        rate_ppm: u32,
    },
    /// Advances a node's clock to its election deadline, if it has one (§5.2).
    FireTimer(NodeId),
    /// Makes a node take a snapshot without waiting for the log size threshold (§7).
    Snapshot(NodeId),
    /// Adds delay to a link in one direction.
    SlowLink {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The added delay, at most [`DELAY_MAX`]. Zero removes it.
        by: Duration,
    },
    /// Makes a link drop messages in one direction, in addition to the network's loss rate.
    LossyLink {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The loss rate, per million.
        ppm: u32,
    },
    /// Acts on a single in-flight message.
    Message {
        /// The message's [`Flight::id`](crate::Flight::id).
        id: u64,
        /// The action to apply.
        action: MessageAction,
    },
    /// Makes the scripted client try this node first while it is up. With `None`, it picks at
    /// random.
    PreferNode(Option<NodeId>),
    /// Restores all links between these nodes and the others, in both directions.
    Rejoin(BTreeSet<NodeId>),
    /// Makes the scripted client retry now, if it is waiting for a response.
    Retry,
    /// Connects the scripted watcher to a node. If it has been watching the same key, it resumes
    /// after the last revision that it received.
    Watch {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// The node.
        node: NodeId,
    },
    /// Controls a lock client. Ignored in a run with a fault plan.
    Lock {
        /// The client.
        client: LockClientId,
        /// The action to perform.
        action: LockAction,
    },
    /// Starts a *one-shot client*, which reaches only the nodes that are connected to `place`. It
    /// waits until one of them is a leader, sends its request there, and never retries. Ignored in
    /// a run with a fault plan.
    SendOnce {
        /// The node beside which the client is.
        place: NodeId,
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// What to do with the key.
        call: Call,
    },
}

/// The slowest clock rate that a command can set, in parts per million of true time.
pub const RATE_PPM_MIN: u32 = 100_000;

/// The fastest clock rate that a command can set, in parts per million of true time.
pub const RATE_PPM_MAX: u32 = 10_000_000;

/// The longest delay that a command can add to a message; longer than any interactive run.
pub const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// An action on a single in-flight message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageAction {
    /// Drops the message.
    Drop,
    /// Suspends the message until it is released.
    Hold,
    /// Resumes a held message.
    Release,
    /// Delays the message by this much, at most [`DELAY_MAX`].
    Delay(Duration),
    /// Sends a second copy, which takes the normal maximum delay. Ignored for client messages,
    /// because a client's connection never duplicates.
    Duplicate,
    /// Delivers the message immediately.
    Deliver,
}

/// A kind of disk corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CorruptionKind {
    /// A bit is flipped.
    FlipBit,
    /// A sector is zeroed.
    ZeroSector,
    /// A sector has its previous contents or those of another sector: a lost or misdirected write.
    StaleSector,
    /// A file is truncated.
    Truncate,
    /// A file is deleted.
    DeleteFile,
}

impl Command {
    /// The command with which the scripted client makes a call. It deletes without a condition.
    pub fn request(key: Bytes, call: Call) -> Self {
        match call {
            Call::Set { value, condition: Condition::Any } => Self::Write { key, value },
            Call::Set { value, condition } => Self::WriteIf { key, value, condition },
            Call::Delete { .. } => Self::Delete { key },
            Call::Get => Self::Read { key },
        }
    }

    /// The key and the call, if this is a request of the scripted client.
    pub fn as_request(&self) -> Option<(Bytes, Call)> {
        Some(match self.clone() {
            Self::Write { key, value } => (key, Call::Set { value, condition: Condition::Any }),
            Self::WriteIf { key, value, condition } => (key, Call::Set { value, condition }),
            Self::Delete { key } => (key, Call::Delete { condition: Condition::Any }),
            Self::Read { key } => (key, Call::Get),
            _ => return None,
        })
    }

    /// Returns whether the command injects a fault, as opposed to healing one or making a request.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Crash(_)
            | Self::CrashLeader
            | Self::CrashAll
            | Self::Pause(_)
            | Self::PauseLeader
            | Self::Cut { .. }
            | Self::Split(_)
            | Self::CutLinks(_)
            | Self::IsolateLeader
            | Self::DeafenLeader
            | Self::ReplayMessages
            | Self::FailSync(_)
            | Self::Lose(Some(_))
            | Self::SlowDisk { sync: Some(_), .. }
            | Self::FullDisk { is_full: true, .. }
            | Self::Wipe(_)
            | Self::Corrupt { .. }
            | Self::RestoreBackup(_)
            | Self::FireTimer(_)
            | Self::Abandon(_) => true,
            Self::SetClock { rate_ppm, .. } => u64::from(*rate_ppm) != TRUE_RATE_PPM,
            Self::Slow(by) | Self::SlowLink { by, .. } => !by.is_zero(),
            Self::LossyLink { ppm, .. } => *ppm > 0,
            Self::Lock { action, .. } => *action == LockAction::Pause,
            Self::Message { action, .. } => {
                !matches!(action, MessageAction::Release | MessageAction::Deliver)
            }
            Self::Restart(_)
            | Self::RestartAll
            | Self::Resume(_)
            | Self::ResumeAll
            | Self::Heal { .. }
            | Self::HealAll
            | Self::Rejoin(_)
            | Self::Lose(None)
            | Self::SlowDisk { sync: None, .. }
            | Self::FullDisk { is_full: false, .. }
            | Self::BackUp(_)
            | Self::Add { .. }
            | Self::Promote(_)
            | Self::Remove(_)
            | Self::Replace { .. }
            | Self::Transfer(_)
            | Self::Write { .. }
            | Self::Read { .. }
            | Self::PreferNode(_)
            | Self::Retry
            | Self::WriteIf { .. }
            | Self::Delete { .. }
            | Self::Snapshot(_)
            | Self::Watch { .. }
            | Self::SendOnce { .. }
            | Self::EndFaults => false,
        }
    }
}
