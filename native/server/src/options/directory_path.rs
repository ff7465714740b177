//! Refuses a directory's path that a shell, an editor or a file of variables has garbled.
//!
//! Such a path is valid, and names a directory that does not exist. A node would create it and
//! start empty, next to its data.

use raft_kv_disk::error::NodeError;
use std::path::Path;

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Checks the `path` of a directory that may be created. `flag` is the setting that gave it.
///
/// # Errors
/// It has a control character, or a name in it has stray blanks, quotes, `~` or `$`.
pub fn check_path(flag: &str, path: &Path) -> Result<(), NodeError> {
    let text = path.to_string_lossy();
    let Some((cause, advice)) = fault(&text) else { return Ok(()) };
    Err(NodeError::options(format!(
        "{flag} {text:?} {cause}; {advice}, and if the data really is in a directory of that name, \
         rename it"
    )))
}

/// What is wrong with `path`, and what to do. Each name is checked, because a relative path in a
/// configuration file is appended to that file's directory.
fn fault(path: &str) -> Option<(&'static str, &'static str)> {
    let any_name = |is_wrong: fn(&str) -> bool| path.split('/').any(is_wrong);
    Some(if path.contains('\r') {
        ("has a carriage return", "save the file that sets it with Unix line endings")
    } else if path.contains(char::is_control) {
        ("has a control character", "remove it")
    } else if any_name(|name| name.trim() != name) {
        ("has a name that begins or ends with a blank", "remove the blank")
    } else if path.starts_with(QUOTES) || path.trim_end_matches('/').ends_with(QUOTES) {
        ("begins or ends with a quote", "remove the quotes where it is set")
    } else if any_name(|name| name.starts_with('~')) {
        ("has a ~ that no shell has expanded", "write out the home directory")
    } else if any_name(|name| name.starts_with('$')) {
        ("has a variable that no shell has expanded", "write out its value")
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeErrorKind, NodeOptions};

    #[test]
    fn garbled_path_is_refused_with_its_cause() {
        for (path, expected) in [
            ("data\r", r#""data\r" has a carriage return"#),
            ("da\tta", "control character"),
            ("data ", "blank"),
            ("/var/ lib/data", "blank"),
            ("data\u{a0}/", "blank"),
            ("\"data\"", "quote"),
            ("/etc/'data'/", "quote"),
            ("~/data", "home directory"),
            ("/etc/raft-kv/~/data", "home directory"),
            ("${STATE}/data", "variable"),
        ] {
            let error = check_path("--data-dir", Path::new(path)).unwrap_err();
            assert!(error.message.contains(expected), "{path:?}: {error}");
        }
    }

    #[test]
    fn unusual_characters_inside_a_name_are_accepted() {
        for path in ["/srv/o'brien/my data", "/users'/data", "../data~", "a$b/", "données", "."] {
            check_path("--data-dir", Path::new(path)).unwrap();
        }
    }

    #[test]
    fn options_check_both_directories() {
        let options = |path: &str| NodeOptions::initial_member(1, &["localhost:8001"], path);
        let with_log = NodeOptions { wal_dir: Some("log ".into()), ..options("data") };
        for (options, flag) in [(options("data "), "--data-dir"), (with_log, "--wal-dir")] {
            let error = options.validate().unwrap_err();
            assert!(error.kind == NodeErrorKind::InvalidOptions && error.message.starts_with(flag));
        }
    }
}
