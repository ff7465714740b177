//! A global state: the nodes, the messages in flight, and the history that the checks need.

use crate::explore::bounds::{BUDGET_KINDS, Bounds, NODES_MAX};
use crate::explore::fingerprint::{combine, mix};
use crate::explore::node::{Node, PacketId};
use crate::explore::space::{CommitId, NodeState, Space};
use raft_kv_protocol::id::NodeId;

/// Capacities of the fixed-size arrays in a state.
const TERMS_MAX: usize = 8;
const READS_MAX: usize = 4;
const NET_MAX: usize = 24;

/// The number of permutations of [`NODES_MAX`] node ids.
const PERMUTATIONS_MAX: usize = 24;

/// A global state. Nodes, messages and commits are ids into the tables of a [`Space`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: [NodeState; NODES_MAX],
    pub(crate) net: Net,
    /// How much of each budget has been used.
    pub(crate) used: [u8; BUDGET_KINDS],
    /// The last committed entry.
    pub(crate) last_commit: CommitId,
    /// The leader of each term, or 0 for none.
    pub(crate) leaders: [u8; TERMS_MAX],
    /// For each pending read, 1 + the lowest index at which it may be served; otherwise 0.
    pub(crate) reads: [u8; READS_MAX],
}

/// The sorted set of messages in flight. A set is enough: dropping an identical copy is a legal
/// loss, and duplicate delivery is a separate choice.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Net {
    count: usize,
    packets: [PacketId; NET_MAX],
}

impl Net {
    pub(crate) const EMPTY: Self = Self { count: 0, packets: [0; NET_MAX] };

    pub(crate) fn packets(&self) -> &[PacketId] {
        &self.packets[..self.count]
    }

    pub(crate) fn insert(&mut self, packet: PacketId) {
        if let Err(position) = self.packets().binary_search(&packet) {
            assert!(self.count < NET_MAX, "more than {NET_MAX} messages in flight");
            self.packets.copy_within(position..self.count, position + 1);
            self.packets[position] = packet;
            self.count += 1;
        }
    }

    pub(crate) fn remove(&mut self, packet: PacketId) {
        if let Ok(position) = self.packets().binary_search(&packet) {
            self.packets.copy_within(position + 1..self.count, position);
            self.count -= 1;
        }
    }
}

impl Cluster {
    /// The state in which no node has taken a step.
    pub(crate) fn new(space: &mut Space, bounds: &Bounds) -> Self {
        let mut nodes = [0; NODES_MAX];
        for (position, id) in (0..usize::from(bounds.nodes)).zip(1..) {
            nodes[position] =
                space.add_node(Node::new(NodeId(id), bounds.initial_members, bounds.has_leases()));
        }
        Self {
            nodes,
            net: Net::EMPTY,
            used: [0; BUDGET_KINDS],
            last_commit: 0,
            leaders: [0; TERMS_MAX],
            reads: [0; READS_MAX],
        }
    }

    /// Appends a compact encoding to `words`. The search frontier holds millions of states.
    pub(crate) fn pack(&self, bounds: &Bounds, words: &mut Vec<u32>) {
        let (used, leaders, reads) =
            (nibbles(&self.used), nibbles(&self.leaders), nibbles(&self.reads));
        words.push(self.net.count as u32);
        words.extend_from_slice(&self.nodes[..usize::from(bounds.nodes)]);
        words.extend([
            self.last_commit,
            used as u32,
            (used >> 32) as u32,
            leaders as u32,
            reads as u32,
        ]);
        words.extend_from_slice(self.net.packets());
    }

    /// Decodes and removes the first state of `words`.
    pub(crate) fn unpack(bounds: &Bounds, words: &mut &[u32]) -> Self {
        let mut next = || *words.split_off_first().expect("a packed state is complete");
        let count = next() as usize;
        let (mut nodes, mut net) = ([0; NODES_MAX], Net { count, packets: [0; NET_MAX] });
        nodes[..usize::from(bounds.nodes)].fill_with(&mut next);
        let last_commit = next();
        let used = u64::from(next()) | u64::from(next()) << 32;
        let (leaders, reads) = (u64::from(next()), u64::from(next()));
        net.packets[..count].fill_with(&mut next);
        Self {
            nodes,
            net,
            last_commit,
            used: from_nibbles(used),
            leaders: from_nibbles(leaders),
            reads: from_nibbles(reads),
        }
    }

    /// The canonical fingerprint: the minimum over all permutations of node ids.
    pub(crate) fn fingerprint(&self, space: &Space, bounds: &Bounds) -> u64 {
        self.fingerprints(space, bounds).min().expect("there is at least one permutation")
    }

    /// The number of states that equal this one up to a permutation of node ids, including itself.
    pub(crate) fn symmetric_states(&self, space: &Space, bounds: &Bounds) -> u64 {
        let mut fingerprints: Vec<u64> = self.fingerprints(space, bounds).collect();
        fingerprints.sort_unstable();
        fingerprints.dedup();
        fingerprints.len() as u64
    }

    fn fingerprints<'a>(
        &'a self,
        space: &'a Space,
        bounds: &Bounds,
    ) -> impl Iterator<Item = u64> + 'a {
        let mut sums = [0; PERMUTATIONS_MAX];
        let mut add = |row: &[u64]| {
            for (sum, fingerprint) in sums.iter_mut().zip(row) {
                *sum = fingerprint.wrapping_add(*sum);
            }
        };
        for node in &self.nodes[..usize::from(bounds.nodes)] {
            add(space.nodes.fingerprints(*node));
        }
        for packet in self.net.packets() {
            add(space.packets.fingerprints(*packet));
        }
        add(space.commits.fingerprints(self.last_commit));
        let rest = combine(nibbles(&self.used), nibbles(&self.reads));
        sums.into_iter().zip(&space.permutations).map(move |(sum, names)| {
            let leaders = self.leaders.map(|leader| names[usize::from(leader)]);
            combine(mix(sum ^ leaders.iter().fold(0, |word, leader| (word << 4) | leader)), rest)
        })
    }
}

/// Packs values below 16 into one word, 4 bits each.
fn nibbles(values: &[u8]) -> u64 {
    values.iter().rev().fold(0, |word, value| (word << 4) | u64::from(*value))
}

fn from_nibbles<const COUNT: usize>(word: u64) -> [u8; COUNT] {
    std::array::from_fn(|position| (word >> (4 * position)) as u8 & 15)
}
