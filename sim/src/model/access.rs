//! The model's users, roles and permissions.
//!
//! The store merges permissions into intervals and walks along them. The model keeps them as they
//! were granted, and tests single keys against each.

use crate::model::keys::{Keys, contains};
use raft_kv_protocol::api::{
    ACCESS_VERSION, Access, AuthChange, AuthInfo, AuthQuery, Caller, KeyRange, Name, Op,
    OwnerFilter, Permission, Read, Txn, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::AuthError;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::order::Order as _;
use std::collections::{BTreeMap, BTreeSet};

const ROOT: &str = "root";

/// The lowest key that can exist.
const FIRST_KEY: &str = "\0";

/// Whether a request is allowed.
pub(crate) type Verdict = Result<(), AuthError>;

/// The users and roles after one log entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    pub(crate) is_enabled: bool,
    /// The number of changes so far, except those that enabled authentication.
    changes: u64,
    users: BTreeMap<Name, User>,
    roles: BTreeMap<Name, Vec<Permission>>,
    /// The names for which an old certificate is not valid.
    deleted: BTreeSet<Name>,
}

#[derive(Clone, Debug)]
struct User {
    password_revision: u64,
    roles: BTreeSet<Name>,
}

/// What a request needs, unless its caller is an administrator.
enum Need {
    Read(KeyRange),
    Write(KeyRange),
    ToBe(Name),
    Role(Name),
}

impl Rules {
    pub(crate) fn users(&self) -> impl Iterator<Item = &Name> {
        self.users.keys()
    }

    /// Whether `caller` may execute `write` on a store with these `keys`.
    pub(super) fn may_write(&self, caller: &Caller, write: &Write, keys: &Keys) -> Verdict {
        let needs = match write {
            Write::Txn(txn) => txn_needs(txn, keys),
            Write::Grant { .. } => Vec::new(),
            Write::KeepAlive { id } | Write::Revoke { id } => {
                attached(keys, *id).map(Need::Write).collect()
            }
            Write::KeepAliveBatch(batch) => {
                batch.ids().iter().flat_map(|id| attached(keys, *id)).map(Need::Write).collect()
            }
            _ => vec![Need::Role(ROOT.into())],
        };
        self.judge(caller, &needs)
    }

    /// Whether `caller` may execute `read` on a store with these `keys`.
    pub(super) fn may_read(&self, caller: &Caller, read: &Read, keys: &Keys) -> Verdict {
        let needs = match read {
            Read::History { key, .. } => vec![Need::Read(only(key))],
            Read::Range(range) => vec![Need::Read(range.keys.clone())],
            Read::Changes(query) => vec![Need::Read(query.keys.clone())],
            Read::Usage { prefix, .. } => vec![Need::Read(KeyRange::Prefix(prefix.clone()))],
            Read::Txn(txn) => txn_needs(txn, keys),
            Read::Lease { keys: false, .. } => Vec::new(),
            Read::Lease { id, keys: true } => attached(keys, *id).map(Need::Read).collect(),
            Read::Leases => {
                let leased = keys.values().filter(|item| item.lease.is_some());
                leased.map(|item| Need::Read(only(&item.key))).collect()
            }
            Read::Auth(AuthQuery::User(name))
            | Read::LeasePage { owner: OwnerFilter::Only(Some(name)), .. } => {
                vec![Need::ToBe(name.clone())]
            }
            Read::Auth(AuthQuery::Role(name)) => vec![Need::Role(name.clone())],
            _ => vec![Need::Role(ROOT.into())],
        };
        self.judge(caller, &needs)
    }

    /// Whether `read` is one of the past that goes on into the undo history, for `caller`.
    pub(super) fn reaches_undo_history(&self, caller: &Caller, read: &Read) -> bool {
        let keys = match read {
            Read::History { key, .. } => only(key),
            Read::Changes(query) => query.keys.clone(),
            _ => return false,
        };
        self.judge(caller, &[Need::Write(keys)]).is_ok()
    }

    /// Whether `caller` may see all of `keys`, as a watch does.
    pub(crate) fn may_see(&self, caller: &Caller, keys: &KeyRange) -> Verdict {
        self.judge(caller, &[Need::Read(keys.clone())])
    }

    /// Whether `caller` may change the members, the leader or the cluster version.
    pub(crate) fn may_administer(&self, caller: &Caller) -> Verdict {
        self.judge(caller, &[Need::Role(ROOT.into())])
    }

    /// Whether `caller` has a valid token.
    pub(crate) fn accepts_token(&self, caller: &Caller) -> bool {
        matches!(caller, Caller::User { password_revision: Some(_), .. })
            && self.judge(caller, &[]).is_ok()
    }

