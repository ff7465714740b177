//! The exact names of the files that a node creates. It never touches a file with another name.

use raft_kv_protocol::id::EntryId;
use raft_kv_store::files::{FileId, FileKind};
use raft_kv_system::descriptors;
use std::fs::{self, FileType};
use std::io;
use std::path::{Path, PathBuf};

/// The name of the identity file.
pub(crate) const IDENTITY: &str = "identity";

/// The name of the [reserve](crate::files::reserve).
pub(crate) const RESERVE: &str = "reserve";

/// The name of the link to the log's folder, if that is
/// [on another disk](crate::startup::wal_dir).
pub(crate) const WAL_LINK: &str = "wal-dir";

/// The name prefix of quarantined files.
pub(crate) const QUARANTINE_PREFIX: &str = "corrupt-";

/// The meaning of a file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Identity,
    Segment(u64),
    Retired(u64),
    Snapshot(EntryId),
    /// A value file or a journal file.
    File(FileId),
    Spare,
    /// Holds space for a checkpoint.
    Reserve,
    Temporary,
    Quarantined,
}

impl Name {
    /// Classifies the last component of `path`. Returns `None` if no node creates such a file.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        if let Some(name) = name.strip_suffix(".tmp") {
            let is_own = !matches!(
                Self::plain(name)?,
                Self::Segment(_) | Self::Retired(_) | Self::File(_) | Self::Reserve
            );
            is_own.then_some(Self::Temporary)
        } else if let Some(name) = name.strip_prefix(QUARANTINE_PREFIX) {
            let name = name.strip_prefix(QUARANTINE_PREFIX).unwrap_or(name);
            (!matches!(Self::plain(name)?, Self::Spare | Self::Retired(_) | Self::Reserve))
                .then_some(Self::Quarantined)
        } else {
            Self::plain(name)
        }
    }

    fn plain(name: &str) -> Option<Self> {
        let between = |prefix, suffix| name.strip_prefix(prefix)?.strip_suffix(suffix);
        if let Some(number) = between("segment-", ".wal") {
            hex(number).map(Self::Segment)
        } else if let Some(number) = between("retired-", ".wal") {
            hex(number).map(Self::Retired)
        } else if let Some(number) = between("spare-", ".wal") {
            hex(number).map(|_| Self::Spare)
        } else if let Some(number) = between("values-", ".val") {
            Some(Self::File(FileId { number: hex(number)?, kind: FileKind::Values }))
        } else if let Some(number) = between("journal-", ".jnl") {
            Some(Self::File(FileId { number: hex(number)?, kind: FileKind::Journal }))
        } else if let Some(id) = between("snapshot-", ".snap") {
            let (term, index) = id.split_once('-')?;
            Some(Self::Snapshot(EntryId::new(hex(term)?, hex(index)?)))
        } else if name == RESERVE {
            Some(Self::Reserve)
        } else {
            (name == IDENTITY).then_some(Self::Identity)
        }
    }
}

/// The name of a value file or a journal file.
pub(crate) fn file_name(FileId { number, kind }: FileId) -> String {
    match kind {
        FileKind::Values => format!("values-{number:016x}.val"),
        FileKind::Journal => format!("journal-{number:016x}.jnl"),
    }
}

/// Parses exactly 16 lower-case hexadecimal digits.
pub(crate) fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|number| format!("{number:016x}") == text)
}

/// Lists the entries of `directory` and of its [`WAL_LINK`] that have one of the node's names.
/// Follows no other symbolic link, and does not examine other entries.
pub(crate) fn entries(directory: &Path) -> io::Result<Vec<(Name, PathBuf, FileType)>> {
    let read = |path: &Path| descriptors::retry(|| fs::read_dir(path));
    let mut found = Vec::new();
    let link = directory.join(WAL_LINK);
    let linked = link.is_dir().then(|| read(&link)).transpose()?;
    for entry in read(directory)?.chain(linked.into_iter().flatten()) {
        let entry = entry?;
        if let Some(name) = Name::of(&entry.path()) {
            found.push((name, entry.path(), entry.file_type()?));
        }
    }
    Ok(found)
}

/// Lists the regular files among the [`entries`].
pub(crate) fn own_files(directory: &Path) -> io::Result<impl Iterator<Item = (Name, PathBuf)>> {
    let files = entries(directory)?.into_iter().filter(|(_, _, kind)| kind.is_file());
    Ok(files.map(|(name, path, _)| (name, path)))
}
