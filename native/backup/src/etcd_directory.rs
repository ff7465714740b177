//! Reads the data directory of a stopped etcd, if its database alone is the cluster's state.
//!
//! That is so right after etcd's restore, and for a single member that has applied its whole log.
//! The members of a larger cluster stop at different entries, so they would start from different
//! states.

mod log;

use crate::content::Backup;
use crate::file;
use crate::format::{CHUNK_BYTES, Checksum, consistent_index};
use crate::progress::Progress;
use aws_lc_rs::digest::{Context, SHA256};
use log::Log;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_store::values::CorruptFile;
use serde::Deserialize;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

/// The content of etcd's data directory.
#[derive(Debug)]
pub struct EtcdDirectory {
    /// The state.
    pub backup: Backup,
    /// Identifies the state and etcd's cluster. It is the same on all members, although their
    /// files differ.
    pub checksum: Checksum,
    /// The members, sorted by name, unless the directory's own is the only one.
    pub members: Vec<EtcdMember>,
    /// The lock that keeps etcd from starting meanwhile.
    _database: File,
}

/// A member of etcd's cluster.
#[derive(Debug, Deserialize)]
pub struct EtcdMember {
    /// Its `--name`.
    #[serde(default)]
    pub name: String,
    /// Its `--initial-advertise-peer-urls`.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether the directory is this member's.
    #[serde(skip)]
    pub is_own: bool,
}

impl EtcdDirectory {
    /// Reads etcd's directories `snap` and `wal`, and changes nothing. With `drops_members`, a
    /// cluster that has run is treated as if this member were its only one.
    ///
    /// # Errors
    /// A clause that says why the directory cannot be used.
    pub fn read(snap: &Path, wal: &Path, drops_members: bool) -> Result<Self, String> {
        let (path, progress) = (snap.join("db"), Progress::new(false));
        let mut database = File::open(&path).map_err(unreadable(&path))?;
        // NFS grants an exclusive lock only to a writer. A shared one conflicts with etcd's too.
        database.try_lock_shared().map_err(|error| match error {
            TryLockError::WouldBlock => "etcd is still running on it".to_owned(),
            TryLockError::Error(error) => unreadable(&path)(error),
        })?;
        let (mut log, files) = (Log::default(), files_in(wal, "wal")?);
        for path in &files {
            let read = File::open(path).and_then(|file| log.read(BufReader::new(file)));
            read.map_err(unreadable(path))?;
        }
        if log.node == 0 {
            return Err(format!("{} has no log", wal.display()));
        }
        let mut members = Vec::new();
        if let Some(changes) = log.only_initial_members() {
            for change in changes {
                let member = serde_json::from_slice(&change.context);
                let member = member.map_err(|_| "its log has a malformed member")?;
                members.push(EtcdMember { is_own: change.node == log.node, ..member });
            }
            members.sort_by(|a, b| a.name.cmp(&b.name));
        } else {
            let newest = files_in(snap, "snap")?.pop();
            let newest = newest.map(fs::read).transpose().map_err(unreadable(snap))?;
            let ids = log.members(newest.as_deref()).map_err(unreadable(snap))?;
            if !drops_members && !ids.iter().eq([&log.node]) {
                return Err("its cluster has other members, whose data may differ".to_owned());
            }
            let applied = consistent_index(&mut database, &progress)
                .ok_or_else(|| format!("{} is corrupt", path.display()))?;
            if applied < log.last_write {
                return Err(format!(
                    "its log has writes up to entry {}, and its database is known to have them \
                     only up to entry {applied}",
                    log.last_write
                ));
            }
        }
        if matches!(members[..], [EtcdMember { is_own: true, .. }]) {
            members.clear();
        }
        let (backup, _) = file::read(&path, true, &progress).map_err(|it| it.to_string())?;
        let checksum = checksum(log.cluster, &backup).map_err(|it| it.to_string())?;
        Ok(Self { checksum, backup, members, _database: database })
    }
}

/// The files in `dir` with this extension. Their names sort them from old to new.
fn files_in(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(unreadable(dir))?;
    files.retain(|file| file.extension().is_some_and(|it| it == extension));
    files.sort();
    Ok(files)
}

fn checksum(cluster: u64, backup: &Backup) -> Result<Checksum, CorruptFile> {
    let mut hash = Context::new(&SHA256);
    hash.update(&cluster.to_le_bytes());
    let (mut encoder, mut offset) = (Encoder::new(backup.snapshot.clone(), CHUNK_BYTES), 0);
    loop {
        let Some((chunk, is_last)) = encoder.chunk(offset)? else { continue };
        hash.update(&chunk);
        offset += chunk.len() as u64;
        if is_last {
            return Ok(Checksum(hash.finish().as_ref().try_into().expect("32 bytes")));
        }
    }
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{} cannot be read ({error})", path.display())
}