    fn judge(&self, caller: &Caller, needs: &[Need]) -> Verdict {
        let (name, token) = match caller {
            Caller::Untrusted { has_token: false } => return Err(AuthError::LoginRequired),
            Caller::Untrusted { has_token: true } => return Err(AuthError::InvalidToken),
            Caller::User { password_revision: Some(_), .. } if !self.is_enabled => {
                return Err(AuthError::InvalidToken);
            }
            _ if !self.is_enabled => return Ok(()),
            Caller::Node => return Ok(()),
            Caller::Anonymous => return Err(AuthError::LoginRequired),
            Caller::Unverified => return Err(AuthError::InvalidToken),
            // The simulated certificates are all older than the cluster.
            Caller::Certificate { name, .. } | Caller::User { name, password_revision: None }
                if self.deleted.contains(name) =>
            {
                return Err(AuthError::PermissionDenied);
            }
            Caller::User { name, password_revision } => (name, *password_revision),
            Caller::Certificate { name, .. } => (name, None),
        };
        let user = self.users.get(name);
        if token.is_some() && token != user.map(|user| user.password_revision) {
            return Err(AuthError::InvalidToken);
        }
        let user = user.ok_or(AuthError::PermissionDenied)?;
        let granted = |wanted: Access| -> Vec<&KeyRange> {
            let all = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
            let matching = all.filter(|it| [wanted, Access::ReadWrite].contains(&it.access));
            matching.map(|it| &it.keys).collect()
        };
        let is_met = |need: &Need| match need {
            Need::Read(keys) => covers(&granted(Access::Read), keys),
            Need::Write(keys) => covers(&granted(Access::Write), keys),
            Need::ToBe(other) => other == name,
            Need::Role(role) => user.roles.contains(role),
        };
        require(user.roles.contains(ROOT) || needs.iter().all(is_met), AuthError::PermissionDenied)
    }

    /// The rules after `change`, in a cluster at this `version`.
    pub(super) fn after(&self, change: &AuthChange, version: u32) -> Result<Self, AuthError> {
        let mut next = Self { changes: self.changes + 1, ..self.clone() };
        let password_revision = next.revision();
        let unprotected =
            |is_root| require(!(self.is_enabled && is_root), AuthError::RootProtected);
        match change {
            AuthChange::Enable { .. } => {
                let root = self.users.get(ROOT).ok_or(AuthError::RootUserMissing)?;
                require(root.roles.contains(ROOT), AuthError::RootRoleMissing)?;
                (next.is_enabled, next.changes) = (true, self.changes);
            }
            AuthChange::Disable if self.is_enabled => {
                next.is_enabled = false;
                next.users.values_mut().for_each(|user| user.password_revision = password_revision);
            }
            // A simulated cluster is never restored, so it never lacks a key.
            AuthChange::Disable | AuthChange::SupplyTokenKey { .. } => next.changes = self.changes,
            AuthChange::AddUser { user, .. } => {
                require(!user.is_empty(), AuthError::EmptyUserName)?;
                require(!self.users.contains_key(user), AuthError::UserExists)?;
                next.users.insert(user.clone(), User { password_revision, roles: BTreeSet::new() });
            }
            AuthChange::DeleteUser { user } => {
                unprotected(&**user == ROOT)?;
                next.users.remove(user).ok_or(AuthError::UserNotFound)?;
                if version >= ACCESS_VERSION && &**user != ROOT {
                    next.deleted.insert(user.clone());
                }
            }
            AuthChange::SetPassword { user, .. } => {
                next.user(user)?.password_revision = password_revision;
            }
            AuthChange::GrantRole { user, role } => {
                if !next.user(user)?.roles.insert(role.clone()) {
                    next.changes = self.changes;
                }
                require(&**role == ROOT || self.roles.contains_key(role), AuthError::RoleNotFound)?;
            }
            AuthChange::RevokeRole { user, role } => {
                unprotected(&**user == ROOT && &**role == ROOT)?;
                require(next.user(user)?.roles.remove(role), AuthError::RoleNotGranted)?;
            }
            AuthChange::AddRole { role } => {
                require(!role.is_empty(), AuthError::EmptyRoleName)?;
                require(!self.roles.contains_key(role), AuthError::RoleExists)?;
                next.roles.insert(role.clone(), Vec::new());
            }
            AuthChange::DeleteRole { role } => {
                unprotected(&**role == ROOT)?;
                next.roles.remove(role).ok_or(AuthError::RoleNotFound)?;
                next.users.values_mut().for_each(|user| _ = user.roles.remove(role));
            }
            AuthChange::GrantPermission { role, permission } => {
                let (access, keys) = (permission.access, without_prefix(&permission.keys));
                let is_valid = !keys.start().is_empty() && contains(&keys, keys.start());
                require(is_valid, AuthError::InvalidRange)?;
                let all = next.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                match all.iter_mut().find(|it| it.keys == keys) {
                    Some(existing) => existing.access = access,
                    None => all.push(Permission { access, keys }),
                }
            }
            AuthChange::RevokePermission { role, keys } => {
                let all = next.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                let found = all.iter().position(|it| it.keys == without_prefix(keys));
                all.remove(found.ok_or(AuthError::PermissionNotGranted)?);
            }
        }
        Ok(next)
    }

