//! Random callers, and the requests of an administrator who keeps changing their permissions.

use crate::model::validity::{CLIENT_TOKEN_KEY, NAME_BYTES_MAX, accepts_certificates};
use crate::random::Random;
use crate::workload::unusual::unusual_keys;
use raft_kv_protocol::api::{
    Access, AuthChange, AuthQuery, Caller, KeyRange, Name, Permission, ROOT, Secret,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_replica::LoginSetup;
use raft_kv_store::auth::Auth;

/// Returns a caller. A token may be outdated, because `auth` is what some node has applied.
pub(crate) fn caller(auth: &Auth, random: &mut Random) -> Caller {
    let name: Name = match random.below(16) {
        0 => {
            let untrusted = Caller::Untrusted { has_token: random.chance(500_000) };
            return random.pick(&[Caller::Anonymous, Caller::Unverified, untrusted]);
        }
        1..6 => ROOT.into(),
        _ => user(random),
    };
    if random.below(6) == 0 {
        return Caller::Certificate { name, issued_at: UnixTime(0) };
    }
    let token = auth.user(&name).map_or(0, |user| user.password_revision);
    let choices = [None, None, None, Some(token), Some(token), Some(token), Some(1)];
    // No token is valid while authentication is off.
    let has_token = auth.is_enabled() || random.below(8) == 0;
    Caller::User { name, password_revision: random.pick(&choices).filter(|_| has_token) }
}

/// What the driver of `node` tells its replica at `now` about logging in.
pub(crate) fn login_setup(node: NodeId, now: Instant) -> LoginSetup {
    let token_key = Secret::new(format!("chosen by node {node} at {now}"));
    LoginSetup { token_key, allows_root_without_password: accepts_certificates(node) }
}

/// The caller with an administrator's certificate.
pub(super) fn root() -> Caller {
    Caller::User { name: ROOT.into(), password_revision: None }
}

/// The changes that turn authentication on, with two users who each have some keys that they may
/// only read or only write.
pub(crate) fn setup() -> Vec<AuthChange> {
    let mut changes = Vec::new();
    let (a, b) = (KeyRange::Prefix("a".into()), KeyRange::From("b".into()));
    for (user, role, permissions) in [
        (ROOT, ROOT, vec![]),
        ("ann", "left", vec![(Access::ReadWrite, a.clone()), (Access::Write, b.clone())]),
        ("bob", "right", vec![(Access::Read, a), (Access::ReadWrite, b)]),
    ] {
        changes.push(AuthChange::AddUser { user: user.into(), password_hash: None });
        changes.extend((role != ROOT).then(|| AuthChange::AddRole { role: role.into() }));
        changes.push(AuthChange::GrantRole { user: user.into(), role: role.into() });
        changes.extend(permissions.into_iter().map(|(access, keys)| AuthChange::GrantPermission {
            role: role.into(),
            permission: Permission { access, keys },
        }));
    }
    changes.push(AuthChange::Enable { token_key: Secret::new(CLIENT_TOKEN_KEY) });
    changes
}

/// Returns a change to `auth`. Grants outnumber revocations, so that users keep some permissions.
pub(crate) fn change(auth: &Auth, random: &mut Random) -> AuthChange {
    // A user is an administrator often but briefly, because an administrator is never denied.
    let name = user(random);
    let caller = Caller::User { name: name.clone(), password_revision: None };
    match random.below(12) {
        0..8 if auth.is_enabled() && auth.require_root(&caller).is_ok() => {
            return AuthChange::RevokeRole { user: name, role: ROOT.into() };
        }
        0 => return AuthChange::GrantRole { user: name, role: ROOT.into() },
        1 => return AuthChange::SetPassword { user: name, password_hash: None },
        2..8 if auth.user(&name).is_none() => {
            return AuthChange::AddUser { user: name, password_hash: None };
        }
        _ => {}
    }
    let user = if random.below(16) == 0 { ROOT.into() } else { user(random) };
    let (user, role) = (or_unusual(user, random), or_unusual(role(random), random));
    let keys = if random.below(6) == 0 { unusual_keys(random) } else { keys(random) };
    let secret = Secret::new(&*or_unusual("secret".into(), random));
    let password_hash = (random.below(4) > 0).then(|| secret.clone());
    match random.below(48) {
        0 => AuthChange::Disable,
        1 => AuthChange::Enable { token_key: secret },
        2 => AuthChange::DeleteUser { user },
        3 => AuthChange::DeleteRole { role },
        4..8 => AuthChange::AddUser { user, password_hash },
        8..12 => AuthChange::AddRole { role },
        12..14 => AuthChange::SetPassword { user, password_hash },
        14..20 => AuthChange::GrantRole { user, role },
        20..24 => AuthChange::RevokeRole { user, role },
        24..34 => AuthChange::RevokePermission { role, keys },
        _ => {
            let access = random.pick(&[Access::Read, Access::Write, Access::ReadWrite]);
            AuthChange::GrantPermission { role, permission: Permission { access, keys } }
        }
    }
}

pub(crate) fn query(random: &mut Random) -> AuthQuery {
    match random.below(5) {
        0 => random.pick(&[AuthQuery::Status, AuthQuery::Users, AuthQuery::Roles]),
        1 | 2 => AuthQuery::User(or_unusual(user(random), random)),
        _ => AuthQuery::Role(or_unusual(role(random), random)),
    }
}

/// Sometimes replaces `name` with one that is empty, as long as allowed, or too long in bytes.
fn or_unusual(name: Name, random: &mut Random) -> Name {
    match random.below(40) {
        0 => "".into(),
        1 => "n".repeat(NAME_BYTES_MAX).into(),
        2 => "é".repeat(NAME_BYTES_MAX / 2 + 1).into(),
        _ => name,
    }
}

fn user(random: &mut Random) -> Name {
    random.pick(&["ann", "bob"]).into()
}

fn role(random: &mut Random) -> Name {
    if random.below(24) == 0 { ROOT.into() } else { random.pick(&["left", "right"]).into() }
}

/// There are few ranges, so that a revocation often finds its grant. Some overlap, some are
/// adjacent, two are equal, and one is invalid.
fn keys(random: &mut Random) -> KeyRange {
    let between = |start: &'static str, end: &'static str| KeyRange::Between {
        start: start.into(),
        end: end.into(),
    };
    random.pick(&[
        KeyRange::Prefix(Bytes::new()),
        KeyRange::Prefix("a".into()),
        KeyRange::From("b".into()),
        KeyRange::Key("a".into()),
        KeyRange::Key("c".into()),
        between("a", "b"),
        between("a/2", "b/1"),
        between("b/1", "d"),
        between("c", "b"),
    ])
}
