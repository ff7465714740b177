//! The store's vocabulary: commands, transactions, ranges, keys, watches, and their results.
//!
//! This module holds only types, with their encodings and the checks of their form. It knows no
//! state, so clients, the log and the store can all depend on it.
//!
//! A [`Write`] changes the store, and goes through the log as a [`Command`]. A [`Read`] does not.
//! The most common write is a [`Txn`], which has the semantics of etcd's transactions:
//!
//! ```
//! use raft_kv_protocol::api::{Condition, Write};
//!
//! // Creates the key, unless it exists.
//! let write = Write::set("city".into(), "Oslo".into(), Condition::Absent);
//! assert!(write.validate().is_ok());
//! ```

mod alarm;
mod auth;
mod backups;
mod batch;
mod changes;
mod command;
mod condition;
mod encoding;
mod lease;
mod log;
mod range;
mod stamp;
mod txn;
mod usage;
mod validation;
mod watch;

pub use alarm::{ALARMS_MAX, Alarm};
pub use auth::FIRST_KEY;
pub use auth::{
    ACCESS_VERSION, Access, AuthChange, AuthInfo, AuthQuery, Caller, NAME_BYTES_MAX, Name,
    Permission, ROOT, Secret,
};
pub use backups::{BackupRecord, Backups, Bump};
pub use batch::{BATCH_VERSION, Batch, Batched, Packed};
pub use changes::{ChangePage, ChangeQuery, Moment, StampedChange};
pub use command::{
    CLUSTER_VERSION_MAX, Command, KeyHistory, LeaseList, Outcome, Read, Session, Settings,
    StoreHash, UNDO_VERSION, Write,
};
pub use condition::{Condition, KeyWrite, Written};
pub use lease::{
    LeaseBatch, LeaseInfo, LeasePage, LeaseUsage, ListedLease, OwnedLeases, OwnerFilter,
    OwnerUsage, Renewed, TTL_MAX, TTL_MIN,
};
pub use log::{Lineage, LogPage, Point, Segment};
pub use range::End;
pub use range::{Item, KeyRange, Range, RangeResult, RevisionBounds, SortBy};
pub use stamp::{Author, Stamp};
pub use txn::{
    Compare, DEPTH_MAX, Delete, ELEMENTS_MAX, OVERLAP_MAX, Op, OpResult, Put, Receipt, Relation,
    ReplicaCount, Shape, TXNS_MAX, Target, Txn, TxnOutcome, TxnResult,
};
pub use usage::{PrefixUsage, Usage};
pub use watch::RESPONSE_OVERHEAD_BYTES;
pub use watch::{KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
