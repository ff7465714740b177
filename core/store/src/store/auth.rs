//! Users, roles and key-range permissions, with the semantics of etcd's Auth service.
//!
//! All of it is replicated state. A write carries its [`Caller`](raft_kv_protocol::api::Caller) in
//! the log and is checked when it is applied, so every node reaches the same verdict. A read or a
//! watch is checked against the store that serves it. Verifying passwords, tokens and certificates
//! is the driver's job: the core trusts the caller that it is given.

mod access;
mod cutoffs;
pub mod migration;
mod role;

pub(crate) use cutoffs::Cutoffs;

use crate::store::auth::role::{Role, canonical};
use raft_kv_protocol::api::{
    Access, AuthChange, AuthInfo, AuthQuery, FIRST_KEY, KeyRange, Name, Permission, ROOT, Secret,
};
use raft_kv_protocol::error::AuthError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most that all users, roles and permissions may take together, in bytes. They form one part
/// of a snapshot, and each change copies them.
pub const AUTH_BYTES_MAX: usize = 4 << 20;

/// What each user, role, grant and permission counts for, apart from its names and keys.
const ITEM_BYTES: usize = 64;

/// A user's replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct User {
    /// The hash of the password, which only the driver interprets.
    pub password_hash: Option<Secret>,
    /// The auth revision at which the user was added or last got a new password, or at which
    /// authentication was last turned off. Each of these ends all earlier log-ins.
    pub password_revision: u64,
    roles: BTreeSet<Name>,
}

/// All users and roles. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Auth {
    /// Present exactly while authentication is on. Empty after a restore.
    token_key: Option<Secret>,
    /// The auth revision, less one.
    changes: u64,
    /// The cost of the bcrypt hashes, if the cluster came from etcd.
    pub(super) bcrypt_cost: Option<u32>,
    users: Arc<BTreeMap<Name, User>>,
    roles: Arc<BTreeMap<Name, Arc<Role>>>,
    /// A snapshot has these in a part of their own.
    #[serde(skip)]
    pub(super) cutoffs: Cutoffs,
}

