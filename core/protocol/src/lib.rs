//! What a client and a node of raft-kv say to each other, and what a client decides.
//!
//! This crate has the [requests and replies](request), their [vocabulary](api), [errors](error),
//! [IDs](id) and [limits](config), the [frames](wire) that carry them, and a node's
//! [status reports](telemetry). [`client`] has the logic of retries, watches, leases and locks. It
//! knows no store and does no I/O, so every other crate can depend on it. Applications use
//! `raft-kv-client`, which exports the types that they need.

#![warn(missing_docs)]

pub mod announcement;
pub mod api;
#[doc(hidden)]
pub mod binary;
#[doc(hidden)]
pub mod bounded;
pub mod bytes;
pub mod client;
pub mod config;
pub mod error;
pub mod id;
pub mod order;
pub mod recovery;
pub mod request;
pub mod telemetry;
pub mod text;
pub mod time;
pub mod wire;

/// The types of Raft that appear in replies and status reports.
pub mod raft {
    pub use raft_kv_consensus::{
        Change, ChangePreview, Configuration, DiskHealth, Entry, Event, Goal, Hold, Holds, Member,
        NotReady, Payload, Profile, RoleName, StepDownReason,
    };

    #[doc(hidden)]
    pub use raft_kv_consensus::internal;
}
