//! Users, roles and key-range permissions, with the semantics of etcd's Auth service.
//!
//! All of it is replicated state. A write carries its [`Caller`] in the log and is checked when it
//! is applied, so every node reaches the same verdict. A read or a watch is checked against the
//! store that serves it. Verifying passwords, tokens and certificates is the driver's job: the core
//! trusts the caller that it is given.

mod access;
mod migration;
mod role;

pub use migration::{AuthTables, UserRecord};
pub use role::{Access, Permission};

use crate::bytes::Bytes;
use crate::error::{AuthError, Error};
use crate::store::range::KeyRange;
use crate::text;
use role::{Role, canonical};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The name of the user who must exist while authentication is on, and of the role that permits
/// everything.
pub const ROOT: &str = "root";

/// The longest name of a user or role, and the longest password hash, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// The most that all users, roles and permissions may take together, in bytes. They form one part
/// of a snapshot, and each change copies them.
pub const AUTH_BYTES_MAX: usize = 4 << 20;

/// What each user, role, grant and permission counts for, apart from its names and keys.
const ITEM_BYTES: usize = 64;

/// The name of a user or role.
pub type Name = Arc<str>;

/// Who sent a request. Variant order is part of the log format: only append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Caller {
    /// A client without credentials.
    #[default]
    Anonymous,
    /// A client whose token is forged or has expired. It matters only while authentication is on.
    Unverified,
    /// A node of the cluster, acting on its own behalf. It may do everything.
    Node,
    /// A client that has proved to be this user.
    User {
        /// The user's name.
        name: Name,
        /// The [`User::password_revision`] at the log-in, or `None` for a client certificate. The
        /// caller is refused once that has changed, even while authentication is off.
        password_revision: Option<u64>,
    },
    /// A client that was admitted only so that it can log in, and has not. It may do nothing, even
    /// if authentication is turned off while its connection is open.
    Untrusted {
        /// Whether it has presented an invalid token.
        has_token: bool,
    },
}

impl Caller {
    /// The user's name, if the caller is a user.
    pub fn name(&self) -> Option<&Name> {
        if let Self::User { name, .. } = self { Some(name) } else { None }
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        *self == Self::Anonymous
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous | Self::Unverified | Self::Untrusted { .. } => {
                write!(f, "an anonymous client")
            }
            Self::Node => write!(f, "a node"),
            Self::User { name, .. } => write!(f, "user {name:?}"),
        }
    }
}

/// A password, password hash, token or key. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(#[serde(with = "text")] Bytes);

impl Secret {
    /// Copies `bytes`.
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(Bytes::copy_from_slice(bytes.as_ref()))
    }

    /// Replaces a key for tokens with a placeholder. An empty key is a missing one, and stays so.
    fn withhold(&mut self) {
        if !self.0.is_empty() {
            *self = Self::new("withheld");
        }
    }

    /// The secret itself.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// A change to users, roles or permissions. Variant order is part of the log format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthChange {
    /// Turns authentication on. The user [`ROOT`] must exist and have the role [`ROOT`].
    Enable {
        /// The key that signs tokens. The node that receives the request chooses it.
        #[serde(default)]
        token_key: Secret,
    },
    /// Turns authentication off, which ends all tokens.
    Disable,
    /// Adds a user without roles.
    AddUser {
        /// The user.
        user: Name,
        /// The hash of the password, or `None` for a user who logs in only by certificate.
        #[serde(default)]
        password_hash: Option<Secret>,
    },
    /// Deletes a user, which ends that user's tokens.
    DeleteUser {
        /// The user.
        user: Name,
    },
    /// Replaces a user's password, which ends that user's tokens.
    SetPassword {
        /// The user.
        user: Name,
        /// The hash of the new password, or `None` to remove the password.
        #[serde(default)]
        password_hash: Option<Secret>,
    },
    /// Gives a role to a user. The role [`ROOT`] need not have been added.
    GrantRole {
        /// The user.
        user: Name,
        /// The role.
        role: Name,
    },
    /// Takes a role from a user.
    RevokeRole {
        /// The user.
        user: Name,
        /// The role.
        role: Name,
    },
    /// Adds a role without permissions.
    AddRole {
        /// The role.
        role: Name,
    },
    /// Deletes a role, and takes it from all users.
    DeleteRole {
        /// The role.
        role: Name,
    },
    /// Gives a role a permission. It replaces the role's permission for the same range, if any.
    GrantPermission {
        /// The role.
        role: Name,
        /// The permission.
        permission: Permission,
    },
    /// Removes a role's permission for exactly this range.
    RevokePermission {
        /// The role.
        role: Name,
        /// The range, as it was granted.
        keys: KeyRange,
    },
    /// Gives a restored cluster its key for tokens. Does nothing if it has one, or if
    /// authentication is off.
    SupplyTokenKey {
        /// The key.
        token_key: Secret,
    },
}

