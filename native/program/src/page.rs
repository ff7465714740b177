//! The page of a demo whose page is still being built.
//!
//! `cargo xtask demo` starts the nodes before the page is ready, because that takes as long again.
//! It names a directory which will appear with the page's files in it.

use raft_kv_server::{Page, PageFiles};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

/// What a visitor sees until the directory appears.
const WAITING_PAGE: &str = "\
<!doctype html>
<html lang=\"en\">
<meta charset=\"utf-8\">
<meta http-equiv=\"refresh\" content=\"3\">
<title>raft-kv</title>
<p>The cluster is running, and you can use it from a terminal.
The page is still being built, and will appear here by itself.</p>
</html>
";

static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
static FILES_OF_DIRECTORY: OnceLock<PageFiles> = OnceLock::new();

/// The page whose files are in `directory`, as soon as that exists.
pub(crate) fn in_directory(directory: PathBuf) -> Page {
    DIRECTORY.get_or_init(|| directory);
    Page(files_of_directory)
}

fn files_of_directory() -> PageFiles {
    if let Some(files) = FILES_OF_DIRECTORY.get() {
        return files;
    }
    match DIRECTORY.get().map(|directory| read(directory)) {
        Some(Ok(files)) => FILES_OF_DIRECTORY.get_or_init(|| leak(files)),
        _ => const { &[("index.html", WAITING_PAGE.as_bytes())] },
    }
}

/// The name and the content of each file in `directory`.
fn read(directory: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        files.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    Ok(files)
}

/// Keeps the files for as long as the process runs, like embedded ones.
fn leak(files: Vec<(String, Vec<u8>)>) -> PageFiles {
    let files = files.into_iter().map(|(name, content)| (&*name.leak(), &*content.leak()));
    Vec::from_iter(files).leak()
}
