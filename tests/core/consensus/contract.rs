//! A caller that only steps Raft and handles its output is correct, under crashes and loss.
//!
//! raft-kv's simulator checks the algorithm. This checks the parts of the interface that raft-kv
//! does not rely on: `Durable::apply`, snapshots whose bytes differ between nodes, and a caller
//! that keeps only its latest snapshot.

use raft_kv_consensus::{
    Bytes, Change, Config, Durable, EntryId, Envelope, Incarnation, Index, Input, Instant, Member,
    NodeId, Raft, RoleName, SnapshotWrite, WriteBatch,
};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::VecDeque;

/// The state machine is the list of the applied entries' terms. A snapshot is the ID of its author,
/// and then that list, masked with the ID.
struct Node {
    raft: Raft,
    terms: Vec<u8>,
    disk: (Durable, Vec<u8>),
    unsynced: VecDeque<(WriteBatch, Option<Vec<u8>>)>,
    latest: (EntryId, Vec<u8>),
    received: Vec<u8>,
}

impl Node {
    fn start(id: NodeId, disk: (Durable, Vec<u8>), now: Instant) -> Self {
        let members = (1..=3).map(|id| Member::new(NodeId(id), id.to_string())).collect();
        let mut config = Config::new(id, Incarnation(id.0), members, now.0);
        config.limits.log_keep_entries = 0;
        let raft = Raft::restore(config, disk.0.clone(), now).unwrap();
        let (terms, unsynced, latest, received) = Default::default();
        Self { raft, terms, disk, unsynced, latest, received }
    }

    fn sync(&mut self, now: Instant) {
        let Some((write, snapshot)) = self.unsynced.pop_front() else { return };
        self.disk.0.apply(&write).unwrap();
        snapshot.into_iter().for_each(|snapshot| self.disk.1 = snapshot);
        self.raft.step(now, Input::Persisted(write.seq));
    }

    fn handle_output(&mut self, now: Instant, network: &mut Vec<Envelope>) {
        while let Some(output) = self.raft.output() {
            network.extend(output.messages);
            if let Some(write) = output.write {
                for (offset, chunk) in &write.received {
                    self.received.truncate(*offset as usize);
                    self.received.extend_from_slice(chunk);
                }
                let snapshot = write.snapshot.as_ref().map(|snapshot| match snapshot {
                    SnapshotWrite::Taken(_) => self.latest.1.clone(),
                    SnapshotWrite::Received(_) => self.received.clone(),
                });
                self.unsynced.push_back((write, snapshot));
            }
            if let Some(last) = output.load {
                self.terms = self.disk.1[1..].iter().map(|byte| byte ^ self.disk.1[0]).collect();
                self.latest = (last, self.disk.1.clone());
                self.raft.step(now, Input::Loaded(last));
            }
            for (id, _) in output.committed.entries(self.raft.log()) {
                self.terms.push(id.term.0 as u8);
                assert_eq!(id.index.0, self.terms.len() as u64, "entries arrive once and in order");
            }
            for request in output.chunks.into_iter().filter(|it| it.last == self.latest.0) {
                let rest = &self.latest.1[request.offset as usize..];
                let (data, done) = (Bytes::copy_from_slice(&rest[..1]), rest.len() == 1);
                self.raft.step(now, Input::Chunk { request, data, done });
            }
            // All nodes take their snapshots at the same entries, so a transfer could be resumed.
            let (count, mask) = (self.terms.len() / 20 * 20, self.raft.id().0 as u8);
            if let Some(meta) = self.raft.compact(now, Index(count as u64)) {
                let terms = self.terms[..count].iter().map(|term| term ^ mask);
                self.latest = (meta.last, [mask].into_iter().chain(terms).collect());
            }
        }
    }
}

/// Runs 20 s with faults, and 20 s in which the leader is removed.
fn run(seed: u64) {
    let mut rng = Pcg32::seed_from_u64(seed);
    let mut one_in = |odds: u32| rng.next_u32().is_multiple_of(odds);
    let mut nodes = [1, 2, 3].map(|id| Node::start(NodeId(id), Default::default(), Instant(0)));
    let (mut network, mut agreed, mut removed) = (Vec::<Envelope>::new(), Vec::new(), None);
    for tick in 1..4_000 {
        let (now, has_faults) = (Instant(tick * 10_000), tick < 2_000);
        for envelope in std::mem::take(&mut network) {
            let is_cut_off = envelope.to.0 == 3 && tick % 600 < 200;
            if !(has_faults && (is_cut_off || one_in(30))) {
                nodes[envelope.to.0 as usize - 1].raft.step(now, Input::Message(envelope));
            }
        }
        for node in &mut nodes {
            let id = node.raft.id();
            if has_faults && one_in(400) {
                *node = Node::start(id, node.disk.clone(), now);
            } else if has_faults && one_in(10) {
                let _ = node.raft.propose(now, "command");
            } else if has_faults && one_in(100) {
                let _ = node.raft.transfer(now, None);
            } else if tick > 3_000 && removed.is_none() {
                removed = node.raft.change(now, &Change::Remove(id)).ok().map(|_| id);
            }
            if one_in(2) {
                node.sync(now);
            }
            node.raft.step(now, Input::Wake);
            node.handle_output(now, &mut network);
            agreed.extend(node.terms.iter().skip(agreed.len()).copied());
            assert!(agreed.starts_with(&node.terms), "seed {seed}: node {id} has diverged");
        }
    }
    let removed = removed.expect("the leader can remove itself");
    for node in &nodes {
        if node.raft.id() == removed {
            assert_eq!(node.raft.role_name(), RoleName::Follower, "seed {seed}");
        } else {
            assert!(node.terms == agreed && node.raft.leader().is_some(), "seed {seed}");
        }
    }
}

#[test]
fn nodes_agree_and_a_removed_leader_hands_over() {
    (0..100).for_each(run);
}
