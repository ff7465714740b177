//! The rules about prefixes, folder keys and the names of variables, for all commands that treat
//! the keys under a prefix as settings.

use super::values::bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::text::shell;

/// Parses a prefix to which names are appended. `app` would also match `apple`.
pub(super) fn folder() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().try_map(|prefix| check_folder(bytes(prefix)))
}

/// The rule of [`folder`], for an argument that is not always a prefix.
pub(super) fn check_folder(prefix: Bytes) -> Result<Bytes, String> {
    if prefix.last().is_none_or(u8::is_ascii_punctuation) {
        return Ok(prefix);
    }
    let folder = shell::word([&prefix[..], b"/"].concat());
    Err(format!("it does not end with a separator; write {folder}"))
}

/// Whether a key only marks a folder, as Consul's do, and so is no setting. `name` is the key
/// without the prefix.
pub(super) fn is_folder_key(name: &[u8], value: &[u8]) -> bool {
    value.is_empty() && name.last().is_none_or(|last| *last == b'/')
}

/// Whether a variable decides which code a process runs. No key may set it.
pub(super) fn selects_code(variable: &str) -> bool {
    ["PATH", "LD_PRELOAD", "LD_AUDIT", "LD_LIBRARY_PATH", "BASH_ENV"].contains(&variable)
        || variable.starts_with("DYLD_")
}

/// Whether `sh` or Bash may run a part of `value` once a script has assigned it to `variable`,
/// whatever quotes it had.
pub(super) fn is_evaluated_by_shell(variable: &str, value: &str) -> bool {
    match variable {
        // These hold arithmetic, in which `a[$(command)]` runs, also through another variable.
        "BASHPID" | "HISTCMD" | "LINENO" | "MAILCHECK" | "OPTIND" | "RANDOM" | "SECONDS"
        | "SRANDOM" => !value.bytes().all(|byte| byte.is_ascii_digit()),
        // These are expanded again when they are used.
        "ENV" | "MAILPATH" | "PS0" | "PS1" | "PS2" | "PS4" => value.contains(['$', '`', '\\']),
        "PROMPT_COMMAND" | "BASH_ALIASES" | "BASH_CMDS" => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_ends_with_a_separator_or_is_empty() {
        for prefix in ["app/", "app:", ""] {
            assert_eq!(check_folder(prefix.into()), Ok(prefix.into()));
        }
        assert!(check_folder("app".into()).unwrap_err().ends_with("write app/"));
    }

    #[test]
    fn folder_key_is_empty_and_ends_where_a_name_would_start() {
        assert!(is_folder_key(b"", b"") && is_folder_key(b"db/", b""));
        assert!(!is_folder_key(b"db", b"") && !is_folder_key(b"db/", b"x"));
    }
}
