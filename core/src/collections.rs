//! General-purpose containers that the standard library lacks.

pub(crate) mod cow_map;
pub(crate) mod key;
pub(crate) mod packed_keys;
pub(crate) mod sparse_array;

pub use crate::raft::internal::{ChunkedVec, Queue};
