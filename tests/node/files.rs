//! Helpers that inspect and corrupt data directories.

use crate::harness::Cluster;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Every path below `dir`, with its contents, or `None` for a directory.
pub(crate) fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
            found.insert(path, None);
        } else {
            let bytes = fs::read(&path).unwrap();
            found.insert(path, Some(bytes));
        }
    }
    found
}

/// The files in `dir` whose names start with `prefix`, sorted.
pub(crate) fn files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir.join("member"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(prefix))
        .collect();
    found.sort();
    found
}

/// The WAL segments in a data directory, sorted.
pub(crate) fn segments(dir: &Path) -> Vec<PathBuf> {
    files(dir, "segment-")
}

/// Flips a bit in the middle of a file's written part, so that valid data follows the corruption.
/// Skips zero bytes, which may be padding between records.
pub(crate) fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let middle = bytes[..=written / 2].iter().rposition(|byte| *byte != 0).unwrap();
    bytes[middle] ^= 0x40;
    fs::write(file, bytes).unwrap();
}

/// Copies a data directory, as a file-level backup would.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for (path, bytes) in contents(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        match bytes {
            Some(bytes) => fs::write(target, bytes).unwrap(),
            None => fs::create_dir_all(target).unwrap(),
        }
    }
}

/// Commits five writes of about 1 kB each.
pub(crate) fn write_a_few(cluster: &Cluster) {
    for number in 0..5 {
        let set = cluster.cli(["set", "key", &"x".repeat(1_000 + number)]);
        assert_eq!((set.code, set.stderr.as_str()), (0, ""), "{set:?}");
    }
}
