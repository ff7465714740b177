//! The ways in which a whole state leaves a node, or reaches it.
//!
//! A running node sends a snapshot to a follower ([`outgoing`]) or a [`backup`] to a client, and
//! receives a backup as an [`upload`]. [`export`] and [`import`] convert between backups and the
//! directories of stopped nodes, and [`replace`] keeps the data that a restore replaces.

pub mod backup;
pub mod conversion;
pub mod export;
pub mod import;
pub mod outgoing;
pub mod replace;
pub mod upload;
