//! The event queue, ordered by time. Events in the same microsecond keep their scheduling order.

use crate::connections::SocketId;
use crate::faults::Command;
use crate::network::Flight;
use crate::sometimes::Point;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Fetch, Job};
use raft_kv_store::fair::Share;

/// A scheduled event.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A message reaches its destination, or is dropped there.
    Arrive(Box<Flight>),
    /// A node processes its queued inputs.
    Run(NodeId),
    /// A node's timer fires.
    Wake(NodeId),
    /// The timer of a node's links fires.
    WakeLinks(NodeId),
    /// The next frame of a connection reaches this end.
    Readable(SocketId),
    /// A node's fsync completes.
    Synced(NodeId),
    /// A node finishes loading its snapshot.
    Loaded(NodeId),
    /// A node's background checkpoint has written its files, or has failed.
    CheckpointWritten(NodeId),
    /// A transfer or a backup reports on its clone, which a node made in its start with this
    /// number.
    CloneReport(NodeId, u64, Box<StorageInput>),
    /// The next of the seed's storage events happens.
    Storage,
    /// The next step of the space drill.
    SpaceDrill,
    /// A job finishes that a node began in its start with this number.
    JobDone(NodeId, u64, Job),
    /// A read from the disk finishes that a node began in its start with this number.
    Fetched(NodeId, u64, Box<Fetch>),
    /// The clients of a node have read what takes this memory, in the given start of the node.
    Read(NodeId, u64, Vec<Share>),
    /// The first node is told that the process of the second has ended.
    PeerGone(NodeId, NodeId),
    /// A node learns that a client has gone.
    Release(NodeId, Ticket),
    /// A client's think time, backoff or request timeout ends.
    Client(u64),
    /// A command is executed.
    Command(Box<Command>),
    /// A recovery period or the stability phase ends.
    LivenessCheck,
    /// The fuzz client's timer.
    FuzzClient,
    /// The operator requests a membership change.
    ChangeMembers,
    /// The operator takes the next step of an upgrade.
    Upgrade,
    /// A client relies, at this node, on an acknowledgement of this kind.
    FollowUp(Point, NodeId),
}

/// Identifies a scheduled event by its time and a sequence number.
pub(crate) type Key = (Instant, u64);

#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    /// Sorted with the next event last. Most events are scheduled for the near future, so insertion
    /// shifts few elements.
    events: Vec<(Key, Event)>,
    sequence: u64,
}

impl Queue {
    pub(crate) fn at(&mut self, time: Instant, event: Event) -> Key {
        self.sequence += 1;
        let key = (time, self.sequence);
        let index = self.events.partition_point(|(other, _)| *other > key);
        self.events.insert(index, (key, event));
        key
    }

    /// Cancels an event. Does nothing if it has already been processed.
    pub(crate) fn cancel(&mut self, key: Option<Key>) {
        let index = key.map(|key| self.events.binary_search_by(|(own, _)| key.cmp(own)));
        if let Some(Ok(index)) = index {
            self.events.remove(index);
        }
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.events.last().map(|((time, _), _)| *time)
    }

    pub(crate) fn pop(&mut self) -> Option<(Instant, Event)> {
        self.events.pop().map(|((time, _), event)| (time, event))
    }

    pub(crate) fn next_flight(&self) -> Option<&Flight> {
        match self.events.last() {
            Some((_, Event::Arrive(flight))) => Some(flight),
            _ => None,
        }
    }

    /// Removes and returns the in-flight message with this ID.
    pub(crate) fn take_flight(&mut self, id: u64) -> Option<Box<Flight>> {
        let has_id = |event: &Event| matches!(event, Event::Arrive(flight) if flight.id == id);
        let index = self.events.iter().position(|(_, event)| has_id(event))?;
        match self.events.remove(index).1 {
            Event::Arrive(flight) => Some(flight),
            _ => None,
        }
    }

    pub(crate) fn flights(&self) -> impl Iterator<Item = &Flight> {
        self.events.iter().rev().filter_map(|(_, event)| match event {
            Event::Arrive(flight) => Some(&**flight),
            _ => None,
        })
    }
}
