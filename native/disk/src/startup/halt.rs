//! The markers that keep a node stopped until an operator acts, and what that operator is told.
//!
//! The node's data is always left alone. It may have writes that exist nowhere else, and only an
//! operator can decide what those are worth.

use crate::error::NodeError;
use crate::files::datadir::DataDir;
use crate::files::durable::io_error;
use crate::markers::Marker;
use raft_kv_net::clock::format_time;
use raft_kv_protocol::announcement::LastWrite;
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::text::shell;
use raft_kv_replica::startup::Halt;
use std::path::Path;
use tracing::error;

/// The markers and what they mean, the most important first.
const MARKERS: [(Marker, Halt); 4] = [
    (Marker::LostWrites, Halt::LostWrites),
    (Marker::Diverged, Halt::Diverged),
    (Marker::Replaced, Halt::Fenced),
    (Marker::Superseded, Halt::Fenced),
];

/// Why the node of the data directory `dir` has stopped, if it has.
///
/// # Errors
/// The directory cannot be read.
pub fn read(dir: &Path) -> Result<Option<Halt>, NodeError> {
    for (marker, halt) in MARKERS {
        if marker.of(dir).exists()? {
            return Ok(Some(halt));
        }
    }
    Ok(None)
}

/// Durably marks `dir`, whose node has stopped serving but keeps running to report its status, and
/// logs what the operator has to do.
pub fn mark(dir: &Path, halt: Halt) {
    let (marker, _) = MARKERS.iter().find(|(_, of)| *of == halt).expect("each has a marker");
    if let Err(error) = marker.of(dir).set(true) {
        error!(%error, "cannot record why this node has stopped; do not restart it");
    }
    error!("this node serves no more requests; stop it, {}", remedy(dir, halt));
}

/// The error for a start on `dir`, which is marked with `halt`.
pub fn refusal(dir: &Path, halt: Halt) -> NodeError {
    let finding = match (halt, Marker::Replaced.of(dir).read()) {
        (Halt::Fenced, Ok(Some(successor))) => return fenced(dir, successor.trim()),
        (Halt::Fenced, _) => "another cluster at the same addresses",
        (Halt::Diverged, _) => "that this node's state differs from the majority's",
        (Halt::LostWrites, _) => "that this node has committed writes that the majority lacks",
    };
    let message = format!("an earlier run found {finding}; {}", remedy(dir, halt));
    if halt == Halt::Diverged { NodeError::other(message) } else { NodeError::identity(message) }
}

/// Takes the fence of the data directory `dir` back, so that its node starts again, and is not
/// stopped by the same replacement a second time. Returns `false` if there is no fence.
///
/// # Errors
/// The directory is missing or in use, or cannot be written.
pub fn unfence(dir: &Path) -> Result<bool, NodeError> {
    let _lock = DataDir::lock(dir)?;
    let successor = Marker::Replaced.of(dir).read()?;
    let is_fenced = successor.is_some() || Marker::Superseded.of(dir).exists()?;
    if let Some(cluster) = successor.as_deref().and_then(|text| text.split(' ').nth(1)) {
        let written = Marker::Unfenced.of(dir).write(&format!("{cluster}\n"));
        written.map_err(|error| io_error("write to", dir, &error))?;
    }
    clear_fence(dir).map(|()| is_fenced)
}

/// The replacement whose fence an operator has taken back.
///
/// # Errors
/// The directory cannot be read.
pub fn unfenced_from(dir: &Path) -> Result<Option<ClusterId>, NodeError> {
    let text = Marker::Unfenced.of(dir).read()?;
    Ok(text.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).map(ClusterId))
}

/// Removes the markers of a fence.
///
/// # Errors
/// The directory cannot be written.
pub fn clear_fence(dir: &Path) -> Result<(), NodeError> {
    let mut fences = MARKERS.iter().filter(|(_, halt)| *halt == Halt::Fenced);
    fences.try_for_each(|(marker, _)| marker.of(dir).set(false))
}

/// Names a revision and its time, for an operator who compares two clusters.
pub fn describe(LastWrite { revision, time }: LastWrite) -> String {
    match time.0 {
        0 => format!("revision {revision}, whose time is not recorded"),
        _ => format!("revision {revision} of {}", format_time(time)),
    }
}

pub(crate) fn fenced(dir: &Path, successor: &str) -> NodeError {
    NodeError::identity(format!(
        "this node has stopped, because its cluster was replaced by {successor}; {}",
        remedy(dir, Halt::Fenced)
    ))
}

fn remedy(dir: &Path, halt: Halt) -> String {
    let dir = shell::path(dir);
    match halt {
        Halt::Fenced => format!(
            "{dir} is unchanged, and raft-kv export --data-dir {dir} FILE saves its writes; to run \
             this node's cluster again, stop the other one and run raft-kv unfence --data-dir \
             {dir}; see raft-cli manual two-clusters"
        ),
        Halt::Diverged => format!(
            "run raft-kv set-aside --data-dir {dir}, which keeps the data for raft-kv export and \
             for a bug report, and start the node again to resync it from the leader"
        ),
        Halt::LostWrites => format!(
            "keep {dir}, which may have the only copy of those writes, and save them with raft-kv \
             export --data-dir {dir} FILE; see raft-cli manual lost-writes"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn fences_of_release_0_4_hold_until_they_are_taken_back() {
        for (name, text, cluster) in [
            ("replaced", "cluster 00000000000000ab of node 1 at a:1\n", Some(ClusterId(0xab))),
            ("superseded", "", None),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            fs::create_dir(dir.join("member")).unwrap();
            fs::write(dir.join("member").join(name), text).unwrap();
            assert_eq!(read(dir), Ok(Some(Halt::Fenced)));
            let message = refusal(dir, Halt::Fenced).message;
            assert!(message.contains(text.trim()) && message.contains("unfence"), "{message}");
            assert_eq!((unfence(dir), unfence(dir)), (Ok(true), Ok(false)));
            assert_eq!((read(dir), unfenced_from(dir)), (Ok(None), Ok(cluster)));
        }
    }
}
