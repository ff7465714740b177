//! Decides whether the node that answers at an address belongs to another cluster.

use crate::id::{ClusterId, Incarnation};

/// What tells one cluster from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// The cluster's ID. Two restores of one backup, or two bootstraps, can have the same.
    pub id: ClusterId,
    /// Its [incarnation](raft_kv_consensus::Configuration::cluster_incarnation), or
    /// [`Incarnation::UNKNOWN`] if the node is empty or has not told.
    pub incarnation: Incarnation,
}

impl ClusterIdentity {
    /// Whether the two are known to be different clusters.
    pub fn differs_from(self, other: Self) -> bool {
        let are_known = ![self.incarnation, other.incarnation].contains(&Incarnation::UNKNOWN);
        self.id != other.id || are_known && self.incarnation != other.incarnation
    }
}

/// The message that refuses a membership change of cluster `want`, because a node of another
/// cluster, with the ID `have`, answers at `address`.
pub fn wrong_cluster_message(address: &str, have: ClusterId, want: ClusterId) -> String {
    let other = if have == want {
        format!("another cluster that also has the ID {want}, from a separate restore or bootstrap")
    } else {
        format!("cluster {have}, not {want}")
    };
    format!(
        "wrong cluster: the node at {address} belongs to {other}, so the change was not made; \
         check the address, or stop that node and start an empty one there that joins this cluster"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_differ_by_id_or_by_known_incarnations() {
        let of = |id, incarnation| ClusterIdentity { id: ClusterId(id), incarnation };
        let own = of(1, Incarnation(5));
        for (other, differs) in [
            (own, false),
            (of(1, Incarnation::UNKNOWN), false),
            (of(1, Incarnation(6)), true),
            (of(2, Incarnation(5)), true),
            (of(2, Incarnation::UNKNOWN), true),
        ] {
            assert_eq!((own.differs_from(other), other.differs_from(own)), (differs, differs));
        }
    }
}
