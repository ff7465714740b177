//! Runs the fuzz client. Its requests bypass the network, so that a burst arrives as one.

use crate::checker::{Check, Report};
use crate::cluster::Sim;
use crate::model::validity::TTL_MAX;
use crate::queue::Event;
use crate::workload::fuzz_client::{disarm_all, write};
use raft_kv_protocol::api::{Caller, WatchRequest, Write};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_replica::Input;
use raft_kv_store::fair::Flow;
use std::time::Duration;

impl Sim {
    pub(super) fn wake_fuzz_client(&mut self) -> Check {
        let (timing, random) = (&self.options.timing, &mut self.fuzz_client.random);
        // After the faults, even a window of one change must drain in time.
        let is_draining = self.is_recovering && self.fuzz_client.stream.is_some();
        let think_max =
            if is_draining { timing.heartbeat_interval / 4 } else { timing.election_timeout_max };
        let delay = random.duration(Duration::from_millis(1), think_max);
        self.queue.at(self.now + delay, Event::FuzzClient);
        let index = random.below(self.nodes.len() as u64) as usize;
        self.fuzz_watches(index)?;
        let node = &self.nodes[index];
        let (node, burst) = match (node.replica(), self.leader()) {
            (Some(replica), _) if !self.is_recovering => {
                (node.id, self.fuzz_client.requests(replica, replica.limits()))
            }
            // The run ends only when no alarm and no lease is left.
            (_, Some(leader)) if self.is_recovering => {
                let endless = self.checker.leases_with_ttl(TTL_MAX).filter(|_| !is_draining);
                let revoke = |id| (Caller::Node, write(None, Write::Revoke { id }));
                (
                    leader.raft().id(),
                    disarm_all(leader.store()).chain(endless.map(revoke)).collect(),
                )
            }
            _ => return Ok(()),
        };
        burst
            .into_iter()
            .try_for_each(|(caller, request)| self.call_directly(node, caller, request))
    }

    /// Makes a call with a single attempt, whose response only the checker reads.
    pub(super) fn call_directly(
        &mut self,
        node: NodeId,
        caller: Caller,
        request: Request,
    ) -> Check {
        if self.nodes[self.index_of(node)].is_up() {
            self.check_report(Report::Called(caller.clone(), request.clone()))?;
        }
        self.submit_directly(node, caller, request)
    }

    /// Makes such an attempt for a call of which the checker knows.
    pub(super) fn submit_directly(
        &mut self,
        node: NodeId,
        caller: Caller,
        request: Request,
    ) -> Check {
        if !self.nodes[self.index_of(node)].is_up() {
            return Ok(());
        }
        let ticket = self.fuzz_client.ticket();
        if let Request::Read { consistency: Consistency::Linearizable, .. } = request {
            self.checker.on_read_request(ticket);
        }
        self.checker.on_request(node, ticket, &caller, &request);
        self.deliver(node, Input::Client { ticket, flow: Flow::default(), caller, request })
    }

    /// Sends messages on the client's stream, which it opens at node `index` if it has none. After
    /// the faults, it only acknowledges until its watches have caught up.
    fn fuzz_watches(&mut self, index: usize) -> Check {
        let client = &mut self.fuzz_client;
        if client.stream.is_none() && !self.is_recovering {
            client.connect((index, self.nodes[index].starts));
        }
        let Some(open) = &mut client.stream else { return Ok(()) };
        let (stream, (index, start)) = (open.ticket, open.process);
        let node = &self.nodes[index];
        let Some(replica) = node.replica().filter(|_| node.starts == start) else {
            client.stream = None;
            return Ok(());
        };
        let bytes = std::mem::take(&mut open.unacknowledged_bytes);
        let (node, mut requests) = (node.id, vec![WatchRequest::Acknowledge { bytes }]);
        if !self.is_recovering {
            requests.extend(client.watch_requests(replica.store(), replica.limits()));
        } else if bytes == 0 && self.checker.have_watches_caught_up(node) {
            client.stream = None;
            requests.push(WatchRequest::Close);
        }
        let caller = client.caller(replica.store());
        for request in requests {
            if self.nodes[index].is_up() && self.nodes[index].starts == start {
                self.checker.on_watch_request(node, stream, &caller, &request);
                self.deliver(
                    node,
                    Input::Watch { stream, flow: Flow::default(), caller: caller.clone(), request },
                )?;
            }
        }
        Ok(())
    }
}
