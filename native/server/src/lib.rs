//! A raft-kv node as a library.
//!
//! [`Node::start`] runs a node with the given [`NodeOptions`], and [`Node::shutdown`] stops it.
//!
//! ```
//! use raft_kv_server::{Node, NodeOptions};
//! use std::time::Duration;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
//! # let dir = tempfile::tempdir()?;
//! // The list has the `host:port` of every initial member, and this node is the first.
//! let mut options = NodeOptions::initial_member(1, &[address], dir.path().join("node-1"));
//! options.memory_bytes = Some(512 << 20);
//! let node = Node::start(options).await?;
//!
//! let client = node.client(Duration::from_secs(60));
//! client.set("color", "blue").await?;
//! assert_eq!(client.get("color").await?.and_then(|item| item.value), Some("blue".into()));
//! node.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! One process can run several nodes, as the repository's `examples/embedded_cluster.rs` does.
//!
//! A node installs no signal handler, `tracing` subscriber or allocator, prints nothing, and never
//! exits the process. Its one change to the process is to raise the soft limit on open files.
//! It sheds load when the whole process nears its memory limit. [`Hooks`] and [`data_dir`] have
//! what the `raft-kv` binary needs in addition.

#![warn(missing_docs)]

#[cfg(injected_bugs)]
compile_error!("a real node must not be built with `--cfg injected_bugs`");

mod api;
mod budget;
mod driver;
mod embed;
mod event_layout;
mod inbox;
mod life;
mod memory;
mod metrics;
mod net;
mod node;
mod options;
mod settings;
mod transport;
mod view;

pub use driver::Console;
pub use embed::Node;
pub use node::control::Hooks;
pub use options::{
    Admission, BootstrapMode, HostPattern, InitialCluster, Keepalive, NodeOptions, Port, Profile,
    Traffic,
};
pub use raft_kv_disk::error::{NodeError, NodeErrorKind};
pub use raft_kv_net::certificates::{CertificatePaths, TlsOptions};
pub use raft_kv_net::page::{Page, PageFiles};
pub use raft_kv_protocol::config::{Retention, Timing};
pub use raft_kv_system::gauge::{MemoryGauge, MemoryReading};
pub use raft_kv_system::process::ProcessMemory;
pub use transport::source::{SourceSurvey, survey_source};

/// Reads and prepares data directories from outside a node. These functions block.
pub mod data_dir {
    pub use crate::options::directory_path::check_path;
    pub use raft_kv_disk::files::datadir::create_empty;
    pub use raft_kv_disk::startup::permission::create as permit_bootstrap;
    pub use raft_kv_disk::transfer::export::{Salvage, read, salvage};
    pub use raft_kv_disk::transfer::import::{check_target, create};
    pub use raft_kv_disk::transfer::replace::{
        Comparison, Occupant, check_unused, compare, move_aside, occupant, replace,
    };
}

/// What this repository's tests and fuzz targets need. It may change in any release.
#[doc(hidden)]
pub mod testing {
    pub use crate::api::Api;
    pub use crate::api::etcd::calls;
    pub use crate::api::server::{Server, THREAD_NAME};
    pub use crate::api::websocket::IN_FLIGHT_MAX;
    pub use crate::inbox::{Inbox, Inputs, Responder, Submitted};
    pub use crate::metrics::Metrics;
    pub use crate::net::limits::{ANONYMOUS_AGE_MAX, PENDING_MAX};
    pub use crate::net::listener::Listener;
    pub use crate::node::resources::MEMORY_BYTES_MIN;
    pub use crate::settings::Settings;
    pub use crate::transport::PEER_PATH;
    pub use raft_kv_disk::identity::{Identity, Origin};
    pub use raft_kv_disk::standalone::StandaloneStorage;
    pub use raft_kv_disk::startup::recovery::{Content, RecoveryError, StoredSnapshot, inspect};
    pub use raft_kv_net::clock::Clock;
}
