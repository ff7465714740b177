//! The Rust client of raft-kv.
//!
//! ```no_run
//! use raft_kv_client::{Client, KeyRange, Watch};
//! use std::time::Duration;
//!
//! # async fn example() -> Result<(), raft_kv_client::ClientError> {
//! let client = Client::new(vec!["localhost:8001".to_owned()], Duration::from_secs(5));
//! let mut watcher = client.watch(Watch::new(KeyRange::Prefix("config/".into()))).await?;
//! client.set("config/name", "Alice").await?;
//! println!("{:?}", watcher.next().await?);
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] and its clones share one connection for all their calls, watches and leases. When
//! its node fails, they move to another: a write takes effect once, and a watch neither loses nor
//! repeats a change. [`raft_kv_core::client`] makes those decisions; this crate adds sockets and
//! timers, and needs a tokio runtime. The repository's `examples` directory has complete programs.

#![warn(missing_docs)]

mod auth;
mod backup;
mod client;
mod connection;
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

pub use backup::{BackupChunk, Download};
pub use client::Client;
pub use connection::{CLIENT_PATH, Connection, open_websocket};
pub use error::ClientError;
pub use keys::{Deleted, Scan, Written};
pub use lease::Lease;
pub use lock::{Lock, Observer};
pub use login::Login;
pub use monitoring::{Monitor, status, welcome};
pub use options::ConnectOptions;
pub use raft_kv_core::bytes::Bytes;
pub use raft_kv_core::error::{AuthError, Error};
pub use raft_kv_core::id::{LeaseId, Revision};
pub use raft_kv_core::request::{Consistency, Reply, Request};
pub use raft_kv_core::store::auth::{AuthChange, AuthInfo, AuthQuery, Secret};
pub use raft_kv_core::store::command::Condition;
pub use raft_kv_core::store::lease::{
    LeaseInfo, LeasePage, LeaseUsage, ListedLease, OwnerFilter, OwnerUsage,
};
pub use raft_kv_core::store::range::{Item, KeyRange, Range, RangeResult, RevisionBounds, SortBy};
pub use raft_kv_core::store::stamp::{Author, Stamp};
pub use raft_kv_core::store::txn::{
    Compare, Delete, Op, OpResult, Put, Relation, Target, Txn, TxnResult,
};
pub use raft_kv_core::store::watch::{KeyChange, Watch};
pub use raft_kv_net::certificates::CertificatePaths;
pub use watch::Watcher;
