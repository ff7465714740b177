//! A naive reference model of the store, with an independent snapshot encoder.

use crate::samples::meta;
use raft_kv_core::error::Error;
use raft_kv_core::id::{ClientId, Index, LeaseId, Revision, Sequence};
use raft_kv_core::store::command::{Command, Condition, KeyWrite, Outcome, Session, Write};
use raft_kv_core::store::txn::{Op, Put, TxnOutcome};
use rand_core::Rng as _;
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

pub(super) const SESSIONS_MAX: u32 = 3;

pub(super) fn random_command(rng: &mut Pcg32, index: u64) -> Command {
    let mut below = |bound: u32| u64::from(rng.next_u32() % bound);
    let key = vec![b'a' + below(3) as u8; [1, 2, 130][below(3) as usize]].into();
    let (value, id) = (vec![7; below(200) as usize].into(), LeaseId(1 + below(2)));
    let condition = match below(4) {
        0 => Condition::Absent,
        1 => Condition::Revision(Revision(below(30))),
        _ => Condition::Any,
    };
    let write = match below(12) {
        0 | 1 => Write::delete(key, condition),
        2 => Write::Compact { revision: Revision(below(30)) },
        3 => Write::Grant { id: Some(id), ttl: 2 + below(200) },
        4 => Write::Revoke { id },
        5..=7 => Write::Txn(Op::Put(Put { lease: Some(id), ..Put::new(key, value) }).into()),
        _ => Write::set(key, value, condition),
    };
    let session = Session {
        client: ClientId(below(6) << below(60)),
        opened: Index(index - 1),
        sequence: Sequence(below(4)),
    };
    Command::new((below(2) == 0).then_some(session), write)
}

/// A version of a key. A delete has no value.
#[derive(Clone, Default)]
pub(super) struct Version {
    pub(super) key: Vec<u8>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) revision: u64,
    pub(super) sub: u64,
    pub(super) create_revision: u64,
    pub(super) version: u64,
    pub(super) lease: u64,
}

/// The reference model of the store. It never frees a version.
#[derive(Default)]
pub(super) struct Model {
    /// Every version with its timestamp, oldest first.
    history: Vec<(Version, u64)>,
    compacted: u64,
    /// The timestamp of the last command. The lease clock equals it, because there are no long
    /// gaps.
    time: u64,
    /// Each lease's time to live and expiry.
    leases: BTreeMap<u64, (u64, u64)>,
    /// Each session's last-used index, sequence number, write and cached result.
    sessions: BTreeMap<u64, (u64, u64, Write, Result<Outcome, Error>)>,
    pub(super) evicted_up_to: u64,
}

impl Model {
    pub(super) fn apply(
        &mut self,
        index: u64,
        time: u64,
        command: &Command,
    ) -> Result<Outcome, Error> {
        self.time = time;
        let Some(session) = command.session else { return self.write(&command.write) };
        let client = session.client.0;
        match self.sessions.get(&client) {
            Some((_, known, write, result))
                if session.sequence.0 == *known && *write == command.write =>
            {
                return result.clone();
            }
            Some((_, known, ..)) if session.sequence.0 <= *known => {
                return Err(Error::SequencePassed);
            }
            Some(_) => {}
            None if session.opened.0 < self.evicted_up_to => return Err(Error::SessionExpired),
            None => {}
        }
        let result = self.write(&command.write);
        self.sessions
            .insert(client, (index, session.sequence.0, command.write.clone(), result.clone()));
        if self.sessions.len() > SESSIONS_MAX as usize {
            let oldest = self.sessions.iter().min_by_key(|(_, (last_used, ..))| *last_used);
            let (client, last_used) =
                oldest.map(|(client, (last_used, ..))| (*client, *last_used)).expect("not empty");
            self.sessions.remove(&client);
            self.evicted_up_to = last_used;
        }
        result
    }

    fn revision(&self) -> Revision {
        Revision(self.history.last().map_or(1, |(last, _)| last.revision))
    }

