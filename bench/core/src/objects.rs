//! Large objects on one node, used as Kubernetes uses them: the cost of the storage.
//!
//! A *round* updates half of the objects in random order, with conditional transactions, while a
//! watch asks for the previous values. The client then compacts to the revision at which the round
//! began. The objects take two to three times the cache, so a previous value is usually cold. Undo
//! history expires after two rounds, so a short run also has the steady state of a long one, in
//! which files are deleted as fast as they are written.

use crate::node::UNDO_RETENTION;
use crate::{Cluster, Meter, Scale, Traffic};
use raft_kv_bench_data::Values;
use raft_kv_protocol::api::{Condition, KeyRange, Op, Put, Range, Read, Txn, Watch, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Reply, Request};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::time::Duration;

/// The number of objects at the full scale.
const OBJECTS: u64 = 8_192;

/// The number of idle keys at the full scale, if there are any.
const IDLE_KEYS: u64 = 200_000;

/// The length of an idle key's value. It is just long enough to go into a value file.
const IDLE_VALUE_BYTES: usize = 140;

/// Idle keys are written in transactions of this many puts.
const IDLE_KEYS_PER_TXN: u64 = 100;

/// Updates per batch.
const CLIENTS: usize = 16;

/// After this many rounds, the cache and the history are full.
const WARM_UP_ROUNDS: u64 = 2;

/// How many rounds are measured.
const ROUNDS: u64 = 6;

/// The idle time after a compaction, in which the node must finish what it has deferred.
const REST: Duration = Duration::from_secs(2);

/// The common start of the objects' keys.
const PREFIX: &str = "/registry/pods/";

/// Rounds of updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Updates {
    /// The content of the objects.
    pub values: Values,
    /// Whether the store also has many keys that nobody changes.
    pub has_idle_keys: bool,
}

/// What some operations on objects have cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    /// How many values were updated, compacted or read.
    pub operations: u64,
    /// The total length of those values in bytes.
    pub value_bytes: u64,
    /// What the node did with its files meanwhile.
    pub traffic: Traffic,
}

impl Updates {
    /// All combinations. Each with idle keys follows the same one without.
    pub const ALL: [Self; 4] = [
        Self { values: Values::Recorded, has_idle_keys: false },
        Self { values: Values::Recorded, has_idle_keys: true },
        Self { values: Values::Random, has_idle_keys: false },
        Self { values: Values::Random, has_idle_keys: true },
    ];

    /// The name on the command line and among the recorded costs.
    pub fn name(self) -> &'static str {
        match (self.values, self.has_idle_keys) {
            (Values::Recorded, false) => "pod",
            (Values::Recorded, true) => "pod beside idle keys",
            (Values::Random, false) => "random value",
            (Values::Random, true) => "random value beside idle keys",
        }
    }

    /// Measures the updates together with all work that they cause, but without making the values.
    ///
    /// # Panics
    ///
    /// If a request fails, or if the run has missed a part of the storage that it should measure.
    pub fn run(self, scale: Scale, meter: Meter<'_>) -> Cost {
        let idle_keys = if self.has_idle_keys { scale.of(IDLE_KEYS) } else { 0 };
        let mut client = Client::start(self.values, scale, idle_keys);
        let objects = KeyRange::Prefix(PREFIX.into());
        client.cluster.watch(Watch { previous: true, ..Watch::new(objects) });
        for _ in 0..WARM_UP_ROUNDS {
            client.update_and_compact(&mut unmeasured);
        }
        client.take_cost();
        client.cluster.watched_updates = 0;
        let before = client.cluster.status();

        for _ in 0..ROUNDS {
            client.update_and_compact(meter);
        }

        let cost = client.take_cost();
        let after = client.cluster.status();
        let cold_reads = after.values.misses - before.values.misses;
        assert!(cost.traffic.checkpoints >= ROUNDS, "too few checkpoints: {cost:?}");
        assert!(cost.traffic.deleted_files >= ROUNDS, "too few files were deleted: {cost:?}");
        assert!(cold_reads >= cost.operations / 2, "only {cold_reads} cold reads: {cost:?}");
        assert!(after.compact_revision > before.revision, "the updates were not compacted");
        assert!(after.oldest_revision < after.compact_revision, "there is no undo history");
        assert!(after.oldest_revision > before.revision, "the undo history did not expire");
        assert_eq!(client.cluster.watched_updates, cost.operations, "the watch missed updates");
        cost
    }
}

/// Measures one compaction of two updates of each object. The values do not compress, and are in
/// their files already.
///
/// # Panics
///
/// If a request fails, or if the updates cannot be undone afterwards.
pub fn compaction(scale: Scale) -> Cost {
    let mut client = Client::start(Values::Random, scale, 0);
    let loaded = client.cluster.status().revision;
    for _ in 0..4 {
        client.update_half(&mut unmeasured);
    }
    client.cluster.checkpoint();
    let updates = client.take_cost();

    client.compact(client.cluster.status().revision);

    assert!(client.cluster.status().oldest_revision <= loaded, "undo history is missing");
    Cost { traffic: client.cluster.take_traffic(), ..updates }
}

