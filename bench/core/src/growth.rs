//! Requests beside much data that they did not ask for, or on data in an awkward order. Their costs
//! must follow the size of their results.
//!
//! Most of these run on a store without a replica, which adds nothing to what they count.

use crate::disk::Disk;
use crate::{Cluster, Meter, Scale, Traffic};
use raft_kv_bench_data::Values;
use raft_kv_protocol::api::{
    Access, AuthChange, Caller, Command, Condition, KeyRange, Name, Op, Permission, Put, ROOT,
    Range, Read, RevisionBounds, Secret, Txn, Watch, WatchRequest, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Revision, Ticket};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::fair::Flow;
use raft_kv_store::watch::Watchers;
use raft_kv_store::{Store, Unlimited, WorkBudget};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::time::Duration;

/// The number of values of 4 KiB in a cold list at the full scale.
pub const LISTED_VALUES: u64 = 60_000;

/// The number of values in a page of that list at the full scale, as in Kubernetes.
const PAGE_VALUES: u64 = 500;

/// The number of small keys or changes at the full scale.
const KEYS: u64 = 320_000;

/// The number of users, roles or watches at the full scale.
const USERS: u64 = 4_000;

/// The name of the user that has those roles.
const USER: &str = "user";

/// How many small changes a journal file has.
const CHANGES_PER_FILE: u64 = 10_000;

/// What a workload has done with the disk, and for how many keys or changes.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// That number.
    pub count: u64,
    /// The traffic.
    pub traffic: Traffic,
}

/// Lists cold values of 4 KiB, first at once and then in pages. They were written in key order,
/// unless they are `scattered`. Also hashes them.
pub fn cold_lists_and_hash(scale: Scale, scattered: bool) -> [Cost; 3] {
    let count = scale.of(LISTED_VALUES);
    let mut node = Bare::new();
    node.fill(count, scattered, |number| Values::Random.get(number as usize, 0).into());
    node.checkpoint();
    let lists = [count, scale.of(PAGE_VALUES)].map(|limit| {
        for first in (0..count).step_by(limit as usize) {
            let range = Range { limit: Some(limit), ..Range::new(KeyRange::From(key(first))) };
            let (Reply::Range(page), _) = node.read(&Read::Range(range)) else { unreachable!() };
            assert_eq!(page.items.len() as u64, limit.min(count - first));
        }
        node.take_cost(count)
    });
    node.read(&Read::Hash { revision: None });
    [lists[0], lists[1], node.take_cost(count)]
}

/// Compacts many changes, and reads the history of a key that was created after them. Returns the
/// costs of writing the journal and of the read, for that number of changes.
pub fn history(scale: Scale) -> [Cost; 2] {
    let count = scale.of(KEYS);
    let mut node = Bare::new();
    node.store.keep_undo(Some(Duration::MAX));
    for number in 0..=count {
        node.set(key(number), "value".into());
        if number % CHANGES_PER_FILE == 0 {
            node.write(Write::Compact { revision: node.store.revision() });
            node.store.write_files(&mut node.disk, u64::MAX).expect("the disk has space");
            node.store.collect_garbage(Revision(u64::MAX), usize::MAX);
        }
    }
    let written = node.take_cost(count);
    let (Reply::History(history), _) = node.read(&Read::History { key: key(count), before: None })
    else {
        unreachable!()
    };
    assert_eq!((history.items.len(), history.next), (1, None));
    assert!(history.oldest <= Revision(2), "the undo history is missing");
    [written, node.take_cost(count)]
}

/// Writes the files of a restore. Its values of 256 bytes are in temporary files, in no key order.
pub fn restore(scale: Scale) -> Cost {
    let count = scale.of(KEYS);
    let mut node = Bare::new();
    node.fill(count, true, |number| Values::Random.get(number as usize, 0)[..256].to_vec().into());
    node.store.values_mut().flush(&mut node.disk).expect("the disk has space");
    node.store.values_mut().shrink_cache(0, usize::MAX);
    node.take_cost(0);
    let store = std::mem::take(&mut node.store).restored(1, Incarnation(1));
    let store = store.expect("the revision is low");
    store.write_first_files(ValueLimits::default(), &mut node.disk).expect("the disk is intact");
    node.take_cost(count)
}

