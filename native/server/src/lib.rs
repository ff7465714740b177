//! A raft-kv node as a library.
//!
//! [`Node::start`] runs a node with the given [`NodeOptions`], and [`Node::shutdown`] stops it. One
//! process can run several nodes:
//!
//! ```no_run
#![doc = include_str!("../embedded_cluster.rs")]
//! ```
//!
//! A node installs no signal handler, `tracing` subscriber or allocator, prints nothing, and never
//! exits the process. Its one change to the process is to raise the soft limit on open files.
//! [`Hooks`] and [`command_line`] have what the `raft-kv` binary needs in addition.

#[cfg(injected_bugs)]
compile_error!("a real node must not be built with `--cfg injected_bugs`");

mod api;
mod background;
mod backup;
mod budget;
pub mod command_line;
mod descriptors;
mod embed;
mod error;
mod fatal;
mod inbox;
mod memory;
mod metrics;
mod net;
mod node;
mod options;
mod progress;
mod storage;
mod throttle;
mod transport;

pub use api::hosts::HostPattern;
pub use api::page::Page;
pub use embed::Node;
pub use error::{EXIT_IDENTITY, EXIT_OTHER, EXIT_USAGE, StartupError};
pub use memory::{MemoryGauge, MemoryReading};
pub use node::control::{Console, Hooks};
pub use options::{
    Admission, BootstrapMode, InitialCluster, Keepalive, NodeOptions, Port, Profile, Traffic,
};
pub use raft_kv_core::config::{Retention, Timing};
pub use raft_kv_net::certificates::{CertificatePaths, TlsOptions};
pub use storage::process::ProcessMemory;

/// What `raft-cli` shares with `raft-kv`: writing a backup file, and the flags of an archive.
pub mod backup_file {
    pub use crate::backup::{Backup, Source, Summary};
    pub use crate::command_line::archive::{ArchiveArgs, MomentArgs};
    pub use crate::progress::{Progress, Size};
    pub use crate::storage::backup::{PartialBackup, Verified};
}

/// What this repository's tests and fuzz targets need. It may change in any release.
#[doc(hidden)]
pub mod testing {
    pub use crate::api::Api;
    pub use crate::api::etcd::calls;
    pub use crate::api::server::{Server, THREAD_NAME};
    pub use crate::backup::REVISION_BUMP;
    pub use crate::backup::file::{Format, decode as decode_backup};
    pub use crate::inbox::{Inbound, Inbox, Responder};
    pub use crate::net::listener::Listener;
    pub use crate::storage::identity::{Identity, Origin};
    pub use crate::storage::recovery::{Content, RecoveryError, StoredSnapshot, inspect};
    pub use crate::transport::{LocalNode, PEER_PATH};
}
