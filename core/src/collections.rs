//! General-purpose containers that the standard library lacks.

pub(crate) mod bounded;
pub mod chunked_vec;
pub mod cow_map;
pub mod queue;
pub(crate) mod sorted;
