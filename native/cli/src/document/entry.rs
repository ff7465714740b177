//! What all formats have in common.

use raft_kv_admin::escape;
use raft_kv_protocol::bytes::Bytes;
use std::fmt::Display;

/// The limit on a file, and on the names and values that it stands for.
pub(crate) const BYTES_MAX: usize = 1 << 30;

/// How much aliases, variables or repeated names may add to `text`. Each of them could otherwise
/// turn a few lines into any size.
pub(super) fn expansion_bytes_max(text: &str) -> usize {
    (32 * text.len()).clamp(64 << 20, BYTES_MAX)
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The key without the prefix.
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
    /// Where the text has it.
    pub(super) offset: usize,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.value == other.value
    }
}

/// The settings in a file.
#[derive(Debug, Default)]
pub(crate) struct Document {
    pub(crate) entries: Vec<Entry>,
    /// Why the file may have been cut off, as a clause.
    pub(crate) doubt: Option<&'static str>,
    /// Whether it may list the keys without their values.
    pub(crate) may_lack_values: bool,
    /// Whether it may come from the page, which exports no secrets.
    pub(crate) may_lack_secrets: bool,
    /// The number of entries that are left out because they had a lease.
    pub(crate) leased: u64,
    /// The number of entries whose flags, which only Consul has, are left out.
    pub(crate) flagged: u64,
}

/// An entry that a format cannot hold.
pub(super) struct Unfit {
    name: Bytes,
    reason: &'static str,
}

impl Entry {
    pub(crate) fn new(name: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { name: name.into(), value: value.into(), offset: 0 }
    }

    /// The entry for a whole `key`, as the exports of other programs have them.
    pub(super) fn of_key(key: &Bytes, value: Bytes, prefix: &[u8]) -> Result<Self, String> {
        if key.starts_with(prefix) {
            return Ok(Self::new(key.slice(prefix.len()..key.len()), value));
        }
        let [key, prefix] = [key, prefix].map(escape::key);
        Err(format!(
            "the key {key} is not under {prefix}; this file has whole keys, so give a prefix that \
             they all have"
        ))
    }

    pub(super) fn unfit(&self, reason: &'static str) -> Unfit {
        Unfit { name: self.name.clone(), reason }
    }

    pub(super) fn name_as_text(&self) -> Result<&str, Unfit> {
        str::from_utf8(&self.name).map_err(|_| self.unfit("its name is not UTF-8"))
    }

    pub(super) fn value_as_text(&self) -> Result<&str, Unfit> {
        str::from_utf8(&self.value).map_err(|_| self.unfit("its value is not UTF-8"))
    }
}

impl Unfit {
    pub(super) fn describe(&self, container: &str, prefix: &[u8]) -> String {
        format!(
            "{}; use --format jsonl, which holds any key and value",
            self.cause(container, prefix)
        )
    }

    pub(super) fn cause(&self, container: &str, prefix: &[u8]) -> String {
        let key = escape::key(&[prefix, &self.name].concat());
        format!("{container} cannot hold the key {key}, because {}", self.reason)
    }
}

/// Such as `line 3, column 5`.
pub(super) fn place(text: &str, offset: usize) -> String {
    let before = &text[..text.floor_char_boundary(offset)];
    let column = before.chars().rev().take_while(|c| *c != '\n').count();
    format!("line {}, column {}", before.matches('\n').count() + 1, column + 1)
}

/// The error for a `problem` at `offset`.
pub(super) fn at(text: &str, offset: usize, problem: impl Display) -> String {
    format!("{}: {problem}", place(text, offset))
}

/// The error of a parser. An invisible character in the line is often its cause.
pub(super) fn malformed(format: &str, text: &str, offset: usize, cause: impl Display) -> String {
    let hidden = escape::first_hidden(text);
    let advice = "correct the file, or give its --format";
    at(text, offset, format!("this is not valid {format} ({cause}{hidden}); {advice}"))
}

/// The error for two entries with one name.
pub(super) fn twice(name: &[u8], text: &str, mut offsets: [usize; 2]) -> String {
    offsets.sort_unstable();
    let [first, second] = offsets.map(|offset| place(text, offset));
    format!("{} is set twice, at {first} and at {second}; remove one", escape::key(name))
}
