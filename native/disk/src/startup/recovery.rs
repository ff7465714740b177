//! Crash recovery and corruption handling at startup, in two steps.
//!
//! 1. [`inspect`] locks and reads the directory and classifies it as empty, intact or corrupt. It
//!    changes nothing, so the start can still be rejected. Data of another version is not
//!    corruption, and always rejects the start.
//! 2. [`Inspected::open`] continues the stored incarnation, after clearing what a crash left
//!    behind. Corruption is never repaired in place: [`Inspected::quarantine_and_open`] starts an
//!    empty incarnation, which catches up from the leader.

mod format;
mod listing;
mod salvage;
mod state;
mod stored;

pub use format::unsupported_error;
pub(crate) use salvage::Salvaged;
pub(crate) use state::READ_CHUNK_BYTES;
pub(crate) use state::RecoveredState;
pub use state::{RecoveryError, StoredSnapshot};
pub use stored::StoredState;

use crate::error::NodeError;
use crate::files::datadir::{DataDir, retry_if_full};
use crate::files::durable::{io_error, is_present};
use crate::files::layout;
use crate::files::name::{IDENTITY, QUARANTINE_PREFIX};
use crate::identity::{Identity, IdentityError, VERSION};
use crate::log::old_entries::FoundLog;
use crate::startup::restored;
use crate::startup::{etcd_directory, wal_dir};
use listing::Listing;
use raft_kv_consensus::{Durable, Entry, Payload};
use raft_kv_log::wal::{Replayed, SEGMENT_HEADER_BYTES, SegmentHeader, Unsupported};
use raft_kv_protocol::api::{Command, Write};
use raft_kv_protocol::error::ConfChangeError;
use raft_kv_protocol::id::{ClusterId, NodeId};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The advice for a corrupt directory that the node cannot safely replace.
const KEEP_FOR_REPAIR: &str =
    "keep it for repair, and start the node with an empty directory to resync it from the others";

/// A data directory that has been read but not modified.
#[derive(Debug)]
pub struct Inspected {
    path: PathBuf,
    /// `None` if the directory does not exist yet.
    dir: Option<DataDir>,
    listing: Listing,
    /// Where the log is to be once the directory is opened, if not where it is.
    wal_dir: Option<PathBuf>,
    /// The result of reading the directory.
    pub content: Content,
}

/// The state of a data directory.
#[derive(Debug)]
pub enum Content {
    /// The directory is missing or holds no node state.
    Empty,
    /// Everything that the incarnation made durable is present.
    Intact(Box<RecoveredState>),
    /// Durable state is missing or corrupt.
    Corrupt {
        /// The owner according to the readable files. At least one names it, and none disagrees.
        owner: (ClusterId, NodeId),
        /// A human-readable description of the corruption.
        reason: String,
    },
}

/// A data directory that is ready for the writer, and the state recovered from it.
#[derive(Debug)]
pub struct Opened {
    /// The locked directory.
    pub dir: DataDir,
    /// The identity, with this start counted.
    pub identity: Identity,
    /// The recovered Raft state.
    pub durable: Durable,
    /// The snapshot, which has not been loaded yet.
    pub snapshot: Option<StoredSnapshot>,
    /// The position at which the log continues. Its entries have been moved to `durable`.
    pub replayed: Replayed,
    /// Where the entries are on disk.
    pub log: FoundLog,
    /// The preallocated segments.
    pub spares: Vec<PathBuf>,
    /// A message for the operator if a torn tail was cleared.
    pub repair: Option<String>,
}

/// Locks and reads a data directory without modifying it.
///
/// # Errors
/// The directory is unreadable, locked or of another version, a name is taken by a non-file, or it
/// is corrupt and its owner cannot be determined. Other corruption is reported as a [`Content`].
pub fn inspect(path: &Path) -> Result<Inspected, NodeError> {
    let is_missing =
        path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    if is_missing {
        return Ok(Inspected::empty(path, None));
    }
    let root = DataDir::lock(path)?;
    layout::check(path)?;
    etcd_directory::check(path)?;
    wal_dir::check(&layout::member(path)).map_err(NodeError::identity)?;
    if is_present(&layout::member(path)).map_err(|error| io_error("read", path, &error))? {
        Inspected::read(path, root.lock_member()?)
    } else {
        Ok(Inspected::empty(path, Some(root)))
    }
}

/// Like [`inspect`], but `path` may also be a folder `member` that was moved out of its data
/// directory. The result must not be opened for writing.
pub(crate) fn inspect_offline(path: &Path) -> Result<Inspected, NodeError> {
    if layout::is_member_folder(path) {
        Inspected::read(path, DataDir::lock_member_folder(path)?)
    } else {
        inspect(path)
    }
}

