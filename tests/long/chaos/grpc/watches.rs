//! Clients that write a few keys and compact their history, and watchers that follow those keys
//! while they move from node to node.
//!
//! A change is known to have happened if it was acknowledged, if any watcher got it, or if it is in
//! the final state. Each watcher must get every known change once and in order, except in the
//! revisions that it was told are compacted.

use super::nodes::{Nodes, below, put_op, text};
use super::users::Users;
use futures_util::{StreamExt as _, stream};
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, RangeRequest, TxnRequest, WatchCreateRequest,
    WatchRequest,
};
use raft_kv_etcd_api::mvccpb::event::EventType;
use raft_kv_etcd_api::mvccpb::{Event, KeyValue};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The prefix of the watched keys.
pub(super) const PREFIX: &str = "watched/";
const KEYS: u64 = 8;
const WRITERS: usize = 2;

/// For each watcher, the longest pause between two streams in milliseconds. The slowest watcher
/// sometimes falls behind a compaction.
const WATCHER_PAUSES_MS: [u64; 3] = [50, 500, 4_000];
const COMPACTION_PAUSE_MS: u64 = 6_000;

/// The range of the time after which a watcher moves to another node.
const STREAM_MIN: Duration = Duration::from_millis(200);
const STREAM_MAX: Duration = Duration::from_secs(3);

/// A handle to the running clients.
pub(super) struct Watches {
    nodes: Nodes,
    shared: Rc<Shared>,
    writers: JoinSet<()>,
    watchers: JoinSet<Watcher>,
}

#[derive(Default)]
struct Shared {
    writes: RefCell<Writes>,
    /// Once set, the revision that the watchers must reach, and the time at which they give up.
    goal: Cell<Option<(i64, Instant)>>,
}

/// What the clients saw.
pub(super) struct Record {
    writes: Writes,
    pub(super) watchers: Vec<Watcher>,
    /// The revision of a last write, and the keys at that revision. `None` if either call failed.
    end: Option<(i64, Vec<Change>)>,
}

#[derive(Default)]
struct Writes {
    /// The value of every put that was sent. No two are equal.
    sent: BTreeSet<String>,
    acknowledged: Vec<Change>,
}

/// A put, or a delete if there is no value. The derived order is the order of a watch, because our
/// transactions write their keys in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    revision: i64,
    key: String,
    value: Option<String>,
}

/// What one watcher saw on all its streams.
#[derive(Default)]
pub(super) struct Watcher {
    pub(super) events: Vec<Change>,
    pub(super) streams: usize,
    /// The revisions that it skipped because they were reported as compacted.
    pub(super) compacted: Vec<Range<i64>>,
    /// Revisions that could be read after they were reported as compacted.
    still_readable: Vec<i64>,
    /// The reasons for which nodes canceled its watch, other than a compaction or an ended token.
    refusals: Vec<String>,
    /// The revision up to which it believes to have had all events.
    reached: i64,
}

impl Watches {
    pub(super) fn start(users: &mut Users) -> Self {
        let shared = Rc::new(Shared::default());
        let (mut writers, mut watchers) = (JoinSet::new(), JoinSet::new());
        for _ in 0..WRITERS {
            writers.spawn_local(write(users.client(), shared.clone()));
        }
        writers.spawn_local(compact(users.root.fork(), shared.clone()));
        for pause_ms in WATCHER_PAUSES_MS {
            watchers.spawn_local(Watcher::default().run(users.client(), shared.clone(), pause_ms));
        }
        Self { nodes: users.client(), shared, writers, watchers }
    }

    /// Stops the writers, and waits up to `wait_max` for the watchers to get a last write.
    pub(super) async fn finish(mut self, wait_max: Duration) -> Record {
        self.writers.shutdown().await;
        let (deadline, mut end) = (Instant::now() + wait_max, None);
        while end.is_none() && Instant::now() < deadline {
            self.nodes.pause(100).await;
            if let Some(revision) = put(&mut self.nodes, &self.shared, &[0]).await
                && let Ok(items) = self.nodes.list(PREFIX, revision).await
            {
                end = Some((revision, items.iter().map(Change::put).collect()));
            }
        }
        self.shared.goal.set(Some((end.as_ref().map_or(0, |(revision, _)| *revision), deadline)));
        let watchers = self.watchers.join_all().await;
        Record { writes: self.shared.writes.take(), watchers, end }
    }
}

async fn write(mut nodes: Nodes, shared: Rc<Shared>) {
    loop {
        nodes.pause(40).await;
        let slot = nodes.random.below(KEYS - 1);
        match nodes.random.below(4) {
            0 => delete(&mut nodes, &shared, slot).await,
            1 => put(&mut nodes, &shared, &[slot, slot + 1]).await,
            _ => put(&mut nodes, &shared, &[slot]).await,
        };
    }
}

