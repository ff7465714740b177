//! The journal: the store's keys, history and leases on disk, each written once.
//!
//! A checkpoint does not write the whole store. It adds a *journal file* with the changes since the
//! previous one. A restart reads the *base*, which has all keys as of some revision, and replays
//! the later files. Once that takes twice as long as reading a new base would, a checkpoint writes
//! one. So the cost of a write does not depend on how many other keys there are.
//!
//! The same files are the [undo history](undo). A file stays for as long as either a restart or
//! undo needs it, so a compaction writes nothing:
//!
//! ```text
//!          oldest          base           compacted      checkpoint      current
//!   gone     |  file | file | file | file |  file  | file    |  log only    |
//!                           '---------- a restart reads -----'
//!            '-------- undo history ------'------------ history -------------'
//! ```
//!
//! A file has only handles to large values. The [value files](crate::values) keep those until the
//! undo history has passed their deaths.
//!
//! Compacted changes stay in memory until a checkpoint has them. A node that cannot wait for that,
//! for example on a full disk, frees them anyway. That leaves a *gap*: the undo history before it
//! is lost, and the next checkpoint starts over with a new base.
//!
//! The files are local to a node, and no write depends on them. What a node lacks of the undo
//! history, it gets from the other members as a *backfill*, in files that no restart reads.
//!
//! | Module | Contents |
//! |---|---|
//! | `format` | A file and its records |
//! | `key_index` | Finds the blocks of a file that have a key |
//! | `tables` | The leases, sessions, claims and users, as differences between checkpoints |
//! | `files` | The files of a store, and which of them are still needed |
//! | `checkpoint` | Writes a checkpoint's files |
//! | `erase` | Rewrites them without the values of purged keys |
//! | `manifest`, `load` | Lists them in a snapshot; reads them at a restart |
//! | [`undo`] | How far back the undo history reaches |
//! | `read`, `cursor` | Reads compacted changes; finds their files and blocks |
//! | `backfill`, `page` | The changes that came from other members; their form on the way |

mod backfill;
mod checkpoint;
mod cursor;
mod erase;
mod files;
mod format;
mod key_index;
mod load;
mod manifest;
mod page;
mod read;
mod size;
mod span;
mod tables;
pub mod undo;

pub(super) use files::Journal;
pub use files::StoreFiles;
pub use load::LoadError;
pub use manifest::Manifest;
pub use page::{Coverage, Page, PageRequest};
pub(super) use read::Reader;
pub use size::Compression;
