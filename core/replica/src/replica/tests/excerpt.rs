//! An excerpt of the log shows a key only to a caller who may read it.

use super::admission::log_with;
use super::*;
use raft_kv_protocol::api::{Access, AuthChange, ROOT, RangeResult, Read};
use raft_kv_protocol::error::AuthError;
use raft_kv_protocol::request::EntryContent::{self, Delete, Hidden, Other, Put};
use raft_kv_protocol::request::{Consistency, LogExcerpt};

/// The index of the first entry after [`log_with`].
const FIRST: u64 = 8;

fn user(name: &str) -> Caller {
    Caller::User { name: name.into(), password_revision: None }
}

/// A node that has just restarted, and has no leader. Its log gives ann `access` to the prefix `a`,
/// and then has `writes`.
fn node(access: Access, writes: Vec<Write>, commit: u64) -> Replica {
    let as_node = |write| Command::of(Caller::Node, None, write).encode().to_vec();
    let log = log_with(access).into_iter().chain(writes.into_iter().map(as_node));
    restored(log.collect(), commit)
}

/// Whether the key `a` exists, according to a local read by ann.
fn read_locally(replica: &mut Replica) -> Result<bool, Error> {
    let request = Request::Read { read: Read::get("a".into()), consistency: Consistency::Local };
    let (ticket, flow, caller) = (Ticket(1), Flow::default(), user("ann"));
    replica
        .step(replica.state.now, Input::Client { ticket, flow, caller, request: request.into() });
    let (_, response) = replica.effects().reply.pop().expect("the node responds at once");
    Ok(!RangeResult::try_from(response?)?.items.is_empty())
}

#[test]
fn node_without_a_leader_shows_keys_for_good() {
    let mut replica = node(Access::Read, vec![set("a")], FIRST);
    for pause in [Duration::ZERO, Duration::from_hours(24)] {
        replica.step(replica.state.now + pause, Input::Wake);
        assert_eq!(read_locally(&mut replica), Ok(true));
        assert_eq!(contents(&mut replica, user("ann"), FIRST), Ok(vec![Put("a".into())]));
    }
}

#[test]
fn restarted_node_shows_no_key_that_was_written_after_the_loss_of_a_permission() {
    let mut writes = vec![Write::set("b".into(), vec![0; 1 << 20].into(), Condition::Any); 12];
    writes.extend([Write::Auth(AuthChange::DeleteUser { user: "ann".into() }), set("a")]);
    let last = FIRST + 13;
    for commit in last - 2..=last {
        let mut replica = node(Access::Read, writes.clone(), commit);
        assert_eq!(read_locally(&mut replica), Err(Error::Incomplete), "during the replay");
        while !replica.has_complete_state() {
            let _ = replica.effects();
        }
        let expected = (commit == last - 2).then_some(false);
        assert_eq!(read_locally(&mut replica).ok(), expected, "{commit}");
    }
}

fn contents(replica: &mut Replica, caller: Caller, first: u64) -> Result<Vec<EntryContent>, Error> {
    let flow = Flow::default();
    let request = Request::LogExcerpt { first: Index(first) };
    replica.step(
        replica.state.now,
        Input::Client { ticket: Ticket(1), flow, caller, request: request.into() },
    );
    let (_, response) = replica.effects().reply.pop().expect("the node responds at once");
    let Reply::LogExcerpt(excerpt) = response? else { panic!("another reply") };
    Ok(excerpt.entries.into_iter().map(|entry| entry.content).collect())
}

#[test]
fn each_caller_sees_the_keys_that_it_may_read_even_if_uncommitted() {
    let delete = Write::delete("a".into(), Condition::Any);
    let writes = vec![set("a"), set("b"), delete, Write::Tick];
    let mut replica = node(Access::Read, writes.clone(), FIRST - 1);
    let mut expected = vec![Put("a".into()), Put("b".into()), Delete("a".into())];
    expected.push(Other("tick".to_owned()));
    assert_eq!(contents(&mut replica, user(ROOT), FIRST), Ok(expected.clone()));
    expected[1] = Hidden;
    assert_eq!(contents(&mut replica, user("ann"), FIRST), Ok(expected));

    let mut replica = node(Access::Write, writes, FIRST);
    assert_eq!(contents(&mut replica, user("ann"), FIRST).unwrap()[..3], [Hidden, Hidden, Hidden]);
}

#[test]
fn caller_who_is_not_logged_in_is_refused() {
    let mut replica = elected(log_with(Access::Read));
    run(&mut replica, |_| false);
    let refusal = Err(AuthError::LoginRequired.into());
    assert_eq!(contents(&mut replica, Caller::Anonymous, 1), refusal);
}

#[test]
fn key_after_an_unapplied_change_of_permissions_is_hidden() {
    let mut replica = node(Access::Read, vec![set("b")], 1);
    assert!(!replica.state.store.auth().is_enabled() && replica.has_complete_state());
    assert_eq!(contents(&mut replica, Caller::Anonymous, FIRST), Ok(vec![Hidden]));
}

#[test]
fn node_that_replays_its_log_shows_no_keys() {
    let write = Write::set("a".into(), vec![0; 1 << 20].into(), Condition::Any);
    let mut replica = restored(vec![encode(write); 12], 12);
    assert!(!replica.has_complete_state());
    assert_eq!(contents(&mut replica, Caller::Anonymous, 1), Ok(vec![Hidden; 12]));
    assert_eq!(contents(&mut replica, Caller::Anonymous, 1), Ok(vec![Put("a".into()); 12]));
}

#[test]
fn excerpt_is_bounded_whatever_the_keys_and_the_index() {
    let end = "z".repeat(LogExcerpt::KEY_BYTES_MAX);
    let mut replica = node(Access::Read, vec![set(&format!("a{end}")); 40], FIRST);
    let expected = vec![Put(end.into()); LogExcerpt::ENTRIES_MAX as usize];
    assert_eq!(contents(&mut replica, user("ann"), FIRST), Ok(expected));
    assert_eq!(contents(&mut replica, user("ann"), u64::MAX - 1), Ok(Vec::new()));
    assert_eq!(contents(&mut replica, user("ann"), 0).unwrap().len(), 15);
}
