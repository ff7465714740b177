//! Tests of a single node, for what the golden scripts cannot express.

mod admission;
mod backfill;
mod batches;
mod cluster;
mod cold_work;
mod excerpt;
mod fixture;
mod journal;
mod jump;
mod leases;
mod purge;
mod slow_disks;
mod undo;
mod value_files;
mod values;

use super::*;
use crate::storage::{StorageInput, StorageTask};
use crate::{Availability, JobKind, ReadView, Stop, Viewed};
use raft_kv_consensus::{Entry, HardState, Member, Payload};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{AuthChange, Caller, Command, Condition, Read, WatchRequest, Write};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::ConfChangeError;
use raft_kv_protocol::id::{Incarnation, Index, LeaseId, Revision, Term};
use raft_kv_protocol::request::{Reply, Request, Response};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::fair::Flow;
use std::time::Duration;

/// The only voter, with `commands` in its log. It has applied as many of the first `commit` as it
/// can.
pub(crate) fn restored(commands: Vec<Vec<u8>>, commit: u64) -> Replica {
    let id = NodeId(1);
    let incarnation = Incarnation(1);
    let members = vec![Member { id, address: "a:1".to_owned(), incarnation }];
    let limits = Limits { list_keys_max: 2, ..Limits::default() };
    let config = Config { limits, ..Config::new(id, incarnation, members, 1) };
    let entry = |command: Vec<u8>| Entry {
        term: Term(1),
        time: ClusterTime(0),
        payload: Payload::Command(command.into()),
    };
    let durable = Durable {
        hard_state: HardState { term: Term(1), ..HardState::default() },
        commit: Index(commit),
        entries: commands.into_iter().map(entry).collect(),
        ..Durable::default()
    };
    let mut replica = Replica::restore(config, durable, Instant(0)).unwrap();
    let _ = replica.effects();
    replica
}

pub(crate) fn encode(write: Write) -> Vec<u8> {
    Command::new(None, write).encode().to_vec()
}

fn submit(replica: &mut Replica, request: impl Into<Request>) {
    let flow = Flow::default();
    let caller = Caller::Anonymous;
    let request = request.into().into();
    let mut tickets = (1..).map(Ticket);
    let ticket = tickets.find(|ticket| replica.records.get(*ticket).is_none()).unwrap();
    replica.step(replica.state.now, Input::Client { ticket, flow, caller, request });
}

/// Completes the disk writes until `is_done`, or until there are none. Returns the last response.
fn run(replica: &mut Replica, is_done: impl Fn(&Replica) -> bool) -> Option<Response> {
    let mut response = None;
    while !is_done(replica) {
        let Effects { write, mut reply, .. } = replica.effects();
        response = reply.pop().map(|(_, latest)| latest).or(response);
        let Some(write) = write else { break };
        replica.step(replica.state.now, Input::Persisted(write.seq));
    }
    response
}

/// A leader that has committed nothing of its own term.
pub(crate) fn elected(commands: Vec<Vec<u8>>) -> Replica {
    let mut replica = restored(commands, 0);
    replica.step(replica.deadline(), Input::Wake);
    run(&mut replica, |replica| replica.state.raft.leader().is_some());
    replica
}

pub(crate) fn call(replica: &mut Replica, request: impl Into<Request>) -> Response {
    submit(replica, request);
    run(replica, |_| false).expect("the node responds")
}

pub(crate) fn set(key: &str) -> Write {
    Write::set(key.into(), "value".into(), Condition::Any)
}

#[test]
fn only_an_earlier_leaders_change_of_users_delays_an_administrative_request() {
    let add_role = |role: &str| Write::Auth(AuthChange::AddRole { role: role.into() });
    let refusal = |replica: &mut Replica| match super::admission::authorize(
        &replica.state,
        &Caller::Anonymous,
        &Request::Transfer { to: None },
    ) {
        Err(Error::Refused { reason }) => Some(reason),
        _ => None,
    };
    let mut replica = elected(vec![encode(add_role("a"))]);
    assert_eq!(refusal(&mut replica), Some(ConfChangeError::TermNotCommitted));
    run(&mut replica, |_| false);
    submit(&mut replica, add_role("b"));
    assert!(replica.effects().write.is_some());
    assert_eq!(refusal(&mut replica), None);
}

#[test]
fn write_gets_the_leaders_wall_clock_and_evicts_no_history() {
    let mut replica = elected(Vec::new());
    replica.step(replica.state.now, Input::WallClock(UnixTime(7_890)));
    call(&mut replica, set("a")).unwrap();
    assert_eq!(replica.state.store.time_of(replica.state.store.revision()), UnixTime(7_000));
    assert_eq!(replica.status().store.history_cut_to_seconds, None);
}

