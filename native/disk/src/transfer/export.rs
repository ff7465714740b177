//! Reads the state of a stopped node from its data directory, without changing anything there.

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::quarantine;
use crate::startup::hold;
use crate::startup::recovery::{
    self, Content, READ_CHUNK_BYTES, RecoveredState, RecoveryError, Salvaged, StoredSnapshot,
    unsupported_error,
};
use raft_kv_backup::{Backup, Progress, Scratch, Source};
use raft_kv_consensus::Hold;
use raft_kv_log::wal::{ReplayError, Snapshot};
use raft_kv_net::clock::format_time;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, NodeId};
use std::cell::Cell;
use std::mem;
use std::path::Path;
use tempfile::TempDir;

/// How many lost keys a warning names.
const NAMED_KEYS_MAX: usize = 100;

/// What [`salvage`] has rescued.
#[derive(Debug)]
pub struct Salvage {
    /// The node that owns the directory.
    pub node: NodeId,
    /// Its state. It may read its values from `temporary`, so keep that until it is written.
    pub backup: Backup,
    /// The quarantined files under their original names, if the state comes from them.
    pub temporary: Option<TempDir>,
}

/// Does as [`read`] with `salvages`. If the node has quarantined its files and has no state since,
/// or if `is_quarantine_wanted`, it reads those files instead.
///
/// # Errors
/// As for [`read`], or nothing can be rescued.
pub fn salvage(
    path: &Path,
    is_quarantine_wanted: bool,
    progress: &Progress,
) -> Result<Salvage, NodeError> {
    let has_quarantined_data = quarantine::has_data(path);
    if !is_quarantine_wanted {
        match read(path, true, progress) {
            Ok((node, mut backup)) => {
                backup.warnings.extend(has_quarantined_data.then(|| {
                    "the directory also has corrupt-* files, which may have other writes; export \
                     those with --salvage --quarantined"
                        .to_owned()
                }));
                return Ok(Salvage { node, backup, temporary: None });
            }
            Err(error) if !has_quarantined_data => return Err(error),
            Err(_) => {}
        }
    }
    // Holds the directory's lock, because a running node may delete the files.
    let _inspected = recovery::inspect_offline(path)?;
    let mut rescued = Vec::new();
    let mut failure = "it has no such files".to_owned();
    for temporary in quarantine::unpack(path)? {
        match read(temporary.path(), true, progress) {
            Ok((node, backup)) => {
                rescued.push(Salvage { node, backup, temporary: Some(temporary) });
            }
            Err(error) => failure = error.message,
        }
    }
    let furthest = rescued.into_iter().max_by_key(|salvage| {
        let last = salvage.backup.snapshot.meta.last;
        (last.term, last.index)
    });
    let mut salvage = furthest.ok_or_else(|| {
        NodeError::other(format!(
            "nothing can be rescued from the corrupt-* files of {}: {failure}",
            path.display()
        ))
    })?;
    let origin = "this state is from the corrupt-* files that the node has quarantined";
    salvage.backup.warnings.push(origin.to_owned());
    Ok(salvage)
}

/// Returns the node that owns the directory at `path`, and its state with the whole log applied.
///
/// The end of the log is included although it is not known to be committed: a node records the
/// commit index late, so clients may have been told that those writes succeeded.
///
/// With `salvages`, a corrupt directory gives the state before the corruption, with a
/// [warning](Backup::warnings) that says what is lost.
///
/// # Errors
/// The directory is in use, unreadable, corrupt, of another version, or holds no state.
pub fn read(
    path: &Path,
    salvages: bool,
    progress: &Progress,
) -> Result<(NodeId, Backup), NodeError> {
    let no_state = || {
        if quarantine::has_data(path) {
            return NodeError::other(format!(
                "{} has data only in its corrupt-* files, which the node has quarantined; keep \
                 them, and rescue their writes with export --salvage",
                path.display()
            ));
        }
        NodeError::other(format!(
            "{} holds no data of a node; give the data directory of a node that has run in the \
             cluster",
            path.display()
        ))
    };
    // Holds the directory's lock until the end of the function.
    let mut inspected = recovery::inspect_offline(path)?;
    inspected.check_cluster_version(CLUSTER_VERSION_MAX)?;
    let whole = match mem::replace(&mut inspected.content, Content::Empty) {
        Content::Intact(recovered) => {
            let RecoveredState { identity, durable, snapshot, .. } = *recovered;
            let entries = durable.entries;
            let commit = durable.commit;
            let state =
                snapshot.map_or(Ok(Snapshot::default()), |snapshot| load(snapshot, progress));
            state.map(|state| Salvaged { identity, state, entries, commit })
        }
        Content::Empty => return Err(no_state()),
        Content::Corrupt { reason, .. } => Err(RecoveryError::Corrupt(reason)),
    };
    let (Salvaged { identity, mut state, entries, commit }, mut corruption) = match whole {
        Ok(whole) => (whole, None),
        Err(RecoveryError::Corrupt(reason)) if salvages => {
            let has_state = |salvaged: &Salvaged| {
                salvaged.state.meta.last.index.0 > 0 || !salvaged.entries.is_empty()
            };
            let salvaged = inspected.salvage().filter(has_state);
            let nothing = || corrupt(path, &format!("{reason}, and nothing can be rescued"));
            (salvaged.ok_or_else(nothing)?, Some(reason))
        }
        Err(RecoveryError::Corrupt(reason)) => return Err(rescuable(path, &reason)),
        Err(RecoveryError::Value(corruption)) => {
            return Err(rescuable(path, &corruption.to_string()));
        }
        Err(RecoveryError::Unsupported(file, format)) => {
            return Err(unsupported_error(&file, format));
        }
        Err(RecoveryError::Unreadable(file, error)) => return Err(io_error("read", &file, &error)),
    };
    let total = entries.len() as u64;
    let mut scratch = Scratch::new(None);
    let mut committed_index = state.meta.last.index;
    let mut committed_revision = state.store.revision();
    for (done, entry) in (1..).zip(entries) {
        let before = salvages.then(|| state.clone());
        match (state.apply(&entry), before) {
            (Ok(()), _) => {}
            (Err(ReplayError::Unsupported(format)), _) => {
                return Err(unsupported_error(path, format));
            }
            (Err(error), None) => return Err(rescuable(path, &error.to_string())),
            (Err(error), Some(before)) => {
                (state, corruption) = (before, Some(error.to_string()));
                break;
            }
        }
        scratch.spill(&mut state.store).map_err(|error| NodeError::other(error.to_string()))?;
        if state.meta.last.index <= commit {
            (committed_index, committed_revision) = (state.meta.last.index, state.store.revision());
        }
        progress.items("Applying log entries", done, total);
    }
    if state.meta.last == EntryId::default() {
        return Err(no_state());
    }
    let mut warnings = Vec::from_iter(corruption.map(|reason| loss(&reason, &state)));
    warnings.extend(hold::read(path)?.holds.contains(Hold::Diverged).then(|| {
        "the node is held because its state differed from the majority's, so compare this \
         state with theirs before you restore it"
            .to_owned()
    }));
    if salvages {
        warnings.extend(state.store.delete_unreadable_keys().map(|keys| lost_keys(&keys)));
    } else if let Err(corruption) = state.store.verify_values() {
        return Err(rescuable(path, &corruption.to_string()));
    }
    let backup = Backup::new(Source::DataDirectory, identity.cluster, state);
    Ok((identity.node, Backup { committed_index, committed_revision, warnings, ..backup }))
}

