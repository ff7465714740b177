//! Tests of the checks of the client history, with responses that no node has sent.

use crate::phases::final_checks::{check_history, check_history_so_far};
use crate::{Command, Options, Packet, Property, Sim};
use raft_kv_protocol::api::{Item, OpResult, RangeResult, Receipt, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Revision, Ticket};
use raft_kv_protocol::request::{Reply, Response};

/// Returns a cluster in which the scripted client has sent the request for `command`, and its
/// ticket.
fn with_request_in_flight(command: Command) -> (Sim, Ticket) {
    let mut sim = Sim::new(Options::playground(1, 1));
    sim.command(command);
    loop {
        let request = sim.flights().find_map(|flight| match flight.packet {
            Packet::Request { ticket, .. } => Some(ticket),
            Packet::Peer(_) | Packet::Response { .. } => None,
        });
        match request {
            Some(ticket) => return (sim, ticket),
            None => assert!(sim.step()),
        }
    }
}

fn write() -> Command {
    Command::Write { key: "k".into(), value: "v".into() }
}

#[test]
fn read_of_an_unwritten_value_violates_linearizability() {
    let item = |value: &'static str| Item {
        key: "k".into(),
        value: Some(value.into()),
        create_revision: Revision(2),
        mod_revision: Revision(2),
        version: 1,
        lease: None,
    };
    let check = |response: Response| {
        let (mut sim, ticket) = with_request_in_flight(Command::Read { key: "k".into() });
        _ = sim.clients.receive(&mut sim.cluster, ticket, response);
        check_history(&mut sim.cluster, &sim.clients.workload).map_err(|broken| broken.property)
    };
    let found = |items: Vec<Item>| {
        let count = items.len() as u64;
        Ok(Reply::Range(RangeResult { revision: Revision(2), items, count, more: false }))
    };
    assert_eq!(check(found(Vec::new())), Ok(()));
    // The key was never written.
    assert_eq!(check(found(vec![item("v")])), Err(Property::Linearizability));
}

#[test]
fn sequence_passed_for_the_latest_write_is_reported() {
    let outcome = |response: Response| {
        let (mut sim, ticket) = with_request_in_flight(write());
        sim.clients.receive(&mut sim.cluster, ticket, response)
    };
    assert!(outcome(Err(Error::SequencePassed)).is_err());
    assert!(outcome(Err(Error::OutcomeUnknown)).is_ok());
}

#[test]
fn playground_checks_its_history_after_every_response() {
    let check = |existed: bool| {
        let (mut sim, ticket) = with_request_in_flight(write());
        let reply = Reply::Txn(TxnResult {
            revision: Revision(2),
            succeeded: true,
            results: vec![OpResult::Put { revision: Revision(2), previous: None }],
            receipt: Some(Receipt {
                index: Index(2),
                replicas: None,
                replaced: existed.into(),
                conflict: None,
            }),
        });
        _ = sim.clients.receive(&mut sim.cluster, ticket, Ok(reply));
        check_history_so_far(sim.options(), &sim.clients.workload)
    };
    assert!(check(false).is_ok());
    let broken = check(true).expect_err("the key did not exist before");
    assert_eq!(broken.property, Property::Linearizability);
}