/// Seed 10024622 took effects 6 ms after the last step, and a lease then ended 5 ms early.
#[test]
fn renewal_of_all_leases_is_stamped_with_the_time_of_its_proposal() {
    let mut replica = elected(vec![encode(Write::Grant { id: None, ttl: 2 })]);
    let seq = replica.effects().write.expect("the leader appends an entry").seq;
    replica.step(replica.state.now, Input::Persisted(seq));
    let later = replica.state.now + Duration::from_millis(6);
    let _ = replica.effects_within(later, &mut Unlimited);
    let log = replica.state.raft.log();
    let entry = log.entry(log.last_index()).unwrap();
    assert_eq!(
        entry.payload,
        Payload::Command(Command::of(Caller::Node, None, Write::RenewAll).encode())
    );
    assert_eq!(Some(entry.time), replica.state.raft.inspect().cluster_time(later));
}

/// A leader whose disk has not completed a write for most of the request timeout.
fn congested() -> Replica {
    let mut replica = elected(Vec::new());
    run(&mut replica, |_| false);
    submit(&mut replica, set("a"));
    assert!(replica.effects().write.is_some());
    replica
        .step(replica.state.now + replica.state.config.timing.request_timeout * 3 / 4, Input::Wake);
    assert!(replica.state.raft.inspect().is_congested(replica.state.now));
    replica
}

#[test]
fn queued_write_is_refused_although_the_node_wakes_after_its_deadline() {
    let mut replica = congested();
    submit(&mut replica, set("b"));
    assert_eq!(replica.effects().reply, []);
    replica
        .step(replica.state.now + replica.state.config.timing.request_timeout * 3 / 4, Input::Wake);
    let replies = replica.effects().reply;
    assert!(replies.iter().any(|(_, reply)| matches!(reply, Err(Error::Overloaded { .. }))));
}

/// In seed 20027975, six clients retried their deletes as fast as a slow link committed them.
#[test]
fn congested_leader_takes_renewals_but_only_one_delete() {
    let mut replica = congested();
    let mut entries_for_three = |write: Write| {
        let before = replica.state.raft.log().last_index();
        (0..3).for_each(|_| submit(&mut replica, write.clone()));
        replica.propose_batch();
        replica.state.raft.log().last_index().0 - before.0
    };
    assert_eq!(entries_for_three(set("a")), 0);
    assert_eq!(entries_for_three(Write::delete("a".into(), Condition::Any)), 1);
    assert_eq!(entries_for_three(Write::KeepAlive { id: LeaseId(1) }), 3);
}

#[test]
fn pages_of_the_log_follow_each_other() {
    let mut replica = elected(["a", "b", "c", "d"].map(|key| encode(set(key))).into());
    run(&mut replica, |_| false);
    for (after, end) in [(0, 2), (1, 2), (2, 4)] {
        let read = Read::Log { after: Some(Index(after)) };
        let Ok(Reply::Log(page)) = call(&mut replica, read) else { panic!() };
        assert_eq!(page.segment.unwrap().end.index, Index(end));
    }
}

#[test]
fn large_entries_are_applied_over_several_calls() {
    let write = Write::set("a".into(), vec![0; 1 << 20].into(), Condition::Any);
    let replica = restored(vec![encode(write); 12], 12);
    assert_eq!(replica.state.applied.index, Index(8));
}

#[test]
fn purge_leaves_no_deleted_key_in_the_history_or_in_a_page_of_the_log() {
    let delete = Write::delete("secret".into(), Condition::Any);
    let mut replica = elected([set("secret"), delete, Write::Purge].map(encode).into());
    run(&mut replica, |_| false);
    let store = replica.store();
    assert_eq!((store.revision(), store.compact_revision()), (Revision(4), Revision(4)));
    assert_eq!(store.changes_after(Revision(0)).count(), 0);
    for (after, is_served) in [(0, false), (1, false), (2, true)] {
        let read = Read::Log { after: Some(Index(after)) };
        let Ok(Reply::Log(page)) = call(&mut replica, read) else { panic!() };
        assert_eq!(page.segment.is_some(), is_served, "after {after}");
    }
    let excerpt = call(&mut replica, Request::LogExcerpt { first: Index(1) });
    assert!(!format!("{excerpt:?}").contains("secret"), "{excerpt:?}");
}
