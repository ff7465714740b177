//! Clients that contend for one lock through etcd's Lock service. They give up on calls early, and
//! retry with the same lease at other nodes.
//!
//! A client is sure of the lock from the answer to its Lock until it sends Unlock, but only while
//! its lease cannot have ended. No two such times may overlap, and within them its key must exist.
//! At any time, a write that is guarded by that key must not follow one of a later holder.

use super::leases;
use super::nodes::{Nodes, equals, no_answer, put_op, text};
use super::users::Users;
use crate::coverage::Coverage;
use raft_kv_etcd_api::etcdserverpb::compare::TargetUnion;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::{LeaseRevokeRequest, TxnRequest};
use raft_kv_etcd_api::v3lockpb::lock_client::LockClient;
use raft_kv_etcd_api::v3lockpb::{LockRequest, UnlockRequest};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, timeout};
use tonic::Code;

/// The lock's name. Its keys are under [`leases::PREFIX`], whose audit requires them to go.
const NAME: &str = "leased/lock";

/// The key that the holders write.
pub(super) const RESOURCE: &str = "guarded";

const CONTENDERS: usize = 4;
const TTL: Duration = Duration::from_secs(3);

/// The choices for how long a client waits for a Lock call, and for how much longer that call then
/// goes on, as if its cancellation were delayed. Both are in milliseconds.
const WAITS_MS: [u64; 4] = [5, 30, 200, 1_000];
const CANCEL_DELAYS_MS: [u64; 4] = [0, 0, 50, 500];

/// Probability that a holder stops renewing its lease, and writes on until its guard fails.
const OVERSTAY_PERCENT: u64 = 1;

/// A handle to the running clients.
pub(super) struct Locks {
    shared: Rc<Shared>,
    contenders: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    is_stopped: Cell<bool>,
    record: RefCell<Record>,
}

/// What the clients saw.
#[derive(Default)]
struct Record {
    /// The time in which a client was sure of the lock, and its key.
    holds: Vec<(Range<Instant>, String)>,
    /// The revision of each acknowledged guarded write, and its fencing token.
    writes: Vec<(i64, i64)>,
    /// Locks that were acquired after a call with the same lease had timed out.
    retried: usize,
    /// Holders that found their key gone after their lease could have ended.
    fenced: usize,
    violations: Vec<String>,
}

/// A client for as long as one lease lasts.
struct Contender<'a> {
    nodes: &'a mut Nodes,
    shared: &'a Shared,
    lease: i64,
    /// The lease lasts at least until then.
    alive_until: Instant,
}

impl Locks {
    pub(super) fn start(users: &mut Users) -> Self {
        let (shared, mut contenders) = (Rc::new(Shared::default()), JoinSet::new());
        for _ in 0..CONTENDERS {
            contenders.spawn_local(contend(users.client(), shared.clone()));
        }
        Self { shared, contenders }
    }

    /// Stops the clients, and returns the violations.
    pub(super) async fn finish(self, coverage: &mut Coverage) -> Vec<String> {
        self.shared.is_stopped.set(true);
        self.contenders.join_all().await;
        let record = self.shared.record.take();
        coverage.require("locks held", record.holds.len());
        coverage.require("locks acquired after a timeout", record.retried);
        coverage.require("guarded writes", record.writes.len());
        coverage.note("holders fenced", record.fenced);
        record.audit()
    }
}

async fn contend(mut nodes: Nodes, shared: Rc<Shared>) {
    while !shared.is_stopped.get() {
        nodes.pause(100).await;
        let alive_until = Instant::now() + TTL;
        let Some(granted) = leases::grant(TTL.as_secs(), &mut nodes).await else { continue };
        let lease = granted.id;
        let mut contender = Contender { nodes: &mut nodes, shared: &shared, lease, alive_until };
        // An Unlock without an answer could release a later lock of this lease, so it is the last.
        while let Some((node, key, revision)) = contender.lock().await {
            contender.hold(&key, revision).await;
            let request = UnlockRequest { key: key.into() };
            let unlock = async |link| LockClient::new(link).unlock(request).await;
            if contender.nodes.call_at(node, TTL, unlock).await.is_err() {
                break;
            }
        }
        let revoke = LeaseRevokeRequest { id: lease };
        let _ = nodes.call(async |link| LeaseClient::new(link).lease_revoke(revoke).await).await;
    }
}

