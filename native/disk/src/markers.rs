//! The small files with which a start, or an operator, tells a later start something.
//!
//! Every change of a marker is atomic and durable. A marker's name is part of the stored format.

use crate::error::NodeError;
use crate::files::durable::{create_private, io_error, is_present, sync_directory};
use crate::files::layout;
use raft_kv_backup::file::parent;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use tracing::warn;

/// A kind of marker. Its value is the position of its name in `NAMES`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// `raft-kv init` has [permitted](crate::startup::permission) a bootstrap.
    Bootstrap,
    /// The URL of a waiting node's archive, for `raft-kv init` to see.
    Archive,
    /// The incarnation of the cluster whose data the directory has; see [`super::quarantine`].
    ClusterIncarnation,
    /// The last start had `--force-new-cluster`.
    Forced,
    /// Why the node is held; see [`crate::startup::hold`].
    Hold,
    /// The member's name and cluster token; see [`crate::startup::labels`].
    Labels,
    /// Where the directory was at the last start; see [`crate::startup::place`].
    Place,
    /// See `Recollection`.
    Recollection,
    /// The node began with a restored state.
    Restored,
    /// A restore has begun, and not finished.
    Restoring,
    /// See [`crate::startup::succession`].
    Succession,
}

/// The file names of all markers.
pub(crate) const NAMES: [&str; Marker::Succession as usize + 1] = [
    "bootstrap",
    "archive",
    "cluster-incarnation",
    "forced",
    "hold",
    "labels",
    "place",
    "recollection",
    "restored",
    "restoring",
    "succession",
];

impl Marker {
    /// The marker's file in the data directory `dir`, or in a folder `member` that was moved out.
    pub fn of(self, dir: &Path) -> MarkerFile {
        match self {
            // Only the node may create `member`, and an operator may be another user.
            Self::Bootstrap => self.within(dir),
            _ => self.within(&layout::files(dir)),
        }
    }

    /// The marker's file in `folder`.
    pub fn within(self, folder: &Path) -> MarkerFile {
        MarkerFile(folder.join(NAMES[self as usize]))
    }
}

/// The place of a marker, which need not exist.
#[derive(Clone, Debug)]
pub struct MarkerFile(pub(crate) PathBuf);

impl MarkerFile {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Whether the marker exists. An error is never taken for its absence.
    pub fn exists(&self) -> Result<bool, NodeError> {
        is_present(&self.0).map_err(|error| io_error("read", parent(&self.0), &error))
    }

    /// The marker's text, if it exists.
    pub(crate) fn read(&self) -> Result<Option<String>, NodeError> {
        if !self.exists()? {
            return Ok(None);
        }
        let bytes = fs::read(&self.0).map_err(|error| io_error("read", parent(&self.0), &error))?;
        Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// The marker's JSON value. One that cannot be read counts as absent, with a warning.
    pub fn read_json<T: DeserializeOwned>(&self) -> Option<T> {
        let parse = |text: String| serde_json::from_str(&text).map_err(|error| error.to_string());
        let value = self.read().map_err(|error| error.message).transpose()?.and_then(parse);
        value.inspect_err(|error| warn!(%error, "ignoring the file {}", self.0.display())).ok()
    }

    pub(crate) fn write(&self, text: &str) -> io::Result<()> {
        self.write_with(|file| file.write_all(text.as_bytes()))
    }

    pub fn write_json(&self, value: &impl Serialize) -> io::Result<()> {
        self.write(&serde_json::to_string(value)?)
    }

    /// Replaces the marker with a new file, which `fill` writes.
    pub(crate) fn write_with(
        &self,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let temporary = self.0.with_added_extension("tmp");
        let mut file = create_private(&temporary)?;
        let written = fill(&mut file).and_then(|()| file.sync_all());
        let renamed = written.and_then(|()| fs::rename(&temporary, &self.0));
        renamed.inspect_err(|_| _ = fs::remove_file(&temporary))?;
        sync_directory(parent(&self.0))
    }

    /// Removes the marker, if it exists.
    pub fn remove(&self) -> io::Result<()> {
        if is_present(&self.0)? {
            fs::remove_file(&self.0)?;
            sync_directory(parent(&self.0))?;
        }
        Ok(())
    }

    /// Creates an empty marker or removes it, unless it is as wanted already.
    pub fn set(&self, is_wanted: bool) -> Result<(), NodeError> {
        let changed = match (is_wanted, self.exists()?) {
            (true, false) => self.write(""),
            (false, true) => self.remove(),
            _ => Ok(()),
        };
        changed.map_err(|error| io_error("write to", parent(&self.0), &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_keep_the_names_and_places_of_earlier_releases() {
        for (marker, path) in [
            (Marker::Bootstrap, "dir/bootstrap"),
            (Marker::Archive, "dir/member/archive"),
            (Marker::ClusterIncarnation, "dir/member/cluster-incarnation"),
            (Marker::Forced, "dir/member/forced"),
            (Marker::Labels, "dir/member/labels"),
            (Marker::Restored, "dir/member/restored"),
            (Marker::Restoring, "dir/member/restoring"),
            (Marker::Succession, "dir/member/succession"),
        ] {
            assert_eq!(marker.of(Path::new("dir")).path(), Path::new(path));
        }
    }

    #[test]
    fn failed_write_leaves_the_old_text_and_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = Marker::Labels.within(dir.path());
        assert_eq!(file.read(), Ok(None));
        file.write("old").unwrap();
        file.write_with(|_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(file.read(), Ok(Some("old".to_owned())));
        file.set(false).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
