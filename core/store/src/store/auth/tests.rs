use super::*;
use crate::store::restore::Import;
use crate::store::state::{Builder, Cursor, Stored};
use crate::store::watch::Watchers;
use crate::store::{Store, WorkBudget};
use raft_kv_protocol::api::{
    Access, Caller, Command, Condition, KeyRange, NAME_BYTES_MAX, Op, OpResult, Outcome, Put, Read,
    Session, Watch, WatchEvent, WatchRequest, WatchResponse, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, Index, LeaseId, Revision, Sequence, Ticket};
use raft_kv_protocol::time::ClusterTime;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

const DENIED: Error = Error::Auth { reason: AuthError::PermissionDenied };

fn user(name: &str) -> Caller {
    Caller::User { name: name.into(), password_revision: None }
}

fn between(start: &str, end: &str) -> KeyRange {
    KeyRange::Between { start: start.into(), end: end.into() }
}

fn set(key: &str, condition: Condition) -> Write {
    Write::set(key.into(), "v".into(), condition)
}

fn put(key: &str, previous: bool, lease: Option<LeaseId>) -> Write {
    Write::Txn(Op::Put(Put { previous, lease, ..Put::new(key.into(), "v".into()) }).into())
}

/// Applies `write` as the first of session `client`, if there is one.
fn apply(
    store: &mut Store,
    caller: &Caller,
    client: Option<u64>,
    write: Write,
) -> Result<Outcome, Error> {
    let session =
        client.map(|id| Session { client: ClientId(id), opened: Index(0), sequence: Sequence(1) });
    let command = Command::of(caller.clone(), session, write);
    assert_eq!(Command::decode(&command.encode()).as_ref(), Some(&command));
    store.apply(Index(1), ClusterTime(0), &command).1
}

fn change(store: &mut Store, change: AuthChange) {
    apply(store, &Caller::Node, None, Write::Auth(change)).unwrap();
}

/// A store in which ann has each permission through a role of its own.
fn store_with(permissions: &[(Access, KeyRange)]) -> Store {
    let mut store = Store::default();
    for name in [ROOT, "ann"] {
        change(&mut store, AuthChange::AddUser { user: name.into(), password_hash: None });
    }
    change(&mut store, AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() });
    for (number, (access, keys)) in permissions.iter().cloned().enumerate() {
        let role = Name::from(number.to_string());
        let permission = Permission { access, keys };
        change(&mut store, AuthChange::AddRole { role: role.clone() });
        change(&mut store, AuthChange::GrantPermission { role: role.clone(), permission });
        change(&mut store, AuthChange::GrantRole { user: "ann".into(), role });
    }
    change(&mut store, AuthChange::Enable { token_key: Secret::new("hidden") });
    store
}

#[test]
fn range_needs_permissions_without_a_gap() {
    let ranges = [between("b", "d"), between("d", "f"), between("g", "h")];
    let store = store_with(&ranges.map(|keys| (Access::Read, keys)));
    let may_read = |keys| store.auth().require_read(&user("ann"), &keys).is_ok();
    assert!(may_read(between("b", "f")) && may_read(KeyRange::Prefix("e".into())));
    assert!(!may_read(between("b", "f\0")) && !may_read(between("a", "c")));
    assert!(!may_read(between("e", "h")) && !may_read(KeyRange::From("g".into())));
    assert!(!may_read(KeyRange::Key("f".into())) && !may_read(KeyRange::Prefix("".into())));

    let store = store_with(&[(Access::Read, KeyRange::Prefix("".into()))]);
    assert_eq!(store.auth().require_read(&user("ann"), &KeyRange::Prefix("".into())), Ok(()));
}

#[test]
fn union_of_many_roles_follows_each_change_and_spares_an_earlier_clone() {
    let ranges = ["ab", "bc", "cd", "de", "ef", "xy"].map(|it| between(&it[..1], &it[1..]));
    let mut store = store_with(&ranges.map(|keys| (Access::Read, keys)));
    let may_read = |store: &Store, keys| store.auth().require_read(&user("ann"), &keys).is_ok();
    assert!(may_read(&store, between("a", "f")) && !may_read(&store, between("a", "y")));
    let before = store.clone();
    change(&mut store, AuthChange::RevokePermission { role: "2".into(), keys: between("c", "d") });
    assert!(!may_read(&store, between("a", "f")) && may_read(&before, between("a", "f")));
    assert_eq!(apply(&mut store, &user("ann"), None, set("a", Condition::Any)), Err(DENIED));
}

