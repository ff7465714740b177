//! An in-memory disk that executes [`Wal`] operations. Tests can inspect and corrupt its bytes.

use raft_kv_consensus::Durable;
use raft_kv_log::wal::{Op, Owner, ReplayError, Replayed, Snapshot, Wal, replay, snapshot};
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, NodeId};
use std::collections::BTreeMap;

/// The cluster that owns the disk.
pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

/// The salt of the WAL checksums.
pub(crate) const SALT: u32 = 0x5a17;

/// The files on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Disk {
    /// WAL segments by number, each at its full preallocated length.
    pub(crate) segments: BTreeMap<u64, Vec<u8>>,
    /// Obsolete segments that wait to be recycled.
    pub(crate) retired: Vec<Vec<u8>>,
    /// Snapshots by their last entry.
    pub(crate) snapshots: BTreeMap<EntryId, Vec<u8>>,
    /// The chunks of a leader's snapshot.
    pub(crate) received: Vec<u8>,
}

impl Disk {
    /// Returns a writer that appends to the WAL on this disk.
    pub(crate) fn wal(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        segment_bytes: u64,
    ) -> Result<Wal, ReplayError> {
        let owner = Owner { cluster: CLUSTER, node, incarnation };
        Ok(Wal::resume(owner, SALT, segment_bytes, &self.replay()?))
    }

    /// Replays the WAL.
    pub(crate) fn replay(&self) -> Result<Replayed, ReplayError> {
        let segments: Vec<(u64, &[u8])> =
            self.segments.iter().map(|(number, bytes)| (*number, bytes.as_slice())).collect();
        replay(SALT, &segments)
    }

    /// Recovers the durable state and the snapshot, as a node does at startup.
    pub(crate) fn recover(&self) -> Result<(Durable, Option<Snapshot>), String> {
        let Replayed { hard_state, snapshot: meta, entries, commit, .. } =
            self.replay().map_err(|error| error.to_string())?;
        let mut snapshot = None;
        if let Some(last) = meta.as_ref().map(|meta| meta.last) {
            let bytes =
                self.snapshots.get(&last).ok_or_else(|| format!("snapshot {last} is missing"))?;
            snapshot = Some(snapshot::decode(bytes).map_err(|error| error.to_string())?);
        }
        Ok((
            Durable { hard_state, snapshot: meta, entries, commit, ..Durable::default() },
            snapshot,
        ))
    }

    /// Executes the operations of a write, recycling retired segments.
    pub(crate) fn execute(&mut self, ops: Vec<Op>) {
        for op in ops {
            match op {
                Op::StoreSnapshot(snapshot) => {
                    let bytes = snapshot::encode(&snapshot.meta, &snapshot.store);
                    self.snapshots.insert(snapshot.meta.last, bytes);
                }
                Op::Receive { offset, bytes } => {
                    self.received.truncate(offset as usize);
                    self.received.extend_from_slice(&bytes);
                }
                Op::StoreReceived(last) => {
                    self.snapshots.insert(last, std::mem::take(&mut self.received));
                }
                Op::OpenSegment { number, bytes, header } => {
                    let length = usize::try_from(bytes).expect("test segments are small");
                    let old = self.retired.pop().filter(|old| old.len() >= length);
                    let mut segment = old.unwrap_or_else(|| vec![0; length]);
                    segment[..header.len()].copy_from_slice(&header);
                    self.segments.insert(number, segment);
                }
                Op::Write { number, offset, bytes } => {
                    let segment = self.segments.get_mut(&number).expect("the segment is open");
                    let start = usize::try_from(offset).expect("test segments are small");
                    segment[start..start + bytes.len()].copy_from_slice(&bytes);
                }
                Op::Retire { segment, snapshot } => {
                    let needed = self.segments.split_off(&segment);
                    self.retired
                        .extend(std::mem::replace(&mut self.segments, needed).into_values());
                    self.snapshots.retain(|last, _| Some(*last) == snapshot);
                }
            }
        }
    }
}
