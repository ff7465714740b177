//! A naive reference model of the store, with an independent snapshot encoder.

use crate::samples::meta;
use raft_core::error::Error;
use raft_core::id::{ClientId, Index, Sequence};
use raft_core::kv::command::{Command, Condition, Session, Write, Written};
use rand_core::Rng as _;
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

pub(super) fn random_command(rng: &mut Pcg32, index: u64) -> Command {
    let mut below = |bound: u32| rng.next_u32() % bound;
    let key = vec![b'a' + below(3) as u8; [1, 2, 130][below(3) as usize]].into();
    let condition = match below(4) {
        0 => Condition::Absent,
        1 => Condition::Revision(Index(u64::from(below(60)))),
        _ => Condition::Any,
    };
    let write = match below(4) {
        0 => Write::Delete { key, condition },
        _ => Write::Set { key, value: vec![7; below(200) as usize].into(), condition },
    };
    let session = Session {
        client: ClientId(u64::from(below(6)) << below(60)),
        opened: Index(index - 1),
        sequence: Sequence(u64::from(below(4))),
    };
    Command { session: (below(2) == 0).then_some(session), write }
}

/// The reference model of the store.
#[derive(Default)]
pub(super) struct Model {
    /// Each key's value, create revision and mod revision.
    keys: BTreeMap<Vec<u8>, (Vec<u8>, u64, u64)>,
    /// Each session's last-used index, sequence number and cached result.
    sessions: BTreeMap<u64, (u64, u64, Result<Written, Error>)>,
    pub(super) evicted_up_to: u64,
}

impl Model {
    pub(super) fn apply(
        &mut self,
        index: u64,
        command: &Command,
        sessions_max: usize,
    ) -> Result<Written, Error> {
        let Some(session) = command.session else { return self.write(index, &command.write) };
        let client = session.client.0;
        match self.sessions.get(&client) {
            Some((_, known, result)) if session.sequence.0 == *known => return result.clone(),
            Some((_, known, _)) if session.sequence.0 < *known => {
                return Err(Error::SequencePassed);
            }
            Some(_) => {}
            None if session.opened.0 < self.evicted_up_to => return Err(Error::SessionExpired),
            None => {}
        }
        let result = self.write(index, &command.write);
        self.sessions.insert(client, (index, session.sequence.0, result.clone()));
        if self.sessions.len() > sessions_max {
            let oldest = self.sessions.iter().min_by_key(|(_, (last_used, _, _))| *last_used);
            let (client, last_used) =
                oldest.map(|(client, (last_used, _, _))| (*client, *last_used)).expect("not empty");
            self.sessions.remove(&client);
            self.evicted_up_to = last_used;
        }
        result
    }

    fn write(&mut self, index: u64, write: &Write) -> Result<Written, Error> {
        let key = write.key().to_vec();
        let (create_revision, mod_revision) = match self.keys.get(&key) {
            Some((_, create_revision, mod_revision)) => {
                (Some(*create_revision), Some(*mod_revision))
            }
            None => (None, None),
        };
        let holds = match write.condition() {
            Condition::Any => true,
            Condition::Absent => mod_revision.is_none(),
            Condition::Revision(revision) => mod_revision == Some(revision.0),
            Condition::Value(_) => unreachable!("random_command never generates this"),
        };
        if !holds {
            return Err(Error::ConditionFailed { revision: mod_revision.map(Index) });
        }
        match write.value() {
            Some(value) => {
                self.keys.insert(key, (value.to_vec(), create_revision.unwrap_or(index), index));
            }
            None => drop(self.keys.remove(&key)),
        }
        Ok(Written { revision: Index(index), existed: mod_revision.is_some() })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut parts = vec![start_part(self.evicted_up_to)];
        for (key, (value, create_revision, mod_revision)) in &self.keys {
            parts.push(key_part(key, value, *create_revision, *mod_revision));
        }
        for (client, (last_used, sequence, result)) in &self.sessions {
            parts.push(session_part(*client, *last_used, *sequence, result));
        }
        snapshot_of(&parts.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }
}

pub(super) fn start_part(evicted_up_to: u64) -> Vec<u8> {
    let meta = postcard::to_allocvec(&meta()).expect("it encodes");
    [vec![0], meta, varint(evicted_up_to)].concat()
}

pub(super) fn key_part(
    key: &[u8],
    value: &[u8],
    create_revision: u64,
    mod_revision: u64,
) -> Vec<u8> {
    let (key_bytes, value_bytes) = (varint(key.len() as u64), varint(value.len() as u64));
    let revisions = [varint(create_revision), varint(mod_revision)].concat();
    [&[1], &key_bytes[..], key, &value_bytes, value, &revisions].concat()
}

pub(super) fn session_part(
    client: u64,
    last_used: u64,
    sequence: u64,
    result: &Result<Written, Error>,
) -> Vec<u8> {
    let result = postcard::to_allocvec(result).expect("it encodes");
    [vec![2], varint(client), varint(last_used), varint(sequence), result].concat()
}

pub(super) fn snapshot_of(parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = b"RAFTKVS\x02".to_vec();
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
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1)))
    })
}
