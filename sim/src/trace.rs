//! The trace of a run: a sequence of typed events, and a fingerprint of that sequence.
//!
//! The fingerprint hashes the events' data in the postcard encoding, which contains no names and is
//! the same on every platform. Free text, such as error messages, is left out. Rewording a message
//! or renaming a field therefore does not invalidate the fingerprint in a shared link.
//!
//! This module also reads and writes trace files, which hold one JSON [`StatusReport`] per line.

use crate::checker::Violation;
use crate::faults::Command;
use crate::network::{Endpoint, Flight, Packet};
use postcard::ser_flavors::Flavor;
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{EntryId, NodeId, Term, WriteSeq};
use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Envelope, PeerBody};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;

/// The maximum number of lines that a trace retains. Older lines are dropped.
pub const LINES_MAX: usize = 1_000;

/// Something that happened in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TraceEvent {
    /// A node's Raft state machine reported an event.
    Raft(Event),
    /// A node started from the state on its disk.
    Started {
        /// The recovered term.
        term: Term,
        /// The last entry of the recovered log.
        last: EntryId,
    },
    /// A node crashed.
    Crashed,
    /// A node refused to start, because its data is unusable and no peer can replace it.
    StartRefused {
        /// Why the data is unusable.
        reason: String,
    },
    /// A node discarded its unusable data and became a new incarnation.
    NewIncarnation {
        /// Why the data is unusable.
        reason: String,
    },
    /// An fsync completed: the node's writes up to this one are durable.
    Synced(WriteSeq),
    /// A command, such as a fault or a client operation, was applied to the cluster.
    Command(Command),
    /// A peer message, client request or response reached its recipient.
    Delivered {
        /// The sender.
        from: Endpoint,
        /// The message.
        packet: Packet,
    },
    /// A message was dropped at the time when it would have arrived.
    Lost {
        /// The sender.
        from: Endpoint,
        /// The message.
        packet: Packet,
    },
    /// A property was violated, which ends the run.
    Violation(Violation),
    /// The cluster recovered from all faults and passed the final checks.
    Passed,
}

/// One event of a trace, with its time and location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The position in the trace, counted from 1.
    pub number: u64,
    /// The simulated time.
    pub at: Instant,
    /// The node at which the event happened, if any. For a message, this is the recipient.
    pub node: Option<NodeId>,
    /// The client at which the event happened, if any.
    pub client: Option<u64>,
    /// The event.
    pub event: TraceEvent,
}

impl Line {
    /// The Raft event on this line, if it has one.
    pub fn raft_event(&self) -> Option<&Event> {
        match &self.event {
            TraceEvent::Raft(event) => Some(event),
            _ => None,
        }
    }
}

/// The most recent lines of a run, and a running hash of all its events.
#[derive(Clone, Debug)]
pub struct Trace {
    hasher: Hasher,
    /// The number of events recorded so far.
    count: u64,
    keep: bool,
    is_off: bool,
    lines: VecDeque<Line>,
}

impl Trace {
    pub(crate) fn new() -> Self {
        Self {
            hasher: Hasher(0xcbf2_9ce4_8422_2325),
            count: 0,
            keep: false,
            is_off: false,
            lines: VecDeque::new(),
        }
    }

    /// Sets whether lines are retained. The fingerprint is computed either way.
    pub fn keep(&mut self, keep: bool) {
        self.keep = keep;
    }

    /// Stops retaining and hashing events, which speeds up a seed search. A run whose fingerprint
    /// is needed after all can be replayed.
    pub fn turn_off(&mut self) {
        self.is_off = true;
    }

    /// The retained lines, oldest first.
    pub fn lines(&self) -> &VecDeque<Line> {
        &self.lines
    }

    /// Removes and returns the retained lines, so that a caller who polls sees each line once.
    pub fn take(&mut self) -> VecDeque<Line> {
        std::mem::take(&mut self.lines)
    }

