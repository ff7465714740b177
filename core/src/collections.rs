//! General-purpose containers that the standard library lacks.

pub(crate) mod bounded;
pub(crate) mod cow_map;

pub use crate::raft::internal::{ChunkedVec, Queue};
