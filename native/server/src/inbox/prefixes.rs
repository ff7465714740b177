//! Counts the clients' recent reads and writes by prefix, in bounded memory.
//!
//! An operation costs one lookup in a hash table. A full table is [folded](PrefixLoad::fold). That
//! costs more for each row, so from then on only a sample of the new prefixes gets one, as in Estan
//! and Varghese's *sample and hold*.

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};
use raft_kv_net::clock::Clock;
use raft_kv_protocol::api::{Item, KeyRange, Op, OpResult, Read, Txn, TxnResult, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::telemetry::{Load, PrefixLoad};
use raft_kv_protocol::time::Instant;
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A report covers the current interval and the one before.
const INTERVAL: Duration = Duration::from_secs(5);

/// The number of rows at which a table is folded, and the most that it has afterwards.
const ROWS_MAX: usize = 512;
const FOLDED_ROWS_MAX: usize = 128;

/// Once a table has been full, one in this many operations on new prefixes stands for them all.
const SAMPLE_SCALE: u64 = 8;

/// 2⁶⁴ divided by the golden ratio. Its multiples follow no period that a workload could have.
const SAMPLE_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Threads count in this many tables, so that they seldom wait for each other.
const TABLES: usize = 8;

/// The counts of all threads.
#[derive(Debug)]
pub(crate) struct PrefixTables {
    clock: Clock,
    tables: [Mutex<Prefixes>; TABLES],
}

impl PrefixTables {
    pub(super) fn new() -> Self {
        let clock = Clock::start();
        Self { clock, tables: std::array::from_fn(|_| Prefixes::new(clock.now()).into()) }
    }

    /// The table of the calling thread.
    pub(crate) fn local(&self) -> MutexGuard<'_, Prefixes> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed) % TABLES;
        }
        self.tables[NUMBER.with(|number| *number)].lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all(&self) -> impl Iterator<Item = MutexGuard<'_, Prefixes>> {
        self.tables.iter().map(|table| table.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Starts a new interval if one is due. Call it several times per second.
    pub(crate) fn advance(&self) {
        let now = self.clock.now();
        self.all().for_each(|mut table| table.advance(now));
    }

    /// The node's load, without its clients.
    pub(crate) fn report(&self) -> Load {
        let now = self.clock.now();
        let merge = |mut all: Load, more: Load| {
            all.prefixes.extend(more.prefixes);
            all
        };
        let mut load = self.all().map(|it| it.report(now)).reduce(merge).expect("there are tables");
        if load.prefixes.len() > 2 * ROWS_MAX {
            PrefixLoad::fold(&mut load.prefixes, 2 * ROWS_MAX, &PrefixLoad::weight);
        }
        load
    }
}

/// The counts of the current and the previous interval.
#[derive(Debug)]
pub(crate) struct Prefixes {
    hasher: DefaultHashBuilder,
    current: HashTable<PrefixLoad>,
    current_since: Instant,
    /// Selects the sample. `None` until the current table has been full.
    sampler: Option<u64>,
    previous: Vec<PrefixLoad>,
    previous_since: Instant,
}

impl Prefixes {
    fn new(now: Instant) -> Self {
        Self {
            hasher: DefaultHashBuilder::default(),
            current: HashTable::new(),
            current_since: now,
            sampler: None,
            previous: Vec::new(),
            previous_since: now,
        }
    }

    fn advance(&mut self, now: Instant) {
        if now - self.current_since >= INTERVAL {
            self.previous = self.current.drain().collect();
            self.sampler = None;
            self.previous_since = std::mem::replace(&mut self.current_since, now);
        }
    }

    fn report(&self, now: Instant) -> Load {
        Load {
            clients: Vec::new(),
            prefixes: self.previous.iter().chain(&self.current).cloned().collect(),
            duration_ms: Some((now - self.previous_since).as_millis() as u64),
        }
    }

    /// Counts the operations that a client asks for, whether or not they will succeed.
    pub(super) fn on_request(&mut self, request: &Request) {
        match request {
            Request::Write { write: Write::Txn(txn), .. } => self.count_txn(txn),
            Request::Read { read, .. } => match read {
                Read::Txn(txn) => self.count_txn(txn),
                Read::Range(range) => self.count_read(prefix_of_range(&range.keys)),
                Read::Changes(query) => self.count_read(prefix_of_range(&query.keys)),
                Read::History { key, .. } | Read::Usage { prefix: key, .. } => {
                    self.count_read(prefix_of(key));
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn count_read(&mut self, prefix: &[u8]) {
        if let Some((row, scale)) = self.row(prefix) {
            row.reads += scale;
        }
    }

    /// The branch is not known yet, so this counts the one that the client hopes for.
    fn count_txn(&mut self, txn: &Txn) {
        for op in if txn.success.is_empty() { &txn.failure } else { &txn.success } {
            let (prefix, bytes) = match op {
                Op::Put(put) => (
                    prefix_of(&put.key),
                    put.key.len() + put.value.as_deref().map_or(0, <[u8]>::len),
                ),
                Op::Delete(delete) => (prefix_of_range(&delete.keys), delete.keys.size()),
                Op::Range(range) => {
                    self.count_read(prefix_of_range(&range.keys));
                    continue;
                }
                Op::Txn(nested) => {
                    self.count_txn(nested);
                    continue;
                }
                Op::Claim { .. } => continue,
            };
            if let Some((row, scale)) = self.row(prefix) {
                row.writes += scale;
                row.written_bytes += scale * bytes as u64;
            }
        }
    }

    /// Counts the bytes that a client has read.
    pub(crate) fn on_reply(&mut self, reply: &Reply) {
        match reply {
            Reply::Range(range) => self.count_items(&range.items),
            Reply::History(history) => self.count_items(&history.items),
            Reply::Txn(result) => self.count_results(result),
            _ => {}
        }
    }

    fn count_results(&mut self, txn: &TxnResult) {
        for result in &txn.results {
            match result {
                OpResult::Range(range) => self.count_items(&range.items),
                OpResult::Txn(nested) => self.count_results(nested),
                _ => {}
            }
        }
    }

    fn count_items(&mut self, items: &[Item]) {
        let prefix = match items {
            [] => return,
            [first, .., last] if first.key != last.key => {
                PrefixLoad::shared_folder(cut(&first.key), &last.key)
            }
            [first, ..] => prefix_of(&first.key),
        };
        let bytes = |item: &Item| item.key.len() + item.value.as_deref().map_or(0, <[u8]>::len);
        if let Some((row, scale)) = self.row(prefix) {
            row.read_bytes += scale * items.iter().map(bytes).sum::<usize>() as u64;
        }
    }

    /// The row for an operation, and how many operations it stands for. `None` if it is not in the
    /// sample.
    fn row(&mut self, prefix: &[u8]) -> Option<(&mut PrefixLoad, u64)> {
        let Self { hasher, current, sampler, .. } = self;
        let hash = |row: &PrefixLoad| hasher.hash_one(&row.prefix[..]);
        if current.len() >= ROWS_MAX {
            let mut rows = Vec::from_iter(current.drain());
            PrefixLoad::fold(&mut rows, FOLDED_ROWS_MAX, &PrefixLoad::weight);
            for row in rows {
                current.insert_unique(hash(&row), row, hash);
            }
            sampler.get_or_insert_default();
        }
        let entry = current.entry(hasher.hash_one(prefix), |row| *row.prefix == *prefix, hash);
        let scale = match (&entry, sampler) {
            (Entry::Vacant(_), Some(position)) => {
                *position = position.wrapping_add(SAMPLE_STEP);
                (*position <= u64::MAX / SAMPLE_SCALE).then_some(SAMPLE_SCALE)?
            }
            _ => 1,
        };
        // A slice of the key would keep the whole request in memory.
        let new = || PrefixLoad { prefix: Bytes::copy_from_slice(prefix), ..PrefixLoad::default() };
        Some((entry.or_insert_with(new).into_mut(), scale))
    }
}

fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(PrefixLoad::PREFIX_BYTES_MAX)]
}

/// The folder of a key, or the key itself if it is in none.
fn prefix_of(key: &[u8]) -> &[u8] {
    let key = cut(key);
    key.iter().rposition(|byte| *byte == b'/').map_or(key, |slash| &key[..=slash])
}

/// The innermost folder that has the whole range.
fn prefix_of_range(keys: &KeyRange) -> &[u8] {
    match keys {
        KeyRange::Key(start) | KeyRange::Prefix(start) => prefix_of(start),
        KeyRange::From(_) => &[],
        // etcd's clients end the folder `a/` at `a0`, also when they continue from a later key.
        KeyRange::Between { start, end } => match end.strip_suffix(b"0") {
            Some(name) if cut(start).strip_prefix(name).is_some_and(|it| it.starts_with(b"/")) => {
                &start[..=name.len()]
            }
            _ => PrefixLoad::shared_folder(cut(start), end),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Put, Range};

    fn put(key: &str, value: &str) -> Request {
        Txn::from(Op::Put(Put::new(key.into(), value.into()))).into()
    }

    fn rows(prefixes: &Prefixes) -> Vec<(String, [u64; 3])> {
        let mut rows = prefixes.report(Instant(0)).prefixes;
        PrefixLoad::fold(&mut rows, 8, &PrefixLoad::weight);
        let describe = |row: &PrefixLoad| {
            (
                String::from_utf8_lossy(&row.prefix).into(),
                [row.reads, row.writes, row.written_bytes],
            )
        };
        rows.iter().map(describe).collect()
    }

    #[test]
    fn keys_and_ranges_count_under_their_folder() {
        let mut prefixes = Prefixes::new(Instant(0));
        let between = |start: &str, end: &str| KeyRange::new(start.into(), Some(end.into()));
        for keys in [
            KeyRange::Key("a/b/1".into()),
            KeyRange::Prefix("a/b/".into()),
            between("a/b/", "a/b0"),
            between("a/b/c/7\0", "a/b0"),
            between("a/b/1", "a/b/9"),
            between("a/b/1", "c"),
        ] {
            prefixes.on_request(&Read::Range(Range::new(keys)).into());
        }
        prefixes.on_request(&put("a/b/1", "xy"));
        prefixes.on_request(&put("flag", "x"));
        let expected = [("", [1, 0, 0]), ("a/b/", [5, 1, 7]), ("flag", [0, 1, 5])];
        assert_eq!(rows(&prefixes), expected.map(|(prefix, counts)| (prefix.to_owned(), counts)));
    }

    #[test]
    fn any_keys_take_bounded_memory_and_do_not_hide_a_busy_folder() {
        let (mut prefixes, long) = (Prefixes::new(Instant(0)), "x".repeat(10_000));
        for id in 0..50_000 {
            prefixes.on_request(&put(&format!("noise/{id}/{id}/k"), ""));
            prefixes.on_request(&put(&format!("{id}{long}"), ""));
            if id % 50 == 0 {
                prefixes.on_request(&put("app/busy/k", ""));
            }
            assert!(prefixes.current.len() <= ROWS_MAX);
        }
        assert!(prefixes.current.iter().all(|it| it.prefix.len() <= PrefixLoad::PREFIX_BYTES_MAX));
        let rows = rows(&prefixes);
        let writes = |prefix| rows.iter().find(|row| row.0 == prefix).map(|row| row.1[1]);
        assert_eq!(writes("app/busy/"), Some(1_000), "{rows:?}");
        assert!(writes("noise/").is_some_and(|it| it.abs_diff(50_000) < 1_000), "{rows:?}");
    }

    #[test]
    fn a_load_is_forgotten_after_two_intervals() {
        let mut prefixes = Prefixes::new(Instant(0));
        prefixes.on_request(&put("a/1", ""));
        for (second, rows, duration_ms) in
            [(4, 1, 4_000), (5, 1, 5_000), (9, 1, 9_000), (10, 0, 5_000)]
        {
            let now = Instant(second * 1_000_000);
            prefixes.advance(now);
            let report = prefixes.report(now);
            assert_eq!((report.prefixes.len(), report.duration_ms), (rows, Some(duration_ms)));
        }
    }
}
