//! What a restored cluster remembers of the clusters before it.

use crate::archive::Lineage;
use crate::id::{ClusterId, Incarnation};
use crate::raft::Configuration;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};

/// Maximum length of each list, so that an announcement stays small after many restores.
const ITEMS_MAX: usize = 24;

/// The record of a restore, or of `--force-new-cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// When the cluster was restored. It orders two restored clusters, unless one is the other's
    /// source.
    pub restored_at: UnixTime,
    /// The cluster that the data came from. Its incarnations are unknown for the data of etcd.
    pub source: Lineage,
    /// The addresses of the new cluster's initial members.
    pub addresses: Vec<String>,
    /// The clusters that it may have replaced, the most recent first.
    pub predecessors: Vec<ClusterId>,
    /// The addresses of the source's members. Empty if the new cluster has taken over none of
    /// the source's addresses, because it is then only a copy.
    pub former_addresses: Vec<String>,
}

impl Succession {
    /// The record of a cluster at `addresses` that is restored at the time `now`, from the data of
    /// the cluster `source` with this `configuration`.
    pub fn new(
        now: UnixTime,
        addresses: Vec<String>,
        source: Lineage,
        configuration: &Configuration,
    ) -> Self {
        let mut succession = Self {
            restored_at: now,
            source,
            addresses,
            predecessors: Vec::new(),
            former_addresses: Vec::new(),
        };
        let members = configuration.members.values().map(|member| member.address.clone());
        let members: Vec<String> = members.collect();
        if members.iter().any(|address| succession.addresses.contains(address)) {
            succession.add_former_addresses(&members);
        }
        succession
    }

    /// Records a cluster that has run at these addresses, or that the data came from. The ID 0,
    /// which stands for an unknown cluster, is ignored.
    pub fn add_predecessor(&mut self, cluster: ClusterId) {
        if cluster != ClusterId::default() {
            add_bounded(&mut self.predecessors, &cluster);
        }
    }

    /// Records that the restore replaces a data directory of `cluster`, which has this
    /// `incarnation`. `earlier` is the directory's own record, if it has one.
    pub fn replace(
        &mut self,
        cluster: ClusterId,
        incarnation: Incarnation,
        earlier: Option<&Self>,
    ) {
        self.add_predecessor(cluster);
        let Some(earlier) = earlier else { return };
        // The clock may have been set back since.
        let after_earlier = UnixTime(earlier.restored_at.0.saturating_add(1));
        self.restored_at = self.restored_at.max(after_earlier);
        earlier.predecessors.iter().for_each(|cluster| self.add_predecessor(*cluster));
        if self.is_copy_of(incarnation) && !self.former_addresses.is_empty() {
            self.add_former_addresses(&earlier.former_addresses);
        }
    }

    /// Whether `cluster` was created with the same addresses as a predecessor.
    pub fn has_predecessor_like(&self, cluster: ClusterId) -> bool {
        self.predecessors.iter().any(|predecessor| predecessor.has_same_addresses(cluster))
    }

    /// Adds the record of another member of the same cluster, which was restored separately.
    pub(super) fn merge(&mut self, other: &Self) {
        self.restored_at = self.restored_at.max(other.restored_at);
        other.predecessors.iter().for_each(|cluster| self.add_predecessor(*cluster));
        self.add_former_addresses(&other.former_addresses);
    }

    /// Whether the data came directly from the cluster with this incarnation.
    pub(super) fn is_copy_of(&self, incarnation: Incarnation) -> bool {
        incarnation != Incarnation::UNKNOWN && incarnation == self.source.cluster
    }

    /// Whether the cluster with this incarnation was the first to have the data.
    pub(super) fn descends_from(&self, incarnation: Incarnation) -> bool {
        incarnation != Incarnation::UNKNOWN && incarnation == self.source.first_cluster
    }

    /// Whether both clusters got their data from the same first cluster.
    pub(super) fn shares_ancestor_with(&self, other: &Self) -> bool {
        other.descends_from(self.source.first_cluster)
    }

    fn add_former_addresses(&mut self, addresses: &[String]) {
        for address in addresses {
            add_bounded(&mut self.former_addresses, address);
        }
    }
}

fn add_bounded<T: Clone + PartialEq>(items: &mut Vec<T>, item: &T) {
    if items.len() < ITEMS_MAX && !items.contains(item) {
        items.push(item.clone());
    }
}
