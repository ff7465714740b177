//! A directory tree: each file is a key, and its bytes are the value.

use super::entry::{BYTES_MAX, Document, Entry};
use crate::output_file;
use raft_kv_backup::Progress;
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// What Git and macOS keep in a directory.
const IGNORED: [&str; 2] = [".git", ".DS_Store"];

/// The longest name of a file, and the longest path that macOS takes.
const NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 1_023;

/// The files under `dir`, without that part of their paths, and their sizes.
fn files(dir: &Path) -> Result<Vec<(PathBuf, u64)>, String> {
    let walk = WalkDir::new(dir).min_depth(1).into_iter();
    let mut files = Vec::new();
    for found in walk.filter_entry(|it| !IGNORED.iter().any(|name| it.file_name() == *name)) {
        let found = found.and_then(|it| Ok((it.metadata()?, it.into_path())));
        let (metadata, path) = found.map_err(|error| format!("{error}; check its permissions"))?;
        if metadata.is_file() {
            let name = path.strip_prefix(dir).expect("the walk starts at the directory");
            files.push((name.to_owned(), metadata.len()));
        } else if !metadata.is_dir() {
            // A link in a repository could otherwise publish any file of the machine.
            let path = path.display();
            return Err(format!("{path} is a link or a device; replace it with a regular file"));
        }
    }
    Ok(files)
}

pub(crate) fn read(dir: &Path, progress: &Progress) -> Result<Document, String> {
    let (files, mut document) = (files(dir)?, Document::default());
    if let Some((name, _)) = files.iter().find(|(_, size)| *size > REQUEST_BYTES_CEILING as u64) {
        return Err(format!("{} exceeds 64 MiB, which no value can; remove it", name.display()));
    } else if files.iter().map(|(_, size)| size).sum::<u64>() > BYTES_MAX as u64 {
        return Err("the files exceed 1 GiB; apply each subdirectory by itself".to_owned());
    }
    for (name, _) in &files {
        let value = fs::read(dir.join(name))
            .map_err(|error| format!("{}: {error}; check its permissions", name.display()))?;
        document.entries.push(Entry::new(name.as_os_str().as_bytes().to_vec(), value));
        progress.items("Reading files", document.entries.len() as u64, files.len() as u64);
    }
    Ok(document)
}

/// Writes a file for each entry. It deletes nothing, so it refuses a directory with other files.
pub(crate) fn write(
    dir: &Path,
    entries: &[Entry],
    prefix: &[u8],
    progress: &Progress,
) -> Result<(), String> {
    let names = HashSet::<&[u8]>::from_iter(entries.iter().map(|entry| &entry.name[..]));
    let path_of = |entry: &Entry| dir.join(OsStr::from_bytes(&entry.name));
    for entry in entries {
        let mut folders = (0..entry.name.len()).filter(|at| entry.name[*at] == b'/');
        let reason = if !entry.name.split(|byte| *byte == b'/').all(is_file_name)
            || path_of(entry).as_os_str().len() > PATH_BYTES_MAX
        {
            "a file cannot have its name"
        } else if folders.any(|at| names.contains(&entry.name[..at])) {
            "its folder is a key too"
        } else {
            continue;
        };
        return Err(entry.unfit(reason).describe("a directory", prefix));
    }
    let unwritable = |path: &Path, error| {
        format!("cannot write {} ({error}); check the directory", path.display())
    };
    fs::create_dir_all(dir).map_err(|error| unwritable(dir, error))?;
    let is_stray = |(name, _): &(PathBuf, u64)| !names.contains(name.as_os_str().as_bytes());
    if let Some((stray, _)) = files(dir)?.into_iter().find(is_stray) {
        let stray = dir.join(stray);
        return Err(format!(
            "{} is not a key, so apply would create it; remove it, or give an empty directory",
            stray.display()
        ));
    }
    for (done, entry) in (0..).zip(entries) {
        let path = path_of(entry);
        let parent = path.parent().expect("the path is in the directory");
        let written =
            fs::create_dir_all(parent).and_then(|()| output_file::write(&path, &entry.value));
        written.map_err(|error| unwritable(&path, error))?;
        progress.items("Writing files", done, entries.len() as u64);
    }
    let written = files(dir)?;
    if written.len() != entries.len() || written.iter().any(is_stray) {
        let advice = "remove the files, and use --format jsonl";
        return Err(format!(
            "this file system does not keep names that differ in case apart; {advice}"
        ));
    }
    Ok(())
}

fn is_file_name(name: &[u8]) -> bool {
    let is_special =
        ["", ".", ".."].iter().chain(&IGNORED).any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
    !is_special && name.len() <= NAME_BYTES_MAX && !name.contains(&0)
}
