//! What the operating system says about the process and its disks. It is here because that takes
//! reading files.

pub(crate) mod gauge;
pub(crate) mod limits;
pub(crate) mod old_copies;
pub(crate) mod process;
