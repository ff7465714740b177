//! Leases, locks, elections and watches.

use crate::calls::below;
use crate::cluster::Layout;
use crate::matrix::call::{Call, ELECTION, Step, Tally};
use crate::matrix::data::{self, *};
use crate::matrix::feature::Interface::{Gateway, Grpc, Http, Rust, WebSocket};
use crate::matrix::feature::{Context, Scene, feature};
use crate::matrix::rpc::Rpc;
use raft_kv_etcd_api::etcdserverpb::*;
use raft_kv_etcd_api::v3electionpb::*;
use std::time::Duration;

/// Leases with the IDs from 1 on, each with one key. The first one also has as many further keys as
/// there are leases.
pub(super) fn lease() -> Scene {
    const CALLS: usize = 200;
    fn attached(number: usize, lease: usize) -> PutRequest {
        PutRequest {
            key: key(number),
            value: "1".into(),
            lease: lease as i64,
            ..Default::default()
        }
    }
    fn attach_all(at: &Context, first: usize, lease: usize) -> Vec<Step> {
        let put = |i| request_op::Request::RequestPut(attached(first + i, lease));
        batches((0..at.size).map(|i| RequestOp { request: Some(put(i)) }))
    }
    fn show(id: usize, keys: bool) -> Rpc {
        Rpc::LeaseTimeToLive(LeaseTimeToLiveRequest { id: id as i64, keys })
    }
    fn renew(index: usize) -> Rpc {
        Rpc::LeaseKeepAlive(LeaseKeepAliveRequest { id: index as i64 + 1 })
    }
    fn revoke(id: usize) -> Rpc {
        Rpc::LeaseRevoke(LeaseRevokeRequest { id: id as i64 })
    }
    /// An ID that no other measurement uses.
    fn new_id(at: &Context, index: usize) -> usize {
        (at.serial << 32) + index
    }
    fn sessions(leases: usize) -> usize {
        leases / 20
    }
    let setup = |at: &Context| {
        let keys = each(at.size, |i| Rpc::Put(attached(i, i + 1)));
        [each(at.size, |i| grant(i + 1)), keys, attach_all(at, at.size, 1)].concat()
    };
    let grants = |at: &Context| each(CALLS, |i| grant(new_id(at, i)));
    let renewals = |at: &Context| each(sessions(at.size), renew);
    let features = vec![
        feature("list", |at| {
            vec![Call::Rpc(Rpc::LeaseLeases(LeaseLeasesRequest {})).expecting(at.size); 10]
        }),
        feature("time-to-live", |_| each(CALLS, |i| show(i + 2, false))).width(|_| 16),
        feature("keys-of-one", |at| vec![Call::Rpc(show(1, true)).expecting(at.size + 1); 10]),
        feature("renew-alone", |_| each(20, renew)).warm_up(|_| each(1, renew)),
        // Each session has a connection. The large size has the rate of 1,000 sessions that each
        // renew every three seconds.
        feature("renew-sessions", renewals)
            .warm_up(renewals)
            .links(sessions)
            .width(sessions)
            .spread(Duration::from_millis(450))
            .via(&[Grpc, Gateway, Http, WebSocket, Rust]),
        feature("put", |_| each(CALLS, |i| Rpc::Put(attached(i, i + 1)))).width(|_| 16),
        feature("grant", grants).width(|_| 16),
        feature("revoke", |at| each(CALLS / 2, |i| revoke(new_id(at, i))))
            .prepare(|at| each(CALLS / 2, |i| grant(new_id(at, i))))
            .width(|_| 16),
        feature("revoke-with-keys", |at| vec![revoke(new_id(at, 0)).into()])
            .prepare(|at| {
                [vec![grant(new_id(at, 0))], attach_all(at, 2 * at.size, new_id(at, 0))].concat()
            })
            .verify(|at| vec![count(2 * at.size)]),
        feature("register", |_| {
            vec![ours(Tally::Matches("up"), "raft-cli register service 1 -- echo up", 1); 4]
        }),
    ];
    let sizes = [300, 3_000];
    Scene { name: "lease", layout: Layout::Plain, sizes, unit: "leases", setup, features }
}