    /// The keys that exist after the first `count` changes.
    fn keys_after(&self, count: usize) -> BTreeMap<Vec<u8>, Version> {
        let versions = self.history[..count].iter().map(|(it, _)| (it.key.clone(), it.clone()));
        let mut keys = BTreeMap::new();
        keys.extend(versions);
        keys.retain(|_, newest: &mut Version| newest.value.is_some());
        keys
    }

    fn keys(&self) -> BTreeMap<Vec<u8>, Version> {
        self.keys_after(self.history.len())
    }

    fn write(&mut self, write: &Write) -> Result<Outcome, Error> {
        let revision = self.revision();
        match write {
            Write::Txn(txn) => {
                if let Some(KeyWrite { key, value, condition }) = write.as_key_write() {
                    return Ok(self.write_if(key, value.map(|it| &it[..]), 0, &condition));
                }
                let [Op::Put(Put { key, value, lease: Some(lease), .. })] = &txn.success[..] else {
                    unreachable!("random_command never generates this")
                };
                self.leases.get(&lease.0).ok_or(Error::LeaseNotFound)?;
                Ok(self.write_if(key, value.as_deref(), lease.0, &Condition::Any))
            }
            Write::Compact { revision: to } if to.0 <= self.compacted => {
                Err(Error::Compacted { compact_revision: Revision(self.compacted) })
            }
            Write::Compact { revision: to } if *to > revision => {
                Err(Error::FutureRevision { revision })
            }
            Write::Compact { revision: to } => {
                self.compacted = to.0;
                Ok(Outcome::Done { revision })
            }
            Write::Grant { id: Some(id), .. } if self.leases.contains_key(&id.0) => {
                Err(Error::LeaseExists)
            }
            Write::Grant { id: Some(id), ttl } => {
                self.leases.insert(id.0, (*ttl, self.time + ttl * 1_000_000));
                Ok(Outcome::Lease { revision, id: *id, ttl: *ttl })
            }
            Write::Revoke { id } => {
                self.leases.remove(&id.0).ok_or(Error::LeaseNotFound)?;
                let attached = self.keys().into_values().filter(|it| it.lease == id.0);
                for (sub, version) in (0..).zip(attached) {
                    self.push(&version.key, None, 0, (revision.0 + 1, sub));
                }
                Ok(Outcome::Done { revision: self.revision() })
            }
            _ => unreachable!("random_command never generates this"),
        }
    }

    fn write_if(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        lease: u64,
        condition: &Condition,
    ) -> Outcome {
        let revision = self.keys().get(key).map(|current| Revision(current.revision));
        let holds = match condition {
            Condition::Any => true,
            Condition::Absent => revision.is_none(),
            Condition::Revision(expected) => revision == Some(*expected),
            Condition::Value(_) => unreachable!("random_command never generates this"),
        };
        let changed = holds && (value.is_some() || revision.is_some());
        if changed {
            self.push(key, value, lease, (self.revision().0 + 1, 0));
        }
        Outcome::Txn(TxnOutcome {
            revision: self.revision(),
            changed,
            path: holds.into(),
            replaced: (holds && revision.is_some()).into(),
            conflict: revision.filter(|_| !holds),
        })
    }

