//! Queries about the contents of each disk. The fault atlas uses them to decide whether a fault may
//! destroy data.

use crate::checker::{Checker, TrackedNode, membership};
use raft_kv_consensus::{Configuration, HardState};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Term};
use raft_kv_protocol::order::Order as _;

impl Checker {
    /// The id of the last committed entry.
    pub fn last_committed(&self) -> EntryId {
        let last = self.committed.iter().next_back().map(|committed| committed.term);
        EntryId { term: last.unwrap_or_default(), index: self.committed() }
    }

    /// The id of the last entry on a node's disk.
    pub fn last_on_disk(&self, node: NodeId) -> EntryId {
        self.nodes.get(&node).map(|tracked| tracked.disk.last_id()).unwrap_or_default()
    }

    /// The term on a node's disk.
    pub fn term_on_disk(&self, node: NodeId) -> Term {
        self.nodes.get(&node).map(|tracked| tracked.disk.hard_state.term).unwrap_or_default()
    }

    /// Whether this entry is on a node's disk.
    pub fn holds(&self, node: NodeId, id: EntryId) -> bool {
        self.nodes.get(&node).is_some_and(|tracked| tracked.disk.holds(id))
    }

    /// Whether a node's disk holds exactly this term and vote.
    pub fn has_hard_state(&self, node: NodeId, hard_state: HardState) -> bool {
        self.nodes.get(&node).is_some_and(|tracked| tracked.disk.hard_state == hard_state)
    }

    /// The states in which a node could campaign without having the last committed entry. Returns
    /// the most up-to-date last entry that its log could have, and the ids of the configuration
    /// entries that it could use.
    ///
    /// Allows for unsynced entries being lost, uncommitted entries being replaced, and missing
    /// committed entries being in flight to the node.
    pub fn possible_campaign_states(&self, node: NodeId) -> (EntryId, Vec<EntryId>) {
        let Some(tracked) = self.nodes.get(&node) else { return Default::default() };
        let TrackedNode { log, disk, commit, .. } = &**tracked;
        let on_disk = disk.last_id();
        let first = on_disk.index.min(*commit).max(log.base().index);
        let in_memory = (first.0..=log.last().0).filter_map(|index| {
            let index = Index(index);
            log.at(index).map(|(term, _)| EntryId { term, index })
        });
        let mut last = on_disk;
        let mut configuration_ids: Vec<EntryId> = vec![self.chains.configured_by(on_disk)];
        for id in in_memory {
            last = last.max(id);
            configuration_ids.push(self.chains.configured_by(id));
        }
        let last_but_one = self.committed().0.saturating_sub(1);
        for index in on_disk.index.next().0..=last_but_one {
            let id = EntryId { term: self.committed[index as usize - 1].term, index: Index(index) };
            last = last.max(id);
            configuration_ids.push(self.chains.configured_by(id));
        }
        configuration_ids.order();
        configuration_ids.dedup();
        (last, configuration_ids)
    }

    /// Whether the commit index on a node's disk covers a configuration that names the cluster
    /// incarnation.
    pub fn knows_cluster_incarnation(&self, node: NodeId) -> bool {
        let index = self.nodes.get(&node).map(|tracked| tracked.disk.commit).unwrap_or_default();
        let last =
            index.0.checked_sub(1).and_then(|position| self.committed.get(position as usize));
        let id = EntryId { term: last.map(|entry| entry.term).unwrap_or_default(), index };
        self.configuration(id).cluster_incarnation != Incarnation::UNKNOWN
    }

    /// The id of the latest configuration entry at or before `id`; the default id if there is none.
    pub fn configured_by(&self, id: EntryId) -> EntryId {
        self.chains.configured_by(id)
    }

    /// The configuration in effect at entry `id`.
    pub fn configuration(&self, id: EntryId) -> &Configuration {
        membership::configuration_at(id, &self.chains, &self.initial_config)
    }
}
