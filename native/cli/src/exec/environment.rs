//! Converts keys to environment variables.

use crate::error::CliError;
use crate::mirror::Keys;
use crate::names::{is_folder_key, selects_code};
use crate::output::escape;
use raft_kv_client::Error;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

pub(super) type Variables = BTreeMap<String, OsString>;

/// Linux refuses to start a process with a longer `NAME=VALUE`.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

/// All variables together. Linux takes 2 MiB by default, and macOS half of that. A restart must
/// know before it stops the command that the next one can start.
const TOTAL_BYTES_MAX: usize = 896 << 10;

pub(super) fn variables(keys: &Keys, prefix: &[u8]) -> Result<Variables, CliError> {
    let key = |name: &[u8]| escape(&[prefix, name].concat());
    let (mut found, mut total) = (BTreeMap::new(), 0);
    for (name, value) in keys.iter() {
        if is_folder_key(name, value) {
            continue;
        }
        let letter = |byte: &u8| match char::from(*byte) {
            c if c.is_ascii_alphanumeric() => c.to_ascii_uppercase(),
            _ => '_',
        };
        let variable = String::from_iter(name.iter().map(letter));
        let bytes = variable.len() + 1 + value.len();
        total += bytes + 1 + size_of::<usize>();
        let problem = if name.is_empty() || !name.is_ascii() {
            "has no name in ASCII; rename it".to_owned()
        } else if selects_code(&variable) {
            format!("would set {variable}, which decides what code runs; rename it")
        } else if value.contains(&0) {
            "has a NUL byte, which no variable can have; write it to a file with render".to_owned()
        } else if bytes > VARIABLE_BYTES_MAX || total > TOTAL_BYTES_MAX {
            "exceeds the limit of 128 KiB for a variable, or 896 KiB for all; write it to a file \
             with render"
                .to_owned()
        } else if let Some((other, _)) = found.insert(variable.clone(), (name, value)) {
            format!("and the key {} would both set {variable}; rename one", key(other))
        } else {
            continue;
        };
        return Err(CliError::usage(format!("the key {} {problem}", key(name))));
    }
    if found.is_empty() {
        let message = format!("no key starts with {}; check the prefix", escape(prefix));
        return Err(CliError::reworded(&Error::NotFound.into(), message));
    }
    Ok(found.into_iter().map(|(name, (_, it))| (name, OsString::from_vec(it.to_vec()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(pairs: &[(&str, &str)]) -> Result<Variables, String> {
        let keys = Keys::new(pairs.iter().map(|&(name, it)| (name.into(), it.into())).collect());
        variables(&keys, b"app/").map_err(|error| error.message())
    }

    #[test]
    fn names_become_capitals_and_values_stay() {
        let found = convert(&[("", ""), ("db/", ""), ("db/max-size.x", "a\\d+\n$b")]).unwrap();
        assert_eq!(found, [("DB_MAX_SIZE_X".into(), "a\\d+\n$b".into())].into());
    }

    #[test]
    fn keys_that_make_no_environment_are_named() {
        for (pairs, cause) in [
            (&[("db/host", "a"), ("db-host", "b")][..], "app/db/host and the key app/db-host"),
            (&[("ld/preload", "x.so")], "would set LD_PRELOAD"),
            (&[("größe", "1")], "app/größe has no name"),
            (&[("a", "\0")], "NUL"),
            (&[("a", &"x".repeat(128 << 10))], "128 KiB"),
            (&[], "no key starts with app/"),
        ] {
            assert!(convert(pairs).unwrap_err().contains(cause), "{cause}");
        }
    }
}
