//! Status reports that a node streams to observers: its status, recent events and sent messages.
//!
//! Reports never contain keys or values. They are bounded in size and count what they omit. A node
//! without observers collects nothing. Every node keeps a [`node_history`], though, which a
//! [`bundle`] gathers into a file, and counts its [`Load`], which only administrators can see.

pub mod bundle;
mod clients;
mod load;
pub mod mass_delete;
pub mod node_history;

pub use clients::ClientUsage;
pub use load::{ClientLoad, Load, PrefixLoad};

use crate::id::NodeId;
use crate::request::Status;
use crate::time::Instant;
use raft_kv_consensus::Event;
use serde::{Deserialize, Serialize};

/// The maximum number of events per report. A healthy node stays well below it.
pub const EVENTS_MAX: usize = 256;

/// A node's status at one moment, and its activity since the previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReport {
    /// The time of the report, by the node's clock. In a trace file, by the recorder's clock.
    pub at: Instant,
    /// The node's status.
    pub status: Status,
    /// The events in order. Consecutive commit events are coalesced into the last one.
    pub events: Vec<Event>,
    /// The first messages sent since the previous report.
    pub sent: Vec<SentMessage>,
    /// The number of events and messages that did not fit into this report.
    pub omitted: u64,
    /// The number of preceding reports dropped because the observer was too slow.
    pub missed: u64,
}

/// A summary of a sent message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMessage {
    /// The recipient.
    pub to: NodeId,
    /// The type of message.
    pub kind: MessageKind,
}

/// The type of a sent message. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    /// A pre-vote request (thesis §9.6).
    PreVote,
    /// A vote request (§5.2).
    Vote,
    /// A granted vote or pre-vote.
    VoteGranted,
    /// A rejected vote or pre-vote.
    VoteRejected,
    /// An AppendEntries without entries.
    Heartbeat,
    /// An AppendEntries with entries.
    Entries {
        /// The number of entries.
        count: u64,
    },
    /// A successful AppendEntries response.
    AppendAccepted,
    /// An unsuccessful AppendEntries response.
    AppendRejected,
    /// An InstallSnapshot chunk or its response (§7).
    Snapshot,
    /// The leader's instruction to campaign immediately (thesis §3.10).
    TimeoutNow,
    /// A ReadIndex request or response (thesis §6.4).
    ReadIndex,
    /// A forwarded client request or its response.
    Forwarded,
}