/// Says what a salvaged `state` lacks.
fn loss(reason: &str, state: &Snapshot) -> String {
    let index = state.meta.last.index;
    let revision = state.store.revision();
    let time = state.store.time_of(revision).known();
    let time = time.map(|time| format!(", written at {}", format_time(time))).unwrap_or_default();
    format!(
        "the directory is corrupt ({reason}), so all writes after entry {index} are lost; the last \
         rescued revision is {revision}{time}"
    )
}

/// Says what is gone after [`Store::drop_corrupt`](raft_kv_store::Store::drop_corrupt).
fn lost_keys(keys: &[Bytes]) -> String {
    let named = keys.iter().take(NAMED_KEYS_MAX).map(|key| format!("\"{}\"", key.escape_ascii()));
    let more = if keys.len() > NAMED_KEYS_MAX { ", ..." } else { "" };
    format!(
        "a value file is corrupt, so the whole history and {} keys are lost: [{}{more}]",
        keys.len(),
        named.collect::<Vec<_>>().join(", ")
    )
}

fn load(snapshot: StoredSnapshot, progress: &Progress) -> Result<Snapshot, RecoveryError> {
    let done = Cell::new(0);
    let total = snapshot.size_mib() << 20;
    snapshot.read(|| {
        progress.bytes("Loading the snapshot", done.get(), total);
        done.update(|done| done + READ_CHUNK_BYTES as u64);
        true
    })
}

fn rescuable(path: &Path, reason: &str) -> NodeError {
    let mut error = corrupt(path, reason);
    error.message += ", or rescue the writes before the corruption with export --salvage";
    error
}

fn corrupt(path: &Path, reason: &str) -> NodeError {
    NodeError::other(format!(
        "data directory {} is corrupt: {reason}; use the directory of another node, or a backup",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::datadir::DataDir;
    use crate::identity::{Identity, Origin};
    use crate::transfer::import::write_log;
    use raft_kv_consensus::{Entry, Payload};
    use raft_kv_log::wal;
    use raft_kv_protocol::api::{Command, Condition, Write};
    use raft_kv_protocol::id::{ClusterId, Incarnation, Index, Term};
    use raft_kv_protocol::time::ClusterTime;

    #[test]
    fn entries_beyond_the_commit_index_are_applied_and_reported() {
        let set = |key: &str| {
            let write = Write::set(key.into(), "".into(), Condition::Any);
            Payload::Command(Command::new(None, write).encode())
        };
        let entry = |payload| Entry { term: Term(1), time: ClusterTime(0), payload };
        let entries =
            [Payload::Noop, set("a"), set("b"), Payload::Noop, set("c")].map(entry).into();
        let write =
            wal::DiskWrite { first: Index(1), entries, commit: Index(2), ..Default::default() };
        let identity = Identity {
            cluster: ClusterId(1),
            node: NodeId(2),
            incarnation: Incarnation(3),
            salt: 4,
            starts: 1,
            segment: 1,
            origin: Origin::Joined,
        };
        let temporary = tempfile::tempdir().unwrap();
        let progress = Progress::new(false);
        let dir = DataDir::lock(temporary.path()).unwrap().prepare_member().unwrap();
        write_log(&dir, &identity, &write).unwrap();
        dir.write_identity(&identity, &mut Vec::new()).unwrap();
        drop(dir);

        let summary = read(temporary.path(), false, &progress).unwrap().1.summary();
        assert_eq!(summary.keys, 3);
        assert_eq!(summary.uncommitted.unwrap().to_string(), "entries 3 to 5 (revisions 3 to 4)");
    }
}
