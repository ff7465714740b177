//! Reads the fields of one line. An error is a sentence that names the field and what it must hold.

use crate::log::{Command, Entry, EntryId};
use crate::trace::{Body, Message, NodeId, Role};
use serde_json::{Map, Value};

pub(super) type Result<T> = std::result::Result<T, String>;

/// The largest term or index. Sums of them cannot overflow.
const NUMBER_MAX: i64 = 1 << 53;

/// The most characters of a trace's own text that are shown.
const LABEL_CHARS_MAX: usize = 24;

/// The fields of the format, and those of Figure 2 that it has no use for.
const KNOWN: &str = "node event time at term currentTerm role votedFor commitIndex log firstIndex \
    matchIndex nextIndex from to type index command lastLogIndex lastLogTerm voteGranted preVote \
    requestTerm prevLogIndex prevLogTerm entries leaderCommit success lastIncludedIndex \
    lastIncludedTerm leaderId candidateId snapshotBytes written";

pub(super) fn is_known(key: &str) -> bool {
    KNOWN.split(' ').any(|known| is_same_name(key, known))
}

/// A JSON object whose keys are matched loosely, so that a program can print its own structs.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    pub object: &'a Map<String, Value>,
    /// What to add to an index, so that the first entry has index 1.
    pub shift: i64,
}

/// Whether two names are equal apart from case and punctuation.
pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
    }
    // Most names differ in their first letter, and this runs for each absent field of each line.
    if let (Some(a), Some(b)) = (a.as_bytes().first(), b.as_bytes().first())
        && a.is_ascii_alphabetic()
        && !a.eq_ignore_ascii_case(b)
    {
        return false;
    }
    letters(a).eq(letters(b))
}

/// Replaces control characters, which could drive a terminal.
pub(super) fn printable(text: &str, chars_max: usize) -> String {
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let shown: String = chars.by_ref().take(chars_max).collect();
    if chars.next().is_some() { shown + "…" } else { shown }
}

pub(super) fn label(text: &str) -> String {
    printable(text, LABEL_CHARS_MAX)
}

/// The number of a node that is written as `2`, or as a name such as `"n2"`.
pub(super) fn node_id(value: &Value) -> Option<NodeId> {
    match value {
        Value::String(name) => name_id(name),
        _ => value.as_u64()?.try_into().ok(),
    }
}

fn name_id(name: &str) -> Option<NodeId> {
    let prefix = name.trim_end_matches(|c: char| c.is_ascii_digit());
    name[prefix.len()..].parse().ok().filter(|_| prefix != "-")
}

fn integer(value: &Value) -> Option<i64> {
    value.as_i64().filter(|number| (-NUMBER_MAX..=NUMBER_MAX).contains(number))
}