impl Inspected {
    fn empty(path: &Path, dir: Option<DataDir>) -> Self {
        let listing = Listing::default();
        let content = Content::Empty;
        Self { path: path.to_owned(), dir, listing, wal_dir: None, content }
    }

    fn read(path: &Path, dir: DataDir) -> Result<Self, NodeError> {
        restored::check_finished(path)?;
        let listing = Listing::read(dir.path()).map_err(|error| io_error("read", path, &error))?;
        let content = Content::read(&dir, &listing)?;
        Ok(Self { path: path.to_owned(), dir: Some(dir), listing, wal_dir: None, content })
    }

    /// Has the log moved into [that directory](wal_dir) when this one is opened.
    pub fn with_wal_dir(self, wal_dir: Option<PathBuf>) -> Self {
        Self { wal_dir, ..self }
    }

    /// Creates what is missing of the directory, and moves the log if it is not in its place.
    fn prepare(self) -> Result<(PathBuf, DataDir, Listing, Content), NodeError> {
        let Self { path, dir, listing, wal_dir, content } = self;
        let dir = dir.map_or_else(|| DataDir::create(&path), Ok)?;
        let dir = dir.prepare_member()?;
        if !wal_dir::place_log(dir.path(), wal_dir.as_deref())? {
            return Ok((path, dir, listing, content));
        }
        let dir = dir.lock_log()?;
        // What was read refers to the old paths.
        drop(content);
        Self::read(&path, dir)?.with_wal_dir(wal_dir).prepare()
    }