    fn revision(&self) -> u64 {
        self.changes + 1
    }

    fn user(&mut self, name: &Name) -> Result<&mut User, AuthError> {
        self.users.get_mut(name).ok_or(AuthError::UserNotFound)
    }

    /// The answer to `query`.
    pub(super) fn describe(&self, query: &AuthQuery) -> Result<AuthInfo, AuthError> {
        Ok(match query {
            AuthQuery::Status => AuthInfo::Status {
                enabled: self.is_enabled,
                revision: self.revision(),
                bcrypt_cost: None,
            },
            AuthQuery::OwnPermissions => unreachable!("no simulated client asks for them"),
            AuthQuery::Users => AuthInfo::Names(self.users.keys().cloned().collect()),
            AuthQuery::Roles => AuthInfo::Names(self.roles.keys().cloned().collect()),
            AuthQuery::User(name) => {
                let user = self.users.get(name).ok_or(AuthError::UserNotFound)?;
                AuthInfo::Names(user.roles.iter().cloned().collect())
            }
            AuthQuery::Role(name) => {
                let mut all = self.roles.get(name).ok_or(AuthError::RoleNotFound)?.clone();
                all.order_by(|it| it.keys.start().clone());
                AuthInfo::Permissions(all)
            }
        })
    }
}

fn require(holds: bool, error: AuthError) -> Verdict {
    if holds { Ok(()) } else { Err(error) }
}

fn only(key: &Bytes) -> KeyRange {
    KeyRange::Key(key.clone())
}

fn attached(keys: &Keys, lease: LeaseId) -> impl Iterator<Item = KeyRange> {
    keys.values().filter(move |item| item.lease == Some(lease)).map(|item| only(&item.key))
}

/// What both branches of a transaction need, whichever is taken.
fn txn_needs(txn: &Txn, keys: &Keys) -> Vec<Need> {
    let mut needs: Vec<Need> = txn.compare.iter().map(|it| Need::Read(it.keys.clone())).collect();
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Range(range) => needs.push(Need::Read(range.keys.clone())),
            Op::Put(put) => {
                needs.push(Need::Write(only(&put.key)));
                needs.extend(put.previous.then(|| Need::Read(only(&put.key))));
                needs.extend(put.lease.iter().flat_map(|id| attached(keys, *id)).map(Need::Write));
            }
            Op::Delete(delete) => {
                needs.push(Need::Write(delete.keys.clone()));
                needs.extend(delete.previous.then(|| Need::Read(delete.keys.clone())));
            }
            Op::Claim { key, .. } => needs.push(Need::Write(only(key))),
            Op::Txn(nested) => needs.extend(txn_needs(nested, keys)),
        }
    }
    needs
}

/// Whether every possible key in `wanted` is in one of the `granted` ranges. An empty range counts
/// as its start. The first key that is not would be that start, or directly follow a granted range.
fn covers(granted: &[&KeyRange], wanted: &KeyRange) -> bool {
    let following = granted.iter().filter_map(|range| match range {
        KeyRange::Key(key) => Some(Bytes::from([&key[..], &[0]].concat())),
        KeyRange::Between { end, .. } => Some(end.clone()),
        KeyRange::From(_) | KeyRange::Prefix(_) => None,
    });
    let start = match wanted {
        KeyRange::Key(key) => key.clone(),
        _ => wanted.start().clone().max(FIRST_KEY.into()),
    };
    let mut candidates = following.filter(|key| contains(wanted, key)).chain([start]);
    candidates.all(|key| granted.iter().any(|range| contains(range, &key)))
}

/// The range that a role stores for `keys`.
fn without_prefix(keys: &KeyRange) -> KeyRange {
    let KeyRange::Prefix(start) = keys else { return keys.clone() };
    let mut stem = &start[..];
    while let [rest @ .., 0xff] = stem {
        stem = rest;
    }
    match stem.split_last() {
        None => KeyRange::From(start.clone().max(FIRST_KEY.into())),
        Some((last, rest)) => {
            KeyRange::Between { start: start.clone(), end: [rest, &[last + 1]].concat().into() }
        }
    }
}
