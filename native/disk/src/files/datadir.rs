//! The data directory: its file names, its lock, and durable file operations.
//!
//! The files are in its folder `member`; see [`layout`].
//!
//! | name | content |
//! |---|---|
//! | `identity` | the directory's owner, see [`Identity`] |
//! | `segment-<number>.wal` | a log segment |
//! | `retired-<number>.wal` | a segment that is kept only for followers and archivers that lag |
//! | `snapshot-<term>-<index>.snap` | a snapshot |
//! | `values-<number>.val` | large values, see [`values`](super::data) |
//! | `journal-<number>.jnl` | keys, their history and leases, see there too |
//! | `spare-<number>.wal` | a preallocated segment |
//! | `corrupt-<name>` | a file of an earlier incarnation, kept until this one is a voter |
//! | `raft-kv.history` | events and samples, see [`node_history`](super::node_history) |
//! | `wal-dir` | a link to the segments on another disk, see `startup::wal_dir` |
//! | `purged` | which purge is complete |
//! | `undo-since` | when the undo history was turned off or on, see [`undo`](super::undo) |
//! | `<name>.tmp` | a file that is being created or deleted; removed after a crash |
//!
//! The locks are on the directories themselves, so that a rejected start leaves no lock file. Other
//! hosts do not see those, so an existing file is locked too.

use crate::error::NodeError;
use crate::files::durable::{
    DIRECTORY_MODE, FILE_MODE, create_directory, create_private, io_error, is_full, is_present,
    modified_at,
};
use crate::files::layout;
use crate::files::lock::{MemberLock, lock_error};
use crate::files::name::{IDENTITY, Name, RESERVE, WAL_LINK, own_files};
use crate::identity::Identity;
use raft_kv_protocol::id::EntryId;
use raft_kv_protocol::time::UnixTime;
use raft_kv_system::descriptors;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::warn;

/// The permission bits of the group and of other users.
const SHARED_BITS: u32 = 0o077;

/// An open, exclusively locked data directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Holds the lock, and is used to fsync the directory.
    handle: File,
    /// The device and inode number of `handle`.
    inode: (u64, u64),
    /// The directory of `--data-dir`, if this one is its `member`.
    root: Option<Box<Self>>,
    /// The folder of the segments, if they are not in this one.
    log: Option<Box<Self>>,
    /// Keeps other hosts out. `None` until `member` has the file for that.
    member_lock: Option<MemberLock>,
}

impl DataDir {
    /// The path of a segment.
    pub fn segment(&self, number: u64) -> PathBuf {
        self.log_path().join(format!("segment-{number:016x}.wal"))
    }

    /// The path of a segment that is retired, but kept.
    pub fn retired(&self, number: u64) -> PathBuf {
        self.segment(number).with_file_name(format!("retired-{number:016x}.wal"))
    }

    /// The path of a snapshot.
    pub fn snapshot(&self, last: EntryId) -> PathBuf {
        self.path.join(format!("snapshot-{:016x}-{:016x}.snap", last.term.0, last.index.0))
    }

    /// The path of the snapshot that is being received.
    pub fn incoming_snapshot(&self) -> PathBuf {
        self.snapshot(EntryId::default()).with_added_extension("tmp")
    }

    /// An unused path for a backup or a snapshot that is being sent. No snapshot is of term 0.
    pub(crate) fn new_spool(&self) -> PathBuf {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        self.snapshot(EntryId::new(0, NEXT.fetch_add(1, Ordering::Relaxed)))
            .with_added_extension("tmp")
    }

    /// The path of a preallocated segment.
    pub fn spare(&self, number: u64) -> PathBuf {
        self.log_path().join(format!("spare-{number:016x}.wal"))
    }

    /// The directory that has the files: `member`, once the node has opened it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory that has the segments and the spares.
    pub(crate) fn log_path(&self) -> &Path {
        &self.log.as_deref().unwrap_or(self).path
    }

    /// Fails if the path no longer leads to the locked directory. Whatever is there now is not the
    /// node's, and must not be changed.
    pub(crate) fn check_in_place(&self) -> io::Result<()> {
        self.last_change().map(drop)
    }

    /// Like [`DataDir::check_in_place`], and returns when a file last got or lost a name here.
    pub(crate) fn last_change(&self) -> io::Result<UnixTime> {
        let log_change = self.log.as_ref().map(|log| log.last_change()).transpose()?;
        let now = fs::metadata(&self.path)?;
        if (now.dev(), now.ino()) != self.inode {
            return Err(io::Error::other("the directory was replaced"));
        }
        Ok(modified_at(&now).max(log_change.unwrap_or_default()))
    }

