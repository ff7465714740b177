//! Runs the fuzz client. Its requests bypass the network, so that a burst arrives as one.

use crate::checker::Check;
use crate::cluster::Cluster;
use crate::model::validity::TTL_MAX;
use crate::queue::Event;
use crate::workload::fuzz_client::{FuzzClient, disarm_all, write};
use raft_kv_protocol::api::{Caller, WatchRequest, Write};
use raft_kv_replica::Input;
use raft_kv_store::fair::Flow;
use std::time::Duration;

/// The fuzz client of a cluster. It shares its tickets with all other direct calls.
#[derive(Clone, Debug)]
pub(crate) struct Fuzzer {
    client: FuzzClient,
}

impl Fuzzer {
    /// Creates the client and schedules its first burst, if the run has one.
    pub(crate) fn start(cluster: &mut Cluster) -> Option<Self> {
        let options = cluster.options.store()?.fuzz?;
        cluster.queue.at(cluster.now, Event::FuzzClient);
        Some(Self { client: FuzzClient::new(cluster.options.seed, options) })
    }

    pub(crate) fn wake(&mut self, cluster: &mut Cluster) -> Check {
        for (stream, response) in cluster.direct_watch_responses.drain(..) {
            self.client.on_watch_response(stream, &response);
        }
        let (timing, random) = (&cluster.options.timing, &mut self.client.random);
        // After the faults, even a window of one change must drain in time.
        let is_draining = cluster.is_recovering && self.client.stream.is_some();
        let think_max =
            if is_draining { timing.heartbeat_interval / 4 } else { timing.election_timeout_max };
        let delay = random.duration(Duration::from_millis(1), think_max);
        cluster.queue.at(cluster.now + delay, Event::FuzzClient);
        let index = random.below(cluster.nodes.len() as u64) as usize;
        self.fuzz_watches(cluster, index)?;
        self.client.last_ticket = cluster.last_direct_ticket;
        let node = &cluster.nodes[index];
        let (node, burst) = match (node.replica(), cluster.leader()) {
            (Some(replica), _) if !cluster.is_recovering => {
                (node.id, self.client.requests(replica, replica.limits()))
            }
            // The run ends only when no alarm and no lease is left.
            (_, Some(leader)) if cluster.is_recovering => {
                let endless = cluster.checker.leases_with_ttl(TTL_MAX).filter(|_| !is_draining);
                let revoke = |id| (Caller::Node, write(None, Write::Revoke { id }));
                (
                    leader.raft().id(),
                    disarm_all(leader.store()).chain(endless.map(revoke)).collect(),
                )
            }
            _ => return Ok(()),
        };
        cluster.last_direct_ticket = self.client.last_ticket;
        burst
            .into_iter()
            .try_for_each(|(caller, request)| cluster.call_directly(node, caller, request))
    }

    /// Sends messages on the client's stream, which it opens at node `index` if it has none. After
    /// the faults, it only acknowledges until its watches have caught up.
    fn fuzz_watches(&mut self, cluster: &mut Cluster, index: usize) -> Check {
        let client = &mut self.client;
        if client.stream.is_none() && !cluster.is_recovering {
            client.last_ticket = cluster.last_direct_ticket;
            client.connect((index, cluster.nodes[index].starts));
            cluster.last_direct_ticket = client.last_ticket;
        }
        let Some(open) = &mut client.stream else { return Ok(()) };
        let (stream, (index, start)) = (open.ticket, open.process);
        let node = &cluster.nodes[index];
        let Some(replica) = node.replica().filter(|_| node.starts == start) else {
            client.stream = None;
            return Ok(());
        };
        let bytes = std::mem::take(&mut open.unacknowledged_bytes);
        let (node, mut requests) = (node.id, vec![WatchRequest::Acknowledge { bytes }]);
        if !cluster.is_recovering {
            requests.extend(client.watch_requests(replica.store(), replica.limits()));
        } else if bytes == 0 && cluster.checker.have_watches_caught_up(node) {
            client.stream = None;
            requests.push(WatchRequest::Close);
        }
        let caller = client.caller(replica.store());
        for request in requests {
            if cluster.nodes[index].is_up() && cluster.nodes[index].starts == start {
                cluster.checker.on_watch_request(node, stream, &caller, &request);
                cluster.deliver(
                    node,
                    Input::Watch { stream, flow: Flow::default(), caller: caller.clone(), request },
                )?;
            }
        }
        Ok(())
    }
}
