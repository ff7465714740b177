//! Reads as much of etcd's write-ahead log as tells who its members are, and whether its database
//! is complete. In etcd's source, the format is defined in `server/storage/wal`.
//!
//! A file is a sequence of frames, followed by zeros. A frame is a little-endian word with the
//! lengths of a [`Record`] and of its padding, and then those two. Each record has the CRC-32C of
//! the data of all records so far.

use prost::Message;
use std::collections::BTreeSet;
use std::io::{self, BufRead};

/// The types of records.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The types of entries, and of changes of the configuration.
const NORMAL: i32 = 0;
const CONF_CHANGE: i32 = 1;
const ADD_NODE: i32 = 0;
const REMOVE_NODE: i32 = 1;

/// A longer record is taken for corruption. etcd's requests are far smaller.
const RECORD_BYTES_MAX: u64 = 256 << 20;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Metadata {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint64, tag = "2")]
    cluster: u64,
}

#[derive(Message)]
struct Entry {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

/// A change of one member.
#[derive(Message)]
pub(super) struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) node: u64,
    /// The member's name and URLs, in JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) context: Vec<u8>,
}

/// A request of the v2 API, with which etcd 3.4 and 3.5 publish their names and versions.
#[derive(Message)]
struct V2Request {
    #[prost(bytes = "vec", tag = "2")]
    method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
}

/// The requests of the v3 API that change nothing that a conversion keeps.
#[derive(Message)]
struct V3Request {
    #[prost(bytes = "vec", optional, tag = "1012")]
    authenticate: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1300")]
    set_cluster_version: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "1301")]
    set_member_attributes: Option<Vec<u8>>,
}

/// A `.snap` file, down to the members that it lists.
#[derive(Message)]
struct SnapFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Snap {
    #[prost(message, optional, tag = "2")]
    metadata: Option<SnapMetadata>,
}

/// The log's record of a snapshot. It has the members from etcd 3.5 on.
#[derive(Message)]
struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(message, optional, tag = "3")]
    members: Option<ConfState>,
}

#[derive(Clone, Message)]
struct SnapMetadata {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, Message)]
struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    learners: Vec<u64>,
}

/// What the files of a log say.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// etcd's IDs of the member and of its cluster.
    pub(super) node: u64,
    pub(super) cluster: u64,
    /// The indexes of the first and the last entry.
    first: u64,
    last: u64,
    /// The highest index of an entry that the database needs.
    pub(super) last_write: u64,
    /// The changes of the configuration, each with its index.
    changes: Vec<(u64, ConfChange)>,
    /// The latest snapshot whose record has the members.
    snapshot: SnapMetadata,
    crc: u32,
}

impl Log {
    /// Reads the next file.
    ///
    /// # Errors
    /// It is unreadable, or has a corrupt or incomplete record.
    pub(super) fn read(&mut self, mut file: impl BufRead) -> io::Result<()> {
        while !file.fill_buf()?.is_empty() {
            let mut word = [0; 8];
            file.read_exact(&mut word)?;
            let word = u64::from_le_bytes(word);
            if word == 0 {
                break;
            }
            let (length, padding) = (word & (u64::MAX >> 8), (word >> 56) & 7);
            if length > RECORD_BYTES_MAX {
                return Err(corrupt());
            }
            let mut bytes = vec![0; (length + padding) as usize];
            file.read_exact(&mut bytes)?;
            self.add(parse(&bytes[..length as usize])?)?;
        }
        // Corruption that zeroes a length must not pass for the end.
        loop {
            match file.fill_buf()? {
                [] => return Ok(()),
                rest if rest.iter().any(|byte| *byte != 0) => return Err(corrupt()),
                rest => {
                    let length = rest.len();
                    file.consume(length);
                }
            }
        }
    }

    fn add(&mut self, record: Record) -> io::Result<()> {
        // The oldest file continues the checksum of one that etcd has deleted.
        self.crc = match record.kind {
            CHECKSUM if self.crc == 0 => record.crc,
            _ => crc32c(self.crc, &record.data),
        };
        if self.crc != record.crc {
            return Err(corrupt());
        } else if record.kind == METADATA {
            Metadata { node: self.node, cluster: self.cluster } = parse(&record.data)?;
        } else if record.kind == SNAPSHOT {
            let SnapshotRecord { index, members } = parse(&record.data)?;
            if members.is_some() {
                self.snapshot = SnapMetadata { members, index };
            }
        } else if record.kind == ENTRY {
            let Entry { kind, index, data } = parse(&record.data)?;
            if self.first == 0 {
                self.first = index;
            } else if index > self.last.saturating_add(1) {
                // A follower has received a snapshot.
                (self.first, self.changes) = (index, Vec::new());
            }
            self.last = index;
            // An entry replaces those from its index on.
            self.changes.truncate(self.changes.partition_point(|(at, _)| *at < index));
            let mut is_needed = kind != NORMAL || !is_bookkeeping(&data);
            if kind == CONF_CHANGE {
                let change: ConfChange = parse(&data)?;
                is_needed = (change.kind, change.node) != (ADD_NODE, self.node);
                self.changes.push((index, change));
            }
            self.last_write = self.last_write.max(if is_needed { index } else { 0 });
        }
        Ok(())
    }

    /// The initial members, if the log has nothing else. That is how etcd's restore leaves it.
    pub(super) fn only_initial_members(&self) -> Option<impl Iterator<Item = &ConfChange>> {
        let changes = self.changes.iter().map(|(_, change)| change);
        let is_initial = self.first == 1
            && self.last == self.changes.len() as u64
            && changes.clone().all(|change| change.kind == ADD_NODE);
        is_initial.then_some(changes)
    }

    /// The IDs of all members, given the newest `.snap` file, of which etcd 3.8 writes none. A
    /// member whose addition was rejected is included.
    ///
    /// # Errors
    /// The file is corrupt, or the log does not continue it.
    pub(super) fn members(&self, snap: Option<&[u8]>) -> io::Result<BTreeSet<u64>> {
        let SnapFile { crc, data } = parse(snap.unwrap_or_default())?;
        let of_file = parse::<Snap>(&data)?.metadata.unwrap_or_default();
        let SnapMetadata { members, index } =
            if self.snapshot.index > of_file.index { self.snapshot.clone() } else { of_file };
        if crc != crc32c(0, &data) || self.first > index.saturating_add(1) {
            return Err(corrupt());
        }
        let ConfState { voters, learners } = members.unwrap_or_default();
        let mut members: BTreeSet<u64> = voters.into_iter().chain(learners).collect();
        for (_, change) in self.changes.iter().filter(|(at, _)| *at > index) {
            if change.kind == REMOVE_NODE {
                members.remove(&change.node);
            } else {
                members.insert(change.node);
            }
        }
        Ok(members)
    }
}

/// Whether an entry is a leader's empty one, a log-in, or about a member's name or version.
fn is_bookkeeping(data: &[u8]) -> bool {
    let is_v2 = |it: V2Request| it.method == b"PUT" && it.path.starts_with(b"/0/");
    let is_v3 = |it: V3Request| {
        it.authenticate.or(it.set_cluster_version).or(it.set_member_attributes).is_some()
    };
    data.is_empty() || parse(data).is_ok_and(is_v2) || parse(data).is_ok_and(is_v3)
}

fn crc32c(previous: u32, data: &[u8]) -> u32 {
    crc32c::crc32c_append(previous, data)
}

fn parse<M: Message + Default>(bytes: &[u8]) -> io::Result<M> {
    M::decode(bytes).map_err(|_| corrupt())
}

fn corrupt() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a record is corrupt or missing")
}
