//! The Rust client of raft-kv.
//!
//! ```
//! use raft_kv_client::{Client, KeyRange, Watch};
//! use std::time::Duration;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
//! # let dir = tempfile::tempdir()?;
//! # let options = raft_kv_server::NodeOptions::initial_member(1, &[&address], dir.path());
//! # let node = raft_kv_server::Node::start(options).await?;
//! // The `host:port` of some nodes, and the timeout of each call.
//! let client = Client::new(vec![address], Duration::from_secs(60));
//! let mut watcher = client.watch(Watch::new(KeyRange::Prefix("config/".into()))).await?;
//! client.set("config/name", "Alice").await?;
//! println!("{:?}", watcher.next().await?);
//! # Ok(node.shutdown().await?)
//! # }
//! ```
//!
//! A [`Client`] and its clones share one connection for all their calls, watches and leases. When
//! its node fails, they move to another: a write takes effect once, and a watch neither loses nor
//! repeats a change. [`raft_kv_protocol::client`] makes those decisions; this crate adds sockets
//! and timers, and needs a tokio runtime. The repository's `examples` directory has complete
//! programs.
//!
//! The feature `passwords` adds the methods that set a password. Logging in does not need it.

#![warn(missing_docs)]

mod auth;
mod client;
mod connection;
mod download;
mod endpoints;
mod error;
mod keys;
mod lease;
mod link;
mod lock;
mod login;
mod monitoring;
mod options;
mod watch;

pub use client::Client;
pub use connection::{CLIENT_PATH, Connection, STANDBY_CODE, open_websocket};
pub use download::{BackupChunk, Download};
pub use error::ClientError;
pub use keys::{Deleted, Scan, Written};
pub use lease::Lease;
pub use lock::{Lock, Observer};
pub use login::Login;
pub use monitoring::{Monitor, identify, status, welcome};
pub use options::ConnectOptions;
pub use raft_kv_net::certificates::CertificatePaths;
pub use raft_kv_net::tls::TlsError;
pub use raft_kv_protocol::api::{
    Access, AuthChange, AuthInfo, AuthQuery, Author, Compare, Condition, Delete, Item, KeyChange,
    KeyHistory, KeyRange, LeaseInfo, LeaseList, LeasePage, LeaseUsage, ListedLease, Name, Op,
    OpResult, OwnerFilter, OwnerUsage, Permission, Put, Range, RangeResult, Read, Relation,
    RevisionBounds, Secret, SortBy, Stamp, Target, Txn, TxnResult, Watch, Write,
};
pub use raft_kv_protocol::bytes::Bytes;
pub use raft_kv_protocol::error::{AuthError, Error};
pub use raft_kv_protocol::id::{ClusterId, LeaseId, NodeId, Revision};
pub use raft_kv_protocol::request::{Consistency, Reply, Request, Status};
pub use watch::Watcher;