/// Locks and elections. Each turn has a lease of its own.
pub(super) fn lock() -> Scene {
    const TURNS: usize = 20;
    /// The lease of the candidate that leads for good.
    const LEADER: usize = 0x1000;
    /// Elects that candidate, unless it leads already. Its value can be counted like a key.
    fn elect(_: &Context) -> Vec<Step> {
        let (name, lease, value) = (ELECTION.into(), LEADER as i64, MARK.into());
        vec![Rpc::Campaign(CampaignRequest { name, lease, value }).into()]
    }
    let locks = |_: &Context| each(TURNS, |i| Call::Lock(i as i64 + 1).expecting(1));
    let campaigns = |_: &Context| each(TURNS, |i| Call::Campaign(i as i64 + 1).expecting(1));
    let observers = |at: &Context| vec![Call::Observe.expecting(1); at.size];
    let features = vec![
        feature("take-and-release", locks).warm_up(locks).width(|clients| clients),
        feature("campaign-and-resign", campaigns).warm_up(campaigns).width(|clients| clients),
        feature("leader", |_| {
            vec![Rpc::Leader(LeaderRequest { name: ELECTION.into() }).into(); 100]
        })
        .prepare(elect)
        .width(|clients| clients),
        feature("observe", observers).prepare(elect).links(|clients| clients),
        feature("proclaim", |at| {
            let (name, key) = (ELECTION.into(), format!("{ELECTION}/{LEADER:x}").into());
            let leader = LeaderKey { name, key, rev: at.revision, lease: LEADER as i64 };
            let proclaim =
                Rpc::Proclaim(ProclaimRequest { leader: Some(leader), value: "2".into() });
            broadcast(proclaim.into(), at.size)
        })
        .prepare(|at| {
            // A new term of office makes the current revision that of the leader's key.
            let end = Rpc::LeaseRevoke(LeaseRevokeRequest { id: LEADER as i64 });
            [vec![end.into(), grant(LEADER)], elect(at)].concat()
        })
        .warm_up(observers)
        .links(|clients| clients),
    ];
    Scene {
        name: "lock",
        layout: Layout::Plain,
        sizes: [1, TURNS],
        unit: "clients",
        setup: |_| [each(TURNS, |i| grant(i + 1)), vec![grant(LEADER)]].concat(),
        features,
    }
}

/// Watches on a store with as many keys and revisions.
pub(super) fn watch() -> Scene {
    fn on_keys(at: &Context) -> Vec<Step> {
        vec![Call::Watch((0..at.size).map(|i| data::watch(one(i), 0)).collect()).expecting(0)]
    }
    fn on_prefixes(at: &Context) -> Vec<Step> {
        let watches = (0..at.size).map(|i| data::watch(below(&format!("other/{i}/")), 0));
        vec![Call::Watch(watches.collect()).expecting(0)]
    }
    /// Resumes 40 watches from before all changes. Each has `keys` events.
    fn resume(at: &Context, range: fn(usize) -> RangeRequest, keys: usize) -> Vec<Step> {
        let watches = (0..40).map(|i| data::watch(range(i * at.size / 40), 1));
        vec![Call::Watch(watches.collect()).expecting(40 * keys); 4]
    }
    fn clients(watches: usize) -> usize {
        watches / 25
    }
    let one_each = |at: &Context| {
        vec![Call::Watch(vec![data::watch(one(0), 0)]).expecting(0); clients(at.size)]
    };
    let puts = |at: &Context| each(at.size, |i| put(key(i), value(i, VALUE_BYTES)));
    // The Rust client does not tell when a watch exists, so no row times its creation alone.
    let features = vec![
        feature("replay", |at| vec![replay(at.size); 2]).links(|_| 2).width(|_| 2),
        feature("resume-keys", |at| resume(at, one, 1)).links(|_| 4).width(|_| 4),
        feature("resume-prefixes", |at| resume(at, |i| below(&folder(i)), 10))
            .links(|_| 4)
            .width(|_| 4),
        feature("create-keys", on_keys).via(&[Grpc, WebSocket]),
        feature("create-prefixes", on_prefixes).via(&[Grpc, WebSocket]),
        feature("create-streams", one_each).links(clients).via(&[Grpc, Gateway, Http, WebSocket]),
        feature("cancel", |at| vec![Call::Cancel.expecting(at.size)]).warm_up(on_keys),
        feature("fan-out", |at| broadcast(put(key(0), value(0, VALUE_BYTES)), clients(at.size)))
            .warm_up(one_each)
            .links(clients),
        feature("puts-beside", |_| each(300, |i| put(key(i), value(i, VALUE_BYTES))))
            .warm_up(on_prefixes)
            .width(|_| 16)
            .via(&[Grpc, WebSocket, Rust]),
    ];
    let sizes = [400, 4_000];
    Scene { name: "watch", layout: Layout::Single, sizes, unit: "watches", setup: puts, features }
}

/// Ten writes, each of which causes an event on each of the `links`.
fn broadcast(write: Step, links: usize) -> Vec<Step> {
    vec![[vec![write], vec![Call::Receive.expecting(1); links]].concat(); 10].concat()
}
