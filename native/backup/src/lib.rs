//! Backups of raft-kv: its own files, etcd's snapshots, and continuous archives.
//!
//! A [`Backup`] is the state of a cluster at one log entry. [`mod@file`] reads and writes it in
//! either [`Format`], and [`Backup::restore`] derives the first state of a new cluster from it.
//!
//! ```
//! use raft_kv_backup::file::{self, PartialBackup};
//! use raft_kv_backup::{Backup, Format, Progress, Source};
//! use raft_kv_protocol::id::ClusterId;
//! use raft_kv_log::wal::Snapshot;
//!
//! let (dir, progress) = (tempfile::tempdir()?, Progress::new(false));
//! let path = dir.path().join("snapshot.db");
//! let empty = Backup::new(Source::Cluster, ClusterId(1), Snapshot::default());
//! let written = PartialBackup::create(&path)?.save(&empty, Format::Etcd, &progress)?;
//!
//! let (backup, read) = file::read(&path, false, &progress)?;
//! assert_eq!((backup.summary().keys, read.checksum), (0, written.checksum));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The feature `archive` adds the module of that name, which stores every change in S3 or a
//! directory and restores any moment. It needs over 100 more crates.

#![warn(missing_docs)]

#[cfg(feature = "archive")]
pub mod archive;
mod content;
mod error;
mod etcd_directory;
pub mod etcd_messages;
pub mod file;
mod fork;
mod format;
mod newer;
mod progress;
mod restore;
mod scratch;
#[cfg(feature = "archive")]
pub mod source;

pub use content::{Backup, Source, Summary, Uncommitted};
pub use error::{BackupError, ErrorKind};
pub use etcd_directory::{EtcdDirectory, EtcdMember};
pub use fork::OwnWrite;
pub use format::{Checksum, Chunk, Chunks, Format};
pub use newer::NewerWrites;
pub use progress::Progress;
pub use restore::{NewCluster, numbered_members};
pub use scratch::Scratch;