impl Contender<'_> {
    /// Calls Lock at random nodes until it succeeds. Returns that node, the key, and a revision at
    /// which it held the lock, or `None` if the lease or the run has ended.
    async fn lock(&mut self) -> Option<(usize, String, i64)> {
        let mut has_timed_out = false;
        while !self.shared.is_stopped.get() && self.renew().await {
            self.nodes.pause(20).await;
            let wait = Duration::from_millis(self.nodes.random.pick(&WAITS_MS));
            let lifetime = wait + Duration::from_millis(self.nodes.random.pick(&CANCEL_DELAYS_MS));
            let request = LockRequest { name: NAME.into(), lease: self.lease };
            let lock = async |link| {
                let call = async move { LockClient::new(link).lock(request).await };
                let answer = spawn_local(timeout(lifetime, call)).await.expect("no panic");
                answer.map_err(|_| no_answer())?
            };
            let node = self.nodes.any();
            match self.nodes.call_at(node, wait, lock).await {
                Ok(answer) => {
                    self.shared.record.borrow_mut().retried += usize::from(has_timed_out);
                    let revision = answer.header.unwrap_or_default().revision;
                    return Some((node, text(&answer.key), revision));
                }
                Err(status) => has_timed_out |= status.code() == Code::DeadlineExceeded,
            }
        }
        None
    }

    /// Renews the lease if a third of its time has passed. Returns `false` if it has ended.
    async fn renew(&mut self) -> bool {
        let sent = Instant::now();
        if sent + TTL * 2 / 3 < self.alive_until {
            return true;
        }
        let ttl = leases::renew(self.lease, self.nodes).await;
        if ttl.is_some_and(|ttl| ttl > 0) {
            self.alive_until = sent + TTL;
        }
        ttl != Some(0)
    }

    /// Uses the lock, which `key` held at `revision`, for a few calls.
    async fn hold(&mut self, key: &str, revision: i64) {
        let (from, overstays) = (Instant::now(), self.nodes.random.chance(OVERSTAY_PERCENT));
        let (mut token, mut has_key) = (None, true);
        for _ in 0..if overstays { u64::MAX } else { 2 + self.nodes.random.below(5) } {
            self.nodes.pause(20).await;
            let exists = match token {
                Some(token) => self.write(key, token).await,
                None => self.read_token(key, revision).await.map(|found| {
                    token = found;
                    found.is_some()
                }),
            };
            has_key = exists != Some(false);
            if !has_key || self.shared.is_stopped.get() {
                break;
            }
        }
        let (now, mut record) = (Instant::now(), self.shared.record.borrow_mut());
        if !has_key && now < self.alive_until {
            record.violations.push(format!("{key} lost its lock after revision {revision}"));
        }
        record.fenced += usize::from(!has_key);
        if from < self.alive_until {
            record.holds.push((from..now.min(self.alive_until), key.to_owned()));
        }
    }

    /// Reads the `create_revision` of `key`, if it exists. Returns `None` without an answer.
    async fn read_token(&mut self, key: &str, revision: i64) -> Option<Option<i64>> {
        let queue = self.nodes.list(&format!("{NAME}/"), 0).await.ok()?;
        let token = queue.iter().find(|item| item.key == key).map(|item| item.create_revision);
        let first = queue.iter().map(|item| item.create_revision).min();
        if token.is_some() && (token != first || token > Some(revision)) {
            let violation =
                format!("{key} got the lock at revision {revision}, but then {queue:?}");
            self.shared.record.borrow_mut().violations.push(violation);
        }
        Some(token)
    }

    /// Writes the resource if `key` still has `token`. Returns whether it has, if a node answers.
    async fn write(&mut self, key: &str, token: i64) -> Option<bool> {
        let compare = vec![equals(key.as_bytes(), TargetUnion::CreateRevision(token))];
        let success = vec![put_op(RESOURCE.to_owned(), token.to_string())];
        let answer = self.nodes.txn(TxnRequest { compare, success, failure: vec![] }).await.ok()?;
        if answer.succeeded {
            self.shared.record.borrow_mut().writes.push((answer.header?.revision, token));
        }
        Some(answer.succeeded)
    }
}

impl Record {
    fn audit(mut self) -> Vec<String> {
        // If any two times overlap, then so do two that start in succession.
        self.holds.sort_by_key(|(time, _)| time.start);
        for [(earlier, one), (later, other)] in self.holds.array_windows() {
            if later.start < earlier.end {
                let early = earlier.end - later.start;
                self.violations.push(format!("{other} got the lock {early:?} before {one} left"));
            }
        }
        self.writes.sort_unstable();
        for [(_, newer), (revision, token)] in self.writes.array_windows() {
            if token < newer {
                let violation = format!("token {token} wrote revision {revision}, after {newer}");
                self.violations.push(violation);
            }
        }
        self.violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_must_not_overlap() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let audit = |ms| {
            let holds = vec![(at(ms)..at(20), "b".to_owned()), (at(0)..at(10), "a".to_owned())];
            Record { holds, ..Record::default() }.audit()
        };
        assert_eq!(audit(9), ["b got the lock 1ms before a left"]);
        assert!(audit(10).is_empty());
    }

    #[test]
    fn earlier_holder_must_not_write_after_a_later_one() {
        let audit = |writes| Record { writes, ..Record::default() }.audit();
        assert_eq!(audit(vec![(9, 2), (8, 5)]), ["token 2 wrote revision 9, after 5"]);
        assert!(audit(vec![(9, 5), (7, 2), (8, 5)]).is_empty());
    }
}
