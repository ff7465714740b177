//! What a node remembers about the users and roles in order to check permissions faster.
//!
//! None of it is replicated, and none of it changes a verdict.

#![expect(clippy::disallowed_types, reason = "a union follows from roles that never change")]

use crate::store::auth::role::Role;
use crate::store::auth::{Auth, User};
use raft_kv_protocol::api::{AuthChange, Name};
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
    /// A generation since which no change has taken a permission away, if one is known.
    granting_since: Option<u64>,
}

#[derive(Default)]
struct Unions {
    by_user: BTreeMap<Name, Arc<Role>>,
    permissions: usize,
    is_full: bool,
}

impl Auth {
    /// The shortcuts for the state that `change` leads to.
    pub(super) fn shortcuts_after(&self, change: &AuthChange) -> Shortcuts {
        let only_grants = match change {
            AuthChange::AddUser { .. }
            | AuthChange::AddRole { .. }
            | AuthChange::GrantRole { .. } => true,
            // A permission replaces the role's earlier one for the same keys.
            AuthChange::GrantPermission { role, permission } => {
                self.roles.get(role).is_some_and(|role| !role.names(&permission.keys))
            }
            _ => false,
        };
        let since = self.shortcuts.granting_since.unwrap_or(self.generation());
        Shortcuts { unions: Arc::default(), granting_since: only_grants.then_some(since) }
    }

    /// Whether everything that was permitted at the earlier `generation` certainly still is.
    pub(crate) fn permits_all_of(&self, generation: u64) -> bool {
        let since = self.shortcuts.granting_since.unwrap_or(self.generation());
        (since..=self.generation()).contains(&generation)
    }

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