/// Writes new values to some keys in one transaction. Returns its revision if it was acknowledged.
async fn put(nodes: &mut Nodes, shared: &Shared, slots: &[u64]) -> Option<i64> {
    let draw = |slot: &u64| {
        let sent = &mut shared.writes.borrow_mut().sent;
        let value = sent.len().to_string();
        sent.insert(value.clone());
        (format!("{PREFIX}{slot}"), value)
    };
    let puts: Vec<(String, String)> = slots.iter().map(draw).collect();
    let success = puts.iter().cloned().map(|(key, value)| put_op(key, value)).collect();
    let answer = nodes.txn(TxnRequest { success, ..Default::default() }).await;
    let revision = answer.ok()?.header?.revision;
    let changes = puts.into_iter().map(|(key, value)| Change { revision, key, value: Some(value) });
    shared.writes.borrow_mut().acknowledged.extend(changes);
    Some(revision)
}

/// Deletes a key. Returns the revision if that was acknowledged and the key existed.
async fn delete(nodes: &mut Nodes, shared: &Shared, slot: u64) -> Option<i64> {
    let key = format!("{PREFIX}{slot}");
    let request = DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
    let answer = nodes.call(async |link| KvClient::new(link).delete_range(request).await).await;
    let revision = answer.ok().filter(|answer| answer.deleted > 0)?.header?.revision;
    shared.writes.borrow_mut().acknowledged.push(Change { revision, key, value: None });
    Some(revision)
}

/// Compacts up to the latest acknowledged write from time to time.
async fn compact(mut nodes: Nodes, shared: Rc<Shared>) {
    loop {
        nodes.pause(COMPACTION_PAUSE_MS).await;
        let latest = shared.writes.borrow().acknowledged.last().map(|change| change.revision);
        if let Some(revision) = latest {
            let request = CompactionRequest { revision, physical: false };
            let _ = nodes.call(async |link| KvClient::new(link).compact(request).await).await;
        }
    }
}

