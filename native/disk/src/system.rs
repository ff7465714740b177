//! What the operating system says about the process and its disks. It is here because that takes
//! reading files.

pub mod gauge;
pub mod limits;
pub mod process;
