//! The encoding of an entry of the log that several commands share.
//!
//! The commands are applied in order, each with its own session, caller, result and revision. They
//! have the entry's index and its time in common.

use crate::api::auth::Caller;
use crate::api::command::{Command, Session, Write};
use crate::api::encoding::Form;
use crate::api::range::KeyRange;
use crate::api::txn::{Op, Target, Txn};
use crate::binary;
use crate::bytes::Bytes;
use crate::id::ClaimId;
use crate::time::UnixTime;
use std::fmt;

/// The cluster version from which a leader lets commands share an entry.
pub const BATCH_VERSION: u32 = 6;

/// The first byte of a batch. That of a single command is 0 or 1.
const BATCH_TAG: u8 = 2;

/// A command in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batched {
    /// The command.
    pub command: Command,
    /// The hash by which its session recognizes a retry. Every node would compute the same.
    pub digest: u32,
}

/// A command in a batch that still borrows its keys and values from the entry.
pub struct Packed<'a> {
    digest: u32,
    session: Option<Session>,
    form: Form<'a>,
    caller: Caller,
}

impl Packed<'_> {
    /// See [`Write::first_key`].
    #[inline]
    pub fn first_key(&self) -> Option<&[u8]> {
        self.form.first_key()
    }
}

impl fmt::Debug for Packed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Packed").field("session", &self.session).finish_non_exhaustive()
    }
}

/// Decodes the commands of a batch. An item is `None` if the rest is malformed.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    bytes: &'a Bytes,
    rest: &'a [u8],
    time: UnixTime,
}

impl<'a> Batch<'a> {
    /// Encodes `commands`, which must have the same time and [may share](Write::may_share) an
    /// entry.
    pub fn encode(commands: &[Batched], buffer: &mut Vec<u8>) -> Bytes {
        let time = commands.first().map(|first| first.command.time).unwrap_or_default();
        buffer.clear();
        binary::append(&(BATCH_TAG, time), buffer);
        for Batched { command: Command { session, write, caller, .. }, digest } in commands {
            buffer.extend_from_slice(&digest.to_le_bytes());
            binary::append(&(session, Form::of(write), caller), buffer);
        }
        Bytes::copy_from_slice(buffer)
    }

    /// Starts to decode the payload of an entry, unless that is no batch.
    pub fn of(bytes: &'a Bytes) -> Option<Self> {
        let (time, rest) = binary::take(bytes.strip_prefix(&[BATCH_TAG])?)?;
        (!rest.is_empty()).then_some(Self { bytes, rest, time })
    }

    /// Completes the decoding of one of this batch's commands.
    #[inline]
    pub fn unpack(&self, Packed { digest, session, form, caller }: Packed<'a>) -> Batched {
        let write = form.into_write(self.bytes);
        Batched { command: Command { session, write, caller, time: self.time }, digest }
    }

    #[inline]
    fn decode_next(&mut self) -> Option<Packed<'a>> {
        let (digest, rest) = std::mem::take(&mut self.rest).split_first_chunk()?;
        let ((session, form, caller), rest) = binary::take(rest)?;
        // Whoever searches the log for any other command need not look into batches.
        if matches!(&form, Form::Full(it) if !matches!(**it, Write::Txn(_)) && !it.is_renewal()) {
            return None;
        }
        self.rest = rest;
        Some(Packed { digest: u32::from_le_bytes(*digest), session, form, caller })
    }
}

impl<'a> Iterator for Batch<'a> {
    type Item = Option<Packed<'a>>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        (!self.rest.is_empty()).then(|| self.decode_next())
    }
}

impl Command {
    /// Decodes the payload of an entry, which has at least one command, or returns `None` if it is
    /// malformed.
    pub fn decode_all(bytes: &Bytes) -> Option<Vec<Self>> {
        match Batch::of(bytes) {
            Some(batch) => batch.clone().map(|it| Some(batch.unpack(it?).command)).collect(),
            None => Some(vec![Self::decode(bytes)?]),
        }
    }
}

impl Write {
    /// Whether this write may share an entry with others. Its work must not depend on what the
    /// store holds, and its effect must not depend on its index.
    pub fn may_share(&self) -> bool {
        if let Self::Txn(txn) = self { may_share(txn) } else { self.is_renewal() }
    }
}

fn may_share(txn: &Txn) -> bool {
    let is_cheap = |keys: &KeyRange, target: &Target| {
        matches!(keys, KeyRange::Key(_)) && !matches!(target, Target::Value(_))
    };
    txn.compare.iter().all(|compare| is_cheap(&compare.keys, &compare.target))
        && txn.operations().all(|op| match op {
            Op::Range(_) | Op::Put(_) => true,
            Op::Delete(delete) => matches!(delete.keys, KeyRange::Key(_)),
            Op::Claim { id, .. } => *id != ClaimId(0),
            Op::Txn(nested) => may_share(nested),
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Condition, Delete};
    use crate::id::{ClientId, Index, LeaseId, Revision, Sequence};

    fn batch(writes: impl IntoIterator<Item = Write>) -> Vec<Batched> {
        let batched = |(number, write): (u32, Write)| {
            let session = Session {
                client: ClientId(7),
                opened: Index(1),
                sequence: Sequence(number.into()),
            };
            let command = Command::of(Caller::Node, (number > 0).then_some(session), write);
            Batched { command: Command { time: UnixTime(1 << 50), ..command }, digest: number }
        };
        (0..).zip(writes).map(batched).collect()
    }

    #[test]
    fn batch_round_trips_and_is_no_single_command() {
        let commands = batch([
            Write::set("a".into(), "1".into(), Condition::Any),
            Write::delete("b".into(), Condition::Revision(Revision(3))),
            Write::KeepAlive { id: LeaseId(5) },
        ]);
        let bytes = Batch::encode(&commands, &mut Vec::new());
        let batch = Batch::of(&bytes).unwrap();
        assert_eq!(Vec::from_iter(batch.clone().map(|it| batch.unpack(it.unwrap()))), commands);
        assert_eq!((Command::decode(&bytes), Command::peek_key(&bytes)), (None, None));
        assert_eq!(Command::decode_all(&bytes.slice(0..bytes.len() - 1)), None);
    }

    #[test]
    fn batch_that_is_empty_or_has_another_kind_of_write_is_malformed() {
        for commands in [batch([]), batch([Write::Tick])] {
            assert_eq!(Command::decode_all(&Batch::encode(&commands, &mut Vec::new())), None);
        }
    }

    #[test]
    fn write_that_scans_or_uses_its_index_shares_no_entry() {
        let key = || Bytes::from("key");
        let claim = |id| Write::Txn(Op::Txn(Op::Claim { key: key(), id }.into()).into());
        let prefix = Op::Delete(Delete { keys: KeyRange::Prefix(key()), previous: false });
        assert!(claim(ClaimId(9)).may_share());
        for write in [
            claim(ClaimId(0)),
            Write::Txn(prefix.into()),
            Write::delete(key(), Condition::Value("old".into())),
            Write::Grant { id: None, ttl: 5 },
        ] {
            assert!(!write.may_share(), "{write:?}");
        }
    }
}