/// The request for a watch of all keys from `start_revision` on, or from now on if that is 0.
pub(super) fn create(start_revision: i64) -> WatchRequest {
    let RangeRequest { key, range_end, .. } = below(PREFIX);
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

impl Watcher {
    async fn run(mut self, mut nodes: Nodes, shared: Rc<Shared>, pause_ms: u64) -> Self {
        loop {
            match shared.goal.get() {
                Some((goal, deadline)) if self.reached >= goal || Instant::now() > deadline => {
                    return self;
                }
                Some(_) => nodes.pause(50).await,
                None => nodes.pause(pause_ms).await,
            }
            let lifetime = nodes.random.duration(STREAM_MIN, STREAM_MAX);
            if let Ok(Some(oldest)) = timeout(lifetime, self.follow(&mut nodes)).await {
                self.compacted.push(self.reached + 1..oldest);
                self.reached = self.reached.max(oldest - 1);
                // A compaction is a log entry, so every later linearizable read must see it.
                if nodes.list(PREFIX, oldest - 1).await.is_ok() {
                    self.still_readable.push(oldest - 1);
                }
            }
        }
    }

    /// Resumes the watch at a random node, until the stream ends. Returns the oldest retained
    /// revision if the node reports a compaction.
    async fn follow(&mut self, nodes: &mut Nodes) -> Option<i64> {
        // The answer to a progress request lets the watcher skip revisions, so it is audited too.
        let progress = RequestUnion::ProgressRequest(Default::default());
        let requests = [create(self.reached + 1), WatchRequest { request_union: Some(progress) }];
        let requests = stream::iter(requests).chain(stream::pending());
        let watch = async |link| WatchClient::new(link).watch(requests).await;
        let mut responses = nodes.call(watch).await.ok()?;
        self.streams += 1;
        loop {
            let response = responses.message().await;
            let response = response.map_err(|status| nodes.on_error(status.message())).ok()??;
            if response.canceled {
                let needs_login = nodes.on_error(&response.cancel_reason);
                if !needs_login && response.compact_revision == 0 {
                    self.refusals.push(response.cancel_reason);
                }
                return Some(response.compact_revision).filter(|oldest| *oldest > 0);
            }
            self.events.extend(response.events.iter().map(Change::of_event));
            let reached = match response.events.last() {
                Some(last) => Change::of_event(last).revision,
                None if response.created => continue,
                None => response.header?.revision,
            };
            self.reached = self.reached.max(reached);
        }
    }

    /// Returns the first thing that is wrong with what this watcher saw.
    fn audit(&self, known: &BTreeSet<&Change>, end: i64, state: &[Change]) -> Result<(), String> {
        if let Some(pair) = self.events.windows(2).find(|pair| pair[0] >= pair[1]) {
            return Err(format!("got {:?} after {:?}", pair[1], pair[0]));
        }
        if let Some(skipped) = self.compacted.iter().find(|skipped| skipped.is_empty()) {
            let Range { start, end } = skipped;
            return Err(format!("was canceled at revision {start} with compact_revision {end}"));
        }
        if let Some(reason) = self.refusals.first() {
            return Err(format!("was canceled: {reason}"));
        }
        if let Some(revision) = self.still_readable.first() {
            return Err(format!("was told that revision {revision} is compacted, but it is not"));
        }
        if self.reached < end {
            return Err(format!("is stuck at revision {} of {end}", self.reached));
        }
        let is_missed = |change: &Change| {
            change.revision <= end
                && !self.compacted.iter().any(|skipped| skipped.contains(&change.revision))
                && self.events.binary_search(change).is_err()
        };
        if let Some(missed) = known.iter().find(|change| is_missed(change)) {
            return Err(format!("missed {missed:?}"));
        }
        // Since the last compaction the events are complete, so each key's last one is final.
        let complete = self.compacted.last().map_or(0, |skipped| skipped.end)..=end;
        let events = self.events.iter().filter(|event| complete.contains(&event.revision));
        let last: BTreeMap<&String, &Change> = events.map(|event| (&event.key, event)).collect();
        for (key, event) in last {
            let found = state.iter().find(|item| item.key == *key);
            if found != event.value.is_some().then_some(event) {
                return Err(format!("ended with {event:?}, but the store with {found:?}"));
            }
        }
        Ok(())
    }
}

impl Change {
    fn put(item: &KeyValue) -> Self {
        Self { revision: item.mod_revision, key: text(&item.key), value: Some(text(&item.value)) }
    }

    fn of_event(event: &Event) -> Self {
        let change = Self::put(&event.kv.clone().unwrap_or_default());
        if event.r#type() == EventType::Put { change } else { Self { value: None, ..change } }
    }
}

impl Record {
    /// Describes the puts that were invented or repeated, and each watcher's first violation.
    pub(super) fn audit(&self) -> Vec<String> {
        let Some((end, state)) = &self.end else {
            return vec!["cannot write and list the watched keys after the faults".to_owned()];
        };
        let events = self.watchers.iter().flat_map(|watcher| &watcher.events);
        let known: BTreeSet<&Change> =
            events.chain(&self.writes.acknowledged).chain(state).collect();
        let (mut violations, mut unused) = (Vec::new(), self.writes.sent.clone());
        for change in &known {
            if change.value.as_ref().is_some_and(|value| !unused.remove(value)) {
                violations.push(format!("{change:?} was never sent, or took effect twice"));
            }
        }
        for (number, watcher) in (1..).zip(&self.watchers) {
            let violation = watcher.audit(&known, *end, state).err();
            violations.extend(violation.map(|violation| format!("watcher {number} {violation}")));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(revision: i64, key: &str, value: Option<&str>) -> Change {
        Change { revision, key: key.to_owned(), value: value.map(str::to_owned) }
    }

    /// Audits a correct run after `alter` has changed it. Only the first write was acknowledged.
    fn audit(alter: impl FnOnce(&mut Record)) -> String {
        let events = vec![
            change(2, "a", Some("1")),
            change(3, "b", Some("2")),
            change(5, "b", None),
            change(6, "a", Some("3")),
        ];
        let watcher = || Watcher { events: events.clone(), reached: 6, ..Watcher::default() };
        let sent = ["1", "2", "3"].map(str::to_owned).into();
        let mut record = Record {
            writes: Writes { sent, acknowledged: events[..1].to_vec() },
            watchers: vec![watcher(), watcher()],
            end: Some((6, events[3..].to_vec())),
        };
        alter(&mut record);
        record.audit().join("; ")
    }

    #[track_caller]
    fn assert_finds(expected: &str, alter: impl FnOnce(&mut Record)) {
        let found = audit(alter);
        assert!(found.contains(expected), "{found:?}");
    }

    fn drop_everywhere(record: &mut Record, index: usize) {
        record.watchers.iter_mut().for_each(|watcher| drop(watcher.events.remove(index)));
    }

    #[test]
    fn correct_run_passes() {
        assert_eq!(audit(|_| {}), "");
    }

    #[test]
    fn duplicates_and_reordering_are_found() {
        assert_finds("watcher 1 got", |record| record.watchers[0].events.swap(1, 2));
        assert_finds("watcher 2 got", |record| {
            record.watchers[1].events.push(change(6, "a", Some("3")));
        });
    }

    #[test]
    fn gaps_are_found_through_other_watchers_acknowledgements_and_the_final_state() {
        assert_finds("watcher 1 missed", |record| drop(record.watchers[0].events.remove(1)));
        assert_finds("missed Change { revision: 2", |record| drop_everywhere(record, 0));
        assert_finds("missed Change { revision: 6", |record| drop_everywhere(record, 3));
        assert_finds("ended with Change { revision: 3", |record| drop_everywhere(record, 2));
        assert_finds("stuck at revision 5", |record| record.watchers[0].reached = 5);
    }

    #[test]
    fn invented_and_repeated_puts_are_found() {
        assert_finds("never sent", |record| record.writes.sent.clear());
        assert_finds("took effect twice", |record| {
            record.watchers[0].events.insert(2, change(4, "b", Some("2")));
        });
    }

    #[test]
    fn compaction_excuses_only_the_reported_revisions() {
        let skip = |skipped: Range<i64>| {
            move |record: &mut Record| {
                record.watchers[0].events.remove(1);
                record.watchers[0].compacted.push(skipped);
            }
        };
        assert_eq!(audit(skip(3..4)), "");
        assert_finds("missed", skip(1..3));
        assert_finds("was canceled", skip(3..3));
        assert_finds("but it is not", |record| record.watchers[0].still_readable.push(3));
    }
}
