//! Which permissions each request needs.

use crate::store::Store;
use crate::store::auth::role::{Intervals, Role};
use crate::store::auth::{Auth, User};
use crate::store::lease::Leases;
use raft_kv_protocol::api::{
    AuthQuery, Caller, End, FIRST_KEY, KeyRange, Op, OwnerFilter, Permission, ROOT, Range, Read,
    Txn, Write,
};
use raft_kv_protocol::error::AuthError;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::time::UnixTime;
use std::sync::Arc;

type Verdict = Result<(), AuthError>;

/// Selects the keys on which a role has one kind of access.
type Right = fn(&Role) -> &Intervals;

const READ: Right = |role| &role.readable;
const WRITE: Right = |role| &role.writable;

fn permit_if(is_permitted: bool) -> Verdict {
    if is_permitted { Ok(()) } else { Err(AuthError::PermissionDenied) }
}

/// A user who is not an administrator.
struct Restricted<'a> {
    auth: &'a Auth,
    user: &'a User,
    /// The union of its roles, if it has several.
    union: Option<Arc<Role>>,
}

impl Auth {
    /// Checks that `caller` is logged in, if authentication is on. A log-in by password or token
    /// that has ended fails for good, whether authentication is on or off.
    ///
    /// # Errors
    ///
    /// [`AuthError::LoginRequired`], [`AuthError::InvalidToken`], or
    /// [`AuthError::PermissionDenied`] for a certificate that names no user, or a deleted one.
    pub fn require_login(&self, caller: &Caller) -> Result<(), AuthError> {
        self.restrictions(caller).map(drop)
    }

    /// Checks that `caller` has the role [`ROOT`], if authentication is on.
    ///
    /// # Errors
    ///
    /// As [`Auth::require_login`], or [`AuthError::PermissionDenied`].
    pub fn require_root(&self, caller: &Caller) -> Result<(), AuthError> {
        permit_if(self.restrictions(caller)?.is_none())
    }

    /// Checks that `caller` may read all of `keys`, if authentication is on.
    ///
    /// # Errors
    ///
    /// As [`Auth::require_login`], or [`AuthError::PermissionDenied`].
    pub fn require_read(&self, caller: &Caller, keys: &KeyRange) -> Result<(), AuthError> {
        self.restrictions(caller)?.map_or(Ok(()), |user| user.range(READ, keys))
    }

    /// Whether `caller` may read the undo history of `keys`. That needs permission to write them,
    /// so that a new permission to read does not reveal old secrets.
    pub(crate) fn reaches_undo_history(&self, caller: &Caller, keys: &KeyRange) -> bool {
        let may_write = |user: Restricted<'_>| user.range(WRITE, keys).is_ok();
        self.restrictions(caller).is_ok_and(|user| user.is_none_or(may_write))
    }

    /// The permissions of all roles of `caller`, unless that may do everything or nothing.
    pub(crate) fn permissions_of(&self, caller: &Caller) -> Option<Vec<Permission>> {
        let user = self.restrictions(caller).ok()??;
        Some(self.roles_of(user.user).flat_map(Role::permissions).cloned().collect())
    }

    /// The user to whom a certificate belongs.
    fn holder(&self, name: &str, issued_at: UnixTime) -> Result<&User, AuthError> {
        let user = self.user(name).filter(|_| !self.is_of_deleted_user(name, issued_at));
        user.ok_or(AuthError::PermissionDenied)
    }

    /// Returns `None` if `caller` may do everything.
    #[inline]
    fn restrictions(&self, caller: &Caller) -> Result<Option<Restricted<'_>>, AuthError> {
        let user = match caller {
            Caller::Untrusted { has_token: false } => return Err(AuthError::LoginRequired),
            Caller::Untrusted { has_token: true } => return Err(AuthError::InvalidToken),
            // An ended log-in must not gain full access while authentication is off.
            Caller::User { name, password_revision: Some(revision) } => {
                let user = self.user(name).filter(|user| user.password_revision == *revision);
                user.filter(|_| self.is_enabled()).ok_or(AuthError::InvalidToken)?
            }
            _ if !self.is_enabled() => return Ok(None),
            Caller::Node => return Ok(None),
            Caller::Anonymous => return Err(AuthError::LoginRequired),
            Caller::Unverified => return Err(AuthError::InvalidToken),
            // A node that has not applied the upgrade yet forwards a certificate without its age.
            Caller::User { name, password_revision: None } => self.holder(name, UnixTime(0))?,
            Caller::Certificate { name, issued_at } => self.holder(name, *issued_at)?,
        };
        Ok((!user.roles.contains(ROOT)).then(|| {
            let union = caller.name().and_then(|name| self.union_of_roles(name, user));
            Restricted { auth: self, user, union }
        }))
    }
}

