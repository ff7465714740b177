//! How a new cluster starts from a backup.

use crate::content::Backup;
use crate::format::Checksum;
use aws_lc_rs::digest::{Context, SHA256};
use raft_kv_consensus::{Configuration, Member, SnapshotMeta};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::announcement::{Intent, Succession};
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::id::{ClusterId, NodeId};

/// What each member of a restored cluster starts from.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The cluster's ID.
    pub id: ClusterId,
    /// Its first state, with its initial members.
    pub snapshot: Snapshot,
    /// Where its data came from, and whether it replaces that cluster.
    pub succession: Succession,
}

impl Backup {
    /// A new cluster with these `members`. `checksum` identifies the backup, `base` is the ID of
    /// any cluster with the same initial addresses, and `bump` raises the revision.
    ///
    /// The ID and the snapshot depend only on the arguments, so nodes that are restored separately
    /// agree, and any difference in the arguments gives another cluster. Returns `None` if `bump`
    /// is too large.
    pub fn restore(
        self,
        checksum: Checksum,
        members: &[Member],
        base: ClusterId,
        bump: Bump,
        intent: Intent,
    ) -> Option<NewCluster> {
        let id = base.restored(self.seed(checksum, members, bump, intent));
        self.into_cluster(id, members, bump, intent)
    }

    /// The argument of [`ClusterId::restored`] in [`Backup::restore`].
    pub fn seed(&self, checksum: Checksum, members: &[Member], bump: Bump, intent: Intent) -> u32 {
        // Nodes that start from different states, members or intents must not form one cluster.
        let mut hash = Context::new(&SHA256);
        hash.update(&checksum.0);
        let (jumps, number) = match bump {
            Bump::ToClock(after) => (true, after.0),
            Bump::By(revisions) => (false, revisions),
        };
        hash.update(&number.to_le_bytes());
        hash.update(&[u8::from(jumps), u8::from(intent == Intent::Copy)]);
        // Release 0.5 prepares another jump, and so gets another state from the same arguments.
        if jumps {
            hash.update(b"descent");
        }
        hash.update(&[u8::from(self.snapshot.store.auth().is_enabled())]);
        for Member { id, address, .. } in members {
            hash.update(format!("{id}={address},").as_bytes());
        }
        u32::from_le_bytes(*hash.finish().as_ref().first_chunk().expect("32 bytes"))
    }

    /// Does as [`Backup::restore`], for a cluster whose ID is known.
    pub fn into_cluster(
        self,
        id: ClusterId,
        members: &[Member],
        bump: Bump,
        intent: Intent,
    ) -> Option<NewCluster> {
        let succession = self.succession(intent);
        let Snapshot { meta: old, store } = self.snapshot;
        let mut store = store.restored_with(bump, succession.source)?;
        if intent == Intent::Copy {
            store.mark_as_copy();
        }
        // The first leader records the incarnations, as in any new cluster. Fixed ones would let a
        // directory that is restored again pass for the one that has voted since.
        let unadmitted = members.iter().map(|member| Member::new(member.id, &member.address));
        let meta = SnapshotMeta {
            // The log continues at the same index, because sessions refer to it.
            last: old.last,
            time: store.last_command_time(),
            configuration: Configuration::initial(&Vec::from_iter(unadmitted)),
        };
        Some(NewCluster { id, snapshot: Snapshot { meta, store }, succession })
    }

    /// What a cluster that is restored from this backup records about its source.
    pub fn succession(&self, intent: Intent) -> Succession {
        let configuration = &self.snapshot.meta.configuration;
        Succession {
            intent,
            source: configuration.cluster_incarnation,
            source_cluster: self.cluster,
            source_addresses: addresses(configuration.members.values()),
        }
    }

    /// The intent of a restore with these `members`, or `None` if an operator has to state it.
    pub fn implied_intent(&self, members: &[Member]) -> Option<Intent> {
        Intent::implied_by(&addresses(members), &addresses(&self.voters()))
    }

    /// The voters of the cluster that the backup was made from, sorted by ID. During a replacement,
    /// those are the new ones. Empty for a snapshot that etcd wrote.
    pub fn voters(&self) -> Vec<Member> {
        let configuration = &self.snapshot.meta.configuration;
        let members = configuration.members.values();
        let voters = members.filter(|member| configuration.voters.contains(&member.id));
        voters.map(|member| Member::new(member.id, &member.address)).collect()
    }
}

/// The initial members at `addresses`. The N-th is node N.
pub fn numbered_members(addresses: &[String]) -> Vec<Member> {
    (1..).zip(addresses).map(|(id, address)| Member::new(NodeId(id), address)).collect()
}

fn addresses<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<String> {
    members.into_iter().map(|member| member.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use raft_kv_protocol::id::Incarnation;

    fn members(list: &str) -> Vec<Member> {
        numbered_members(&Vec::from_iter(list.split(',').map(str::to_owned)))
    }

    /// A backup of the voters `a`, `b` and `c`, and of the member `d`, which has no vote.
    fn backup() -> Backup {
        let mut snapshot = Snapshot::default();
        let configuration = &mut snapshot.meta.configuration;
        *configuration = Configuration::initial(&members("a,b,c,d"));
        configuration.voters.remove(&NodeId(4));
        configuration.cluster_incarnation = Incarnation(7);
        Backup::new(Source::Cluster, ClusterId(1), snapshot)
    }

    fn restore(backup: Backup, intent: Intent) -> NewCluster {
        let restored =
            backup.restore(Checksum([0; _]), &members("a"), ClusterId(1), Bump::default(), intent);
        restored.unwrap()
    }

    #[test]
    fn only_the_addresses_of_voters_imply_an_intent() {
        let implied = |list| backup().implied_intent(&members(list));
        assert_eq!(implied("b,a,x"), Some(Intent::Replacement));
        assert_eq!(implied("a,d"), None);
        assert_eq!(implied("d,x"), Some(Intent::Copy));
    }

    #[test]
    fn nodes_with_different_intents_form_no_cluster() {
        assert_ne!(restore(backup(), Intent::Copy).id, restore(backup(), Intent::Replacement).id);
    }

    #[test]
    fn source_is_never_an_ancestor() {
        let first = restore(backup(), Intent::Copy);
        assert_eq!(first.succession.source, Incarnation(7));
        for incarnation in [Incarnation::UNKNOWN, Incarnation(8)] {
            let mut copy = Backup::new(Source::Cluster, first.id, first.snapshot.clone());
            copy.snapshot.meta.configuration.cluster_incarnation = incarnation;
            let Succession { source, source_cluster, .. } =
                restore(copy, Intent::Replacement).succession;
            assert_eq!((source, source_cluster), (incarnation, first.id));
        }
    }
}
