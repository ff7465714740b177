//! Advances time to the next event, and handles the events that a node's timers and threads cause.

use crate::checker::Check;
use crate::cluster::state::Cluster;
use crate::queue::Event;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Input, Job};

impl Cluster {
    /// Takes the next event from the queue, and advances the clock to its time.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let (time, event) = self.queue.pop()?;
        self.report_idle(time);
        self.events_now = if time == self.now { self.events_now + 1 } else { 0 };
        self.now = time;
        self.counters.events += 1;
        self.counters.simulated_us = time.0;
        Some(event)
    }

    /// Advances the clock to `time`, before which no event is due.
    pub(crate) fn idle_until(&mut self, time: Instant) {
        self.report_idle(time);
        self.now = self.now.max(time);
    }

    fn report_idle(&mut self, until: Instant) {
        if let Some(recorder) = &mut self.recorder {
            recorder.report_idle(&self.nodes, self.now, until);
        }
    }

    pub(crate) fn on_run(&mut self, id: NodeId) -> Check {
        let index = self.index_of(id);
        self.nodes[index].run = None;
        self.run(index, false)
    }

    pub(crate) fn on_wake(&mut self, id: NodeId) -> Check {
        let index = self.index_of(id);
        self.nodes[index].wake = None;
        self.run(index, true)
    }

    pub(crate) fn on_loaded(&mut self, id: NodeId) -> Check {
        let index = self.index_of(id);
        self.nodes[index].loaded = None;
        self.nodes[index].load(self.now);
        self.run(index, false)
    }

    pub(crate) fn on_release(&mut self, id: NodeId, ticket: Ticket) -> Check {
        if !self.nodes[self.index_of(id)].is_up() {
            return Ok(());
        }
        self.checker.on_release(ticket);
        self.deliver(id, Input::Release(ticket))
    }

    pub(crate) fn on_peer_gone(&mut self, id: NodeId, peer: NodeId) -> Check {
        let is_up = self.nodes[self.index_of(id)].is_up();
        if is_up { self.deliver(id, Input::PeerGone(peer)) } else { Ok(()) }
    }

    pub(crate) fn on_job_done(&mut self, id: NodeId, start: u64, job: Job) -> Check {
        let index = self.index_of(id);
        let node = &self.nodes[index];
        if node.is_up() && node.starts == start { self.run_or_hold_job(index, job) } else { Ok(()) }
    }
}
