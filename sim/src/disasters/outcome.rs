//! What must hold once a site has settled after an operator's act.

use crate::checker::{Check, Property, ensure};
use crate::disasters::machine::{address, index_of};
use crate::disasters::site::Site;
use raft_kv_consensus::{Configuration, Hold};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Incarnation, NodeId};
use std::collections::{BTreeMap, BTreeSet};

impl Site<'_> {
    /// The acknowledged writes that the data directory of each machine has.
    pub(super) fn stored_writes(&self) -> BTreeMap<usize, BTreeSet<Bytes>> {
        let mut stored = BTreeMap::new();
        for (index, machine) in self.machines.iter().enumerate() {
            if let Some(directory) = machine.directory.as_ref().filter(|own| own.has_data) {
                let store = directory.state().store;
                let keys = self.acknowledged.iter().filter(|key| store.get(key).is_some());
                stored.insert(index, keys.cloned().collect());
            }
        }
        stored
    }

    /// Checks the three promises. `kept` are the writes that the operator has not destroyed, and
    /// [`Site::writers`] has the clusters that have lately acknowledged any.
    pub(super) fn check_outcome(&self, kept: &BTreeSet<Bytes>) -> Check {
        let stored = self.stored_writes();
        let destroyed = kept.iter().find(|key| stored.values().all(|keys| !keys.contains(*key)));
        ensure(destroyed.is_none(), Property::NoLoss, || {
            format!("no data directory has the acknowledged write {destroyed:?} any more")
        })?;
        self.check_one_cluster()?;
        self.check_majorities()?;
        self.running().try_for_each(|index| self.check_wait(index, &stored))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|index| self.machines[*index].is_running())
    }

    fn cluster_on(&self, index: usize) -> Incarnation {
        self.configuration_of(index).cluster_incarnation
    }

    /// Whether a running node of either cluster knows the address of one of the other.
    fn can_meet(&self, one: Incarnation, other: Incarnation) -> bool {
        let knows = |caller: usize, callee: usize| {
            let succession = self.directory_of(caller).markers.succession.as_ref();
            self.configuration_of(caller).member_at(&address(callee)).is_some()
                || succession.is_some_and(|own| own.source_addresses.contains(&address(callee)))
        };
        let nodes =
            |cluster| self.running().filter(move |index| self.cluster_on(*index) == cluster);
        nodes(one).any(|a| nodes(other).any(|b| knows(a, b) || knows(b, a)))
    }

    /// Two groups that reach each other never both serve as one cluster.
    fn check_one_cluster(&self) -> Check {
        for (cluster, writer) in &self.writers {
            let leaders = Vec::from_iter(writer.leaders.iter().copied().map(address));
            ensure(leaders.len() == 1, Property::OneCluster, || {
                format!("{leaders:?} all acknowledge writes as the leader of one cluster")
            })?;
            let source = writer.purpose.replaces.filter(|source| self.writers.contains_key(source));
            let meet = source.is_some_and(|source| self.can_meet(*cluster, source));
            ensure(!meet, Property::OneCluster, || {
                format!("{leaders:?} can reach the cluster that it replaces, and both serve")
            })?;
        }
        Ok(())
    }

    /// A majority that has all its data serves, unless the operator has stated otherwise.
    fn check_majorities(&self) -> Check {
        for (cluster, purpose) in &self.clusters {
            let is_ended = |other: &Incarnation| {
                let is_rival = self.clusters[other].replaces == purpose.replaces
                    && purpose.replaces.is_some()
                    && self.clusters[other].number > purpose.number;
                let is_replaced = self.replaces(*other, *cluster) || is_rival;
                (is_replaced && !self.resumed.contains(&(*cluster, *other)))
                    || self.resumed.contains(&(*other, *cluster))
            };
            if self.writers.contains_key(cluster) || self.clusters.keys().any(is_ended) {
                continue;
            }
            // A node that was down when the fence was taken back needs the same order.
            let is_intact = |index: &usize| {
                let directory = self.directory_of(*index);
                self.cluster_on(*index) == *cluster
                    && !directory.is_rolled_back
                    && !directory.markers.record.holds.contains(Hold::Replaced)
            };
            let intact = Vec::from_iter(self.running().filter(is_intact));
            let newest =
                intact.iter().max_by_key(|index| self.replica_of(**index).raft().log().last());
            let has_quorum = |configuration: &Configuration| {
                configuration.has_quorum(|voter: NodeId| {
                    let member = &configuration.members[&voter];
                    let index = index_of(&member.address);
                    intact.contains(&index)
                        && self.directory_of(index).disk.incarnation() == member.incarnation
                })
            };
            let could_serve = newest.is_some_and(|index| has_quorum(self.configuration_of(*index)));
            ensure(!could_serve, Property::OneCluster, || {
                let names = Vec::from_iter(intact.iter().copied().map(address));
                format!("{names:?} are a majority with all its data, and acknowledge no writes")
            })?;
        }
        Ok(())
    }

    /// A member of a working cluster waits for an operator only to protect writes of its own.
    fn check_wait(&self, index: usize, stored: &BTreeMap<usize, BTreeSet<Bytes>>) -> Check {
        let (raft, markers) = (self.replica_of(index).raft(), &self.directory_of(index).markers);
        if raft.leader().is_some() || raft.inspect().hold() > Some(Hold::LostWrites) {
            return Ok(());
        }
        for leader in self.writers.values().flat_map(|writer| &writer.leaders) {
            let member = self.configuration_of(*leader).member_at(&address(index));
            let is_own = member.is_some_and(|member| member.id == raft.id())
                && self.directory_of(*leader).markers.cluster == markers.cluster
                && [Incarnation::UNKNOWN, self.cluster_on(*leader)]
                    .contains(&self.cluster_on(index));
            let has_own_writes =
                stored.get(&index).is_some_and(|own| !own.is_subset(&stored[leader]));
            ensure(!is_own || has_own_writes, Property::OneCluster, || {
                let (own, leader) = (address(index), address(*leader));
                format!("{own} has no write that {leader} lacks, and does not follow that leader")
            })?;
        }
        Ok(())
    }
}