/// Gets objects one by one in random order, and measures those gets that miss the cache. The values
/// do not compress.
///
/// # Panics
///
/// If a get returns a wrong value, or if most values are in the cache.
pub fn cold_reads(scale: Scale) -> Cost {
    let mut client = Client::start(Values::Random, scale, 0);
    client.cluster.checkpoint();
    client.take_cost();

    let numbers = client.next_half();
    for &number in &numbers {
        let replies = client.cluster.call(vec![Read::get(object_key(number)).into()]);
        let [Reply::Range(range)] = &replies[..] else { panic!("unexpected replies: {replies:?}") };
        assert_eq!(range.items[0].value, Some(Values::Random.get(number, 0).into()));
    }

    let operations = client.cluster.status().values.misses;
    assert!(operations >= numbers.len() as u64 / 2, "only {operations} cold reads");
    let value_bytes = operations * Values::Random.mean_bytes() as u64;
    Cost { operations, value_bytes, traffic: client.cluster.take_traffic() }
}

fn unmeasured(work: &mut dyn FnMut()) {
    work();
}

/// A node, and the client that owns its objects.
struct Client {
    cluster: Cluster,
    values: Values,
    objects: Vec<Object>,
    random: Pcg32,
    rounds: usize,
    /// The number and the total length of the values that were put since [`Client::take_cost`].
    puts: u64,
    put_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Object {
    /// The revision of its last put, or `None` if it does not exist yet.
    revision: Option<Revision>,
    puts: usize,
}

impl Client {
    /// Starts a node, stores the idle keys and the objects, and compacts their history.
    fn start(values: Values, scale: Scale, idle_keys: u64) -> Self {
        let mut client = Self {
            cluster: Cluster::start(1, scale),
            values,
            objects: vec![Object::default(); scale.of(OBJECTS) as usize],
            random: Pcg32::seed_from_u64(1),
            rounds: 0,
            puts: 0,
            put_bytes: 0,
        };
        for first in (0..idle_keys).step_by(IDLE_KEYS_PER_TXN as usize) {
            let puts = (first..idle_keys.min(first + IDLE_KEYS_PER_TXN)).map(put_idle_key);
            client.cluster.call(vec![Txn { success: puts.collect(), ..Txn::default() }.into()]);
        }
        let numbers = Vec::from_iter(0..client.objects.len());
        client.update(&numbers, &mut unmeasured);
        client.compact(client.cluster.status().revision);
        client.take_cost();
        client
    }

    /// Runs one round.
    fn update_and_compact(&mut self, meter: Meter<'_>) {
        self.cluster.rest(UNDO_RETENTION * 2 / 5);
        let start = self.cluster.status().revision;
        self.update_half(meter);
        // The first round follows the compaction of the initial objects.
        if start > self.cluster.status().compact_revision {
            meter(&mut || self.compact(start));
        }
    }

    fn update_half(&mut self, meter: Meter<'_>) {
        let numbers = self.next_half();
        self.update(&numbers, meter);
    }

    /// The numbers of the first and the second half of the objects in turn, in random order.
    fn next_half(&mut self) -> Vec<usize> {
        let half = self.objects.len() / 2;
        let first = self.rounds % 2 * half;
        self.rounds += 1;
        let mut numbers = Vec::from_iter(first..first + half);
        numbers.sort_by_cached_key(|_| self.random.next_u32());
        numbers
    }

    /// Puts the next value of each of these objects.
    fn update(&mut self, numbers: &[usize], meter: Meter<'_>) {
        for batch in numbers.chunks(CLIENTS) {
            let mut requests = Vec::from_iter(batch.iter().map(|&number| self.next_update(number)));
            let mut replies = Vec::new();
            meter(&mut || replies = self.cluster.call(std::mem::take(&mut requests)));
            for (&number, reply) in batch.iter().zip(replies) {
                match reply {
                    Reply::Txn(txn) if txn.succeeded => {
                        self.objects[number].revision = Some(txn.revision);
                    }
                    _ => panic!("the update of object {number} has failed: {reply:?}"),
                }
            }
        }
    }

    /// The transaction that Kubernetes sends: `if mod_revision == R then put else get`.
    fn next_update(&mut self, number: usize) -> Request {
        let object = &mut self.objects[number];
        let value = self.values.get(number, object.puts);
        object.puts += 1;
        self.puts += 1;
        self.put_bytes += value.len() as u64;
        let key = object_key(number);
        let failure = vec![Op::Range(Range::new(KeyRange::Key(key.clone())))];
        let condition = object.revision.map_or(Condition::Absent, Condition::Revision);
        let txn = condition.put(Put::new(key, value.into()));
        Txn { failure, ..txn }.into()
    }

    fn compact(&mut self, revision: Revision) {
        self.cluster.call(vec![Write::Compact { revision }.into()]);
        self.cluster.rest(REST);
    }

    /// Returns the cost of the puts since the previous call.
    fn take_cost(&mut self) -> Cost {
        Cost {
            operations: std::mem::take(&mut self.puts),
            value_bytes: std::mem::take(&mut self.put_bytes),
            traffic: self.cluster.take_traffic(),
        }
    }
}

/// A key of 60 bytes, which is usual in Kubernetes.
fn object_key(number: usize) -> Bytes {
    format!("{PREFIX}namespace-{:06}/deployment-7d9c5b6f-{number:08}", number / 100).into()
}

fn put_idle_key(number: u64) -> Op {
    let key = format!("/registry/events/namespace/deployment-7d9c5b6f-{number:08}");
    let value = format!("{number:IDLE_VALUE_BYTES$}");
    Op::Put(Put::new(key.into(), value.into()))
}
