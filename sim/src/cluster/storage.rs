//! Reports the nodes' limits to each other, and causes a seed's [storage events](StorageEvent).

use crate::checker::{Check, Property, ensure};
use crate::cluster::Sim;
use crate::node::Node;
use crate::options::{Resource, StorageEvent};
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_core::api::{Caller, Write};
use raft_kv_core::replica::{DiskCapacity, Input, Replica, ValueInput};
use std::time::Duration;

impl Sim {
    /// Tells a node its own limits, and the memory of the running nodes, as their hellos would.
    pub(super) fn report_limits(&mut self, index: usize) {
        let Some(storage) = &self.options.storage else { return };
        let node = &self.nodes[index];
        let Some(replica) = node.replica() else { return };
        let mut inputs = Vec::new();
        if self.is_recovering {
            // The limit rises only with a report from every member, even one that is gone.
            let configuration = replica.raft().configuration();
            let lift = |id| Input::Capacity(id, configuration.incarnation_of(id), u64::MAX);
            inputs.extend(self.nodes.iter().map(|peer| lift(peer.id)));
            inputs.push(Input::DiskCapacity(DiskCapacity { size: u64::MAX, available: u64::MAX }));
            inputs.push(Input::Quota(None));
        } else {
            let lacks = |node: &Node, resource| {
                node.is_undersized && storage.replacements_lack == Some(resource)
            };
            for peer in self.nodes.iter().filter(|peer| peer.is_up()) {
                let divisor = if lacks(peer, Resource::Memory) { 2 } else { 1 };
                let memory_bytes = storage.memory_of(peer.id) / divisor;
                inputs.push(Input::Capacity(peer.id, peer.incarnation(), memory_bytes));
            }
            let size = storage.disk_bytes / if lacks(node, Resource::Disk) { 8 } else { 1 };
            let available = size - size / 8 * node.disk_eighths_taken;
            inputs.push(Input::DiskCapacity(DiskCapacity { size, available }));
            inputs.push(Input::Quota(storage.quota_of(node.id)));
        }
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        if let Some(replica) = &mut node.replica {
            inputs.into_iter().for_each(|input| replica.step(now, input));
        }
    }

    /// Acts as the operator if the leader has refused a node as too small. A real node stops then,
    /// and is started again on a larger machine.
    pub(super) fn enlarge_if_refused(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let Some(capacity) = node.replica().and_then(Replica::refused_for_capacity) else {
            return Ok(());
        };
        ensure(node.is_undersized, Property::Membership, || {
            format!("node {} is as large as the others, but refused for {capacity} bytes", node.id)
        })?;
        node.is_undersized = false;
        self.coverage.sometimes.hit(Point::UndersizedNodeRefused);
        self.crash(index)?;
        self.start(index)
    }

    /// Schedules the next storage event, if the seed has any.
    pub(super) fn schedule_storage_event(&mut self) {
        let Some(storage) = &self.options.storage else { return };
        if !storage.events.is_empty() && self.options.faults.is_some() {
            let shortest = Duration::from_millis(1);
            let pause = self.storage_random.duration(shortest, storage.event_interval_max);
            self.queue.at(self.now + pause, Event::Storage);
        }
    }

    /// Lets one of the seed's events happen to a random node, unless the faults have ended.
    pub(super) fn on_storage_event(&mut self) -> Check {
        let Some(storage) = self.options.storage.as_ref().filter(|_| !self.is_recovering) else {
            return Ok(());
        };
        let event = self.storage_random.pick(&storage.events);
        let index = self.storage_random.below(self.nodes.len() as u64) as usize;
        self.schedule_storage_event();
        let node = &mut self.nodes[index];
        let id = node.id;
        if !node.is_up() {
            return Ok(());
        }
        match event {
            StorageEvent::Purge => self.call_directly(id, Caller::Node, Write::Purge.into()),
            StorageEvent::Corruption => {
                self.corrupt_value_file(index);
                Ok(())
            }
            StorageEvent::Backup => self.back_up_values(index),
            StorageEvent::MemoryShortage => {
                node.is_short_of_memory = !node.is_short_of_memory;
                let room = if node.is_short_of_memory { 0 } else { u64::MAX };
                self.coverage.sometimes.hit(Point::CacheEmptied);
                self.deliver(id, Input::Values(ValueInput::CacheRoom(room)))
            }
            StorageEvent::DiskShortage => {
                node.disk_eighths_taken = self.storage_random.pick(&[0, 1, 4]);
                self.report_limits(index);
                Ok(())
            }
        }
    }
}
