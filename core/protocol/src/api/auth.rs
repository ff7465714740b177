//! Callers, secrets and permissions, and the requests that change or describe users and roles.

use crate::api::range::KeyRange;
use crate::bytes::Bytes;
use crate::error::Error;
use crate::text;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The name of the user who must exist while authentication is on, and of the role that permits
/// everything.
pub const ROOT: &str = "root";

/// The longest name of a user or role, and the longest password hash, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// The cluster version that has added [`Caller::Certificate`], and the purge of single keys.
pub const ACCESS_VERSION: u32 = 5;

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
        /// The user's password revision at the
        /// log-in. The caller is refused once that has changed, even while authentication is off.
        /// `None` for a client certificate of unknown age, which counts as old.
        password_revision: Option<u64>,
    },
    /// A client that was admitted only so that it can log in, and has not. It may do nothing, even
    /// if authentication is turned off while its connection is open.
    Untrusted {
        /// Whether it has presented an invalid token.
        has_token: bool,
    },
    /// A client whose certificate names this user.
    Certificate {
        /// The user's name.
        name: Name,
        /// When the certificate was issued. It is not valid if a user of that name has been deleted
        /// since.
        issued_at: UnixTime,
    },
}

impl Caller {
    /// The user's name, if the caller is a user.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::User { name, .. } | Self::Certificate { name, .. } => Some(name),
            _ => None,
        }
    }

    /// The caller as the members of a cluster at this `version` can all decode it.
    pub fn at_version(self, version: u32) -> Self {
        match self {
            Self::Certificate { name, .. } if version < ACCESS_VERSION => {
                Self::User { name, password_revision: None }
            }
            caller => caller,
        }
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
            Self::User { name, .. } | Self::Certificate { name, .. } => write!(f, "user {name:?}"),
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
    pub fn withhold(&mut self) {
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
    pub fn validate(&self) -> Result<(), Error> {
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
                write!(f, "revoke the permission of role {role:?} on {}", describe(keys))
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
    /// The permissions of all the caller's roles. An administrator has one for all keys.
    OwnPermissions,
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
        /// The cost with which new passwords should be hashed with bcrypt, unless it is 10.
        #[serde(default)]
        bcrypt_cost: Option<u32>,
    },
    /// Users or roles, in order.
    Names(Vec<Name>),
    /// A role's permissions, ordered by their first key.
    Permissions(Vec<Permission>),
}

/// The lowest key that can exist.
pub const FIRST_KEY: &[u8] = &[0];

/// What a permission allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Reading, comparing and watching.
    Read,
    /// Putting and deleting.
    Write,
    /// Both.
    ReadWrite,
}

/// Access to a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Permission {
    /// What is allowed.
    pub access: Access,
    /// On which keys. A role stores a prefix as the equivalent range.
    pub keys: KeyRange,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access = match self.access {
            Access::Read => "read",
            Access::Write => "write",
            Access::ReadWrite => "readwrite",
        };
        write!(f, "{access} on {}", describe(&self.keys))
    }
}

/// Describes a range in words.
pub(crate) fn describe(keys: &KeyRange) -> String {
    let is_shown = |c: char| c.escape_debug().len() == 1 || c.is_alphabetic() || c == '\'';
    let show = |key: &[u8]| text::escape(key, |c| !is_shown(c));
    let start = show(keys.start());
    let is_prefix = keys.end() == KeyRange::Prefix(keys.start().clone()).end();
    match (keys, keys.end()) {
        (KeyRange::Key(_), _) => format!("key \"{start}\""),
        (_, None) if &keys.start()[..] <= FIRST_KEY => "all keys".to_owned(),
        _ if is_prefix => format!("prefix \"{start}\""),
        (_, None) => format!("keys from \"{start}\""),
        (_, Some(end)) => format!("keys from \"{start}\" up to \"{}\"", show(&end)),
    }
}
