//! Causes a seed's [storage events](StorageEvent) during the fault phase.

use crate::checker::Check;
use crate::cluster::{Cluster, disk_capacity};
use crate::options::StorageEvent;
use crate::phases::cold_tenant::ask_for_cold_work;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::undo::Shortage;
use raft_kv_protocol::api::{Caller, KeyRange, Write};
use raft_kv_replica::Input;
use raft_kv_replica::storage::StorageInput;
use std::time::Duration;

/// Schedules the next storage event, if the seed has any.
pub(crate) fn schedule_storage_event(cluster: &mut Cluster) {
    let Some(storage) = &cluster.options.storage else { return };
    if !storage.events.is_empty() && cluster.options.faults.is_some() {
        let shortest = Duration::from_millis(1);
        let pause = cluster.storage_random.duration(shortest, storage.event_interval_max);
        cluster.queue.at(cluster.now + pause, Event::Storage);
    }
}

/// Lets one of the seed's events happen to a random node, unless the faults have ended.
pub(crate) fn on_storage_event(cluster: &mut Cluster) -> Check {
    let Some(storage) = cluster.options.storage.as_ref().filter(|_| !cluster.is_recovering) else {
        return Ok(());
    };
    let event = cluster.storage_random.pick(&storage.events);
    let index = cluster.storage_random.below(cluster.nodes.len() as u64) as usize;
    schedule_storage_event(cluster);
    let node = &mut cluster.nodes[index];
    let id = node.id;
    if !node.is_up() {
        return Ok(());
    }
    match event {
        StorageEvent::Purge => cluster.call_directly(id, Caller::Node, Write::Purge.into()),
        StorageEvent::PurgeKeys => {
            let prefix = cluster.storage_random.pick(&["", "a", "a/", "b", "c", "k"]);
            let write = Write::PurgeKeys(KeyRange::Prefix(prefix.into()));
            cluster.call_directly(id, Caller::Node, write.into())
        }
        StorageEvent::Corruption => {
            cluster.corrupt_value_file(index);
            Ok(())
        }
        StorageEvent::ReadOutage => {
            cluster.begin_random_outage(index);
            Ok(())
        }
        StorageEvent::ColdWork => ask_for_cold_work(cluster, id),
        StorageEvent::Backup => cluster.back_up_values(index),
        StorageEvent::MemoryShortage => {
            node.is_short_of_memory = !node.is_short_of_memory;
            let room = if node.is_short_of_memory { 0 } else { u64::MAX };
            cluster.coverage.sometimes.hit(Point::CacheEmptied);
            cluster.deliver(id, Input::Storage(StorageInput::CacheRoom(room)))
        }
        StorageEvent::DiskShortage => {
            let (eighths, shortage) = cluster.storage_random.pick(&[
                (0, Shortage::None),
                (0, Shortage::None),
                (1, Shortage::ForUndo),
                (4, Shortage::ForDeadValues),
                (4, Shortage::ForAnything),
            ]);
            node.disk_eighths_taken = Some(eighths);
            node.undo.iter_mut().for_each(|(_, disk)| disk.shortage = shortage);
            let capacity =
                cluster.options.storage.as_ref().map(|storage| disk_capacity(storage, node));
            cluster.deliver(id, StorageInput::Capacity(capacity).into())?;
            cluster.measure_disk(index).map_or(Ok(()), |space| cluster.deliver(id, space.into()))
        }
    }
}
