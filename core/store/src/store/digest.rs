//! The digest by which a session tells a retry from another write with the same sequence number.

use crate::checksum::crc32;
use postcard::ser_flavors::Flavor;
use raft_kv_protocol::api::{AuthChange, Secret, Write};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;

const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// From this length on, a byte string is hashed with CRC-32, which is slower to start but faster
/// per byte.
const LONG_BYTES_MIN: usize = 64;

/// Identifies a write. It is part of the snapshot format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// A client can construct a collision of `hash`. This keeps it from passing off a write that it
    /// was allowed to make as one that only administrators may make.
    is_administrative: bool,
    /// FNV-1a of the write's encoding on the wire.
    hash: u32,
}

impl Digest {
    /// The digest of a write in a batch, which brings its `hash` along.
    pub(crate) fn of_batched(hash: u32) -> Self {
        Self { is_administrative: false, hash }
    }

    pub(crate) fn hash(self) -> u32 {
        self.hash
    }

    pub(crate) fn of(write: &Write) -> Self {
        let hash = |write: &Write| {
            postcard::serialize_with_flavor(write, Hasher(FNV_OFFSET))
                .expect("encoding is infallible")
        };
        let hash = match write {
            // Each node that receives an attempt chooses another key.
            Write::Auth(AuthChange::Enable { .. }) => {
                hash(&Write::Auth(AuthChange::Enable { token_key: Secret::default() }))
            }
            // A backup has the digest, and must say nothing about the key.
            Write::Auth(AuthChange::SupplyTokenKey { .. }) => {
                hash(&Write::Auth(AuthChange::SupplyTokenKey { token_key: Secret::default() }))
            }
            write => hash(write),
        };
        let is_administrative = matches!(
            write,
            Write::Auth(_)
                | Write::Compact { .. }
                | Write::Purge
                | Write::PurgeKeys(_)
                | Write::Raise(_)
                | Write::Disarm(_)
                | Write::RecordBackup(_)
                | Write::RevokeOwned(_)
        );
        Self { is_administrative, hash }
    }
}

/// A postcard output that keeps only a hash.
struct Hasher(u32);

impl Flavor for Hasher {
    type Output = u32;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0 = (self.0 ^ u32::from(byte)).wrapping_mul(FNV_PRIME);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        if bytes.len() < LONG_BYTES_MIN {
            return bytes.iter().try_for_each(|byte| self.try_push(*byte));
        }
        self.0 = crc32(self.0, bytes);
        Ok(())
    }

    fn finalize(self) -> Result<u32, Infallible> {
        Ok(self.0)
    }
}
