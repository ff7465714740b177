//! Users, roles and key-range permissions, with the semantics of etcd's Auth service.
//!
//! All of it is replicated state. A write carries its [`Caller`](raft_kv_protocol::api::Caller) in
//! the log and is checked when it is applied, so every node reaches the same verdict. A read or a
//! watch is checked against the store that serves it. Verifying passwords, tokens and certificates
//! is the driver's job: the core trusts the caller that it is given.

mod access;
mod cutoffs;
mod losses;
pub mod migration;
mod role;
mod shortcuts;
mod table;

pub(crate) use cutoffs::Cutoffs;
pub(crate) use losses::Loss;

use crate::store::auth::role::{Role, canonical};
use crate::store::auth::shortcuts::Shortcuts;
use crate::store::auth::table::{ITEM_BYTES, Record, Table};
use raft_kv_protocol::api::{
    Access, AuthChange, AuthInfo, AuthQuery, FIRST_KEY, KeyRange, Name, Permission, ROOT, Secret,
};
use raft_kv_protocol::error::AuthError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most that all users, roles and permissions may take together, in bytes. They form one part
/// of a snapshot.
pub const AUTH_BYTES_MAX: usize = 4 << 20;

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

impl Record for User {
    fn size(&self) -> usize {
        let grants: usize = self.roles.iter().map(|role| ITEM_BYTES + role.len()).sum();
        grants + self.password_hash.as_ref().map_or(0, |hash| hash.expose().len())
    }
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
    users: Table<User>,
    roles: Table<Role>,
    /// A snapshot has these in a part of their own.
    #[serde(skip)]
    pub(super) cutoffs: Cutoffs,
    #[serde(skip)]
    shortcuts: Shortcuts,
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
        let (changes, shortcuts) = (self.changes.saturating_add(1), Shortcuts::default());
        let mut next = Self { changes, shortcuts, ..self.clone() };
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
        self.shortcuts = Shortcuts::default();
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
                for (name, user) in self.users.clone().iter() {
                    self.users.set(name, User { password_revision, ..user.clone() });
                }
            }
            AuthChange::AddUser { user, password_hash } => {
                ensure(!user.is_empty(), AuthError::EmptyUserName)?;
                ensure(!self.users.contains(user), AuthError::UserExists)?;
                let (password_hash, roles) = (password_hash.clone(), BTreeSet::new());
                self.users.set(user, User { password_hash, password_revision, roles });
            }
            AuthChange::DeleteUser { user } => {
                ensure(!is_protected(user), AuthError::RootProtected)?;
                ensure(self.users.remove(user), AuthError::UserNotFound)?;
            }
            AuthChange::SetPassword { user, password_hash } => self.edit_user(user, |user| {
                user.password_hash.clone_from(password_hash);
                user.password_revision = password_revision;
            })?,
            AuthChange::GrantRole { user, role } => {
                self.edit_user(user, |user| user.roles.insert(role.clone()))?;
                ensure(&**role == ROOT || self.roles.contains(role), AuthError::RoleNotFound)?;
            }
            AuthChange::RevokeRole { user, role } => {
                ensure(!(is_protected(user) && is_protected(role)), AuthError::RootProtected)?;
                let was_granted = self.edit_user(user, |user| user.roles.remove(role))?;
                ensure(was_granted, AuthError::RoleNotGranted)?;
            }
            AuthChange::AddRole { role } => {
                ensure(!role.is_empty(), AuthError::EmptyRoleName)?;
                ensure(!self.roles.contains(role), AuthError::RoleExists)?;
                self.roles.set(role, Role::default());
            }
            AuthChange::DeleteRole { role } => {
                ensure(!is_protected(role), AuthError::RootProtected)?;
                ensure(self.roles.remove(role), AuthError::RoleNotFound)?;
                let users = self.users.clone();
                for (name, _) in users.iter().filter(|(_, user)| user.roles.contains(role)) {
                    self.edit_user(name, |user| user.roles.remove(role))?;
                }
            }
            AuthChange::GrantPermission { role, permission: Permission { access, keys } } => {
                let keys = canonical(keys);
                ensure(!keys.is_empty() && !keys.start().is_empty(), AuthError::InvalidRange)?;
                self.roles.set(role, self.role(role)?.with(Permission { access: *access, keys }));
            }
            AuthChange::RevokePermission { role, keys } => {
                let rest = self.role(role)?.without(&canonical(keys));
                self.roles.set(role, rest.ok_or(AuthError::PermissionNotGranted)?);
            }
        }
        Ok(())
    }

    fn edit_user<T>(
        &mut self,
        name: &Name,
        edit: impl FnOnce(&mut User) -> T,
    ) -> Result<T, AuthError> {
        let mut user = self.user(name).ok_or(AuthError::UserNotFound)?.clone();
        let result = edit(&mut user);
        self.users.set(name, user);
        Ok(result)
    }

    fn role(&self, name: &str) -> Result<&Role, AuthError> {
        self.roles.get(name).ok_or(AuthError::RoleNotFound)
    }

    /// What counts against [`AUTH_BYTES_MAX`].
    pub(super) fn size(&self) -> usize {
        self.users.size() + self.roles.size()
    }

    /// Answers a query whose caller has been checked.
    pub(crate) fn query(&self, query: &AuthQuery) -> Result<AuthInfo, AuthError> {
        Ok(match query {
            AuthQuery::Status => AuthInfo::Status {
                enabled: self.is_enabled(),
                revision: self.revision(),
                bcrypt_cost: self.bcrypt_cost,
            },
            AuthQuery::Users => AuthInfo::Names(self.users.names()),
            AuthQuery::User(name) => {
                let user = self.user(name).ok_or(AuthError::UserNotFound)?;
                AuthInfo::Names(user.roles.iter().cloned().collect())
            }
            AuthQuery::Roles => AuthInfo::Names(self.roles.names()),
            AuthQuery::Role(name) => AuthInfo::Permissions(self.role(name)?.permissions().to_vec()),
            AuthQuery::OwnPermissions => {
                let keys = KeyRange::From(FIRST_KEY.to_vec().into());
                AuthInfo::Permissions(vec![Permission { access: Access::ReadWrite, keys }])
            }
        })
    }
}

#[cfg(test)]
mod tests;