#[test]
fn write_that_reveals_a_key_needs_read_access() {
    let mut store = store_with(&[(Access::Write, between("a", "b"))]);
    let ann = user("ann");
    assert!(apply(&mut store, &ann, None, set("a", Condition::Any)).is_ok());
    assert_eq!(apply(&mut store, &ann, None, set("a", Condition::Absent)), Err(DENIED));
    assert_eq!(apply(&mut store, &ann, None, put("a", true, None)), Err(DENIED));
}

#[test]
fn lease_needs_access_to_all_its_keys() {
    let mut store = store_with(&[(Access::ReadWrite, between("a", "b"))]);
    let ann = user("ann");
    let id = LeaseId(7);
    apply(&mut store, &ann, None, Write::Grant { id: Some(id), ttl: 9 }).unwrap();
    apply(&mut store, &ann, None, put("a1", false, Some(id))).unwrap();
    apply(&mut store, &ann, None, Write::KeepAlive { id }).unwrap();
    apply(&mut store, &user(ROOT), None, put("b", false, Some(id))).unwrap();
    for write in [put("a2", false, Some(id)), Write::KeepAlive { id }, Write::Revoke { id }] {
        assert_eq!(apply(&mut store, &ann, None, write), Err(DENIED));
    }
    for read in [Read::Lease { id, keys: true }, Read::Leases] {
        assert_eq!(store.authorize_read(&ann, &read), Err(AuthError::PermissionDenied));
    }
}

#[test]
fn log_in_ends_for_good_with_its_password_its_user_or_the_token_key() {
    use AuthChange::{AddUser, DeleteUser, Disable, Enable, SetPassword};
    let name = || Name::from("ann");
    for changes in [
        vec![SetPassword { user: name(), password_hash: None }, Disable],
        vec![DeleteUser { user: name() }, AddUser { user: name(), password_hash: None }],
        vec![Disable, Enable { token_key: Secret::new("new") }],
    ] {
        let mut store = store_with(&[]);
        let password_revision = store.auth().user("ann").map(|ann| ann.password_revision);
        let ann = Caller::User { name: name(), password_revision };
        assert_eq!(store.auth().require_login(&ann), Ok(()));
        for step in changes {
            change(&mut store, step);
            assert_eq!(store.auth().require_login(&ann), Err(AuthError::InvalidToken));
        }
        assert_eq!(store.auth().require_login(&user("ann")), Ok(()), "a certificate stays valid");
    }
}

#[test]
fn untrusted_client_gains_nothing_when_authentication_is_turned_off() {
    let mut store = store_with(&[]);
    change(&mut store, AuthChange::Disable);
    assert_eq!(store.auth().require_root(&Caller::Anonymous), Ok(()));
    assert!(store.auth().require_login(&Caller::Untrusted { has_token: false }).is_err());
}

#[test]
fn cached_response_reveals_nothing_to_a_forged_retry() {
    let permissions = [(Access::ReadWrite, between("a", "b")), (Access::Write, between("w", "x"))];
    let mut store = store_with(&permissions);
    let ann = user("ann");
    apply(&mut store, &user(ROOT), Some(1), put("w", false, None)).unwrap();
    assert_eq!(apply(&mut store, &ann, Some(1), put("a", true, None)), Err(Error::SequencePassed));

    let executed = apply(&mut store, &ann, Some(2), put("w", false, None));
    assert_eq!(apply(&mut store, &ann, Some(2), put("w", true, None)), Err(Error::SequencePassed));
    // A write with the same digest would get the cached outcome.
    let (Ok(Outcome::Txn(outcome)), Write::Txn(forged)) = (executed, put("a", true, None)) else {
        panic!("the put has failed");
    };
    let result = store.txn_result(&forged, outcome, &mut WorkBudget::new(9)).unwrap();
    assert!(matches!(result.results[..], [OpResult::Put { previous: None, .. }]));
}

