//! The one-shot clients of [`Command::SendOnce`](crate::Command::SendOnce).
//!
//! The scripted client reaches every node, runs one operation at a time and retries it until it
//! succeeds, so it cannot show what a partition does to a write. A one-shot client is cut off along
//! with the node beside it, runs at the same time as the others, and sends its request only once.

use crate::checker::{CheckFailure, Property};
use crate::client::{Api, Context, Requester};
use crate::cluster::Cluster;
use crate::linearizability::{Call, Outcome};
use crate::random::mix;
use crate::workload::attempt::Attempt;
use crate::workload::scripted_request::{AppendedEntry, Fate, ScriptedRequest};
use crate::workload::{Completed, InFlight, PendingOperation, SCRIPT_MAX, Workload};
use raft_kv_consensus::{Payload, Raft};
use raft_kv_protocol::api::{Command, Session};
use raft_kv_protocol::client;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, EntryId, Index, NodeId, Sequence};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Replica;
use std::collections::BTreeMap;

/// A client's number is this plus the position of its request among the scripted ones.
pub(super) const FIRST_NUMBER: u64 = 20_000;

/// The clients whose request has not ended, or whose entry has no fate yet, by number.
#[derive(Clone, Debug, Default)]
pub(crate) struct OneShots(BTreeMap<u64, OneShot>);

#[derive(Clone, Debug)]
struct OneShot {
    /// The request's position among the scripted ones.
    request: usize,
    requester: Requester,
    /// The leader that the client has found, and the session under which it writes there.
    target: Option<(NodeId, Session)>,
    in_flight: Option<InFlight>,
}

impl OneShots {
    /// Adds a client for a request, unless too many are waiting already.
    pub(crate) fn add(&mut self, workload: &mut Workload, request: ScriptedRequest) {
        let waiting = self.0.values().filter(|it| workload.requests[it.request].ended_at.is_none());
        if waiting.count() < SCRIPT_MAX
            && let Some(request) = workload.accept(request)
        {
            let requester = Requester::new(Api::Plain, workload.timeout());
            let client = OneShot { request, requester, target: None, in_flight: None };
            self.0.insert(FIRST_NUMBER + request as u64, client);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks at the cluster after an event. Returns the clients that have just found a leader.
    pub(super) fn follow(&mut self, cluster: &Cluster, workload: &mut Workload) -> Vec<u64> {
        let mut ready = Vec::new();
        self.0.retain(|number, client| {
            let request = workload.requests.get_mut(client.request).expect("it was accepted");
            match client.target {
                Some((node, session)) => follow_entry(cluster, request, node, session),
                None => {
                    let leader = request.place.and_then(|place| leader_beside(cluster, place));
                    client.target = leader.map(|raft| (raft.id(), session(*number, raft)));
                    ready.extend(leader.map(|_| *number));
                }
            }
            request.ended_at.is_none() || request.entry.is_some_and(|it| it.fate.is_none())
        });
        ready
    }

    /// Polls the client of `cx`. Fails on a reply that does not fit the request.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        workload: &mut Workload,
    ) -> Result<Option<Completed>, CheckFailure> {
        let Some(client) = self.0.get_mut(&cx.client) else { return Ok(None) };
        if let Some((node, session)) = client.target
            && workload.requests[client.request].operation.is_none()
        {
            let ScriptedRequest { key, call, .. } = workload.requests[client.request].clone();
            let request = call.to_request(&key, Some(session), false);
            client.requester.preferred = Some(node);
            client.requester.start(cx, client::Call::new(request.clone(), Instant::MAX));
            client.in_flight = Some(workload.invoke(cx, key, call, request, Some(client.request)));
        }
        let Some(response) = client.requester.poll(cx) else { return Ok(None) };
        let (returned, result) = match &response {
            Ok(reply) => {
                let unexpected = || CheckFailure {
                    property: Property::ExactlyOnce,
                    facts: format!("a one-shot client got an unexpected result: {reply:?}"),
                };
                (Some(cx.now), Some(Outcome::of(reply).ok_or_else(unexpected)?))
            }
            Err(Error::OutcomeUnknown) => (None, None),
            Err(_) => (Some(cx.now), None),
        };
        let in_flight = client.in_flight.take().expect("an operation is in flight");
        workload.record_result(in_flight.operation, returned, result);
        workload.end_request(client.request, cx.now, &response);
        Ok(Some(Completed { operation: in_flight.operation, newest: in_flight.newest, response }))
    }

    /// The operations in flight, given each client's latest attempt.
    pub(crate) fn pending_operations(
        &self,
        attempts: &BTreeMap<u64, Attempt>,
    ) -> impl Iterator<Item = PendingOperation> {
        self.0.iter().filter_map(|(number, client)| {
            let attempt = attempts.get(number).copied();
            PendingOperation::of(&client.requester, client.in_flight.as_ref()?, attempt)
        })
    }
}

/// The leader with the highest term among the nodes that are connected to `place`.
fn leader_beside(cluster: &Cluster, place: NodeId) -> Option<&Raft> {
    let is_connected = |id| !cluster.is_cut(place, id) && !cluster.is_cut(id, place);
    let leaders = cluster.nodes.iter().filter(|node| node.is_leader() && is_connected(node.id));
    leaders.filter_map(|node| Some(node.replica()?.raft())).max_by_key(|raft| raft.term())
}

/// No write is repeated, so the session serves only to recognize the write in a log.
fn session(client: u64, leader: &Raft) -> Session {
    Session { client: ClientId(mix(client)), opened: leader.commit_index(), sequence: Sequence(1) }
}

/// Notes when `node` has appended the write of `session`, and when it learns the entry's fate.
fn follow_entry(cluster: &Cluster, request: &mut ScriptedRequest, node: NodeId, session: Session) {
    let replica = cluster.nodes[cluster.index_of(node)].replica();
    let Some(raft) = replica.filter(|_| request.call != Call::Get).map(Replica::raft) else {
        return;
    };
    let written_at = |index| {
        let entry = raft.log().entry(index)?;
        let Payload::Command(bytes) = &entry.payload else { return None };
        let id = EntryId { term: entry.term, index };
        let is_own = Command::decode_all(bytes)?.iter().any(|it| it.session == Some(session));
        is_own.then_some(AppendedEntry { node, id, fate: None })
    };
    let mut indexes = (session.opened.0 + 1..=raft.log().last_index().0).map(Index);
    request.entry = request.entry.or_else(|| indexes.find_map(written_at));
    if let Some(AppendedEntry { id, fate: fate @ None, .. }) = &mut request.entry
        && raft.commit_index() >= id.index
        && let Some(term) = cluster.checker.committed_term(id.index)
    {
        *fate = Some((if term == id.term { Fate::Committed } else { Fate::Replaced }, cluster.now));
    }
}
