//! General-purpose containers that the standard library lacks.

pub(crate) mod cow_map;
pub mod key;
pub(crate) mod packed_keys;
pub(crate) mod sparse_array;

pub use raft_kv_protocol::raft::internal::{ChunkedVec, Queue};
