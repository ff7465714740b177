//! Encodes the parts of a snapshot by hand, so that tests can build snapshots that no store writes.

use crate::samples::meta;
use raft_kv_protocol::api::{Outcome, Settings};
use raft_kv_protocol::id::Revision;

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

impl Version {
    fn encode(&self) -> Vec<u8> {
        let string = |bytes: &[u8]| [&varint(bytes.len() as u64), bytes].concat();
        let numbers = [self.revision, self.sub, self.create_revision, self.version, self.lease];
        let value = option(self.value.as_deref().map(string));
        [string(&self.key), value, numbers.map(varint).concat()].concat()
    }
}

pub(super) fn first_part(revision: u64, compacted: u64, time: u64, evicted_up_to: u64) -> Vec<u8> {
    let meta = postcard::to_vec(&meta()).expect("it encodes");
    let header = [revision, compacted, time, time, evicted_up_to].map(varint).concat();
    let settings = postcard::to_vec(&Settings::default()).expect("it encodes");
    [meta, header, settings].concat()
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

/// A session whose first write has succeeded.
pub(super) fn session_part(client: u64, last_used: u64) -> Vec<u8> {
    let sequence = 1;
    let digest = vec![0, 0];
    let result: Result<Outcome, ()> = Ok(Outcome::Done { revision: Revision(4) });
    let result = postcard::to_vec(&result).expect("it encodes");
    let user = option(None);
    [[3, client, last_used, sequence].map(varint).concat(), digest, result, user].concat()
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
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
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
