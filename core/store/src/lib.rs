//! The replicated state machine of raft-kv: a multi-version key-value store with etcd's data model.
//!
//! A [`Store`] has the keys and their history, transactions, leases, users and watches. It keeps
//! large [`values`] in compressed [`blocks`], and its keys in a [`journal`], but reaches those
//! [`files`] only through traits that a driver implements. [`fair`] shares a node's memory and work
//! between its clients. The crate applies committed commands, and knows nothing of how they were
//! committed. It is deterministic and does no I/O.

#![warn(missing_docs)]

pub mod blocks;
#[doc(hidden)]
pub mod checksum;
#[doc(hidden)]
pub mod collections;
pub mod fair;
pub mod files;
mod store;
pub mod typed;
pub mod values;

pub use store::{
    Accounts, Ancestry, BYTES_PER_UNIT, COMPARED_BYTES_MAX, CancelFlag, Evictions, Purge,
    ReadError, SORTED_BYTES_MAX, Store, Unlimited, WorkBudget, auth, capacity, footprint, journal,
    lease, restore, session, watch,
};

// For the formats and the replica.
#[doc(hidden)]
pub use store::{references, state, version};
