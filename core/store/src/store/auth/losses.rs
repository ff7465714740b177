//! Compares two states of the users and roles, to find out who may no longer read which keys.

use crate::store::auth::Auth;
use crate::store::auth::role::Intervals;
use raft_kv_protocol::api::{KeyRange, Name, ROOT};

/// A permission to read that may have ended. Another role may still grant the same.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Authentication was turned on or off, which concerns every caller.
    Everyone,
    /// This user may have lost these keys.
    User(Name, KeyRange),
    /// Whoever has this role may have lost these keys.
    Role(Name, KeyRange),
}

impl Auth {
    /// What may have been lost since the `older` state. Whatever was permitted then, and has no key
    /// in any of these, still is. The work follows the users and roles that have changed.
    pub(crate) fn losses_since(&self, older: &Self) -> Vec<Loss> {
        if self.is_enabled() != older.is_enabled() {
            return vec![Loss::Everyone];
        }
        let none = Intervals::default();
        let mut losses = Vec::new();
        for (name, old, new) in self.users.changes_since(&older.users) {
            // A user who was deleted and added again has another password revision too.
            let same = new.filter(|new| {
                new.password_revision == old.password_revision
                    && (new.roles.contains(ROOT) || !old.roles.contains(ROOT))
            });
            let Some(new) = same else {
                losses.push(Loss::User(name.clone(), KeyRange::Prefix(Default::default())));
                continue;
            };
            let revoked = old.roles.difference(&new.roles).filter_map(|role| older.roles.get(role));
            let lost = revoked.flat_map(|role| role.readable.not_within(&none));
            losses.extend(lost.map(|keys| Loss::User(name.clone(), keys)));
        }
        for (name, old, new) in self.roles.changes_since(&older.roles) {
            let lost = old.readable.not_within(new.map_or(&none, |new| &new.readable));
            losses.extend(lost.map(|keys| Loss::Role(name.clone(), keys)));
        }
        losses
    }

    /// Whether the user called `user` has this `role`.
    pub(crate) fn has_role(&self, user: &str, role: &str) -> bool {
        self.user(user).is_some_and(|user| user.roles.contains(role))
    }
}