    /// Checks that every command in the log can be applied. The log stores commands as opaque
    /// bytes, so an unknown one would otherwise stop the node only after it has taken part.
    ///
    /// # Errors
    /// Another version wrote a command that this one does not know.
    pub fn check_commands(&self) -> Result<(), NodeError> {
        let Content::Intact(recovered) = &self.content else { return Ok(()) };
        let is_unknown = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => Command::decode_all(bytes).is_none(),
            Payload::Noop | Payload::Configuration(_) => false,
        };
        if recovered.durable.entries.iter().any(is_unknown) {
            let unsupported = Unsupported { found: VERSION, supported: VERSION };
            return Err(unsupported_error(&self.path, unsupported));
        }
        Ok(())
    }

    /// Checks that a build that `supported` cluster versions up to this one can run on the data.
    ///
    /// # Errors
    /// The log or the snapshot has a higher cluster version.
    pub fn check_cluster_version(&self, supported: u32) -> Result<(), NodeError> {
        let (Content::Intact(recovered), Some(dir)) = (&self.content, &self.dir) else {
            return Ok(());
        };
        let configured = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => match Command::decode(bytes)?.write {
                Write::Configure(settings) => Some(settings.cluster_version),
                _ => None,
            },
            Payload::Noop | Payload::Configuration(_) => None,
        };
        let in_log = recovered.durable.entries.iter().rev().find_map(configured);
        let in_snapshot = || recovered.snapshot.as_ref()?.cluster_version_above(dir, supported);
        let Some(required) = in_log.or_else(in_snapshot).filter(|version| *version > supported)
        else {
            return Ok(());
        };
        let reason = ConfChangeError::TooOld { node: recovered.identity.node, supported, required };
        Err(NodeError::identity(format!("{reason}, and keep its data directory")))
    }

    /// The cluster that the directory belongs to, unless it is empty.
    pub fn cluster(&self) -> Option<ClusterId> {
        match &self.content {
            Content::Empty => None,
            Content::Intact(recovered) => Some(recovered.identity.cluster),
            Content::Corrupt { owner, .. } => Some(owner.0),
        }
    }

    /// Whether the directory is known to hold neither log entries nor a snapshot.
    pub fn has_no_log(&self) -> bool {
        match &self.content {
            Content::Empty => true,
            Content::Intact(it) => it.durable.entries.is_empty() && it.durable.snapshot.is_none(),
            Content::Corrupt { .. } => false,
        }
    }

    /// Checks that the directory is empty or belongs to `node` and, if given, to `cluster`.
    ///
    /// # Errors
    /// It belongs to another node or cluster.
    pub fn check_owner(&self, node: NodeId, cluster: Option<ClusterId>) -> Result<(), NodeError> {
        let owner = match &self.content {
            Content::Empty => return Ok(()),
            Content::Intact(recovered) => (recovered.identity.cluster, recovered.identity.node),
            Content::Corrupt { owner, .. } => *owner,
        };
        let path = self.path.display();
        if let Some(wanted) = cluster
            && owner.0 != wanted
        {
            let initial_members = match &self.content {
                Content::Intact(recovered) => {
                    recovered.identity.initial_members().map(|(_, at)| at).collect()
                }
                Content::Empty | Content::Corrupt { .. } => Vec::new(),
            };
            let cluster = if initial_members.is_empty() {
                owner.0.to_string()
            } else {
                initial_members.join(",")
            };
            return Err(NodeError::identity(format!(
                "data directory {path} belongs to the cluster {cluster}; check --cluster or \
                 --join, or choose another --data-dir"
            )));
        }
        if owner.1 != node {
            return Err(NodeError::identity(format!(
                "data directory {path} belongs to node {}, not node {node}; check --id or choose \
                 another --data-dir",
                owner.1
            )));
        }
        Ok(())
    }

    /// Initializes an empty directory, or recovers an intact one. `identity` must already count
    /// this start.
    ///
    /// # Errors
    /// The directory is corrupt or cannot be written.
    pub fn open(self, identity: Identity) -> Result<Opened, NodeError> {
        let (path, dir, listing, content) = self.prepare()?;
        let failed = |error: io::Error| io_error("write to", &path, &error);
        let recovered = match content {
            Content::Intact(recovered) => Some(recovered),
            Content::Empty => None,
            Content::Corrupt { reason, .. } => {
                return Err(corruption_error(&path, &reason, KEEP_FOR_REPAIR));
            }
        };
        remove(&listing.temporary).map_err(failed)?;
        let mut identity = identity;
        let mut spares = listing.spares.clone();
        if let Some(recovered) = &recovered {
            let sync = || recovered.sync(&dir, &listing);
            retry_if_full(&mut spares, sync)
                .map_err(|error| io_error("sync", dir.log_path(), &error))?;
            identity.segment = recovered.last_segment();
        } else {
            // A recycled segment holds old records, which could pass as valid in a new log.
            remove(&std::mem::take(&mut spares)).map_err(failed)?;
        }
        dir.write_identity(&identity, &mut spares).map_err(failed)?;
        dir.restrict_access().map_err(failed)?;
        let mut opened = Opened {
            dir,
            log: FoundLog { salt: identity.salt, ..FoundLog::default() },
            identity,
            durable: Durable::default(),
            snapshot: None,
            replayed: Replayed::default(),
            spares,
            repair: None,
        };
        if let Some(recovered) = recovered {
            opened.repair = recovered.repair(&opened.dir, &listing).map_err(failed)?;
            (opened.durable, opened.replayed) = (recovered.durable, recovered.replayed);
            (opened.snapshot, opened.log) = (recovered.snapshot, recovered.log);
        }
        Ok(opened)
    }

    /// Quarantines the old incarnation's files and starts an empty incarnation. A crash in between
    /// leaves no identity file, so the next start quarantines again.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn quarantine_and_open(self, identity: Identity) -> Result<Opened, NodeError> {
        let (path, dir, listing, _) = self.prepare()?;
        let failed = |error: io::Error| io_error("write to", &path, &error);
        let (prefix, obsolete) = listing.quarantine_plan();
        let retired = Vec::from_iter(listing.retired.iter().map(|(_, file)| file.clone()));
        for files in [&obsolete, &retired, &listing.spares, &listing.temporary] {
            remove(files).map_err(failed)?;
        }
        for file in listing.current_files() {
            let quarantined = file.with_file_name(format!("{prefix}{}", listing::name(file)));
            // The identity file's rename must be durable before any other file is moved.
            fs::rename(file, quarantined).and_then(|()| dir.sync()).map_err(failed)?;
        }
        dir.write_identity(&identity, &mut Vec::new()).map_err(failed)?;
        dir.restrict_access().map_err(failed)?;
        Ok(Opened {
            dir,
            log: FoundLog { salt: identity.salt, ..FoundLog::default() },
            identity,
            durable: Durable::default(),
            snapshot: None,
            replayed: Replayed::default(),
            spares: Vec::new(),
            repair: None,
        })
    }

    /// The error for a corrupt directory of a node that was started as a one-node cluster.
    /// The cluster may have grown since, but only the untrusted directory could tell where it is.
    pub fn sole_member_error(&self, reason: &str) -> NodeError {
        corruption_error(
            &self.path,
            reason,
            "if other nodes have joined, start it with --join and the address of one, or list them \
             in --initial-cluster; otherwise restore a backup, or rescue the writes before the \
             corruption with raft-kv export --salvage",
        )
    }
}

