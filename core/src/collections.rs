//! General-purpose containers that the standard library lacks.

pub mod chunked_vec;
pub mod queue;
