//! How a new cluster starts from a backup.

use crate::content::Backup;
use crate::format::Checksum;
use raft_kv_core::archive::Lineage;
use raft_kv_core::fencing::Succession;
use raft_kv_core::id::{ClusterId, NodeId};
use raft_kv_core::raft::{Configuration, Member, SnapshotMeta};
use raft_kv_core::store::restore::Bump;
use raft_kv_core::time::UnixTime;
use raft_kv_core::wal::Snapshot;
use ring::digest::{Context, SHA256};
use time::OffsetDateTime;

/// What each member of a restored cluster starts from.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The cluster's ID.
    pub id: ClusterId,
    /// Its first state, with its initial members.
    pub snapshot: Snapshot,
    /// What it replaces.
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
    ) -> Option<NewCluster> {
        let id = base.restored(self.seed(checksum, members, bump));
        let mut cluster = self.into_cluster(id, members, bump)?;
        cluster.succession.add_predecessor(base);
        Some(cluster)
    }

    /// The argument of [`ClusterId::restored`] in [`Backup::restore`].
    pub fn seed(&self, checksum: Checksum, members: &[Member], bump: Bump) -> u32 {
        // Nodes that start from different states or members must not form one cluster.
        let mut hash = Context::new(&SHA256);
        hash.update(&checksum.0);
        let (jumps, number) = match bump {
            Bump::ToClock(after) => (true, after.0),
            Bump::By(revisions) => (false, revisions),
        };
        hash.update(&number.to_le_bytes());
        hash.update(&[u8::from(jumps)]);
        hash.update(&[u8::from(self.snapshot.store.auth().is_enabled())]);
        for Member { id, address, .. } in members {
            hash.update(format!("{id}={address},").as_bytes());
        }
        u32::from_le_bytes(*hash.finish().as_ref().first_chunk().expect("32 bytes"))
    }

    /// Does as [`Backup::restore`], for a cluster whose ID is known.
    pub fn into_cluster(self, id: ClusterId, members: &[Member], bump: Bump) -> Option<NewCluster> {
        let Snapshot { meta: old, store } = self.snapshot;
        let source = Lineage::of(&old.configuration, &store);
        let now = OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000;
        let now = UnixTime(now.try_into().unwrap_or(0));
        let addresses = members.iter().map(|member| member.address.clone()).collect();
        let mut succession = Succession::new(now, addresses, source, &old.configuration);
        succession.add_predecessor(self.cluster);

        let store = store.restored_with(bump, source.cluster)?;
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
