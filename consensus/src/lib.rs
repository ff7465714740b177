#![doc = include_str!("guide.md")]
#![warn(missing_docs)]

mod bytes;
mod collections;
mod config;
mod error;
mod event;
mod hold;
mod id;
mod injected;
mod log;
mod margin;
mod membership;
mod message;
mod outbox;
mod progress;
mod quorum;
mod raft;
mod storage;
mod time;
mod validation;

pub use bytes::Bytes;
pub use config::{Config, Extensions, Limits, Timing};
pub use error::Error;
pub use event::{Event, RoleName, StepDownReason};
pub use hold::{Hold, Holds};
pub use id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term, WriteSeq};
pub use log::{Log, LogSize};
pub use membership::{Change, Configuration, Goal, Member, Profile};
pub use message::{
    AppendResult, Body, Entry, Envelope, Message, Payload, SnapshotMeta, VoteRejection,
};
pub use progress::{ChunkWindow, Mode, Progress};
pub use quorum::majority;
pub use raft::catch_up::EntriesRequest;
pub use raft::change::ChangePreview;
pub use raft::disk::DiskHealth;
pub use raft::interface::{Committed, Compacted, Hint, Input, Output};
pub use raft::readiness::NotReady;
pub use raft::reads::{ConfirmedRead, ReadToken};
pub use raft::replication::Leader;
pub use raft::snapshot::{Chunk, ChunkRequest};
pub use raft::{Candidate, Follower, Inspection, Raft, Role};
pub use storage::{Durable, HardState, SnapshotWrite, StorageError, WriteBatch};
pub use time::{ClusterTime, Instant};
pub use validation::RestoreError;

/// Shared with the other crates of raft-kv. It can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::collections::chunked_vec::ChunkedVec;
    pub use crate::collections::queue::Queue;
    pub use crate::margin::Margin;
    pub use crate::time::micros;

    pub mod injected {
        pub use crate::injected::*;
    }
}
