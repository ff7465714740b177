//! The parts of the store that have no history: the leases, the sessions, the claims and the users.
//!
//! There can be very many leases, of which few change. The journal therefore keeps a clone of the
//! tables as the latest checkpoint has them, and the next one writes only the *rows* that differ.
//! The clone shares whatever has not changed, so it costs a command nothing, and comparing it skips
//! the idle rows.

use crate::collections::cow_map::CowMap;
use crate::collections::key::Key;
use crate::store::Store;
use crate::store::auth::Auth;
use crate::store::lease::Lease;
use crate::store::session::CachedResponse;
use raft_kv_protocol::api::Name;
use raft_kv_protocol::id::{ClaimId, ClientId, LeaseId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// About how many bytes a row takes in memory.
pub(super) const ROW_BYTES: u64 = 128;

/// A clone of a store's tables.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tables {
    leases: CowMap<LeaseId, Lease>,
    sessions: CowMap<ClientId, CachedResponse>,
    claims: CowMap<Key, ClaimId>,
    auth: Auth,
}

impl Eq for Tables {}

/// The new content of a row, or `None` if it was removed. Variant order is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Row {
    /// A lease with its owner.
    Lease(LeaseId, Option<(Lease, Option<Name>)>),
    Session(ClientId, Option<CachedResponse>),
    Claim(Key, Option<ClaimId>),
    /// All users and roles.
    Auth(Auth),
}

impl Tables {
    pub(super) fn of(store: &Store) -> Self {
        Self {
            leases: store.leases.by_id().clone(),
            sessions: store.sessions.by_client().clone(),
            claims: store.claims.by_key().clone(),
            auth: store.auth.clone(),
        }
    }

    pub(super) fn rows(&self) -> u64 {
        (self.leases.len() + self.sessions.len() + self.claims.len()) as u64
    }

    /// The rows that turn the `older` tables into these.
    pub(super) fn rows_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = Row> {
        let with_owner = |lease: &Lease| (lease.clone(), lease.owner.as_deref().cloned());
        let leases = self.leases.changes_since(&older.leases);
        let sessions = self.sessions.changes_since(&older.sessions);
        let claims = self.claims.changes_since(&older.claims);
        leases
            .map(move |(id, lease)| Row::Lease(*id, lease.map(with_owner)))
            .chain(sessions.map(|(client, cached)| Row::Session(*client, cached.cloned())))
            .chain(claims.map(|(key, id)| Row::Claim(key.clone(), id.copied())))
            .chain((self.auth != older.auth).then(|| Row::Auth(self.auth.clone())))
    }
}

impl Row {
    /// About how many bytes it takes in memory.
    pub(super) fn bytes(&self) -> u64 {
        ROW_BYTES
            + match self {
                Self::Claim(key, _) => key.as_bytes().len() as u64,
                Self::Auth(auth) => auth.size() as u64,
                Self::Lease(..) | Self::Session(..) => 0,
            }
    }

    /// Applies the row to a store that is being loaded, and has all its keys.
    pub(super) fn apply(self, store: &mut Store) {
        match self {
            Self::Lease(id, lease) => {
                store.leases.remove(id);
                if let Some((lease, owner)) = lease {
                    store.leases.insert(id, Lease { owner: owner.map(Arc::new), ..lease });
                }
            }
            Self::Session(client, mut cached) => {
                if let Some(CachedResponse { user: Some(name), .. }) = &mut cached {
                    *name = store.stamps.share_name(name);
                }
                store.sessions.restore(client, cached);
            }
            Self::Claim(key, None) => store.claims.remove(key.as_bytes()),
            // If the key is gone, a later row removes the claim.
            Self::Claim(key, Some(id)) => {
                if let Some(current) = store.mvcc.get(key.as_bytes()) {
                    store.claims.insert(current.key.to_key(), id);
                }
            }
            Self::Auth(auth) => store.auth.restore_users(auth),
        }
    }
}