#[test]
fn watch_ends_before_the_first_change_after_a_revocation() {
    let mut store = store_with(&[(Access::Read, between("a", "b"))]);
    let mut watchers = Watchers::default();
    let limits = Limits::default();
    let mut out = Vec::new();
    let create = WatchRequest::Create { id: 1, watch: Watch::new(between("a", "b")) };
    watchers.on_request(
        (Ticket(0), Default::default(), user("ann")),
        create,
        &store,
        Ok(()),
        &limits,
        &mut out,
    );
    change(&mut store, AuthChange::DeleteRole { role: "0".into() });
    apply(&mut store, &user(ROOT), None, set("a", Condition::Any)).unwrap();
    watchers.dispatch(&store, &limits, &mut crate::store::Unlimited, &mut out);
    let events: Vec<_> = out.into_iter().map(|(_, response)| response.event).collect();
    assert_eq!(events, [WatchEvent::Created { id: 1 }, WatchEvent::Ended { id: 1, error: DENIED }]);
}

/// Watches on one stream, each with its caller and its keys.
#[derive(Default)]
struct Watches {
    watchers: Watchers,
    open: BTreeMap<u64, (Caller, KeyRange)>,
    last_id: u64,
}

impl Watches {
    fn create(&mut self, store: &Store, caller: Caller, keys: KeyRange) {
        self.last_id += 1;
        let create = WatchRequest::Create { id: self.last_id, watch: Watch::new(keys.clone()) };
        self.open.insert(self.last_id, (caller.clone(), keys));
        let (client, mut out) = ((Ticket(0), Default::default(), caller), Vec::new());
        self.watchers.on_request(client, create, store, Ok(()), &Limits::default(), &mut out);
        self.take_ended(store, out);
    }

    /// Returns how many watches were checked. Exactly those that are permitted must remain.
    fn dispatch(&mut self, store: &Store) -> u64 {
        let (before, mut out) = (self.watchers.permission_checks(), Vec::new());
        self.watchers.dispatch(store, &Limits::default(), &mut crate::store::Unlimited, &mut out);
        self.take_ended(store, out);
        for (caller, keys) in self.open.values() {
            assert_eq!(store.auth().require_read(caller, keys), Ok(()), "{caller:?} {keys:?}");
        }
        assert_eq!(self.watchers.len(), self.open.len());
        self.watchers.permission_checks() - before
    }

    fn take_ended(&mut self, store: &Store, responses: Vec<(Ticket, WatchResponse)>) {
        for (_, response) in responses {
            if let WatchEvent::Ended { id, .. } | WatchEvent::Rejected { id, .. } = response.event {
                let (caller, keys) = self.open.remove(&id).unwrap();
                assert!(store.auth().require_read(&caller, &keys).is_err());
            }
        }
    }
}

#[test]
fn a_revocation_checks_only_the_watches_of_its_users_on_its_keys() {
    let keys = |number: usize| KeyRange::Prefix(format!("{number:03}/").into());
    let mut store = store_with(&Vec::from_iter((0..100).map(|it| (Access::Read, keys(it)))));
    let mut watches = Watches::default();
    for number in 0..100 {
        watches.create(&store, user("ann"), keys(number));
        watches.create(&store, user(ROOT), keys(number));
    }
    let grant = |access| AuthChange::GrantPermission {
        role: "4".into(),
        permission: Permission { access, keys: keys(4) },
    };
    for (next, checks) in [
        (AuthChange::AddRole { role: "other".into() }, 0),
        (grant(Access::ReadWrite), 0),
        (grant(Access::Write), 1),
        (AuthChange::RevokePermission { role: "1".into(), keys: keys(1) }, 1),
        (AuthChange::RevokeRole { user: "ann".into(), role: "2".into() }, 1),
        (AuthChange::DeleteRole { role: "3".into() }, 1),
        (AuthChange::DeleteUser { user: "ann".into() }, 96),
    ] {
        change(&mut store, next.clone());
        assert_eq!(watches.dispatch(&store), checks, "{next:?}");
    }
    assert_eq!(watches.open.len(), 100);
}

