//! The encoding of commands in the log.
//!
//! Most transactions write one key: a plain put, or Kubernetes' `if mod_revision == R then put else
//! get`. They have short forms that name the key once and first, so that it can be prefetched, and
//! whose value is decoded without a copy.

use crate::api::auth::Caller;
use crate::api::command::{Command, Session, Write};
use crate::api::condition::single_key;
use crate::api::range::{KeyRange, Range};
use crate::api::txn::{Compare, Delete, Op, Put, Relation, Target, Txn};
use crate::binary;
use crate::bytes::{Bytes, allocated};
use crate::id::LeaseId;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;

/// The variants of [`Form`] before this one start with the key.
const FULL_FORM_TAG: u8 = 3;

/// The variant index of [`Form::Delete`].
const DELETE_FORM_TAG: u8 = 1;

/// The variant index of [`Write::Auth`].
const AUTH_TAG: u8 = 7;

/// A value shares the buffer of its command if the rest takes at most this many bytes, plus a
/// sixteenth of the value. The value keeps that rest alive, and the capacity does not count it.
const SHARED_EXTRA_BYTES: usize = 48;

/// A write in the log. Variant order is part of the log format: only append.
#[derive(Serialize, Deserialize)]
pub(super) enum Form<'a> {
    Put {
        #[serde(borrow)]
        key: Slice<'a>,
        value: Slice<'a>,
        guard: Guard<'a>,
    },
    Delete {
        key: Slice<'a>,
        guard: Guard<'a>,
    },
    LeasedPut {
        key: Slice<'a>,
        value: Slice<'a>,
        lease: LeaseId,
        guard: Guard<'a>,
    },
    Full(Cow<'a, Write>),
}

/// The comparison and the `failure` branch of a short form.
#[derive(Serialize, Deserialize)]
pub(super) enum Guard<'a> {
    None,
    Absent,
    Value(#[serde(borrow)] Slice<'a>),
    Revision(u64),
    RevisionElseGet(u64),
}

/// Borrowed bytes. Serde would encode a plain `&[u8]` one element at a time.
#[derive(Deserialize)]
pub(super) struct Slice<'a>(&'a [u8]);

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'a> Form<'a> {
    /// See [`Write::first_key`].
    #[inline]
    pub(super) fn first_key(&self) -> Option<&[u8]> {
        match self {
            Self::Put { key, .. } | Self::Delete { key, .. } | Self::LeasedPut { key, .. } => {
                Some(key.0)
            }
            Self::Full(write) => write.first_key(),
        }
    }

    #[inline]
    pub(super) fn of(write: &'a Write) -> Self {
        Self::short(write).unwrap_or(Self::Full(Cow::Borrowed(write)))
    }

    #[inline]
    fn short(write: &'a Write) -> Option<Self> {
        let Write::Txn(txn) = write else { return None };
        let (key, put, target) = single_key(txn)?;
        let guard = match (target, &txn.failure[..]) {
            (None, []) => Guard::None,
            (Some(Target::Value(value)), []) => Guard::Value(Slice(value)),
            (Some(Target::ModRevision(0)), []) => Guard::Absent,
            (Some(Target::ModRevision(at)), []) => Guard::Revision(at.cast_unsigned()),
            (Some(Target::ModRevision(at)), [only]) if *only == get(key) => {
                Guard::RevisionElseGet(at.cast_unsigned())
            }
            _ => return None,
        };
        let key = Slice(key);
        let Some(put) = put else { return Some(Self::Delete { key, guard }) };
        let value = Slice(put.value.as_ref()?);
        Some(match put.lease {
            None => Self::Put { key, value, guard },
            Some(lease) => Self::LeasedPut { key, value, lease, guard },
        })
    }

    /// `bytes` is the entry that this form borrows from.
    #[inline]
    pub(super) fn into_write(self, bytes: &Bytes) -> Write {
        let (key, value, lease, guard) = match self {
            Self::Put { key, value, guard } => (key, Some(value), None, guard),
            Self::Delete { key, guard } => (key, None, None, guard),
            Self::LeasedPut { key, value, lease, guard } => (key, Some(value), Some(lease), guard),
            Self::Full(write) => return write.into_owned(),
        };
        let key = bytes.slice_ref(key.0);
        let equals = |target| {
            vec![Compare { keys: KeyRange::Key(key.clone()), relation: Relation::Equal, target }]
        };
        let is_at = |revision: u64| equals(Target::ModRevision(revision.cast_signed()));
        let (compare, failure) = match guard {
            Guard::None => (Vec::new(), Vec::new()),
            Guard::Absent => (is_at(0), Vec::new()),
            Guard::Value(value) => (equals(Target::Value(bytes.slice_ref(value.0))), Vec::new()),
            Guard::Revision(revision) => (is_at(revision), Vec::new()),
            Guard::RevisionElseGet(revision) => (is_at(revision), vec![get(&key)]),
        };
        let success = match value {
            None => vec![Op::Delete(Delete { keys: KeyRange::Key(key), previous: false })],
            Some(Slice(value)) => {
                let extra = allocated(bytes.len()) - allocated(value.len());
                let is_most = extra <= SHARED_EXTRA_BYTES + value.len() / 16;
                let value =
                    if is_most { bytes.slice_ref(value) } else { Bytes::copy_from_slice(value) };
                vec![Op::Put(Put { lease, ..Put::new(key, value) })]
            }
        };
        Write::Txn(Txn { compare, success, failure })
    }
}