impl Restricted<'_> {
    /// How far one of the user's roles extends `right` from `key` on.
    fn reach(&self, right: Right, key: &[u8]) -> Result<&End, AuthError> {
        let end_in = |role| right(role).end_from(key);
        let end = match &self.union {
            Some(union) => end_in(union),
            None => self.auth.roles_of(self.user).filter_map(end_in).max(),
        };
        end.ok_or(AuthError::PermissionDenied)
    }

    fn key(&self, right: Right, key: &[u8]) -> Verdict {
        self.reach(right, key).map(drop)
    }

    /// Several permissions may cover the range together. An empty range counts as its start.
    fn range(&self, right: Right, keys: &KeyRange) -> Verdict {
        if let KeyRange::Key(key) = keys {
            return self.key(right, key);
        }
        let mut next = FIRST_KEY.max(&keys.start()[..]);
        loop {
            match self.reach(right, next)? {
                End::Before(end) if keys.ends_after(end) => next = end,
                _ => return Ok(()),
            }
        }
    }

    /// Checks all keys of a lease. It skips those within one permission, so the work does not grow
    /// with their number.
    fn lease(&self, right: Right, leases: &Leases, id: LeaseId) -> Verdict {
        let mut next = FIRST_KEY;
        while let Some(key) = leases.first_key_from(id, next) {
            let End::Before(end) = self.reach(right, key.as_bytes())? else { break };
            next = end;
        }
        Ok(())
    }

    /// Checks both branches, so that the verdict reveals nothing about the comparisons.
    fn txn(&self, txn: &Txn, leases: &Leases) -> Verdict {
        txn.compare.iter().try_for_each(|compare| self.range(READ, &compare.keys))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => self.range(READ, &range.keys),
            Op::Put(put) => {
                self.key(WRITE, &put.key)?;
                if put.previous {
                    self.key(READ, &put.key)?;
                }
                // A foreign key would keep the lease's holder from renewing or revoking it.
                put.lease.map_or(Ok(()), |id| self.lease(WRITE, leases, id))
            }
            Op::Delete(delete) => {
                self.range(WRITE, &delete.keys)?;
                if delete.previous { self.range(READ, &delete.keys) } else { Ok(()) }
            }
            Op::Claim { key, .. } => self.key(WRITE, key),
            Op::Txn(nested) => self.txn(nested, leases),
        })
    }
}

impl Store {
    /// The users and roles.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Checks that `caller` may execute `write` in the current state.
    #[inline]
    pub fn authorize_write(&self, caller: &Caller, write: &Write) -> Verdict {
        let is_open = matches!(caller, Caller::Anonymous) && !self.auth.is_enabled();
        if is_open { Ok(()) } else { self.check_write(caller, write) }
    }

    fn check_write(&self, caller: &Caller, write: &Write) -> Verdict {
        let Some(user) = self.auth.restrictions(caller)? else { return Ok(()) };
        match write {
            Write::Txn(txn) => user.txn(txn, &self.leases),
            Write::Grant { .. } => Ok(()),
            Write::KeepAlive { id } | Write::Revoke { id } => user.lease(WRITE, &self.leases, *id),
            Write::KeepAliveBatch(batch) => {
                batch.ids().iter().try_for_each(|id| user.lease(WRITE, &self.leases, *id))
            }
            Write::Compact { .. }
            | Write::Purge
            | Write::PurgeKeys(_)
            | Write::Tick
            | Write::RenewAll
            | Write::RevokeOwned(_)
            | Write::Raise(_)
            | Write::Disarm(_)
            | Write::RecordBackup(_)
            | Write::Configure(_)
            | Write::SetLimits { .. }
            | Write::SetQuota { .. }
            | Write::Auth(_) => Err(AuthError::PermissionDenied),
        }
    }

    /// Checks that `caller` may see the result of `read` in the current state.
    pub(crate) fn authorize_read(&self, caller: &Caller, read: &Read) -> Verdict {
        let Some(user) = self.auth.restrictions(caller)? else { return Ok(()) };
        let leases = &self.leases;
        match read {
            Read::History { key, .. } => user.key(READ, key),
            Read::Range(Range { keys, .. }) => user.range(READ, keys),
            Read::Changes(query) => user.range(READ, &query.keys),
            Read::Usage { prefix, .. } => user.range(READ, &KeyRange::Prefix(prefix.clone())),
            Read::Txn(txn) => user.txn(txn, leases),
            Read::Lease { keys: false, .. } | Read::Auth(AuthQuery::OwnPermissions) => Ok(()),
            Read::Lease { id, keys: true } => user.lease(READ, leases, *id),
            Read::Leases => {
                leases.by_id().iter().try_for_each(|lease| user.lease(READ, leases, *lease.0))
            }
            Read::Auth(AuthQuery::User(name))
            | Read::LeasePage { owner: OwnerFilter::Only(Some(name)), .. } => {
                permit_if(caller.name() == Some(name))
            }
            Read::Auth(AuthQuery::Role(name)) => permit_if(user.user.roles.contains(name)),
            Read::Auth(AuthQuery::Status | AuthQuery::Users | AuthQuery::Roles)
            | Read::Hash { .. }
            | Read::LeasePage { .. }
            | Read::LeaseUsage
            | Read::Log { .. } => Err(AuthError::PermissionDenied),
        }
    }
}
