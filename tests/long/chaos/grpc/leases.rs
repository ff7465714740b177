//! Clients that attach a key to a lease, renew it for a while, abandon it, and wait for it to go.
//!
//! A lease lasts at least its TTL from when an acknowledged grant or renewal was sent. An answer
//! shows only that the key was gone by the time it arrived, so slow answers cannot fail the audit.

use super::nodes::{Nodes, text};
use super::users::Users;
use futures_util::stream;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseLeasesRequest, PutRequest,
};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

pub(super) const PREFIX: &str = "leased/";
const HOLDERS: u64 = 4;

/// A handle to the running clients.
pub(super) struct Leases {
    nodes: Nodes,
    is_stopped: Rc<Cell<bool>>,
    holders: JoinSet<Vec<Lease>>,
}

/// What the clients saw.
pub(super) struct Record {
    pub(super) leases: Vec<Lease>,
    /// The leases and keys that existed long after the last renewal, or why they were not read.
    left: Result<Vec<String>, String>,
}

/// What a client saw of one lease.
pub(super) struct Lease {
    key: String,
    ttl: Duration,
    /// When the grant and each acknowledged renewal were sent.
    pub(super) renewals: Vec<Instant>,
    /// When the first answer arrived that showed the lease or its key to be gone.
    pub(super) seen_gone: Option<Instant>,
}

impl Leases {
    pub(super) fn start(users: &mut Users) -> Self {
        let (is_stopped, mut holders) = (Rc::new(Cell::new(false)), JoinSet::new());
        for id in 0..HOLDERS {
            holders.spawn_local(hold_leases(id, users.client(), is_stopped.clone()));
        }
        Self { nodes: users.client(), is_stopped, holders }
    }

    /// Abandons all leases, and waits up to `wait_max` for them and their keys to go.
    pub(super) async fn finish(mut self, wait_max: Duration) -> Record {
        self.is_stopped.set(true);
        let leases = self.holders.join_all().await.into_iter().flatten().collect();
        let deadline = Instant::now() + wait_max;
        let mut left = Err("no node answered".to_owned());
        while Instant::now() < deadline && !left.as_ref().is_ok_and(Vec::is_empty) {
            self.nodes.pause(200).await;
            left = list_remains(&mut self.nodes).await.map_or(left, Ok);
        }
        Record { leases, left }
    }
}

/// Lists the leases, and then the leased keys. A lease without keys could still get one from a call
/// that its client has given up.
async fn list_remains(nodes: &mut Nodes) -> Result<Vec<String>, Status> {
    let list = async |link| LeaseClient::new(link).lease_leases(LeaseLeasesRequest {}).await;
    let leases = nodes.call(list).await?.leases.into_iter().map(|it| format!("lease {:x}", it.id));
    Ok(leases.chain(nodes.list(PREFIX, 0).await?.iter().map(|item| text(&item.key))).collect())
}

async fn hold_leases(holder: u64, mut nodes: Nodes, is_stopped: Rc<Cell<bool>>) -> Vec<Lease> {
    let mut leases = Vec::new();
    while !is_stopped.get() {
        nodes.pause(100).await;
        let (ttl, sent) = (nodes.random.pick(&[2, 3, 5]), Instant::now());
        let Some(granted) = grant(ttl, &mut nodes).await else { continue };
        let mut lease = Lease {
            key: format!("{PREFIX}{holder}.{}/", leases.len()),
            ttl: Duration::from_secs(granted.ttl.unsigned_abs()),
            renewals: vec![sent],
            seen_gone: None,
        };
        lease.hold(granted.id, &mut nodes, &is_stopped).await;
        leases.push(lease);
    }
    leases
}

impl Lease {
    /// Writes the key, renews the lease a random number of times, and reads the key until it goes.
    async fn hold(&mut self, id: i64, nodes: &mut Nodes, is_stopped: &Cell<bool>) {
        let (mut has_key, mut renewals_left) = (false, nodes.random.below(12));
        while !is_stopped.get() && self.seen_gone.is_none() {
            let is_gone = if !has_key {
                let key = self.key.clone().into();
                let put = PutRequest { key, lease: id, ..Default::default() };
                let answer = nodes.call(async |link| KvClient::new(link).put(put).await).await;
                has_key = answer.is_ok();
                answer.is_err_and(|status| status.code() == Code::NotFound)
            } else if renewals_left > 0 && nodes.random.chance(25) {
                let sent = Instant::now();
                let ttl = renew(id, nodes).await;
                if ttl.is_some_and(|ttl| ttl > 0) {
                    self.renewals.push(sent);
                    renewals_left -= 1;
                }
                ttl == Some(0)
            } else {
                nodes.list(&self.key, 0).await.is_ok_and(|items| items.is_empty())
            };
            self.seen_gone = is_gone.then(Instant::now);
            nodes.pause(150).await;
        }
    }
}

/// Grants a lease of `ttl` seconds, unless the call fails.
pub(super) async fn grant(ttl: u64, nodes: &mut Nodes) -> Option<LeaseGrantResponse> {
    let request = LeaseGrantRequest { id: 0, ttl: ttl.cast_signed() };
    nodes.call(async |link| LeaseClient::new(link).lease_grant(request).await).await.ok()
}

/// Returns the TTL that a renewal was answered with, which is 0 if the lease is gone.
pub(super) async fn renew(id: i64, nodes: &mut Nodes) -> Option<i64> {
    let renewal = async |link| {
        let requests = stream::iter([LeaseKeepAliveRequest { id }]);
        let mut responses = LeaseClient::new(link).lease_keep_alive(requests).await?.into_inner();
        responses.message().await.map(Response::new)
    };
    Some(nodes.call(renewal).await.ok()??.ttl)
}

impl Record {
    /// Describes each lease that ended early or did not end.
    pub(super) fn audit(&self) -> Vec<String> {
        let early = |lease: &Lease| {
            let (promised, gone) = (*lease.renewals.last()? + lease.ttl, lease.seen_gone?);
            (gone < promised)
                .then(|| format!("the lease of {} ended {:?} early", lease.key, promised - gone))
        };
        let mut violations: Vec<String> = self.leases.iter().filter_map(early).collect();
        match &self.left {
            Ok(keys) => violations.extend(
                keys.iter().map(|key| format!("{key} remains long after its last renewal")),
            ),
            Err(reason) => violations.push(format!("cannot list the leased keys: {reason}")),
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Audits a lease of 2 s that was granted at 0 s and renewed at 1 s.
    fn audit(gone_ms: Option<u64>, left: &[&str]) -> Vec<String> {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let lease = Lease {
            key: "a".to_owned(),
            ttl: Duration::from_secs(2),
            renewals: vec![at(0), at(1_000)],
            seen_gone: gone_ms.map(at),
        };
        let left = Ok(left.iter().map(ToString::to_string).collect());
        Record { leases: vec![lease], left }.audit()
    }

    #[test]
    fn lease_must_last_its_ttl_from_the_last_renewal() {
        assert_eq!(audit(Some(2_999), &[]), ["the lease of a ended 1ms early"]);
        assert!(audit(Some(3_000), &[]).is_empty());
    }

    #[test]
    fn abandoned_key_must_go() {
        assert_eq!(audit(None, &["a"]), ["a remains long after its last renewal"]);
        assert!(audit(None, &[]).is_empty());
    }
}