fn get(key: &Bytes) -> Op {
    Op::Range(Range::new(KeyRange::Key(key.clone())))
}

impl Command {
    /// Encodes the command for the log. A missing time takes no space, and then neither does an
    /// anonymous caller.
    pub fn encode(&self) -> Bytes {
        let form = Form::of(&self.write);
        match &self.caller {
            caller if self.time != UnixTime(0) => {
                binary::encode_shared(&(&self.session, &form, caller, self.time))
            }
            Caller::Anonymous => binary::encode_shared(&(&self.session, &form)),
            caller => binary::encode_shared(&(&self.session, &form, caller)),
        }
    }

    /// The key of a command in a short form, for prefetching. Allocates nothing.
    pub fn peek_key(bytes: &[u8]) -> Option<&[u8]> {
        let (_, tag, key): (Option<Session>, u8, &[u8]) = postcard::from_bytes(bytes).ok()?;
        (tag < FULL_FORM_TAG).then_some(key)
    }

    /// Whether a command is a delete in its short form.
    pub fn is_short_delete(bytes: &[u8]) -> bool {
        matches!(postcard::from_bytes::<(Option<Session>, u8)>(bytes), Ok((_, DELETE_FORM_TAG)))
    }

    /// Decodes a command only if it changes users or roles, so that scanning the log is cheap.
    pub fn decode_auth(bytes: &Bytes) -> Option<Self> {
        let (_, form, write): (Option<Session>, u8, u8) = postcard::from_bytes(bytes).ok()?;
        (form == FULL_FORM_TAG && write == AUTH_TAG).then(|| Self::decode(bytes)).flatten()
    }

    /// Decodes an entry that has a single command. Returns `None` if `bytes` are malformed, or a
    /// batch; see [`Command::decode_all`].
    ///
    /// The value of a single put shares `bytes` if it makes up nearly all of them, so that the log
    /// and the store hold one copy.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let ((session, form), rest): ((_, Form<'_>), _) = postcard::take_from_bytes(bytes).ok()?;
        let (caller, time) = match rest {
            [] => (Caller::Anonymous, UnixTime(0)),
            rest => match postcard::take_from_bytes::<Caller>(rest).ok()? {
                (caller, []) => (!caller.is_anonymous()).then_some((caller, UnixTime(0)))?,
                (caller, rest) => match postcard::take_from_bytes(rest).ok()? {
                    (time @ UnixTime(1..), []) => (caller, time),
                    _ => return None,
                },
            },
        };
        Some(Self { session, write: form.into_write(bytes), caller, time })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::condition::Condition;
    use crate::id::{ClientId, Index, Revision, Sequence};

    #[test]
    fn commands_round_trip_and_short_forms_share_long_values() {
        let session = Session { client: ClientId(7), opened: Index(1), sequence: Sequence(300) };
        let key = Bytes::from("key");
        let long = Bytes::from("x".repeat(900));
        let put = || Put::new(key.clone(), long.clone());
        let update = |put| Condition::Revision(Revision(9)).put(put);
        let elsewhere = Vec::from_iter(Condition::Absent.compare(&"other".into()));
        // Each transaction, whether it has a short form, and whether its value is shared.
        let txns = [
            (Condition::Any.put(put()), true, true),
            (Condition::Absent.put(Put { lease: Some(LeaseId(5)), ..put() }), true, true),
            (Condition::Revision(Revision(0)).put(put()), true, true),
            (Txn { failure: vec![get(&key)], ..update(put()) }, true, true),
            (Condition::Value(long.slice(0..200)).put(put()), true, false),
            (Condition::Any.delete(key.clone()), true, false),
            (Txn { failure: vec![get(&"other".into())], ..update(put()) }, false, false),
            (Txn { compare: elsewhere, ..update(put()) }, false, false),
            (update(Put { previous: true, ..put() }), false, false),
            (update(Put { keep_lease: true, ..put() }), false, false),
            (update(Put { value: None, ..put() }), false, false),
        ];
        for (txn, is_short, is_shared) in txns {
            for (session, caller, time) in [
                (None, Caller::Anonymous, UnixTime(0)),
                (Some(session), Caller::Node, UnixTime(0)),
                (None, Caller::Anonymous, UnixTime(1 << 50)),
            ] {
                let command = Command { session, write: Write::Txn(txn.clone()), caller, time };
                let bytes = command.encode();
                let decoded = Command::decode(&bytes).unwrap();
                assert_eq!(decoded, command);
                assert_eq!(Command::peek_key(&bytes), is_short.then_some(&key[..]));
                let Write::Txn(Txn { success, .. }) = decoded.write else { panic!() };
                let shares = matches!(&success[0], Op::Put(Put { value: Some(value), .. })
                    if bytes.as_ptr_range().contains(&value.as_ptr()));
                assert_eq!(shares, is_shared, "{txn:?}");
                assert_eq!(Command::decode(&bytes.slice(0..bytes.len() - 2)), None);
            }
        }
    }
}
