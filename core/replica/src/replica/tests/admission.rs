//! A request that cannot write stays out of the log.

use super::cluster::{Cluster, SECOND};
use super::*;
use raft_kv_protocol::api::{
    ACCESS_VERSION, Access, KeyRange, Op, Permission, Put, ROOT, Range, Secret, Session, Txn,
    TxnResult,
};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{ClientId, Revision, Sequence};

fn grant(access: Access) -> AuthChange {
    let permission = Permission { access, keys: KeyRange::Prefix("a".into()) };
    AuthChange::GrantPermission { role: "app".into(), permission }
}

/// A log that gives ann `access` to the prefix `a`.
pub(super) fn log_with(access: Access) -> Vec<Vec<u8>> {
    let changes = [
        AuthChange::AddUser { user: ROOT.into(), password_hash: None },
        AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() },
        AuthChange::AddUser { user: "ann".into(), password_hash: None },
        AuthChange::AddRole { role: "app".into() },
        AuthChange::GrantRole { user: "ann".into(), role: "app".into() },
        AuthChange::Enable { token_key: Secret::new("key") },
        grant(access),
    ];
    changes
        .map(|change| Command::of(Caller::Node, None, Write::Auth(change)).encode().to_vec())
        .into()
}

fn leader_with(access: Access) -> Replica {
    let mut replica = elected(log_with(access));
    run(&mut replica, |_| false);
    replica
}

/// Returns the response, and the number of entries that were appended meanwhile.
fn call_as(replica: &mut Replica, user: &str, request: impl Into<Request>) -> (Response, u64) {
    let caller = Caller::User { name: user.into(), password_revision: None };
    let flow = Flow::default();
    let request = request.into();
    let before = replica.state.raft.log().last_index();
    replica.step(
        replica.state.now,
        Input::Client { ticket: Ticket(1), flow, caller, request: request.into() },
    );
    let response = run(replica, |_| false).or_else(|| {
        assert!(replica.deadline() <= replica.state.now);
        run(replica, |_| false)
    });
    (response.expect("the node responds"), replica.state.raft.log().last_index().0 - before.0)
}

#[test]
fn transaction_without_writes_is_a_read() {
    let get = Op::Range(Range::new(KeyRange::Key("a".into())));
    let write = Write::Txn(Op::Txn(get.into()).into());
    let result = call_as(&mut leader_with(Access::Read), "ann", write);
    assert!(matches!(result, (Ok(Reply::Txn(TxnResult { receipt: None, .. })), 0)), "{result:?}");
}

#[test]
fn write_without_permission_gets_no_entry() {
    let mut replica = leader_with(Access::Read);
    let id = LeaseId(1);
    let put = Op::Put(Put { lease: Some(id), ..Put::new("a".into(), "v".into()) });
    call_as(&mut replica, ROOT, Write::Grant { id: Some(id), ttl: 60 }).0.unwrap();
    call_as(&mut replica, ROOT, Txn::from(put.clone())).0.unwrap();
    for write in [
        set("a"),
        Write::Txn(Txn { failure: vec![put], ..Txn::default() }),
        Write::KeepAlive { id },
        Write::Revoke { id },
        Write::Compact { revision: Revision(1) },
        Write::Auth(grant(Access::Write)),
    ] {
        assert_eq!(
            call_as(&mut replica, "ann", write),
            (Err(AuthError::PermissionDenied.into()), 0)
        );
    }
}

#[test]
fn permission_that_the_node_has_yet_to_apply_is_honoured() {
    let log = log_with(Access::Write);
    let before_grant = log.len() as u64 - 1;
    let mut replica = restored(log, before_grant);
    replica.step(replica.deadline(), Input::Wake);
    run(&mut replica, |replica| replica.state.raft.leader().is_some());
    assert_eq!(replica.state.applied.index, Index(before_grant));
    call_as(&mut replica, "ann", set("a")).0.unwrap();
}

#[test]
fn retry_after_the_loss_of_the_permission_is_answered_by_its_session() {
    for previous in [false, true] {
        let mut replica = leader_with(Access::ReadWrite);
        let request = Request::Write {
            session: Some(Session { client: ClientId(1), opened: Index(0), sequence: Sequence(1) }),
            write: Write::Txn(Op::Put(Put { previous, ..Put::new("a".into(), "v".into()) }).into()),
            count_replicas: false,
        };
        let first = call_as(&mut replica, "ann", request.clone()).0.unwrap();
        call_as(&mut replica, ROOT, Write::Auth(grant(Access::Read))).0.unwrap();
        let expected = if previous { Err(Error::OutcomeUnknown) } else { Ok(first) };
        assert_eq!(call_as(&mut replica, "ann", request), (expected, 0));
    }
}

/// Tells all nodes that each of them supports this cluster `version`.
fn support(cluster: &mut Cluster, version: u32) {
    for (node, id) in (0..3).flat_map(|node| (1..=3).map(move |id| (node, NodeId(id)))) {
        cluster.inputs.push((node, Input::SupportedVersion(id, version)));
    }
    cluster.run(SECOND);
}

/// Seed 145110096: a leader that had yet to apply the upgrade dropped the time of a certificate.
#[test]
fn leader_logs_a_forwarded_caller_as_it_is() {
    let mut cluster = Cluster::new(3);
    support(&mut cluster, ACCESS_VERSION - 1);
    let caller = Caller::Certificate { name: "ann".into(), issued_at: UnixTime(1) };
    let body = PeerBody::Forward {
        ticket: Ticket(1),
        term: cluster.nodes[0].0.raft().term(),
        caller: caller.clone(),
        request: Box::new(Write::set("c".into(), "v".into(), Condition::Any).into()),
        flow: Flow::default(),
    };
    let envelope = Envelope { from: NodeId(2), incarnation: Incarnation(2), to: NodeId(1), body };
    let leader = &mut cluster.nodes[0].0;
    leader.step(cluster.now, Input::Peer(envelope));
    let _ = leader.effects();
    let log = leader.raft().log();
    let Payload::Command(bytes) = &log.entry(log.last_index()).unwrap().payload else { panic!() };
    assert_eq!(Command::decode(bytes).unwrap().caller, caller);
}

/// Seed 145100141: a node that had missed the upgrade told its client to finalize that.
#[test]
fn write_is_refused_for_the_cluster_version_only_if_that_is_current() {
    let mut cluster = Cluster::new(3);
    let purge = || Write::PurgeKeys(KeyRange::Key("a".into()));
    support(&mut cluster, ACCESS_VERSION - 1);
    assert!(matches!(cluster.call(2, purge()), Err(Error::Invalid { .. })));

    support(&mut cluster, ACCESS_VERSION);
    cluster.down = Some(2);
    cluster.call(0, Request::Finalize { version: ACCESS_VERSION }).unwrap();
    cluster.inputs.clear();
    cluster.down = None;
    assert!(cluster.nodes[2].0.cluster_version() < ACCESS_VERSION);
    let ticket = cluster.submit(2, purge());
    cluster.run(SECOND);
    assert!(matches!(cluster.reply(ticket), Some(Ok(_))), "{:?}", cluster.reply(ticket));
}