impl<'a> Fields<'a> {
    pub(super) fn get(self, name: &str) -> Option<&'a Value> {
        let loosely = || Some(self.object.iter().find(|(key, _)| is_same_name(key, name))?.1);
        self.object.get(name).or_else(loosely)
    }

    /// Reads a field that may be absent or null.
    fn optional<T>(
        self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.get(name).filter(|value| !value.is_null()) else { return Ok(None) };
        let error =
            || format!("expected {expected} in `{name}`, not {}", label(&value.to_string()));
        read(value).map(Some).ok_or_else(error)
    }

    pub(super) fn required<T>(
        self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<T> {
        let value = self.optional(name, expected, read)?;
        value.ok_or_else(|| self.missing(name, expected))
    }

    /// The error for an absent field. It lists the line's unknown fields, since one of them is
    /// usually the same field under another name.
    pub(super) fn missing(self, name: &str, expected: &str) -> String {
        let unknown = self.object.keys().filter(|key| !is_known(key)).take(6);
        let unknown = Vec::from_iter(unknown.map(|key| format!("`{}`", label(key))));
        let mut error = format!("expected the field `{name}`, with {expected}");
        if !unknown.is_empty() {
            error += &format!("; these fields of the line are unknown: {}", unknown.join(", "));
        }
        error
    }

    pub(super) fn time_ms(self) -> Option<f64> {
        // A logging library may add a `time` of its own, as text.
        self.get("time")?.as_f64().filter(|time| time.abs() <= NUMBER_MAX as f64)
    }

    pub(super) fn node(self, name: &str) -> Result<NodeId> {
        self.required(name, "a node's number below 65536, or a name that ends in it", node_id)
    }

    pub(super) fn integer(self, name: &str) -> Result<Option<i64>> {
        self.optional(name, "a whole number below 2^53", integer)
    }

    /// Programs write "no term" as 0 or as -1.
    pub(super) fn term(self, name: &str) -> Result<u64> {
        Ok(self.required(name, "a whole number below 2^53", integer)?.max(0) as u64)
    }

    fn shifted(self, index: i64) -> u64 {
        (index + self.shift).max(0) as u64
    }

    pub(super) fn index(self, name: &str) -> Result<Option<u64>> {
        Ok(self.integer(name)?.map(|index| self.shifted(index)))
    }

    pub(super) fn required_index(self, name: &str) -> Result<u64> {
        Ok(self.shifted(self.required(name, "a whole number below 2^53", integer)?))
    }

    /// Reads a pair such as `prevLogIndex` and `prevLogTerm`. Index 0 always has term 0.
    pub(super) fn entry_id(self, index: &str, term: &str) -> Result<Option<EntryId>> {
        Ok(match self.index(index)? {
            None => None,
            Some(0) => Some(EntryId::default()),
            Some(index) => Some(EntryId { index, term: self.term(term)? }),
        })
    }

    fn flag(self, name: &str) -> Result<bool> {
        self.required(name, "true or false", Value::as_bool)
    }

    pub(super) fn role(self) -> Result<Role> {
        let roles = [
            ("follower", Role::Follower),
            ("pre-candidate", Role::PreCandidate),
            ("candidate", Role::Candidate),
            ("leader", Role::Leader),
        ];
        self.required("role", r#""follower", "candidate" or "leader""#, |value| {
            let name = value.as_str()?;
            Some(roles.into_iter().find(|(known, _)| is_same_name(name, known))?.1)
        })
    }

    pub(super) fn command(self) -> Option<Command> {
        let text = match self.get("command")? {
            Value::Null => return None,
            Value::String(text) => text,
            other => &other.to_string(),
        };
        // FNV-1a.
        let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
        Some(Command { hash, label: label(text).into() })
    }

    /// Reads a list of entries. Go prints an empty one as null.
    pub(super) fn entries(self, name: &str) -> Result<Vec<Entry>> {
        let entry = |value: &'a Value| {
            let fields = value.as_object().map(|object| Self { object, ..self });
            let term = integer(fields.map_or(Some(value), |fields| fields.get("term"))?)?;
            Some(Entry { term: term.max(0) as u64, command: fields.and_then(Self::command) })
        };
        let expected = "a list of terms, or of objects with a `term`";
        let read = |value: &'a Value| value.as_array()?.iter().map(entry).collect();
        Ok(self.optional(name, expected, read)?.unwrap_or_default())
    }

    /// The index of the first element of `log`, if the line or that element names it.
    pub(super) fn first_index(self) -> Result<Option<u64>> {
        let first = self.get("log").and_then(|log| log.get(0)?.as_object());
        match (self.index("firstIndex")?, first) {
            (None, Some(object)) => Self { object, ..self }.index("index"),
            (index, _) => Ok(index),
        }
    }

    /// Reads an index for each node: an object by node, or a list by position.
    pub(super) fn per_node(self, name: &str, nodes_max: usize) -> Result<Vec<(NodeId, u64)>> {
        let pair = |node: Option<NodeId>, value| Some((node?, self.shifted(integer(value)?)));
        let read = |value: &'a Value| match value {
            Value::Array(list) if list.len() <= nodes_max + 1 => {
                (0..).zip(list).map(|(position, value)| pair(Some(position), value)).collect()
            }
            Value::Object(map) if map.len() <= nodes_max => {
                map.iter().map(|(name, value)| pair(name_id(name), value)).collect()
            }
            _ => None,
        };
        Ok(self
            .optional(name, "a list or an object with an index per node", read)?
            .unwrap_or_default())
    }

    pub(super) fn message(self, from: NodeId, to: NodeId) -> Result<Message> {
        let name = self.required("type", r#"a name such as "AppendEntries""#, Value::as_str)?;
        let is = |known| is_same_name(name, known);
        let is_pre_vote = self.get("preVote") == Some(&Value::Bool(true));
        let body = if is("AppendEntries") {
            let terms = Vec::from_iter(self.entries("entries")?.iter().map(|entry| entry.term));
            if !terms.is_empty() {
                self.required_index("prevLogIndex")?;
            }
            Body::AppendEntries { prev: self.entry_id("prevLogIndex", "prevLogTerm")?, terms }
        } else if is("AppendEntriesReply") {
            let success = self.flag("success")?;
            let match_index = self.index("matchIndex")?.filter(|_| success);
            Body::AppendEntriesReply { success, match_index }
        } else if is("PreVote") || (is("RequestVote") && is_pre_vote) {
            Body::PreVote
        } else if is("PreVoteReply") || (is("RequestVoteReply") && is_pre_vote) {
            Body::PreVoteReply { granted: self.flag("voteGranted")? }
        } else if is("RequestVote") {
            Body::RequestVote { last: self.entry_id("lastLogIndex", "lastLogTerm")? }
        } else if is("RequestVoteReply") {
            Body::RequestVoteReply { granted: self.flag("voteGranted")? }
        } else if is("InstallSnapshot") {
            let index = self.required_index("lastIncludedIndex")?;
            Body::InstallSnapshot { last: EntryId { index, term: self.term("lastIncludedTerm")? } }
        } else if is("InstallSnapshotReply") {
            Body::InstallSnapshotReply
        } else {
            Body::Other { name: label(name).into() }
        };
        let term = match body {
            Body::Other { .. } => self.term("term").unwrap_or(0),
            _ => self.term("term")?,
        };
        let request_term = self.integer("requestTerm")?.map(|term| term.max(0) as u64);
        let commit = self.index("leaderCommit")?.unwrap_or(0);
        Ok(Message { from, to, term, request_term, commit, body })
    }
}