impl Auth {
    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.token_key.is_some()
    }

    /// The key that signs tokens, or `None` if authentication is off or [lacks](Self::lacks_key)
    /// it.
    pub fn token_key(&self) -> Option<&Secret> {
        self.token_key.as_ref().filter(|key| !key.expose().is_empty())
    }

    /// Whether tokens must wait for [`AuthChange::SupplyTokenKey`].
    pub fn lacks_key(&self) -> bool {
        self.is_enabled() && self.token_key().is_none()
    }

    /// Nodes are restored separately, so any key that they could agree on would follow from the
    /// backup. That would let its readers forge tokens.
    pub(super) fn discard_token_key(&mut self) {
        self.token_key = self.is_enabled().then(Secret::default);
    }

    /// The key can forge the token of any user, so it never leaves the nodes.
    pub(super) fn withhold_token_key(&mut self) {
        self.token_key.iter_mut().for_each(Secret::withhold);
    }

    /// A number that starts at 0 and grows with every change, including `Enable`.
    pub fn generation(&self) -> u64 {
        self.changes.saturating_mul(2) | u64::from(self.is_enabled())
    }

    /// The cost of new bcrypt hashes, if the cluster came from etcd. No command changes it.
    pub fn bcrypt_cost(&self) -> Option<u32> {
        self.bcrypt_cost
    }

    /// The user called `name`.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    fn revision(&self) -> u64 {
        self.changes.saturating_add(1)
    }

    /// Applies a change whose caller has been checked. An error leaves the state unchanged.
    pub(super) fn apply(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        let mut next = Self { changes: self.changes.saturating_add(1), ..self.clone() };
        match change {
            AuthChange::Enable { token_key } => return self.enable(token_key),
            AuthChange::SupplyTokenKey { .. } if !self.lacks_key() => return Ok(()),
            AuthChange::Disable if !self.is_enabled() => return Ok(()),
            AuthChange::GrantRole { user, role }
                if self.user(user).is_some_and(|user| user.roles.contains(role)) =>
            {
                return Ok(());
            }
            _ => next.edit(change)?,
        }
        if next.size() > AUTH_BYTES_MAX {
            return Err(AuthError::Full);
        }
        *self = next;
        Ok(())
    }

    fn enable(&mut self, token_key: &Secret) -> Result<(), AuthError> {
        if !self.user(ROOT).ok_or(AuthError::RootUserMissing)?.roles.contains(ROOT) {
            return Err(AuthError::RootRoleMissing);
        }
        self.token_key.get_or_insert_with(|| token_key.clone());
        Ok(())
    }

    fn edit(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        let ensure = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        let is_enabled = self.is_enabled();
        let password_revision = self.revision();
        let is_protected = |name: &str| is_enabled && name == ROOT;
        match change {
            AuthChange::Enable { .. } => unreachable!("handled by apply"),
            AuthChange::SupplyTokenKey { token_key } => self.token_key = Some(token_key.clone()),
            AuthChange::Disable => {
                self.token_key = None;
                for user in Arc::make_mut(&mut self.users).values_mut() {
                    user.password_revision = password_revision;
                }
            }
            AuthChange::AddUser { user, password_hash } => {
                ensure(!user.is_empty(), AuthError::EmptyUserName)?;
                let password_hash = password_hash.clone();
                let roles = BTreeSet::new();
                let added = User { password_hash, password_revision, roles };
                let replaced = Arc::make_mut(&mut self.users).insert(user.clone(), added);
                ensure(replaced.is_none(), AuthError::UserExists)?;
            }
            AuthChange::DeleteUser { user } => {
                ensure(!is_protected(user), AuthError::RootProtected)?;
                Arc::make_mut(&mut self.users).remove(user).ok_or(AuthError::UserNotFound)?;
            }
            AuthChange::SetPassword { user, password_hash } => {
                let user = self.user_mut(user)?;
                user.password_hash.clone_from(password_hash);
                user.password_revision = password_revision;
            }
            AuthChange::GrantRole { user, role } => {
                let exists = &**role == ROOT || self.roles.contains_key(role);
                self.user_mut(user)?.roles.insert(role.clone());
                ensure(exists, AuthError::RoleNotFound)?;
            }
            AuthChange::RevokeRole { user, role } => {
                ensure(!(is_protected(user) && is_protected(role)), AuthError::RootProtected)?;
                ensure(self.user_mut(user)?.roles.remove(role), AuthError::RoleNotGranted)?;
            }
            AuthChange::AddRole { role } => {
                ensure(!role.is_empty(), AuthError::EmptyRoleName)?;
                let replaced = Arc::make_mut(&mut self.roles).insert(role.clone(), Arc::default());
                ensure(replaced.is_none(), AuthError::RoleExists)?;
            }
            AuthChange::DeleteRole { role } => {
                ensure(!is_protected(role), AuthError::RootProtected)?;
                Arc::make_mut(&mut self.roles).remove(role).ok_or(AuthError::RoleNotFound)?;
                for user in Arc::make_mut(&mut self.users).values_mut() {
                    user.roles.remove(role);
                }
            }
            AuthChange::GrantPermission { role, permission: Permission { access, keys } } => {
                let keys = canonical(keys);
                ensure(!keys.is_empty() && !keys.start().is_empty(), AuthError::InvalidRange)?;
                let role = self.role_mut(role)?;
                *role = Arc::new(role.with(Permission { access: *access, keys }));
            }
            AuthChange::RevokePermission { role, keys } => {
                let role = self.role_mut(role)?;
                let rest = role.without(&canonical(keys));
                *role = Arc::new(rest.ok_or(AuthError::PermissionNotGranted)?);
            }
        }
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthError> {
        Arc::make_mut(&mut self.users).get_mut(name).ok_or(AuthError::UserNotFound)
    }

    fn role_mut(&mut self, name: &str) -> Result<&mut Arc<Role>, AuthError> {
        Arc::make_mut(&mut self.roles).get_mut(name).ok_or(AuthError::RoleNotFound)
    }

    /// What counts against [`AUTH_BYTES_MAX`].
    pub(super) fn size(&self) -> usize {
        let users = self.users.iter().map(|(name, user)| {
            let grants: usize = user.roles.iter().map(|role| ITEM_BYTES + role.len()).sum();
            name.len() + grants + user.password_hash.as_ref().map_or(0, |hash| hash.expose().len())
        });
        let roles = self.roles.iter().map(|(name, role)| {
            let permissions =
                role.permissions().iter().map(|permission| ITEM_BYTES + permission.keys.size());
            name.len() + permissions.sum::<usize>()
        });
        users.chain(roles).map(|bytes| ITEM_BYTES + bytes).sum()
    }

    /// Answers a query whose caller has been checked.
    pub(crate) fn query(&self, query: &AuthQuery) -> Result<AuthInfo, AuthError> {
        Ok(match query {
            AuthQuery::Status => AuthInfo::Status {
                enabled: self.is_enabled(),
                revision: self.revision(),
                bcrypt_cost: self.bcrypt_cost,
            },
            AuthQuery::Users => AuthInfo::Names(self.users.keys().cloned().collect()),
            AuthQuery::User(name) => {
                let user = self.user(name).ok_or(AuthError::UserNotFound)?;
                AuthInfo::Names(user.roles.iter().cloned().collect())
            }
            AuthQuery::Roles => AuthInfo::Names(self.roles.keys().cloned().collect()),
            AuthQuery::Role(name) => {
                let role = self.roles.get(name).ok_or(AuthError::RoleNotFound)?;
                AuthInfo::Permissions(role.permissions().to_vec())
            }
            AuthQuery::OwnPermissions => {
                let keys = KeyRange::From(FIRST_KEY.to_vec().into());
                AuthInfo::Permissions(vec![Permission { access: Access::ReadWrite, keys }])
            }
        })
    }
}

#[cfg(test)]
mod tests;