impl AuthChange {
    /// The total length of all names, keys and secrets in bytes.
    pub fn size(&self) -> usize {
        let keys = match self {
            Self::GrantPermission { permission: Permission { keys, .. }, .. }
            | Self::RevokePermission { keys, .. } => keys.size(),
            _ => 0,
        };
        keys + self.field_lengths().iter().sum::<usize>()
    }

    /// This change as a backup has it: without the key for tokens, but with the same effect on all
    /// other state. `None` if it has no such key.
    pub fn without_token_key(&self) -> Option<Self> {
        let mut change = self.clone();
        let (Self::Enable { token_key } | Self::SupplyTokenKey { token_key }) = &mut change else {
            return None;
        };
        token_key.withhold();
        Some(change)
    }

    /// Checks the lengths of the names and secrets. All else is checked after the caller's
    /// permission, as in etcd.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let check = |length| Error::check_size(NAME_BYTES_MAX, length);
        self.field_lengths().into_iter().try_for_each(check)
    }

    fn field_lengths(&self) -> [usize; 2] {
        match self {
            Self::Enable { token_key } | Self::SupplyTokenKey { token_key } => {
                [token_key.0.len(), 0]
            }
            Self::Disable => [0, 0],
            Self::AddUser { user, password_hash } | Self::SetPassword { user, password_hash } => {
                [user.len(), password_hash.as_ref().map_or(0, |hash| hash.0.len())]
            }
            Self::GrantRole { user, role } | Self::RevokeRole { user, role } => {
                [user.len(), role.len()]
            }
            Self::DeleteUser { user: name }
            | Self::AddRole { role: name }
            | Self::DeleteRole { role: name }
            | Self::GrantPermission { role: name, .. }
            | Self::RevokePermission { role: name, .. } => [name.len(), 0],
        }
    }
}

impl fmt::Display for AuthChange {
    /// Describes the change without its secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enable { .. } => write!(f, "enable authentication"),
            Self::SupplyTokenKey { .. } => write!(f, "choose the key for tokens"),
            Self::Disable => write!(f, "disable authentication"),
            Self::AddUser { user, .. } => write!(f, "add user {user:?}"),
            Self::DeleteUser { user } => write!(f, "delete user {user:?}"),
            Self::SetPassword { user, .. } => write!(f, "change the password of user {user:?}"),
            Self::GrantRole { user, role } => write!(f, "grant role {role:?} to user {user:?}"),
            Self::RevokeRole { user, role } => write!(f, "revoke role {role:?} from user {user:?}"),
            Self::AddRole { role } => write!(f, "add role {role:?}"),
            Self::DeleteRole { role } => write!(f, "delete role {role:?}"),
            Self::GrantPermission { role, permission } => {
                write!(f, "grant role {role:?} {permission}")
            }
            Self::RevokePermission { role, keys } => {
                write!(f, "revoke the permission of role {role:?} on {}", role::describe(keys))
            }
        }
    }
}

/// A question about users and roles. No answer contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthQuery {
    /// Whether authentication is on.
    Status,
    /// The names of all users.
    Users,
    /// The names of this user's roles. Users may ask about themselves.
    User(Name),
    /// The names of all roles.
    Roles,
    /// This role's permissions. Users may ask about their own roles.
    Role(Name),
}

/// The answer to an [`AuthQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthInfo {
    /// The answer to [`AuthQuery::Status`].
    Status {
        /// Whether authentication is on.
        enabled: bool,
        /// etcd's auth revision: it starts at 1, and every change except `Enable` raises it.
        revision: u64,
        /// The cost with which new passwords should be hashed with bcrypt, or `None` for Argon2id.
        #[serde(default)]
        bcrypt_cost: Option<u32>,
    },
    /// Users or roles, in order.
    Names(Vec<Name>),
    /// A role's permissions, ordered by their first key.
    Permissions(Vec<Permission>),
}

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
}

impl Auth {
    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.token_key.is_some()
    }

    /// The key that signs tokens, or `None` if authentication is off or [lacks](Self::lacks_key)
    /// it.
    pub fn token_key(&self) -> Option<&Secret> {
        self.token_key.as_ref().filter(|key| !key.0.is_empty())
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
        let (is_enabled, password_revision) = (self.is_enabled(), self.revision());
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
                let (password_hash, roles) = (password_hash.clone(), BTreeSet::new());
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
            name.len() + grants + user.password_hash.as_ref().map_or(0, |hash| hash.0.len())
        });
        let roles = self.roles.iter().map(|(name, role)| {
            let permissions = role.permissions().iter().map(|it| ITEM_BYTES + it.keys.size());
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
        })
    }
}

#[cfg(test)]
mod tests;