/// The units of work of a range whose filter leaves only the ten newest of many keys.
pub fn revision_filter(scale: Scale) -> usize {
    let mut node = Bare::new();
    node.fill(scale.of(KEYS), true, |_| "value".into());
    let mod_revision = RevisionBounds { min: Revision(node.store.revision().0 - 9), max: None };
    node.read(&Read::Range(Range { mod_revision, ..Range::new(KeyRange::From(key(0))) })).1
}

/// Measures the addition of one user to many.
pub fn user_change(scale: Scale, meter: Meter<'_>) {
    let mut node = Bare::new();
    (0..scale.of(USERS)).for_each(|number| node.add_user(&number.to_string().into()));
    meter(&mut || node.add_user(&"new".into()));
}

/// The names of the workloads of [`permitted_gets`], and their numbers of roles.
pub const ROLES: [(&str, u64); 2] = [("get with one role", 1), ("get with many roles", 1_000)];

/// Measures the gets of a user that has this many `roles`, and returns their number.
pub fn permitted_gets(roles: u64, meter: Meter<'_>) -> u64 {
    const COUNT: u64 = 20_000;
    let mut node = Bare::with_roles(roles);
    let caller = Caller::User { name: USER.into(), password_revision: None };
    let (read, limits) = (Read::get(key(roles / 2)), Limits::default());
    node.set(key(roles / 2), "value".into());
    meter(&mut || {
        for _ in 0..COUNT {
            let get = |budget: &mut WorkBudget| {
                node.store.read_as(&caller, Duration::ZERO, &read, &limits, budget)
            };
            WorkBudget::unlimited(get).expect("the user may read the key");
        }
    });
    COUNT
}

/// How many watches are checked again when a role loses its permission. Its user has many roles,
/// and a watch for each. So has root.
pub fn revocation(scale: Scale) -> u64 {
    let mut node = Bare::with_roles(scale.of(USERS));
    let users = [ROOT, USER].map(Name::from);
    let (mut watchers, limits, out) = (Watchers::default(), Limits::default(), &mut Vec::new());
    for (stream, name) in (0..).map(Ticket).zip(users) {
        for id in 0..scale.of(USERS) {
            let caller = Caller::User { name: name.clone(), password_revision: None };
            let create = WatchRequest::Create { id, watch: Watch::new(KeyRange::Prefix(key(id))) };
            let client = (stream, Flow::default(), caller);
            watchers.on_request(client, create, &node.store, Ok(()), &limits, out);
        }
    }
    let keys = KeyRange::Prefix(key(7));
    node.write(Write::Auth(AuthChange::RevokePermission { role: "7".into(), keys }));
    watchers.dispatch(&node.store, &limits, &mut Unlimited, out);
    assert_eq!(watchers.len() as u64, 2 * scale.of(USERS) - 1);
    watchers.permission_checks()
}

/// Measures a list in pages of ten keys at its revision, and returns their number. With
/// `has_later_changes`, as many other keys were created since.
pub fn old_pages(has_later_changes: bool, meter: Meter<'_>) -> u64 {
    const COUNT: u64 = 5_000;
    let mut cluster = Cluster::start(1, Scale::Full);
    put_all(&mut cluster, 0..COUNT, "value");
    let revision = Some(cluster.status().revision);
    put_all(&mut cluster, COUNT..if has_later_changes { 2 * COUNT } else { COUNT }, "value");
    let mut start = key(0);
    meter(&mut || {
        for _ in 0..COUNT / 10 {
            let keys = KeyRange::Between { start: start.clone(), end: key(COUNT) };
            let range = Range { revision, limit: Some(10), ..Range::new(keys) };
            let replies = cluster.call(vec![Read::Range(range).into()]);
            let [Reply::Range(page)] = &replies[..] else { panic!("unexpected: {replies:?}") };
            start = [&page.items[9].key[..], &[0]].concat().into();
        }
    });
    COUNT / 10
}

