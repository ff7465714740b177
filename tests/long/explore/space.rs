//! Interning tables for node states, messages and commits, and a memo of node transitions.
//!
//! A node's reaction depends only on its own state and the input. The real core therefore runs once
//! per combination, and later occurrences are lookups. This makes tens of millions of global states
//! affordable.

use crate::explore::chain::{ChainId, Chains};
use crate::explore::fingerprint::{Origin, Permutation, combine, fingerprint, mix};
use crate::explore::node::{Effects, Handling, Input, Node, Packet, PacketId};
use crate::explore::violation::{Check, violation};
use raft_kv_protocol::id::NodeId;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// The id of an interned node state.
pub(crate) type NodeState = u32;

/// The id of an interned commit. 0 is the empty committed log.
pub(crate) type CommitId = u32;

/// A committed entry, linked to its predecessor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Commit {
    pub(crate) before: CommitId,
    pub(crate) index: u8,
    /// The log prefix that it ends.
    pub(crate) chain: ChainId,
    /// The term of the leader that committed it.
    pub(crate) in_term: u8,
}

/// The result of giving one input to one node state.
#[derive(Debug)]
pub(crate) struct Move {
    /// The resulting state.
    pub(crate) to: NodeState,
    /// The messages sent.
    pub(crate) sent: Vec<PacketId>,
    /// The confirmed reads, as `(token, read index)`.
    pub(crate) reads: Vec<(u8, u8)>,
    /// Whether the node issued a disk write.
    pub(crate) wrote: bool,
}

/// An interning table. Gives each distinct item an id, and stores one fingerprint per permutation.
#[derive(Debug)]
pub(crate) struct Table<T> {
    items: Vec<T>,
    known: HashMap<u64, u32>,
    fingerprints: Vec<u64>,
}

/// Everything encountered so far in one search.
#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) permutations: Vec<Permutation>,
    pub(crate) chains: Chains,
    pub(crate) nodes: Table<Node>,
    pub(crate) packets: Table<Packet>,
    pub(crate) commits: Table<Commit>,
    moves: HashMap<(NodeState, Input, Handling), Check<Rc<Move>>>,
}

impl<T> Table<T> {
    fn new() -> Self {
        Self { items: Vec::new(), known: HashMap::new(), fingerprints: Vec::new() }
    }

    pub(crate) fn get(&self, number: u32) -> &T {
        &self.items[number as usize]
    }

    pub(crate) fn fingerprints(&self, number: u32) -> &[u64] {
        let width = self.fingerprints.len() / self.items.len();
        &self.fingerprints[number as usize * width..][..width]
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// Interns `item` and returns its id. `of` computes its fingerprint under the n-th permutation.
    fn add(&mut self, item: T, permutations: &[Permutation], of: impl Fn(&T, usize) -> u64) -> u32 {
        let number = self.items.len() as u32;
        let known = *self.known.entry(of(&item, 0)).or_insert(number);
        if known == number {
            self.fingerprints
                .extend((0..permutations.len()).map(|permutation| mix(of(&item, permutation))));
            self.items.push(item);
        }
        known
    }
}

impl Space {
    pub(crate) fn new(permutations: Vec<Permutation>) -> Self {
        let mut space = Self {
            chains: Chains::new(permutations.clone()),
            permutations,
            nodes: Table::new(),
            packets: Table::new(),
            commits: Table::new(),
            moves: HashMap::new(),
        };
        space.add_commit(Commit::default());
        space
    }

    pub(crate) fn node(&self, state: NodeState) -> &Node {
        self.nodes.get(state)
    }

    pub(crate) fn link_of(&self, packet: PacketId) -> (NodeId, NodeId) {
        let Packet { from, to, .. } = self.packets.get(packet);
        (*from, *to)
    }

    /// The number of memoized moves.
    pub(crate) fn moves(&self) -> usize {
        self.moves.len()
    }

    pub(crate) fn add_node(&mut self, node: Node) -> NodeState {
        let Self { nodes, permutations, .. } = self;
        let (text, origin) = node.debug_state();
        nodes.add(node, permutations, |node, permutation| {
            let permutation = &permutations[permutation];
            combine(permutation[node.id().0 as usize], fingerprint(&text, &origin, permutation))
        })
    }

    fn add_packet(&mut self, packet: Packet) -> PacketId {
        let Self { packets, permutations, .. } = self;
        let text = format!("{packet:?}");
        packets.add(packet, permutations, |_, permutation| {
            fingerprint(&text, &Origin::default(), &permutations[permutation])
        })
    }

    pub(crate) fn add_commit(&mut self, commit: Commit) -> CommitId {
        let Self { commits, permutations, chains, .. } = self;
        let before = match commit.before {
            0 => vec![0; permutations.len()],
            before => commits.fingerprints(before).to_vec(),
        };
        commits.add(commit, permutations, |commit, permutation| {
            let entry =
                combine(chains.fingerprint(commit.chain, permutation), u64::from(commit.in_term));
            combine(before[permutation], entry)
        })
    }

    /// The move for this state and input, memoized.
    pub(crate) fn lookup(
        &mut self,
        state: NodeState,
        input: Input,
        handling: Handling,
    ) -> Check<Rc<Move>> {
        if let Some(known) = self.moves.get(&(state, input, handling)) {
            return known.clone();
        }
        let outcome = self.execute(state, input, handling).map(|(node, effects)| {
            let read =
                |read: &raft_kv_consensus::ConfirmedRead| (read.token as u8, read.index.0 as u8);
            Rc::new(Move {
                to: self.add_node(node),
                reads: effects.reads.iter().map(read).collect(),
                wrote: effects.wrote,
                sent: effects.sent.into_iter().map(|packet| self.add_packet(packet)).collect(),
            })
        });
        self.moves.insert((state, input, handling), outcome.clone());
        outcome
    }

    /// Runs the real core on the input. A panic is reported as a violation.
    pub(crate) fn execute(
        &mut self,
        state: NodeState,
        input: Input,
        handling: Handling,
    ) -> Check<(Node, Effects)> {
        let mut node = self.node(state).clone();
        let Self { packets, chains, .. } = self;
        let packet = |id| packets.get(id);
        let done = catch_unwind(AssertUnwindSafe(|| node.step(input, handling, packet, chains)));
        match done {
            Ok(done) => done.map(|effects| (node, effects)),
            Err(panic) => {
                let message = panic.downcast_ref::<String>().map(String::as_str);
                let message =
                    message.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
                Err(violation("An assertion in the core", message.to_owned()))
            }
        }
    }
}
