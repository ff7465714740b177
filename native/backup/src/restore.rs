//! How a new cluster starts from a backup.

use crate::content::Backup;
use crate::format::Checksum;
use raft_kv_core::api::{AuthChange, Caller, Command, Write};
use raft_kv_core::id::{ClusterId, Incarnation, NodeId};
use raft_kv_core::raft::{Configuration, Member, SnapshotMeta};
use raft_kv_core::wal::Snapshot;
use ring::digest::{SHA256, digest};

/// What a restore adds to the revision by default. A cluster that accepts 100,000 writes per
/// second needs 115 days to get that far.
pub const REVISION_BUMP: u64 = 1_000_000_000_000;

impl Backup {
    /// Turns authentication off, and keeps the users and roles.
    pub fn disable_auth(&mut self) {
        let Snapshot { meta, store } = &mut self.snapshot;
        let write = Write::Auth(AuthChange::Disable);
        let command = Command::of(Caller::Node, None, write);
        let (_, result) = store.apply(meta.last.index, store.last_command_time(), &command);
        result.expect("a node may always turn authentication off");
    }

    /// The ID and the first snapshot of a new cluster at `addresses`. `checksum` identifies the
    /// backup, `unrestored` is the ID that an empty cluster at those addresses would have, and
    /// `bump` is added to the revision.
    ///
    /// Both results depend only on the arguments, so nodes that are restored separately agree, and
    /// any difference in the arguments gives another cluster. Returns `None` if `bump` is too
    /// large.
    pub fn restore(
        self,
        checksum: Checksum,
        addresses: &[String],
        unrestored: ClusterId,
        bump: u64,
    ) -> Option<(ClusterId, Snapshot)> {
        let cluster = unrestored.restored(self.seed(checksum, bump));
        Some((cluster, self.first_snapshot(addresses, bump)?))
    }

    /// The argument of [`ClusterId::restored`] in [`Backup::restore`].
    pub fn seed(&self, checksum: Checksum, bump: u64) -> u32 {
        // Nodes that start from different states must not form one cluster.
        let has_auth = [u8::from(self.snapshot.store.auth().is_enabled())];
        let seed = digest(&SHA256, &[&checksum.0[..], &bump.to_le_bytes(), &has_auth].concat());
        u32::from_le_bytes(*seed.as_ref().first_chunk().expect("32 bytes"))
    }

    /// The snapshot of [`Backup::restore`].
    pub fn first_snapshot(self, addresses: &[String], bump: u64) -> Option<Snapshot> {
        let parent = self.snapshot.meta.configuration.cluster_incarnation;
        let store = self.snapshot.store.restored(bump, parent)?;
        // The first leader records the incarnations, as in any new cluster. Fixed ones would let a
        // directory that is restored again pass for the one that has voted since.
        let member = |(id, address): (u64, &String)| Member {
            id: NodeId(id),
            address: address.clone(),
            incarnation: Incarnation::UNKNOWN,
        };
        let members: Vec<Member> = (1..).zip(addresses).map(member).collect();
        let meta = SnapshotMeta {
            // The log continues at the same index, because sessions refer to it.
            last: self.snapshot.meta.last,
            time: store.last_command_time(),
            configuration: Configuration::initial(&members),
        };
        Some(Snapshot { meta, store })
    }
}