    fn push(&mut self, key: &[u8], value: Option<&[u8]>, lease: u64, (revision, sub): (u64, u64)) {
        let (create_revision, version) = match (value, self.keys().get(key)) {
            (None, _) => (0, 0),
            (Some(_), None) => (revision, 1),
            (Some(_), Some(old)) => (old.create_revision, old.version + 1),
        };
        let (key, value) = (key.to_vec(), value.map(<[u8]>::to_vec));
        let new = Version { key, value, revision, sub, create_revision, version, lease };
        self.history.push((new, self.time));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut parts =
            vec![first_part(self.revision().0, self.compacted, self.time, self.evicted_up_to)];
        let is_base = |version: &Version| version.revision < self.compacted;
        parts.extend(self.keys().into_values().filter(is_base).map(|it| key_part(&it)));
        for (count, (new, time)) in self.history.iter().enumerate() {
            let replaced = self.keys_after(count).remove(&new.key);
            let base = replaced.filter(|old| is_base(old) && new.revision > self.compacted);
            if !is_base(new) {
                parts.push(change_part(new, *time, base.as_ref()));
            }
        }
        for (id, (ttl, expires_at)) in &self.leases {
            parts.push(lease_part(*id, *ttl, *expires_at));
        }
        for (client, (last_used, sequence, write, result)) in &self.sessions {
            parts.push(session_part(*client, *last_used, *sequence, write, result));
        }
        snapshot_of(&parts.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }
}

impl Version {
    fn encode(&self) -> Vec<u8> {
        let string = |bytes: &[u8]| [&varint(bytes.len() as u64), bytes].concat();
        let numbers = [self.revision, self.sub, self.create_revision, self.version, self.lease];
        let value = option(self.value.as_deref().map(string));
        [string(&self.key), value, numbers.map(varint).concat()].concat()
    }
}

pub(super) fn first_part(revision: u64, compacted: u64, time: u64, evicted_up_to: u64) -> Vec<u8> {
    let meta = postcard::to_allocvec(&meta()).expect("it encodes");
    let header = [revision, compacted, time, time, evicted_up_to, 1, SESSIONS_MAX.into()];
    [meta, header.map(varint).concat()].concat()
}

pub(super) fn key_part(version: &Version) -> Vec<u8> {
    [vec![0], version.encode()].concat()
}

pub(super) fn change_part(new: &Version, time: u64, base: Option<&Version>) -> Vec<u8> {
    [vec![1], new.encode(), varint(time), option(base.map(Version::encode))].concat()
}

pub(super) fn lease_part(id: u64, ttl: u64, expires_at: u64) -> Vec<u8> {
    [2, id, ttl, expires_at].map(varint).concat()
}

pub(super) fn session_part(
    client: u64,
    last_used: u64,
    sequence: u64,
    write: &Write,
    result: &Result<Outcome, Error>,
) -> Vec<u8> {
    let result = match result {
        Ok(outcome) => postcard::to_allocvec(&(0_u8, outcome)).expect("it encodes"),
        Err(Error::Compacted { compact_revision }) => {
            [1, 1, compact_revision.0].map(varint).concat()
        }
        Err(Error::FutureRevision { revision }) => [1, 2, revision.0].map(varint).concat(),
        Err(Error::LeaseNotFound) => vec![1, 3],
        Err(Error::LeaseExists) => vec![1, 4],
        Err(error) => unreachable!("random_command never causes {error:?}"),
    };
    let user = option(None);
    [vec![3], varint(client), varint(last_used), varint(sequence), digest(write), result, user]
        .concat()
}

fn digest(write: &Write) -> Vec<u8> {
    let encoded = postcard::to_allocvec(write).expect("it encodes");
    let mut hash = 0x811c_9dc5;
    // Each key and value repeats one byte, so the long ones are the long runs.
    for run in encoded.chunk_by(|a, b| a == b) {
        let fnv = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        hash = if run.len() < 64 { run.iter().fold(hash, fnv) } else { extend_crc32(hash, run) };
    }
    [matches!(write, Write::Compact { .. }).into(), hash.into()].map(varint).concat()
}

fn option(encoded: Option<Vec<u8>>) -> Vec<u8> {
    encoded.map_or(vec![0], |encoded| [vec![1], encoded].concat())
}

pub(super) fn snapshot_of(parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = b"RAFTKVS\x06".to_vec();
    for part in parts {
        bytes.extend((part.len() as u32).to_le_bytes());
        bytes.extend(*part);
    }
    bytes.extend([0; 4]);
    bytes.extend(crc32(&bytes).to_le_bytes());
    bytes
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 0x7f {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

/// A bitwise reference CRC-32: reflected, polynomial 0xedb88320.
pub(super) fn crc32(bytes: &[u8]) -> u32 {
    extend_crc32(0, bytes)
}

fn extend_crc32(before: u32, bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!before, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1)))
    })
}