impl Content {
    fn read(dir: &DataDir, listing: &Listing) -> Result<Self, NodeError> {
        let path = dir.path();
        if let Some(file) = listing.irregular.first() {
            return Err(NodeError::other(format!(
                "{} is not a regular file, but raft-kv needs that name; move it away or choose \
                 another --data-dir",
                file.display()
            )));
        }
        if listing.is_empty() {
            return Ok(Self::Empty);
        }
        let identity = listing.identity.as_deref().map(read_identity).transpose()?;
        format::check_headers(listing)?;
        let Some(identity) = identity else {
            return Self::without_identity(path, listing, "its identity file is missing");
        };
        match identity {
            Some(identity) => {
                let owner = (identity.cluster, identity.node);
                let is_foreign = |header: SegmentHeader| header.owner != identity.owner();
                let mut segments = listing.segments.iter().map(|(_, file)| file);
                if let Some(file) = segments.find(|file| read_header(file).is_some_and(is_foreign))
                {
                    return Err(NodeError::identity(format!(
                        "{} belongs to another data directory; restore the original file",
                        file.display()
                    )));
                }
                match RecoveredState::read(dir, listing, identity) {
                    Ok(recovered) => Ok(Self::Intact(Box::new(recovered))),
                    Err(RecoveryError::Corrupt(reason)) => Ok(Self::Corrupt { owner, reason }),
                    Err(RecoveryError::Value(_)) => unreachable!("no entry has been applied"),
                    Err(RecoveryError::Unsupported(file, format)) => {
                        Err(unsupported_error(&file, format))
                    }
                    Err(RecoveryError::Unreadable(file, error)) => {
                        Err(io_error("read", &file, &error))
                    }
                }
            }
            None => Self::without_identity(path, listing, "its identity file is corrupt"),
        }
    }

    /// Classifies a directory whose identity file is lost. The owner is taken from the segment
    /// headers and the quarantined files.
    fn without_identity(path: &Path, listing: &Listing, reason: &str) -> Result<Self, NodeError> {
        let quarantined = listing.quarantined.iter();
        let mut owners = Vec::new();
        for file in listing.segments.iter().map(|(_, file)| file).chain(quarantined) {
            if listing::name(file).ends_with(&format!("{QUARANTINE_PREFIX}{IDENTITY}")) {
                owners.extend(read_identity(file)?.map(|old| (old.cluster, old.node)));
            } else {
                let owner = read_header(file).map(|header| header.owner);
                owners.extend(owner.map(|owner| (owner.cluster, owner.node)));
            }
        }
        owners.dedup();
        match owners[..] {
            [owner] => Ok(Self::Corrupt { owner, reason: reason.to_owned() }),
            [] => Err(corruption_error(
                path,
                &format!("{reason}, and no other file names its owner"),
                KEEP_FOR_REPAIR,
            )),
            _ => Err(corruption_error(
                path,
                &format!("{reason}, and its other files belong to several nodes"),
                KEEP_FOR_REPAIR,
            )),
        }
    }
}

/// Reads an identity file. Returns `None` if it is corrupt.
fn read_identity(file: &Path) -> Result<Option<Identity>, NodeError> {
    let bytes = fs::read(file).map_err(|error| io_error("read", file, &error))?;
    match std::str::from_utf8(&bytes).map_err(|_| IdentityError::Corrupt).and_then(Identity::decode)
    {
        Ok(identity) => Ok(Some(identity)),
        Err(IdentityError::Corrupt) => Ok(None),
        Err(IdentityError::Unsupported(format)) => Err(unsupported_error(file, format)),
    }
}

/// Reads a segment's header. Returns `None` if the file does not start with a valid one.
fn read_header(file: &Path) -> Option<SegmentHeader> {
    SegmentHeader::decode(&read_prefix(file, SEGMENT_HEADER_BYTES))
}

/// Reads up to `length` bytes from the start of a file. Errors are left to the full read.
fn read_prefix(file: &Path, length: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = File::open(file).and_then(|file| file.take(length).read_to_end(&mut bytes));
    bytes
}

fn remove(files: &[PathBuf]) -> io::Result<()> {
    files.iter().try_for_each(fs::remove_file)
}

fn corruption_error(path: &Path, reason: &str, advice: &str) -> NodeError {
    NodeError::other(format!(
        "data directory {} is corrupt: {reason}; nothing was removed; {advice}",
        path.display()
    ))
}

#[cfg(test)]
mod tests;
