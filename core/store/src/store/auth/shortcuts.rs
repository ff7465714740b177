//! What a node remembers about the users and roles in order to check permissions faster.
//!
//! None of it is replicated, and none of it changes a verdict.

#![expect(clippy::disallowed_types, reason = "a union follows from roles that never change")]

use crate::store::auth::role::Role;
use crate::store::auth::{Auth, User};
use raft_kv_protocol::api::Name;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

/// The most permissions in all unions together, which then take about 3 MiB. The roles of further
/// users are visited one by one.
const UNITED_PERMISSIONS_MAX: usize = 16_384;

/// Belongs to one state of the users and roles, whose clones share it. All values are equal.
#[derive(Clone, Default)]
pub(super) struct Shortcuts {
    unions: Arc<Mutex<Unions>>,
}

#[derive(Default)]
struct Unions {
    by_user: BTreeMap<Name, Arc<Role>>,
    permissions: usize,
    is_full: bool,
}

impl Auth {
    /// The roles of `user` that exist.
    pub(super) fn roles_of<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Role> {
        user.roles.iter().filter_map(|name| self.roles.get(name))
    }

    /// One role with the permissions of all roles of the user called `name`, if it has several.
    pub(super) fn union_of_roles(&self, name: &Name, user: &User) -> Option<Arc<Role>> {
        if user.roles.len() < 2 {
            return None;
        }
        let mut unions = self.shortcuts.unions.lock().unwrap_or_else(PoisonError::into_inner);
        if !unions.is_full && !unions.by_user.contains_key(name) {
            let permissions = || self.roles_of(user).flat_map(Role::permissions);
            unions.permissions += 1 + permissions().count();
            unions.is_full = unions.permissions > UNITED_PERMISSIONS_MAX;
            if !unions.is_full {
                let union = Role::from(Vec::from_iter(permissions().cloned()));
                unions.by_user.insert(name.clone(), Arc::new(union));
            }
        }
        unions.by_user.get(name).cloned()
    }
}

impl PartialEq for Shortcuts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Shortcuts {}

impl Hash for Shortcuts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for Shortcuts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shortcuts").finish_non_exhaustive()
    }
}
