//! The users and roles as plain data, for a move from or to another database.

use crate::store::auth::{AUTH_BYTES_MAX, Auth, User};
use raft_kv_protocol::api::{Name, Permission, Secret};
use raft_kv_protocol::error::AuthError;
use std::collections::{BTreeMap, BTreeSet};

/// The highest imported auth revision. [`Auth::generation`] needs room to grow.
const REVISION_MAX: u64 = u64::MAX / 4;

/// The content of an [`Auth`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthTables {
    /// The key that signs tokens, or `None` if authentication is off.
    pub token_key: Option<Secret>,
    /// etcd's auth revision.
    pub revision: u64,
    /// See [`Auth::bcrypt_cost`].
    pub bcrypt_cost: Option<u32>,
    /// The users.
    pub users: BTreeMap<Name, UserRecord>,
    /// The permissions of each role, with at most one for a range.
    pub roles: BTreeMap<Name, Vec<Permission>>,
}

/// A user in [`AuthTables`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRecord {
    /// The hash of the password, or `None` for a user who logs in only by certificate.
    pub password_hash: Option<Secret>,
    /// The granted roles.
    pub roles: BTreeSet<Name>,
}

impl Auth {
    /// Copies the content. Each role's permissions are ordered by their first key.
    pub fn to_tables(&self) -> AuthTables {
        let users = self.users.iter().map(|(name, user)| {
            let User { password_hash, roles, .. } = user.clone();
            (name.clone(), UserRecord { password_hash, roles })
        });
        let roles =
            self.roles.iter().map(|(name, role)| (name.clone(), role.permissions().to_vec()));
        AuthTables {
            token_key: self.token_key.clone(),
            revision: self.revision(),
            bcrypt_cost: self.bcrypt_cost,
            users: users.collect(),
            roles: roles.collect(),
        }
    }

    /// The inverse of [`Auth::to_tables`]. The caller has checked the names and the ranges.
    ///
    /// # Errors
    ///
    /// [`AuthError::Full`], or that of turning authentication on without an administrator.
    pub fn from_tables(tables: AuthTables) -> Result<Self, AuthError> {
        let AuthTables { token_key, revision, bcrypt_cost, users, roles } = tables;
        // A snapshot leaves out users and roles that are still at the first revision.
        let revision_min = if users.is_empty() && roles.is_empty() { 1 } else { 2 };
        let revision = revision.clamp(revision_min, REVISION_MAX);
        let users = users.into_iter().map(|(name, UserRecord { password_hash, roles })| {
            (name, User { password_hash, password_revision: revision, roles })
        });
        let roles = roles.into_iter().map(|(name, permissions)| (name, permissions.into()));
        let (users, roles) = (users.collect(), roles.collect());
        let mut auth = Self { changes: revision - 1, users, roles, bcrypt_cost, ..Self::default() };
        token_key.map_or(Ok(()), |key| auth.enable(&key))?;
        if auth.size() > AUTH_BYTES_MAX { Err(AuthError::Full) } else { Ok(auth) }
    }
}