#[test]
fn no_sequence_of_changes_leaves_a_watch_without_permission() {
    let mut rng = Pcg32::seed_from_u64(1);
    let mut pick = move |count: usize| rng.next_u32() as usize % count;
    let mut store = store_with(&[]);
    let mut watches = Watches::default();
    let (mut dispatches, mut checks) = (0, 0);
    for _ in 0..50_000 {
        let name = Name::from(["ann", "bob"][pick(2)]);
        let role = Name::from(["x", "y", "x", "y", ROOT][pick(5)]);
        let start = Bytes::from(["a", "b", "c"][pick(3)]);
        let keys = match pick(4) {
            0 => KeyRange::Key(start),
            1 => KeyRange::Prefix(start),
            2 => KeyRange::From(start),
            _ => KeyRange::Between { start, end: "c1".into() },
        };
        let access = [Access::Read, Access::ReadWrite, Access::Write][pick(3)];
        let next = match pick(40) {
            0 => AuthChange::DeleteUser { user: name },
            1 => AuthChange::DeleteRole { role },
            2 => AuthChange::Disable,
            3 => AuthChange::SetPassword { user: name, password_hash: None },
            4..7 => AuthChange::Enable { token_key: Secret::new("hidden") },
            7..10 => AuthChange::AddUser { user: name, password_hash: None },
            10..13 => AuthChange::AddRole { role },
            13..16 => AuthChange::GrantRole { user: name, role },
            16..19 => AuthChange::RevokeRole { user: name, role },
            19..23 => AuthChange::GrantPermission { role, permission: Permission { access, keys } },
            23..27 => AuthChange::RevokePermission { role, keys },
            27..35 => {
                let revision = store.auth().user(&name).map(|user| user.password_revision);
                let password_revision = revision.filter(|_| pick(2) == 0);
                let caller = Caller::User { name, password_revision };
                watches.create(&store, if pick(9) == 0 { Caller::Anonymous } else { caller }, keys);
                continue;
            }
            _ => {
                (dispatches, checks) = (dispatches + 1, checks + watches.dispatch(&store));
                continue;
            }
        };
        let _ = apply(&mut store, &Caller::Node, None, Write::Auth(next));
    }
    assert!(checks > dispatches / 10, "only {checks} checks in {dispatches} dispatches");
}

#[test]
fn snapshot_restores_permissions_and_debug_hides_secrets() {
    let mut store = store_with(&[(Access::Write, between("a", "b"))]);
    apply(&mut store, &user("ann"), Some(1), set("a", Condition::Any)).unwrap();
    let mut builder = Builder::new(store.header(), Default::default()).unwrap();
    for part in store.parts_after(&Cursor::Start).filter_map(|(_, part)| part) {
        assert!(builder.push_encoded(&postcard::to_vec(&Stored(part)).unwrap()));
    }
    let mut restored = builder.finish();
    assert_eq!(restored, store);
    assert!(apply(&mut restored, &user("ann"), None, set("a", Condition::Any)).is_ok());
    assert_eq!(apply(&mut restored, &user("ann"), None, set("b", Condition::Any)), Err(DENIED));
    assert!(!format!("{restored:?}").contains("hidden"));
}

#[test]
fn users_and_roles_are_bounded() {
    let mut store = store_with(&[(Access::Read, between("a", "b"))]);
    let keys = KeyRange::Key("k".repeat(AUTH_BYTES_MAX).into());
    let permission = Permission { access: Access::Read, keys };
    let write = Write::Auth(AuthChange::GrantPermission { role: "0".into(), permission });
    let before = store.clone();
    assert_eq!(apply(&mut store, &user(ROOT), None, write), Err(AuthError::Full.into()));
    assert_eq!(store, before);
}

#[test]
fn overlong_names_are_refused() {
    let add = |length| AuthChange::AddRole { role: "r".repeat(length).into() }.validate();
    assert!(add(NAME_BYTES_MAX).is_ok() && add(NAME_BYTES_MAX + 1).is_err());
}

#[test]
fn permission_is_described_in_words() {
    let permission = Permission { access: Access::Read, keys: KeyRange::Prefix("app/".into()) };
    assert_eq!(permission.to_string(), r#"read on prefix "app/""#);
}

#[test]
fn every_role_can_be_revoked_but_roots_own() {
    let mut store = store_with(&[(Access::Read, between("a", "b"))]);
    let mut revoke = |name: &str, role: &str| {
        let revocation = AuthChange::RevokeRole { user: name.into(), role: role.into() };
        apply(&mut store, &user(ROOT), None, Write::Auth(revocation)).map(drop)
    };
    assert_eq!(revoke("ann", "0"), Ok(()));
    assert_eq!(revoke(ROOT, ROOT), Err(AuthError::RootProtected.into()));
}

#[test]
fn import_keeps_authentication_on() {
    let import = Import::new(Revision(0)).unwrap();
    assert!(import.finish(store_with(&[]).auth().clone()).auth().is_enabled());
}
