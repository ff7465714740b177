//! Coverage points for client requests and responses.

use crate::coverage::{Coverage, node_index};
use crate::sometimes::Point;
use raft_kv_consensus::{Raft, RoleName};
use raft_kv_protocol::api::{ReplicaCount, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Consistency, Reply, Request, Response};
use raft_kv_replica::Effects;
use std::collections::BTreeMap;

/// The reads and writes that nodes have received and not yet responded to.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingRequests(BTreeMap<Ticket, PendingRequest>);

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    node: NodeId,
    is_read: bool,
    /// Whether the node was leader when the request arrived.
    led: bool,
    /// Whether it was a leader that had not yet committed an entry of its term.
    was_new: bool,
    /// Whether the node has been paused since.
    paused: bool,
    /// The number of AppendEntries messages that the node had sent by then.
    appends: u64,
}

impl PendingRequests {
    pub(super) fn crashed(&mut self, node: NodeId) {
        self.0.retain(|_, pending| pending.node != node);
    }

    pub(super) fn paused(&mut self, node: NodeId) {
        let pending = self.0.values_mut().filter(|pending| pending.node == node);
        pending.for_each(|pending| pending.paused = true);
    }
}

impl Coverage {
    /// Observes a client request arriving at a node.
    pub(super) fn on_request(
        &mut self,
        node: NodeId,
        raft: &Raft,
        ticket: Ticket,
        request: &Request,
    ) {
        let is_read = match request {
            Request::Read { consistency: Consistency::Linearizable, .. } => true,
            Request::Write { .. } => false,
            _ => return,
        };
        let led = raft.leader() == Some(node);
        let was_new = led && raft.log().term_at(raft.commit_index()) != Some(raft.term());
        let appends = self.nodes[node_index(node)].appends;
        let pending = PendingRequest { node, is_read, led, was_new, paused: false, appends };
        self.requests.0.insert(ticket, pending);
    }

    /// Observes a forwarded request arriving at the leader.
    pub(super) fn on_forward(&mut self, request: &Request) {
        self.sometimes.hit_if(matches!(request, Request::Write { .. }), Point::WriteForwarded);
    }

    /// Observes the responses that a node sends.
    pub(super) fn on_responses(&mut self, raft: &Raft, effects: &Effects) {
        let s = &mut self.sometimes;
        let leads = raft.role_name() == RoleName::Leader;
        let mut reads = 0;
        for (ticket, response) in &effects.reply {
            match response {
                Ok(Reply::Txn(TxnResult { succeeded, receipt: Some(receipt), .. })) => {
                    s.hit_if(!succeeded, Point::ConditionFailed);
                    if let Some(ReplicaCount { durable, voters }) = receipt.replicas {
                        s.hit_if(durable == voters, Point::ReplicatedOnAll);
                        s.hit_if(durable < voters, Point::ReplicatedOnSome);
                    }
                }
                Err(Error::Overloaded { .. }) => {
                    s.hit(Point::Overloaded);
                    s.hit_if(
                        raft.inspect().transfer_target().is_some(),
                        Point::WriteDuringTransfer,
                    );
                }
                Err(Error::NotLeader { hint: None }) => s.hit(Point::NoLeaderKnown),
                Err(Error::DiskFull) => s.hit(Point::WriteRejectedDiskFull),
                _ => {}
            }
            let Some(pending) = self.requests.0.remove(ticket) else { continue };
            let PendingRequest { is_read, led, was_new, paused, appends, .. } = pending;
            let served = is_served(response);
            if is_read && led {
                reads += usize::from(served && leads);
                s.hit_if(served, Point::ReadByLeader);
                s.hit_if(served && was_new, Point::ReadBeforeFirstCommit);
                s.hit_if(served && paused, Point::ReadConfirmedAfterPause);
                let skipped_heartbeat = self.nodes[node_index(raft.id())].appends == appends;
                let is_alone = raft.configuration().all_voters().count() == 1;
                s.hit_if(served && skipped_heartbeat && !is_alone, Point::ReadByLease);
                s.hit_if(served && !skipped_heartbeat && self.has_leases, Point::ReadDespiteLease);
                s.hit_if(matches!(response, Err(Error::NotLeader { .. })), Point::ReadLostLeader);
            } else if is_read {
                s.hit_if(served && !leads, Point::ReadByFollower);
                let is_learner = raft.configuration().learners.contains_key(&raft.id());
                s.hit_if(served && is_learner, Point::ReadByLearner);
                let lost = matches!(response, Err(Error::NotLeader { .. }));
                s.hit_if(lost, Point::FollowerReadLostLeader);
            } else if led {
                s.hit_if(*response == Err(Error::OutcomeUnknown), Point::WriteLostLeader);
            }
        }
        s.hit_if(reads > 1, Point::ReadsShareRound);
    }
}

/// Whether a read was served, whether or not the key exists.
fn is_served(response: &Response) -> bool {
    matches!(response, Ok(Reply::Range(_)))
}
