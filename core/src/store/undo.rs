//! The undo history: compacted changes that a node keeps in files of its own.
//!
//! Compaction makes old revisions unreadable for ranges and watches, as in etcd. Before a node
//! frees their changes, it writes them to an *undo file*. Reads of a key's versions and of the
//! changes to a range continue into these files, so a mistake can be found and reverted long after
//! Kubernetes has compacted it.
//!
//! The files are not replicated, and no write depends on them. A node keeps only an unbroken run of
//! them that ends where its history in memory begins:
//!
//! ```text
//!        oldest                    written       compacted           current
//!   gone   |  file  | file | file    |  in memory  |    in memory     |
//!          '---------------- undo history ---------'---- history -----'
//! ```
//!
//! Whatever would leave a gap removes all files before that gap, so the oldest revision says
//! exactly how far back the node reaches.

mod directory;
mod format;
mod history;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use directory::{MemoryDirectory, UndoDirectory, UndoSettings};
pub use format::UndoFile;
pub use history::{Removal, UndoHistory, UndoTask};
pub(super) use read::Reader;
pub use read::UndoSource;
pub use write::{UndoFailure, UndoWrite};
