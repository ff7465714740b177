//! The keys that the attackers find in the store.

use super::cluster::{AttackedCluster, retry, unless_full};
use super::size;
use crate::random::Random;
use futures_util::future::try_join_all;
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use std::fmt;

/// What the reader may read, and the writer may read and write.
pub(super) const PREFIX: &str = "app/";

/// A lease of the writer.
pub(super) const LEASE: i64 = 1 << 40;

/// What the quota counts for a key apart from its bytes.
const KEY_OVERHEAD_BYTES: usize = 320;

/// A nearly full store gets longer values instead of more keys than this. All writes wait while one
/// delete is applied, and with a million keys the bystander would count that as starvation.
const KEYS_MAX: usize = 360_000;

#[derive(Clone, Copy)]
pub(super) struct Data {
    keys: usize,
    versions: usize,
    /// What all keys have in common after the prefix, so that comparing them takes long.
    padding_bytes: usize,
    value_bytes: usize,
    is_leased: bool,
    /// Whether there are as many keys as take nine tenths of the quota.
    is_nearly_full: bool,
    /// Whether the last revision deletes nine tenths of the keys.
    has_huge_revision: bool,
    /// The revision of the last put.
    pub(super) revision: u64,
}

impl Data {
    pub(super) fn draw(random: &mut Random) -> Self {
        // The largest scale exceeds the quota of a small node.
        let scale = random.pick(&[1, 1, 1, 3, 3, 12]);
        let (keys, versions, padding_bytes, value_bytes, has_huge_revision) = random.pick(&[
            (30_000 * scale, 1, 0, 16, false),
            (30_000 * scale, 1, 0, 16, true),
            (5_000 * scale, 1, 400, 500, false),
            (5_000 * scale, 1, 50, 500, true),
            (500 * scale, 1, 0, 10_000, false),
            (4 * scale, 1, 0, 1_400_000, false),
            (500 * scale, 1, 10_000, 0, false),
            (100, 300 * scale, 0, 100, false),
        ]);
        let is_leased = random.chance(25);
        Self {
            keys,
            versions,
            padding_bytes,
            value_bytes,
            is_leased,
            is_nearly_full: versions == 1 && random.chance(45),
            has_huge_revision,
            revision: 1,
        }
    }

    /// Adapts the number of keys to the cluster's quota.
    pub(super) fn fitted_to(self, quota_bytes: u64) -> Self {
        let length = self.key(0).len();
        let key_bytes = KEY_OVERHEAD_BYTES + length + length.min(96) + self.value_bytes;
        let bytes = quota_bytes as usize / 10 * 9;
        let keys = KEYS_MAX.min(bytes / key_bytes);
        let padding = if keys == KEYS_MAX { bytes / keys - key_bytes } else { 0 };
        if self.is_nearly_full {
            Self { keys, value_bytes: self.value_bytes + padding, ..self }
        } else {
            self
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn key(&self, number: usize) -> String {
        format!("{PREFIX}d/{}{:07}", "k".repeat(self.padding_bytes), number % self.keys)
    }

    /// Writes the data, or as much of it as the quota allows.
    pub(super) async fn load(&mut self, cluster: &AttackedCluster) -> Result<(), String> {
        let link = cluster.link("writer", 0);
        let kv = || KvClient::new(link.clone());
        let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 3_600 };
        retry("a grant", async || LeaseClient::new(link.clone()).lease_grant(grant).await).await?;

        let per_txn = (500_000 / (self.padding_bytes + self.value_bytes)).clamp(1, 100);
        let firsts: Vec<_> = (0..self.keys * self.versions).step_by(per_txn).collect();
        for firsts in firsts.chunks(per_txn.min(8)) {
            let txns = firsts.iter().map(|first| {
                let success = (*first..first + per_txn).map(|number| self.put(number)).collect();
                let txn = pb::TxnRequest { success, ..Default::default() };
                retry("loading the data", async move || unless_full(kv().txn(txn.clone()).await))
            });
            let written = try_join_all(txns).await?;
            let revisions = written.iter().filter_map(|it| Some(it.as_ref()?.header?.revision));
            let Some(revision) = revisions.max() else {
                self.keys = firsts[0].clamp(1, self.keys);
                break;
            };
            self.revision = revision.unsigned_abs();
        }
        if self.has_huge_revision {
            let delete =
                pb::DeleteRangeRequest { key: self.key(self.keys / 10).into(), ..delete_all() };
            retry("a large delete", async || kv().delete_range(delete.clone()).await).await?;
        }
        Ok(())
    }

    fn put(&self, number: usize) -> pb::RequestOp {
        // Values differ only at their end, and in another order than the keys.
        let mut value = vec![b'v'; self.value_bytes];
        value.push((number * 37) as u8);
        let (key, lease) = (self.key(number).into(), if self.is_leased { LEASE } else { 0 });
        let put = pb::PutRequest { key, value: value.into(), lease, ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestPut(put)) }
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, value) = (size(self.key(0).len()), size(self.value_bytes + 1));
        write!(f, "up to {} keys of {key} with values of {value}", self.keys)?;
        if self.versions > 1 {
            write!(f, ", {} versions each", self.versions)?;
        }
        if self.is_leased {
            write!(f, ", on one lease")?;
        }
        if self.has_huge_revision {
            write!(f, ", most deleted in one revision")?;
        }
        Ok(())
    }
}

/// Deletes everything that the attackers can write.
pub(super) fn delete_all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: PREFIX.into(),
        range_end: range_end(PREFIX).into(),
        prev_kv: false,
    }
}

/// The first key after all those with `prefix`, which ends in a slash.
pub(super) fn range_end(prefix: &str) -> String {
    format!("{}0", prefix.trim_end_matches('/'))
}