    /// Makes the node's files private, in case they were copied here with a wider mode. The mode of
    /// an existing directory is the operator's choice, so it only causes a warning.
    pub(crate) fn restrict_access(&self) -> io::Result<()> {
        for (_, file) in own_files(&self.path)? {
            if file.metadata()?.mode() & SHARED_BITS != 0 {
                // Some file systems have no modes, and only a file's owner may change its mode.
                let _ = fs::set_permissions(file, Permissions::from_mode(FILE_MODE));
            }
        }
        let root = self.root.as_deref().unwrap_or(self);
        if root.handle.metadata()?.mode() & SHARED_BITS != 0 {
            let path = root.path.display();
            warn!("other users have access to data directory {path}; restrict it with chmod 700");
        }
        Ok(())
    }

    /// Fsyncs the directory, which makes earlier creations, renames and deletions durable.
    pub fn sync(&self) -> io::Result<()> {
        self.log.iter().try_for_each(|log| log.sync())?;
        self.handle.sync_all()
    }

    /// Creates or replaces `path` atomically and durably, with the content that `write` produces.
    ///
    /// # Errors
    /// After an error, `path` may have its old content or the new one, and a crash may still change
    /// which. The caller must keep whatever either of them refers to.
    pub fn store(
        &self,
        path: &Path,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let temporary = self.write_temporary(path, write)?;
        fs::rename(&temporary, path).inspect_err(|_| _ = fs::remove_file(&temporary))?;
        self.sync()
    }

    /// Writes and fsyncs the next content of `path` under a temporary name, and returns that name.
    /// Recovery deletes such a file without reading it.
    pub(crate) fn write_temporary(
        &self,
        path: &Path,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        self.check_in_place()?;
        let temporary = path.with_added_extension("tmp");
        let written = create_private(&temporary).and_then(|mut file| {
            write(&mut file)?;
            file.sync_all()
        });
        // Free the partial file's space, since the disk may be full.
        written.inspect_err(|_| _ = fs::remove_file(&temporary))?;
        Ok(temporary)
    }

    /// Records in the identity file that the first segment exists, so that recovery can tell a lost
    /// log from an empty one.
    pub(crate) fn record_log_created(&self) -> io::Result<()> {
        let text = descriptors::retry(|| fs::read_to_string(self.path.join(IDENTITY)))?;
        let identity = Identity::decode(&text).map_err(|_| io::ErrorKind::InvalidData)?;
        self.write_identity(&Identity { segment: 1, ..identity }, &mut Vec::new())
    }

    /// Lists the quarantined files.
    pub(crate) fn quarantined_files(&self) -> io::Result<Vec<PathBuf>> {
        let files = own_files(&self.path)?.filter(|(name, _)| *name == Name::Quarantined);
        Ok(files.map(|(_, file)| file).collect())
    }

    /// Writes the identity file. On a full disk, takes the space from the reserve, or else deletes
    /// one of `spares` if they are on that disk.
    pub(crate) fn write_identity(
        &self,
        identity: &Identity,
        spares: &mut Vec<PathBuf>,
    ) -> io::Result<()> {
        let file = self.path.join(IDENTITY);
        let text = identity.encode();
        let spares = if self.log.is_some() { &mut Vec::new() } else { spares };
        let store = || self.store(&file, |file| file.write_all(text.as_bytes()));
        retry_if_full(spares, || match store() {
            Err(error) if is_full(&error) && shorten_reserve(&self.path, 64 << 10) => store(),
            stored => stored,
        })
    }

