//! Keeps the certificates of a deleted user from working for a new user of that name.

use crate::store::auth::Auth;
use raft_kv_protocol::api::{AuthChange, Name, ROOT};
use raft_kv_protocol::binary;
use raft_kv_protocol::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many deleted users are remembered by name, beyond the number of existing ones.
const DELETED_MAX: usize = 1_024;

/// For each name, the time up to which a certificate for it was issued to an earlier user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cutoffs {
    by_name: Arc<BTreeMap<Name, UnixTime>>,
    /// The latest deletion whose name is forgotten. It applies to every user who is added later.
    forgotten: Option<UnixTime>,
}

impl Auth {
    /// Whether a certificate for `name` that was `issued_at` this time belongs to a deleted user.
    pub fn is_of_deleted_user(&self, name: &str, issued_at: UnixTime) -> bool {
        self.cutoffs.by_name.get(name).is_some_and(|cutoff| issued_at <= *cutoff)
    }

    /// Takes note of a `change` that has succeeded at `now`.
    pub(in crate::store) fn update_cutoffs(&mut self, change: &AuthChange, now: UnixTime) {
        let Cutoffs { by_name, forgotten } = &mut self.cutoffs;
        match (change, *forgotten) {
            // Root can be deleted only while authentication is off. Turning that on again would
            // then lock out the certificate with which the cluster was set up.
            (AuthChange::DeleteUser { user } | AuthChange::AddUser { user, .. }, _)
                if &**user == ROOT => {}
            (AuthChange::DeleteUser { user }, _) => {
                let by_name = Arc::make_mut(by_name);
                by_name.insert(user.clone(), now);
                if by_name.len() > self.users.len() + DELETED_MAX {
                    let deleted = by_name.iter().filter(|(name, _)| !self.users.contains(name));
                    let oldest = deleted.min_by_key(|(_, time)| **time).map(|it| it.0.clone());
                    *forgotten = (*forgotten).max(oldest.and_then(|name| by_name.remove(&name)));
                }
            }
            (AuthChange::AddUser { user, .. }, Some(time)) => {
                Arc::make_mut(by_name).entry(user.clone()).or_insert(time);
            }
            _ => {}
        }
    }

    /// The deleted users, for a format that has no place of its own for them.
    pub fn encode_cutoffs(&self) -> Option<Vec<u8>> {
        (self.cutoffs != Cutoffs::default()).then(|| binary::encode(&[], &self.cutoffs))
    }

    /// Adds what [`Auth::encode_cutoffs`] has returned. `None` if `bytes` are something else.
    pub fn with_cutoffs(self, bytes: &[u8]) -> Option<Self> {
        let (cutoffs, []) = binary::take(bytes)? else { return None };
        Some(Self { cutoffs, ..self })
    }

    /// Takes the users and roles of `stored`, whose encoding has no cutoffs.
    pub(in crate::store) fn restore_users(&mut self, stored: Self) {
        *self = Self { cutoffs: std::mem::take(&mut self.cutoffs), ..stored };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_deletion_applies_to_every_later_user_and_to_no_earlier_one() {
        let mut auth = Auth::default();
        let mut change = |change: AuthChange, now| {
            auth.apply(&change).unwrap();
            auth.update_cutoffs(&change, UnixTime(now));
        };
        let add = |user: &str| AuthChange::AddUser { user: user.into(), password_hash: None };
        change(add("old"), 1);
        for now in 10..DELETED_MAX as u64 + 20 {
            change(add(&now.to_string()), now);
            change(AuthChange::DeleteUser { user: now.to_string().into() }, now);
        }
        change(add("10"), 5_000);
        assert!(auth.cutoffs.by_name.len() <= DELETED_MAX + 2);
        let auth = Auth::default().with_cutoffs(&auth.encode_cutoffs().unwrap()).unwrap();
        let is_void = |name, issued_at| auth.is_of_deleted_user(name, UnixTime(issued_at));
        assert!(is_void("10", 9) && !is_void("10", 100) && !is_void("old", 0));
    }
}
