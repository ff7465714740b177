//! The errors of authentication and authorization.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a log-in, a permission check or a change to users and roles failed. The request was not
/// executed. Variant order is part of the wire and snapshot formats: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AuthError {
    /// Authentication is on, and the request has no credentials.
    LoginRequired,
    /// The token is forged or has expired, or its user was deleted or has a new password.
    InvalidToken,
    /// The user does not exist or has another password.
    LoginFailed,
    /// The user's roles do not permit the request.
    PermissionDenied,
    /// A client tried to log in while authentication is off.
    NotEnabled,
    /// A user with this name exists already.
    UserExists,
    /// No user has this name.
    UserNotFound,
    /// A role with this name exists already.
    RoleExists,
    /// No role has this name.
    RoleNotFound,
    /// The user does not have the role.
    RoleNotGranted,
    /// The role has no permission for exactly this range.
    PermissionNotGranted,
    /// Authentication cannot be enabled without the user `root`.
    RootUserMissing,
    /// Authentication cannot be enabled unless the user `root` has the role `root`.
    RootRoleMissing,
    /// The change would leave no administrator while authentication is on.
    RootProtected,
    /// A new user needs a name.
    EmptyUserName,
    /// A new role needs a name.
    EmptyRoleName,
    /// A permission's range contains no key.
    InvalidRange,
    /// Users and roles would exceed `AUTH_BYTES_MAX`.
    Full,
}

impl AuthError {
    /// The stable name of the error, as in JSON.
    pub fn code(self) -> &'static str {
        match self {
            Self::LoginRequired => "login_required",
            Self::InvalidToken => "invalid_token",
            Self::LoginFailed => "login_failed",
            Self::PermissionDenied => "permission_denied",
            Self::NotEnabled => "auth_not_enabled",
            Self::UserExists => "user_exists",
            Self::UserNotFound => "user_not_found",
            Self::RoleExists => "role_exists",
            Self::RoleNotFound => "role_not_found",
            Self::RoleNotGranted => "role_not_granted",
            Self::PermissionNotGranted => "permission_not_granted",
            Self::RootUserMissing => "root_user_missing",
            Self::RootRoleMissing => "root_role_missing",
            Self::RootProtected => "root_protected",
            Self::EmptyUserName => "empty_user_name",
            Self::EmptyRoleName => "empty_role_name",
            Self::InvalidRange => "invalid_range",
            Self::Full => "auth_full",
        }
    }

    /// Whether this reason rejects the caller, as opposed to a change of users or roles.
    pub(crate) fn is_denial(self) -> bool {
        self.needs_login() || self == Self::PermissionDenied
    }

    /// Whether the caller is unknown, so that the request may succeed after a new log-in.
    pub fn needs_login(self) -> bool {
        matches!(self, Self::LoginRequired | Self::InvalidToken)
    }
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LoginRequired => {
                "log-in required: authentication is enabled; log in as a user (raft-cli: --user \
                 NAME)"
            }
            Self::InvalidToken => "the log-in is not valid any more; log in again",
            Self::LoginFailed => "log-in failed: wrong user name or password; check both",
            Self::PermissionDenied => {
                "permission denied: the user's roles do not allow this; ask an administrator for \
                 access"
            }
            Self::NotEnabled => "authentication is not enabled; continue without logging in",
            Self::UserExists => "the user exists already; choose another name",
            Self::UserNotFound => "user not found; see `user list`",
            Self::RoleExists => "the role exists already; choose another name",
            Self::RoleNotFound => "role not found; see `role list`",
            Self::RoleNotGranted => "the user does not have this role; see `user show`",
            Self::PermissionNotGranted => {
                "the role has no permission for exactly this range; see `role show`"
            }
            Self::RootUserMissing => "the user root does not exist; add it with `user add root`",
            Self::RootRoleMissing => {
                "the user root lacks the role root; run `user grant-role root root`"
            }
            Self::RootProtected => {
                "the user root and its role root must remain; disable authentication first"
            }
            Self::EmptyUserName => "the user name is empty; choose a name",
            Self::EmptyRoleName => "the role name is empty; choose a name",
            Self::InvalidRange => {
                "the key range is empty; use a non-empty key, or a start below the end"
            }
            Self::Full => "users, roles and permissions would exceed 4 MiB; delete some first",
        })
    }
}
