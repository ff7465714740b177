//! Writes images to a real file system, where the node's own code recovers and repairs them.

use crate::cluster;
use crate::directory::{Directory, Name, SALT};
use crate::recording::OWNER;
use raft_kv_consensus::Durable;
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_server::testing::{self, Content, Identity, Origin, RecoveryError, StoredSnapshot};
use std::fs::{self, File};
use std::path::Path;
use tempfile::TempDir;

/// The result of inspecting a data directory.
#[derive(Debug, PartialEq)]
pub(crate) enum Outcome {
    /// The identity and durable state were recovered.
    Recovered(Box<(Identity, cluster::DurableState)>),
    /// The directory was rejected, for the given reason.
    Rejected(String),
}

/// Creates a temporary directory, on a tmpfs if possible, because the tests write thousands of
/// images.
pub(crate) fn temp_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.expect("failed to create a temporary directory")
}

/// Returns the identity of the node that owns the images.
pub(crate) fn identity() -> Identity {
    let origin =
        Origin::Bootstrapped(vec!["localhost:8001".to_owned(), "localhost:8002".to_owned()]);
    Identity {
        cluster: OWNER.cluster,
        node: OWNER.node,
        incarnation: OWNER.incarnation,
        salt: SALT,
        starts: 1,
        segment: 0,
        origin,
    }
}

/// Replaces the contents of `root` with an image and an identity file.
pub(crate) fn fill(root: &Path, dir: &Directory, identity: &[u8]) {
    let root = &root.join("member");
    if root.exists() {
        fs::remove_dir_all(root).expect("failed to remove the files");
    }
    fs::create_dir(root).expect("failed to create the directory");
    fs::write(root.join("identity"), identity).expect("failed to write the identity file");
    for (name, file) in &dir.names {
        let file_name = match name {
            Name::Segment(number) => format!("segment-{number:016x}.wal"),
            Name::Spare(number) => format!("spare-{number:016x}.wal"),
            Name::Values(number) => format!("values-{number:016x}.val"),
            Name::Journal(number) => format!("journal-{number:016x}.jnl"),
            Name::Snapshot(last) => snapshot(last.term.0, last.index.0),
            Name::Temporary(last) => snapshot(last.term.0, last.index.0) + ".tmp",
        };
        let path = root.join(file_name);
        fs::write(&path, &*dir.files[*file]).expect("failed to write a file");
        if matches!(name, Name::Segment(_) | Name::Spare(_)) {
            // Extend the segment to its real size. The added zeros are sparse.
            let file = File::options().write(true).open(path).expect("failed to open a segment");
            file.set_len(SEGMENT_BYTES).expect("failed to extend a segment");
        }
    }
}

fn snapshot(term: u64, index: u64) -> String {
    format!("snapshot-{term:016x}-{index:016x}.snap")
}

/// Returns what a starting node would find in `directory`, without modifying it.
pub(crate) fn inspect(directory: &Path) -> Outcome {
    let found = match testing::inspect(directory) {
        Ok(found) => found,
        Err(error) => return Outcome::Rejected(error.to_string()),
    };
    match found.content {
        Content::Intact(memory) => match read(memory.durable, memory.snapshot) {
            Ok(state) => Outcome::Recovered(Box::new((memory.identity, state))),
            Err(error) => Outcome::Rejected(format!("{error:?}")),
        },
        Content::Corrupt { reason, .. } => Outcome::Rejected(reason),
        Content::Empty => Outcome::Rejected("empty directory".to_owned()),
    }
}

/// Opens `directory` as a starting node does. Returns the recovered state, and whether a torn tail
/// was repaired.
pub(crate) fn open(directory: &Path) -> (cluster::DurableState, bool) {
    let found = testing::inspect(directory).expect("the directory is readable");
    let opened = found.open(identity()).expect("the directory is intact");
    let was_torn = opened.repair.is_some();
    (read(opened.durable, opened.snapshot).expect("the snapshot is intact"), was_torn)
}

fn read(
    durable: Durable,
    snapshot: Option<StoredSnapshot>,
) -> Result<cluster::DurableState, RecoveryError> {
    let snapshot = snapshot.map(|snapshot| snapshot.read(|| true)).transpose()?;
    let verified = snapshot.iter().try_for_each(|snapshot| snapshot.store.verify_values());
    verified.map_err(|corruption| RecoveryError::Corrupt(corruption.to_string()))?;
    Ok(cluster::DurableState::new(durable, snapshot))
}