    /// Durably creates a missing directory and its ancestors, and locks it.
    pub(crate) fn create(path: &Path) -> Result<Self, NodeError> {
        let missing: Vec<&Path> = path
            .ancestors()
            .take_while(|path| !path.as_os_str().is_empty() && !path.exists())
            .collect();
        let failed = |error: io::Error| io_error("create", path, &error);
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path).map_err(failed)?;
        for created in missing {
            let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty());
            let parent = File::open(parent.unwrap_or(Path::new("."))).map_err(failed)?;
            parent.sync_all().map_err(failed)?;
        }
        let dir = Self::lock(path)?;
        match fs::read_dir(path).map_err(failed)?.next() {
            None => Ok(dir),
            Some(_) => Err(just_created(path)),
        }
    }

    /// Locks the `member` of this data directory too, and returns that.
    pub(crate) fn lock_member(mut self) -> Result<Self, NodeError> {
        let member = Self::lock_directory(&layout::member(&self.path))?;
        let member_lock = self.member_lock.take();
        Self { root: Some(Box::new(self)), member_lock, ..member }.lock_log()
    }

    /// Locks the folder of the log too, if this `member` links to one.
    pub(crate) fn lock_log(self) -> Result<Self, NodeError> {
        let link = self.path.join(WAL_LINK);
        let log = link.is_dir().then(|| Self::lock_directory(&link)).transpose()?;
        Ok(Self { log: log.map(Box::new), ..self })
    }

    /// Returns the `member` of this data directory, ready for a node's files. Creates it if needed.
    pub(crate) fn prepare_member(self) -> Result<Self, NodeError> {
        let failed = |path: &Path, error| io_error("write to", path, &error);
        let root = self.root.as_deref().unwrap_or(&self).path.clone();
        let mut member = if self.root.is_some() {
            self
        } else {
            create_directory(&layout::member(&self.path))
                .map_err(|error| failed(&self.path, error))?;
            self.lock_member()?
        };
        if member.member_lock.is_none() {
            // Nothing has kept other hosts out since the directory was read.
            let has_appeared = layout::is_member_folder(&member.path);
            layout::keep_etcd_out(&member.path).map_err(|error| failed(&member.path, error))?;
            member.member_lock = MemberLock::take(&root, &member.path)?;
            let has_identity = is_present(&member.path.join(IDENTITY));
            if has_appeared && has_identity.map_err(|error| io_error("read", &root, &error))? {
                return Err(just_created(&root));
            }
        }
        if member.member_lock.as_ref().is_some_and(|lock| !lock.is_exclusive) {
            let error = io::Error::other("its file member/snap is read-only");
            return Err(failed(&root, error));
        }
        Ok(member)
    }

    /// Opens and locks an existing data directory.
    pub(crate) fn lock(path: &Path) -> Result<Self, NodeError> {
        let dir = Self::lock_directory(path)?;
        Ok(Self { member_lock: MemberLock::take(path, &layout::member(path))?, ..dir })
    }

    /// Opens and locks a folder `member`, without its data directory.
    pub(crate) fn lock_member_folder(path: &Path) -> Result<Self, NodeError> {
        let dir = Self::lock_directory(path)?;
        Ok(Self { member_lock: MemberLock::take(path, path)?, ..dir })
    }

    /// Opens an existing directory, and locks it against the processes of this host.
    fn lock_directory(path: &Path) -> Result<Self, NodeError> {
        // Opening a FIFO would block, so check the type first.
        let failed = |error| io_error("open", path, &error);
        if !fs::metadata(path).map_err(failed)?.is_dir() {
            return Err(NodeError::other(format!(
                "{} is not a directory; choose another --data-dir",
                path.display()
            )));
        }
        let handle = File::open(path).map_err(failed)?;
        let inode =
            handle.metadata().map(|metadata| (metadata.dev(), metadata.ino())).map_err(failed)?;
        handle.try_lock().map_err(|error| lock_error(path, error))?;
        Ok(Self { path: path.to_owned(), handle, inode, root: None, log: None, member_lock: None })
    }
}

fn just_created(path: &Path) -> NodeError {
    NodeError::other(format!(
        "data directory {} was just created by another process; start the node again",
        path.display()
    ))
}

/// Durably creates the data directory `path`, unless it exists.
///
/// # Errors
/// It cannot be created, or a node would refuse it. The caller must then not write to it either.
pub fn create_empty(path: &Path) -> Result<(), NodeError> {
    if path.exists() { layout::check(path) } else { DataDir::create(path).map(drop) }
}

/// Runs `write`. If the disk is full, deletes one of `spares` and retries once. Copy-on-write file
/// systems need free space even to overwrite.
pub(crate) fn retry_if_full(
    spares: &mut Vec<PathBuf>,
    write: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    match (write(), spares.last()) {
        (Err(error), Some(spare)) if is_full(&error) => {
            fs::remove_file(spare)?;
            spares.pop();
            write()
        }
        (written, _) => written,
    }
}

/// Frees up to `bytes` of the reserve in `dir`. Returns whether there was anything to free.
pub(crate) fn shorten_reserve(dir: &Path, bytes: u64) -> bool {
    let shortened = File::options().write(true).open(dir.join(RESERVE)).and_then(|file| {
        let length = file.metadata()?.len();
        file.set_len(length.saturating_sub(bytes))?;
        // A journaling file system reuses the blocks only after a commit, which this forces.
        file.sync_all().map(|()| length > 0)
    });
    shortened.unwrap_or(false)
}
