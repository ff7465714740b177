//! Finds the old copies of a node's data, which take space and may have purged values.
//!
//! A conversion, a restore, a forced cluster and a quarantine all keep what they have replaced, and
//! so do some steps of the runbook. Only an operator can decide to delete those.

use crate::files::layout::member;
use crate::files::name::Name;
use crate::quarantine;
use crate::space::BLOCK_BYTES;
use crate::startup::wal_dir;
use raft_kv_protocol::text::size;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The folder of `member` that keeps etcd's files after a conversion.
pub(crate) const ETCD_FOLDER: &str = "etcd";

/// The name prefix of the folders that keep what a restore has replaced.
pub(crate) const RESTORE_PREFIX: &str = "before-restore-";

/// Stands for the quarantined files in `member`.
const QUARANTINED: &str = "corrupt-*";

/// No copy has its files deeper than this.
const DEPTH_MAX: usize = 4;

/// The paths of all old copies that may have keys and values. Blocks.
///
/// # Errors
/// The data directory cannot be listed.
pub fn paths(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(data_dir)?;
    let mut paths = folders(data_dir);
    paths.extend(quarantine::has_data(data_dir).then(|| member(data_dir).join(QUARANTINED)));
    paths.extend(wal_dir::earlier_logs(data_dir));
    Ok(paths)
}

/// The folders in and beside `data_dir` that have an old copy.
fn folders(data_dir: &Path) -> Vec<PathBuf> {
    let name_of = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let is_restored = |path: &PathBuf| name_of(path).starts_with(RESTORE_PREFIX);
    // The runbook renames a directory to `NAME.SECONDS`.
    let is_renamed = |path: &PathBuf| {
        let name = name_of(path);
        let seconds = name.strip_prefix(&name_of(data_dir)).and_then(|rest| rest.strip_prefix('.'));
        seconds.is_some_and(|seconds| seconds.len() >= 9 && seconds.parse::<u64>().is_ok())
    };

    let mut folders =
        Vec::from_iter(Some(member(data_dir).join(ETCD_FOLDER)).filter(|it| it.exists()));
    folders.extend(children(data_dir).filter(is_restored));
    folders.extend(data_dir.parent().into_iter().flat_map(children).filter(is_renamed));
    folders.sort();
    folders
}

/// A sentence that names the old copies on the disk of `data_dir`, if there are any. Blocks.
pub fn advice(data_dir: &Path) -> Option<String> {
    let device = fs::metadata(data_dir).ok()?.dev();
    let member = member(data_dir);
    let measured = |path: PathBuf| (bytes_of(&path, device, DEPTH_MAX), path);
    let mut copies = Vec::from_iter(folders(data_dir).into_iter().map(measured));
    let quarantined = children(&member).filter(|path| Name::of(path) == Some(Name::Quarantined));
    copies.push((quarantined.map(|path| measured(path).0).sum(), member.join(QUARANTINED)));

    let named = copies.iter().filter(|(bytes, _)| *bytes > 0);
    let named = named.map(|(bytes, path)| format!("{} ({})", path.display(), size(*bytes)));
    let named = Vec::from_iter(named).join(", ");
    (!named.is_empty()).then(|| {
        format!(
            "old copies of the data take space on this disk: {named}; move them elsewhere, or \
             delete them if you no longer need them"
        )
    })
}

fn children(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The space that the files in and below `path` take on `device`. Follows no link.
fn bytes_of(path: &Path, device: u64, depth: usize) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.dev() != device => 0,
        Ok(metadata) if metadata.is_file() => metadata.blocks() * BLOCK_BYTES,
        Ok(metadata) if metadata.is_dir() && depth > 0 => {
            children(path).map(|child| bytes_of(&child, device, depth - 1)).sum()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_named_but_neither_own_files_nor_another_node() {
        let root = tempfile::tempdir().unwrap();
        let create = |file: &str| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, [1; 8_192]).unwrap();
        };
        ["node/member/identity", "node.2/member/identity"].into_iter().for_each(create);
        assert_eq!(advice(&root.path().join("node")), None);

        create("node/member/etcd/snap/db");
        create("node/member/corrupt-identity");
        create("node/before-restore-1/member/identity");
        create("node.1799000000/member/identity");
        let advice = advice(&root.path().join("node")).unwrap();
        for copy in ["member/etcd (8", "corrupt-* (8", "restore-1 (8", "node.1799000000 (8"] {
            assert!(advice.contains(copy), "{advice}");
        }
        // A quarantined identity has no keys.
        assert_eq!(paths(&root.path().join("node")).unwrap().len(), 3);
        assert!(paths(&root.path().join("missing")).is_err());
    }
}