/// Lists the same ten cold values 30 times.
pub fn repeated_range(scale: Scale) -> Traffic {
    let mut cluster = Cluster::start(1, scale);
    put_all(&mut cluster, 0..scale.of(8_000), &"value".repeat(800));
    cluster.checkpoint();
    cluster.take_traffic();
    let range = Range::new(KeyRange::Between { start: key(0), end: key(10) });
    (0..30).for_each(|_| drop(cluster.call(vec![Read::Range(range.clone()).into()])));
    assert!(cluster.status().values.misses >= 10, "the values were not cold");
    cluster.take_traffic()
}

fn key(number: u64) -> Bytes {
    format!("/registry/pods/namespace-{:06}/pod-{number:08}", number / 10).into()
}

fn put_all(cluster: &mut Cluster, numbers: std::ops::Range<u64>, value: &str) {
    for numbers in Vec::from_iter(numbers).chunks(20) {
        let puts = numbers.iter().map(|number| Op::Put(Put::new(key(*number), value.into())));
        cluster.call(vec![Txn { success: puts.collect(), ..Txn::default() }.into()]);
    }
}

/// A store with a disk, but without a replica.
struct Bare {
    store: Store,
    disk: Disk,
    index: Index,
}

impl Bare {
    fn new() -> Self {
        let disk = Disk::new(&raft_kv_testbed::config(NodeId(1), 1, true));
        Self { store: Store::default(), disk, index: Index(0) }
    }

    /// Has root, and [`USER`] with this many roles. Each lets it read one prefix.
    fn with_roles(count: u64) -> Self {
        let mut node = Self::new();
        [ROOT, USER].into_iter().for_each(|user| node.add_user(&user.into()));
        node.write(Write::Auth(AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() }));
        node.write(Write::Auth(AuthChange::Enable { token_key: Secret::new("key") }));
        for number in 0..count {
            let (role, keys) = (Name::from(number.to_string()), KeyRange::Prefix(key(number)));
            let permission = Permission { access: Access::Read, keys };
            node.write(Write::Auth(AuthChange::AddRole { role: role.clone() }));
            node.write(Write::Auth(AuthChange::GrantPermission { role: role.clone(), permission }));
            node.write(Write::Auth(AuthChange::GrantRole { user: USER.into(), role }));
        }
        node
    }

    fn write(&mut self, write: Write) {
        self.index = self.index.next();
        let command = Command::of(Caller::Node, None, write);
        self.store.apply(self.index, ClusterTime(0), &command).1.expect("no write fails");
    }

    fn set(&mut self, key: Bytes, value: Bytes) {
        self.write(Write::set(key, value, Condition::Any));
    }

    fn add_user(&mut self, user: &Name) {
        self.write(Write::Auth(AuthChange::AddUser { user: user.clone(), password_hash: None }));
    }

    /// Puts the keys up to `count`, in their order or else `scattered`.
    fn fill(&mut self, count: u64, scattered: bool, value: impl Fn(u64) -> Bytes) {
        let (mut numbers, mut random) = (Vec::from_iter(0..count), Pcg32::seed_from_u64(1));
        if scattered {
            numbers.sort_by_cached_key(|_| random.next_u32());
        }
        numbers.into_iter().for_each(|number| self.set(key(number), value(number)));
    }

    /// Leaves all values cold, and forgets the traffic so far.
    fn checkpoint(&mut self) {
        self.store.write_files(&mut self.disk, u64::MAX).expect("the disk has space");
        self.store.values_mut().shrink_cache(0, usize::MAX);
        self.disk.take_traffic();
    }

    /// Returns the reply, and its units of work.
    fn read(&self, read: &Read) -> (Reply, usize) {
        let (limits, mut budget) = (Limits::default(), WorkBudget::new(usize::MAX));
        let reply = self.store.read_as(&Caller::Node, Duration::ZERO, read, &limits, &mut budget);
        (reply.expect("no read fails"), budget.spent())
    }

    fn take_cost(&self, count: u64) -> Cost {
        Cost { count, traffic: self.disk.take_traffic() }
    }
}