    /// The fingerprint: a hash of the time, location and data of every event so far.
    pub fn hash(&self) -> u64 {
        self.hasher.0
    }

    /// Records an event that a node's Raft state machine reported.
    pub(crate) fn event(&mut self, at: Instant, node: NodeId, event: &Event) {
        self.record(at, Some(Endpoint::Node(node)), TraceEvent::Raft(event.clone()));
    }

    /// Records an event at a node or client, or in the cluster as a whole if `place` is `None`.
    pub(crate) fn record(&mut self, at: Instant, place: Option<Endpoint>, event: TraceEvent) {
        if !self.is_off {
            self.hasher.add(&(at, place));
            self.hasher.add_event(&event);
            self.push(at, place, || event);
        }
    }

    /// Records the delivery of a message. Most events are deliveries, so the message is cloned
    /// only if lines are retained.
    pub(crate) fn delivered(&mut self, at: Instant, flight: &Flight) {
        let Flight { from, to, ref packet, .. } = *flight;
        if !self.is_off {
            self.hasher.add(&(at, Some(to)));
            self.hasher.add_message(true, from, packet);
            self.push(at, Some(to), || TraceEvent::Delivered { from, packet: packet.clone() });
        }
    }

    fn push(&mut self, at: Instant, place: Option<Endpoint>, event: impl FnOnce() -> TraceEvent) {
        self.count += 1;
        if !self.keep {
            return;
        }
        let (node, client) = match place {
            Some(Endpoint::Node(node)) => (Some(node), None),
            Some(Endpoint::Client(client)) => (None, Some(client)),
            None => (None, None),
        };
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(Line { number: self.count, at, node, client, event: event() });
    }
}

/// A fast, non-cryptographic hash of postcard's output.
#[derive(Clone, Debug)]
struct Hasher(u64);

impl Hasher {
    /// Only this many leading bytes of a byte string are hashed, in addition to its length, so that
    /// large values and snapshot chunks do not slow the simulation down.
    const PREFIX_BYTES: usize = 32;

    /// Hashes a tag for the kind of event, and the event's data without any free text.
    fn add_event(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::Delivered { from, packet } => self.add_message(true, *from, packet),
            TraceEvent::Lost { from, packet } => self.add_message(false, *from, packet),
            TraceEvent::Raft(event) => self.add(&(1u8, event)),
            TraceEvent::Started { term, last } => self.add(&(2u8, term, last)),
            TraceEvent::Crashed => self.add(&3u8),
            TraceEvent::StartRefused { .. } => self.add(&4u8),
            TraceEvent::NewIncarnation { .. } => self.add(&5u8),
            TraceEvent::Synced(write) => self.add(&(6u8, write.0)),
            TraceEvent::Command(command) => self.add(&(7u8, command)),
            TraceEvent::Violation(violation) => self.add(&(8u8, violation.property)),
            TraceEvent::Passed => self.add(&9u8),
        }
    }

    fn add_message(&mut self, delivered: bool, from: Endpoint, packet: &Packet) {
        self.add(&(0u8, delivered, from));
        match packet {
            // Some errors carry free text. Their codes are part of the API and do not change.
            Packet::Response { ticket, response: Err(error) }
            | Packet::Peer(Envelope {
                body: PeerBody::Forwarded { ticket, response: Err(error) },
                ..
            }) => self.add(&(ticket, error.code())),
            _ => self.add(packet),
        }
    }

    fn add(&mut self, value: &impl Serialize) {
        postcard::serialize_with_flavor(value, self).expect("trace events always serialize");
    }

    fn mix(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }
}

