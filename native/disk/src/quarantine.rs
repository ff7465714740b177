//! The `corrupt-*` files that a node has set aside.
//!
//! A node quarantines a corrupt directory without knowing whether another member can resync it. If
//! none can, these files are the last copy of the data.

use crate::error::NodeError;
use crate::files::datadir::DataDir;
use crate::files::durable::{create_directory, create_private, io_error};
use crate::files::layout::{self, member};
use crate::files::name::{IDENTITY, Name, QUARANTINE_PREFIX, own_files};
use crate::markers::Marker;
use raft_kv_protocol::id::Incarnation;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tracing::debug;

/// A directory keeps the files of its first and of its latest quarantine.
const GENERATIONS: usize = 2;

/// Whether the data directory `dir` has quarantined files other than an identity.
pub fn has_data(dir: &Path) -> bool {
    (1..=GENERATIONS).any(|generation| has_state(&files_of(dir, generation)))
}

/// Reports that the node is a member of the cluster with this `incarnation`, and returns the
/// quarantined files in `dir` that it may delete now.
///
/// A resync makes up for them only if it is complete, and comes from their own cluster. The ID does
/// not tell that, because wiped members create an empty cluster with the same one. A node without
/// quarantined data therefore notes the incarnation in a marker. If that note is lost, the
/// files stay.
///
/// # Errors
/// The directory cannot be listed.
pub(crate) fn on_membership(
    dir: &DataDir,
    incarnation: Incarnation,
    is_voter: bool,
) -> io::Result<Vec<PathBuf>> {
    let quarantined = dir.quarantined_files()?;
    let marker = Marker::ClusterIncarnation.within(dir.path());
    let note = format!("{incarnation}\n");
    let is_noted = marker.read().is_ok_and(|noted| noted.as_ref() == Some(&note));
    let is_identity = |file: &PathBuf| file.to_string_lossy().ends_with(IDENTITY);
    if !is_noted && !quarantined.iter().all(is_identity) {
        return Ok(Vec::new());
    }
    if !is_noted && let Err(error) = marker.write(&note) {
        debug!(%error, "cannot note the cluster's incarnation");
    }
    Ok(if is_voter { quarantined } else { Vec::new() })
}

/// Gives each generation of quarantined data in `dir` its original names, in a temporary data
/// directory. The files are linked if they are on the same file system, and otherwise copied.
///
/// # Errors
/// The temporary directory cannot be written.
pub(crate) fn unpack(dir: &Path) -> Result<Vec<TempDir>, NodeError> {
    let unpack_one = |files: Vec<(String, PathBuf)>| {
        let temporary = raft_kv_backup::Scratch::directory()?;
        create_directory(&member(temporary.path()))?;
        for (name, path) in files {
            link_or_copy(&path, &member(temporary.path()).join(name))?;
        }
        io::Result::Ok(temporary)
    };
    let generations = (1..=GENERATIONS).map(|generation| files_of(dir, generation));
    let unpacked = generations.filter(|files| has_state(files)).map(unpack_one);
    unpacked.collect::<io::Result<_>>().map_err(|error| {
        let mut error = io_error("copy the corrupt-* files of", dir, &error);
        error.message += ", or set TMPDIR to a directory with room for them";
        error
    })
}

/// A copy ends at an unreadable sector, because what precedes it may still be salvaged.
fn link_or_copy(source: &Path, target: &Path) -> io::Result<()> {
    if fs::hard_link(source, target).is_ok() {
        return Ok(());
    }
    match io::copy(&mut File::open(source)?, &mut create_private(target)?) {
        Err(error) if error.raw_os_error() != Some(rustix::io::Errno::IO.raw_os_error()) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// The files of one quarantine, each with its original name. Generation 1 has the prefix once.
fn files_of(dir: &Path, generation: usize) -> Vec<(String, PathBuf)> {
    let prefix = QUARANTINE_PREFIX.repeat(generation);
    let original = |(kind, path): (Name, PathBuf)| {
        let name = path.file_name()?.to_str()?.strip_prefix(&prefix)?.to_owned();
        (kind == Name::Quarantined && !name.starts_with(QUARANTINE_PREFIX)).then_some((name, path))
    };
    let files = layout::files(dir);
    own_files(&files).into_iter().flatten().filter_map(original).collect()
}

fn has_state(files: &[(String, PathBuf)]) -> bool {
    files.iter().any(|(name, _)| name != IDENTITY)
}
