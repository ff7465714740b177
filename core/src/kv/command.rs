//! The store's reads and writes, their results, and their encoding in the log.

use crate::bytes::Bytes;
use crate::id::{ClientId, Index, Sequence};
use crate::{binary, text};
use serde::{Deserialize, Serialize};

/// Identifies a write within a client session, for deduplication. See [`crate::kv::session`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The session's random ID.
    pub client: ClientId,
    /// A commit index known when the session was opened, taken from the node's `Welcome` frame.
    pub opened: Index,
    /// The sequence number of this write. A retry reuses it.
    pub sequence: Sequence,
}

/// An operation that modifies the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Creates or overwrites a key.
    Set {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Its new value.
        #[serde(with = "text")]
        value: Bytes,
        /// The precondition.
        #[serde(default)]
        condition: Condition,
    },
    /// Removes a key.
    Delete {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// The precondition.
        #[serde(default)]
        condition: Condition,
    },
}

/// A precondition on a write's key (compare-and-swap), checked when the write is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Always holds.
    #[default]
    Any,
    /// The key does not exist.
    Absent,
    /// The key has this value.
    Value(#[serde(with = "text")] Bytes),
    /// The key was last modified at this revision.
    Revision(Index),
}

/// A read-only query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Read {
    /// Reads one key.
    Get {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
    },
    /// Lists one page of the keys with a given prefix, in order.
    List {
        /// The prefix; empty for all keys.
        #[serde(with = "text")]
        prefix: Bytes,
        /// Resume after this key: the `next` cursor of the previous page.
        #[serde(default, with = "text::option")]
        after: Option<Bytes>,
        /// The maximum number of items. The node's own limit also applies.
        limit: u32,
        /// Whether to omit the values.
        #[serde(default)]
        keys_only: bool,
    },
}

/// The result of a successful write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Written {
    /// The write's revision, which is its log index.
    pub revision: Index,
    /// Whether the key existed before.
    pub existed: bool,
}

/// The result of a successful read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The requested key.
    Item(Item),
    /// A page of items.
    Page {
        /// The items in key order.
        items: Vec<Item>,
        /// The cursor for the next page, if any. A page with a cursor may be short or even empty.
        next: Option<Bytes>,
    },
}

/// A key with its value and revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    #[serde(with = "text")]
    pub key: Bytes,
    /// The value, or `None` in a keys-only list.
    #[serde(with = "text::option")]
    pub value: Option<Bytes>,
    /// The revision that created the key.
    pub create_revision: Index,
    /// The revision that last modified the key.
    pub mod_revision: Index,
}

/// The payload of a log entry: a write and its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The session that deduplicates retries, if any.
    pub session: Option<Session>,
    /// The operation.
    pub write: Write,
}

impl Command {
    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        binary::encode_shared(self)
    }

    /// Decodes a command from the log, or returns `None` if `bytes` are malformed.
    ///
    /// The result shares `bytes`. A value that makes up at most half of them is copied instead,
    /// because the store would otherwise keep the whole buffer alive for it.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let Borrowed { session, write } = postcard::from_bytes(bytes).ok()?;
        let take = |part: &[u8]| bytes.slice_ref(part);
        let take_value = |value: &[u8]| {
            if value.len() > bytes.len() / 2 { take(value) } else { Bytes::copy_from_slice(value) }
        };
        let take_condition = |condition| match condition {
            BorrowedCondition::Any => Condition::Any,
            BorrowedCondition::Absent => Condition::Absent,
            BorrowedCondition::Value(value) => Condition::Value(take(value)),
            BorrowedCondition::Revision(revision) => Condition::Revision(revision),
        };
        let write = match write {
            BorrowedWrite::Set { key, value, condition } => Write::Set {
                key: take(key),
                value: take_value(value),
                condition: take_condition(condition),
            },
            BorrowedWrite::Delete { key, condition } => {
                Write::Delete { key: take(key), condition: take_condition(condition) }
            }
        };
        Some(Self { session, write })
    }
}

impl Write {
    /// The key that is written.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Set { key, .. } | Self::Delete { key, .. } => key,
        }
    }

    /// The new value, or `None` for a delete.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Set { value, .. } => Some(value),
            Self::Delete { .. } => None,
        }
    }

    /// The precondition.
    pub fn condition(&self) -> &Condition {
        match self {
            Self::Set { condition, .. } | Self::Delete { condition, .. } => condition,
        }
    }
}

/// A zero-copy view with the same encoding as [`Command`].
#[derive(Deserialize)]
struct Borrowed<'a> {
    session: Option<Session>,
    #[serde(borrow)]
    write: BorrowedWrite<'a>,
}

#[derive(Deserialize)]
enum BorrowedWrite<'a> {
    Set {
        key: &'a [u8],
        value: &'a [u8],
        #[serde(borrow)]
        condition: BorrowedCondition<'a>,
    },
    Delete {
        key: &'a [u8],
        #[serde(borrow)]
        condition: BorrowedCondition<'a>,
    },
}

#[derive(Deserialize)]
enum BorrowedCondition<'a> {
    Any,
    Absent,
    Value(&'a [u8]),
    Revision(Index),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ClientId, Sequence};

    #[test]
    fn commands_round_trip_and_share_long_values() {
        let session = Session { client: ClientId(7), opened: Index(1), sequence: Sequence(300) };
        let long = Bytes::from(vec![7; 1_000]);
        let conditions = [
            Condition::Any,
            Condition::Absent,
            Condition::Value("old".into()),
            Condition::Revision(Index(u64::MAX)),
        ];
        for condition in conditions {
            let (key, value) = (Bytes::from("key"), long.clone());
            for write in [
                Write::Set { key: key.clone(), value, condition: condition.clone() },
                Write::Delete { key: key.clone(), condition: condition.clone() },
            ] {
                for session in [None, Some(session)] {
                    let command = Command { session, write: write.clone() };
                    let bytes = command.encode();
                    assert_eq!(Command::decode(&bytes), Some(command.clone()));
                    let shared = |part: &Bytes| bytes.as_ptr_range().contains(&part.as_ptr());
                    assert!(Command::decode(&bytes).unwrap().write.value().is_none_or(shared));
                    assert_eq!(postcard::from_bytes(&bytes), Ok(command));
                    assert_eq!(Command::decode(&bytes.slice(1..bytes.len())), None);
                }
            }
        }
        let expected = Condition::Value(long);
        let write = Write::Set { key: "key".into(), value: "new".into(), condition: expected };
        let bytes = Command { session: None, write }.encode();
        let shared = |part: &Bytes| bytes.as_ptr_range().contains(&part.as_ptr());
        let Some(Command { write, .. }) = Command::decode(&bytes) else { panic!("a command") };
        let Condition::Value(expected) = write.condition() else { panic!("a value condition") };
        assert!(shared(expected), "the expected value is shared");
        assert!(!write.value().is_some_and(shared), "a short value is copied");
    }
}
