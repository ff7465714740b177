//! General-purpose containers that the standard library lacks.

pub(crate) mod chunked_vec;
pub(crate) mod queue;
pub(crate) mod sorted;
