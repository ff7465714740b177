//! Runs the scripted watcher and the lock clients. They are idle until a command addresses them,
//! and the checker verifies their responses like those of any other client.

use crate::checker::Check;
use crate::cluster::Sim;
use crate::network::{Endpoint, Packet};
use crate::queue::Event;
use crate::workload::lock_client::{LockClient, LockClientId};
use crate::workload::scripted_watcher::ScriptedWatcher;
use raft_core::bytes::Bytes;
use raft_core::id::NodeId;
use raft_core::replica::Input;
use raft_core::store::auth::Caller;
use raft_core::store::watch::WatchRequest;

impl Sim {
    /// Returns the scripted watcher.
    pub fn watcher(&self) -> &ScriptedWatcher {
        &self.watcher
    }

    /// Returns a lock client.
    pub fn lock_client(&self, id: LockClientId) -> &LockClient {
        &self.lock_clients[id as usize].0
    }

    /// Runs a lock client and resets its timer. Without a leader, its request times out.
    pub(super) fn poll_lock_client(&mut self, id: LockClientId) -> Check {
        let (client, timer) = &mut self.lock_clients[id as usize];
        let attempt = client.poll(self.now, self.checker.committed());
        self.queue.cancel(timer.take());
        *timer = client.deadline().map(|at| self.queue.at(at, Event::LockClient(id)));
        let leader = self.leader().map(|leader| leader.raft().id());
        let (Some((ticket, request)), Some(leader)) = (attempt, leader) else { return Ok(()) };
        let packet = Packet::Request { ticket, request };
        self.send(Endpoint::Client(id.number()), Endpoint::Node(leader), packet)
    }

    /// Moves the scripted watcher to `node`, if that node is up.
    pub(super) fn connect_watcher(&mut self, key: Bytes, node: NodeId) -> Check {
        if key.is_empty() || !self.nodes.iter().any(|other| other.id == node && other.is_up()) {
            return Ok(());
        }
        self.send_watch_request(WatchRequest::Close)?;
        let request = self.watcher.connect(key, node, self.workload.ticket(0));
        self.send_watch_request(request)
    }

    pub(super) fn acknowledge_watch(&mut self) -> Check {
        let bytes = std::mem::take(&mut self.watcher.unacknowledged_bytes);
        self.send_watch_request(WatchRequest::Acknowledge { bytes })
    }

    fn send_watch_request(&mut self, request: WatchRequest) -> Check {
        let Some((node, stream)) = self.watcher.stream else { return Ok(()) };
        let caller = Caller::Anonymous;
        self.checker.on_watch_request(node, stream, &caller, &request);
        self.deliver(node, Input::Watch { stream, caller, request })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::lock_client::LockClientId::{A, B};
    use crate::workload::lock_client::{LOCK_KEY, LockAction, PROTECTED_KEY};
    use crate::{Command, Options};
    use std::time::Duration;

    /// Executes `command`, and runs long enough for an election or for a lease to expire.
    fn run(sim: &mut Sim, command: Command) {
        sim.command(command);
        sim.run_until(sim.now() + Duration::from_secs(20));
        assert_eq!(sim.violation(), None);
    }

    fn lock(sim: &mut Sim, client: LockClientId, action: LockAction) {
        run(sim, Command::Lock { client, action });
    }

    fn value(sim: &Sim, key: &str) -> Option<Bytes> {
        sim.leader().unwrap().store().get(key.as_bytes())?.value
    }

    #[test]
    fn watch_resumes_at_another_node_without_gap_or_duplicate() {
        let mut sim = Sim::new(Options::playground(1, 3));
        let set = |value: &str| Command::Write { key: "x".into(), value: value.into() };
        let watch = |node| Command::Watch { key: "x".into(), node: NodeId(node) };
        for command in [set("0"), watch(1), set("1"), Command::Crash(NodeId(1)), set("2")] {
            run(&mut sim, command);
        }
        assert_eq!(sim.watcher().node(), None);
        for command in [watch(1), watch(99), watch(2), set("3"), watch(3), set("4")] {
            run(&mut sim, command);
        }
        let received = sim.watcher().received.iter();
        let received = Vec::from_iter(received.map(|(node, item)| (node.0, item.value.clone())));
        let expected = [(1, "1"), (2, "2"), (2, "3"), (3, "4")];
        assert_eq!(received, expected.map(|(node, value)| (node, Some(value.into()))));
    }

    #[test]
    fn only_a_fencing_token_stops_the_write_of_a_paused_holder() {
        for (is_fenced, expected) in [(false, "stale"), (true, "fresh")] {
            let sim = &mut Sim::new(Options::playground(1, 3));
            let write = |value: &str| LockAction::Write { value: value.into(), is_fenced };
            lock(sim, A, LockAction::Acquire);
            lock(sim, A, LockAction::Pause);
            lock(sim, A, write("stale"));
            assert_eq!((value(sim, LOCK_KEY), value(sim, PROTECTED_KEY)), (None, None));
            lock(sim, B, LockAction::Acquire);
            lock(sim, B, write("fresh"));
            assert!(sim.lock_client(A).token().unwrap() < sim.lock_client(B).token().unwrap());
            lock(sim, A, LockAction::Resume);
            assert_eq!(value(sim, PROTECTED_KEY), Some(expected.into()));
            assert_eq!(sim.lock_client(A).token(), None);
            // A read of the reserved key must not upset the linearizability check.
            run(sim, Command::Read { key: PROTECTED_KEY.into() });
        }
    }

    #[test]
    fn running_holder_keeps_the_lock_through_a_failover() {
        let sim = &mut Sim::new(Options::playground(1, 3));
        lock(sim, A, LockAction::Acquire);
        run(sim, Command::CrashLeader);
        lock(sim, B, LockAction::Acquire);
        assert_eq!(value(sim, LOCK_KEY), Some("A".into()));
        assert!(matches!(sim.lock_client(B).last_result(), Some((_, false))));
    }
}
