//! The parts of a replica that turn the members' own settings into the cluster's.
//!
//! Each member reports its [`version`], its [`quota`] and its [`profile`]. The leader replicates
//! the result as part of its [`maintenance`].

pub(crate) mod maintenance;
pub(crate) mod profile;
pub(crate) mod quota;
pub(crate) mod version;