impl Flavor for Hasher {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.mix(byte.into());
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        for chunk in bytes[..bytes.len().min(Self::PREFIX_BYTES)].chunks(8) {
            self.mix(chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        }
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(event) => write!(f, "{event}"),
            Self::Started { term, last } => {
                write!(f, "starts in term {term} with a log up to {last}")
            }
            Self::Crashed => write!(f, "crashes"),
            Self::StartRefused { reason } => write!(f, "refuses to start: {reason}"),
            Self::NewIncarnation { reason } => write!(f, "becomes a new incarnation: {reason}"),
            Self::Synced(write) => write!(f, "completes an fsync up to write {write}"),
            Self::Command(command) => write!(f, "{command}"),
            Self::Delivered { from, packet } => write!(f, "receives from {from}: {packet}"),
            Self::Lost { from, packet } => {
                write!(f, "does not receive from {from}: {packet}")
            }
            Self::Violation(violation) => write!(f, "{violation}"),
            Self::Passed => write!(f, "all checks passed"),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, event, .. } = self;
        match (self.node, self.client) {
            (Some(node), _) => write!(f, "{at} node {node} {event}"),
            (None, Some(client)) => write!(f, "{at} client {client} {event}"),
            (None, None) => write!(f, "{at} {event}"),
        }
    }
}

/// Formats a status report as a line of a trace file, without the newline. This is the format of
/// `raft-cli --json events`.
pub fn print_report(report: &StatusReport) -> String {
    serde_json::to_string(report).expect("status reports always serialize")
}

/// Parses a line written by [`print_report`].
///
/// # Errors
/// Describes what is wrong with the line, and in which column.
pub fn read_report(line: &str) -> Result<StatusReport, String> {
    // The caller knows the line number in the file. To serde_json, every line is line 1.
    serde_json::from_str(line)
        .map_err(|error| error.to_string().replace(" at line 1 column ", " in column "))
}

/// The last line of a simulated run's trace file.
#[derive(Serialize, Deserialize)]
struct RunLine<'a> {
    run: &'a str,
}

/// Formats the last line of a simulated run's trace file, which holds a link to the run. The page
/// uses the link to replay the run, which shows more than the status reports do.
pub fn print_run(link: &str) -> String {
    serde_json::to_string(&RunLine { run: link }).expect("strings always serialize")
}

/// Returns the link in a line written by [`print_run`], or `None` for any other line.
pub fn read_run(line: &str) -> Option<&str> {
    // The prefix check avoids parsing every status report twice.
    let is_run = line.starts_with("{\"run\":");
    is_run.then(|| serde_json::from_str::<RunLine<'_>>(line).ok()).flatten().map(|line| line.run)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Property;
    use raft_kv_protocol::error::Error;
    use raft_kv_protocol::id::Ticket;

    fn fingerprint(event: TraceEvent) -> u64 {
        let mut trace = Trace::new();
        trace.record(Instant(1), None, event);
        trace.hash()
    }

    fn violation(property: Property, facts: &str) -> u64 {
        let facts = facts.to_owned();
        let violation = Violation { property, at: Instant(1), event: 1, seed: 1, facts };
        fingerprint(TraceEvent::Violation(violation))
    }

    fn error_response(error: Error) -> u64 {
        let packet = Packet::Response { ticket: Ticket(1), response: Err(error) };
        fingerprint(TraceEvent::Delivered { from: Endpoint::Node(NodeId(1)), packet })
    }

    #[test]
    fn fingerprint_ignores_free_text() {
        let invalid = |reason: &str| error_response(Error::Invalid { reason: reason.to_owned() });
        assert_eq!(invalid("one"), invalid("another"));
        assert_eq!(violation(Property::Bounds, "one"), violation(Property::Bounds, "another"));
    }

    #[test]
    fn fingerprint_depends_on_event_data() {
        let crash = |node| fingerprint(TraceEvent::Command(Command::Crash(NodeId(node))));
        assert_ne!(crash(1), crash(2));
        assert_ne!(error_response(Error::NotFound), error_response(Error::NoQuorum));
        assert_ne!(violation(Property::Bounds, ""), violation(Property::Liveness, ""));
    }
}
