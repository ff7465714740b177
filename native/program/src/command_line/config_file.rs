//! Reads the file that `--config` names.

use std::fs::File;
use std::io;
use std::path::Path;

/// The limit keeps a wrong path, such as that of a device or a backup, from exhausting memory.
const BYTES_MAX: usize = 1 << 20;

/// Returns the text of the file.
///
/// # Errors
/// The file is unreadable, is not text, or is larger than 1 MiB.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    raft_kv_text::read(File::open(path)?, BYTES_MAX)
}

#[cfg(test)]
pub(crate) mod tests {
    use tempfile::TempDir;

    /// Writes `text` to a file in a temporary directory. Returns the directory and the file's path.
    pub(crate) fn temporary(text: &str) -> (TempDir, String) {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("raft-kv.toml");
        std::fs::write(&path, text).unwrap();
        (dir, path.display().to_string())
    }
}
