//! Judges whether a claim that returns gets its data back.
//!
//! A volume is outside the claim's namespace, and its data is outside the store. A volume that
//! outlives its claim still names that claim's UID, so Kubernetes binds the two again.

use super::key::{Key, Kind};
use super::object::{Object, Path};
use super::risks::Risk;
use raft_kv_protocol::api::Item;
use raft_kv_protocol::bytes::Bytes;

const VOLUME_NAME: Path = &[("spec", 2), ("volumeName", 3)];
const CLAIM_UID: Path = &[("spec", 2), ("claimRef", 4), ("uid", 4)];
const RECLAIM_POLICY: Path = &[("spec", 2), ("persistentVolumeReclaimPolicy", 5)];

/// A PersistentVolumeClaim that had a volume.
pub(super) struct Claim {
    /// The key of its volume.
    pub volume: Bytes,
    /// The names of both.
    pub label: String,
    uid: Option<Bytes>,
}

impl Claim {
    /// Returns `None` if the claim was not bound.
    pub(super) fn new(key: Key<'_>, claim: &Object<'_>) -> Option<Self> {
        let volume = key.sibling(Kind::Volume, &claim.get(VOLUME_NAME)?);
        let label = format!("{} (volume {})", key.label(), Key::new(&volume).label());
        Some(Self { volume, label, uid: claim.uid() })
    }

    /// What the operator must know, given the `volume` as it is now.
    pub(super) fn risk(&self, volume: Option<&Item>) -> Risk {
        let Some(volume) = volume else { return Risk::ClaimWithoutVolume };
        let Some(volume) = Object::of(volume).filter(|volume| !volume.is_encrypted()) else {
            return Risk::ClaimNotChecked;
        };
        let is_reclaimed = volume.get(RECLAIM_POLICY).is_some_and(|name| &name[..] != b"Retain");
        if claim_uid(&volume).is_some_and(|uid| Some(uid) != self.uid) {
            Risk::VolumeTaken
        } else if is_reclaimed || volume.is_terminating() {
            Risk::VolumeBeingDeleted
        } else {
            Risk::ClaimReturns
        }
    }
}

/// The claim that `volume` is bound to. A volume that returned before it would be reclaimed.
pub(super) fn claim_uid(volume: &Object<'_>) -> Option<Bytes> {
    volume.get(CLAIM_UID)
}
