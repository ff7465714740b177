//! The two ends of a [`Lane`]: one cuts messages into pieces, and the other joins them.

use crate::binary;
use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::{EntryId, StreamId};
use crate::link::violation;
use crate::raft::{Body, Message};
use crate::replica::{Lane, PeerBody};
use crate::time::Instant;
use crate::wire::{LANE_PARTS_MAX, MESSAGE_BYTES_MAX, Part};
use std::collections::VecDeque;

/// A lane drops new messages while it holds this much memory, in bytes. That is above the windows
/// for entries and for writes, so only a peer that has stopped reading loses messages here.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The sending end. A message is encoded only when its turn comes. Until then it shares its values
/// with the log.
#[derive(Clone, Debug)]
pub(super) struct Sender {
    lane: Lane,
    queue: VecDeque<Queued>,
    queue_bytes: usize,
    current: Option<Transfer>,
    owes_cancel: bool,
    /// The topics that have been sent in full, each with the link's position before its last part.
    unacknowledged: VecDeque<(u64, Topic)>,
}

#[derive(Clone, Debug)]
struct Queued {
    body: PeerBody,
    /// The encoded size as a [`Part`].
    bytes: usize,
    since: Instant,
}

/// A message that is being sent in pieces.
#[derive(Clone, Debug)]
struct Transfer {
    encoded: Bytes,
    sent_bytes: usize,
    topic: Option<Topic>,
    /// When the first piece was sent, if these are entries or a chunk.
    replicating_since: Option<Instant>,
}

/// Identifies a message that the replica repeats after a timeout. The replica cannot tell a slow
/// link from a loss, so the lane drops the repetition while the original is on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topic {
    Chunk { stream: StreamId, snapshot: EntryId, offset: u64 },
    Inquiry,
}

impl Topic {
    fn of(body: &PeerBody) -> Option<Self> {
        match body {
            PeerBody::Raft(Message {
                body: Body::InstallSnapshot { stream, meta, offset, .. },
                ..
            }) => Some(Self::Chunk { stream: *stream, snapshot: meta.last, offset: *offset }),
            PeerBody::Inquire { .. } => Some(Self::Inquiry),
            _ => None,
        }
    }
}

impl Queued {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}

impl Sender {
    pub(super) fn new(lane: Lane) -> Self {
        Self {
            lane,
            queue: VecDeque::new(),
            queue_bytes: 0,
            current: None,
            owes_cancel: false,
            unacknowledged: VecDeque::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.current.is_none() && !self.owes_cancel
    }

    /// How much of an incomplete message has been sent, in bytes.
    pub(super) fn partial_bytes(&self) -> usize {
        self.current.as_ref().map_or(0, |transfer| transfer.sent_bytes)
    }

    /// When the incomplete message began, if it is one of a leader.
    pub(super) fn replicating_since(&self) -> Option<Instant> {
        self.current.as_ref()?.replicating_since
    }

    pub(super) fn push(&mut self, now: Instant, body: PeerBody) {
        if Topic::of(&body).is_some_and(|topic| self.is_on_its_way(topic)) {
            return;
        }
        // Heartbeats would pile up behind a large entry, and the latest says all that they do.
        if is_heartbeat(&body)
            && let Some(outdated) = self.queue.pop_back_if(|last| is_heartbeat(&last.body))
        {
            self.queue_bytes -= outdated.memory();
        }
        let queued = Queued { bytes: 1 + binary::length(&body), body, since: now };
        if self.queue_bytes < QUEUE_BYTES_MAX && queued.bytes <= MESSAGE_BYTES_MAX {
            self.queue_bytes += queued.memory();
            self.queue.push_back(queued);
        }
    }

    fn is_on_its_way(&self, topic: Topic) -> bool {
        self.current.as_ref().is_some_and(|transfer| transfer.topic == Some(topic))
            || self.unacknowledged.iter().any(|(_, sent)| *sent == topic)
            || self.queue.iter().any(|queued| Topic::of(&queued.body) == Some(topic))
    }

    /// Drops the forwarded writes that were queued before `limit`, and have not begun.
    pub(super) fn drop_forwards_before(&mut self, limit: Instant) {
        self.queue.retain(|it| it.since >= limit || !matches!(it.body, PeerBody::Forward { .. }));
        self.queue_bytes = self.queue.iter().map(Queued::memory).sum();
    }

    /// Drops all messages, including an incomplete one.
    pub(super) fn cancel(&mut self) {
        let owes_cancel = self.owes_cancel || self.current.is_some();
        *self = Self { owes_cancel, ..Self::new(self.lane) };
    }

    pub(super) fn on_acknowledged(&mut self, position: u64) {
        while self.unacknowledged.pop_front_if(|(before, _)| *before < position).is_some() {}
    }

    /// Adds up to `piece_bytes` to the packet that starts at `position`. Returns how many it added.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        parts: &mut Vec<Part>,
        position: u64,
        piece_bytes: usize,
    ) -> usize {
        let parts_max = parts.len() + LANE_PARTS_MAX;
        if std::mem::take(&mut self.owes_cancel) {
            parts.push(Part::Cancel(self.lane));
        }
        let mut room = piece_bytes;
        while room > 0 && parts.len() < parts_max {
            if let Some(Transfer { encoded, sent_bytes, topic, .. }) = &mut self.current {
                let data = encoded.slice(*sent_bytes..encoded.len().min(*sent_bytes + room));
                *sent_bytes += data.len();
                room -= data.len();
                let remaining_bytes = (encoded.len() - *sent_bytes) as u32;
                parts.push(Part::Piece { lane: self.lane, remaining_bytes, data });
                if remaining_bytes == 0 {
                    self.unacknowledged.extend(topic.map(|topic| (position, topic)));
                    self.current = None;
                }
                continue;
            }
            // A message that fits into the next packet is not cut, which saves two copies.
            let may_start = |next: &mut Queued| next.bytes <= room || next.bytes > piece_bytes;
            let Some(next) = self.queue.pop_front_if(may_start) else { break };
            self.queue_bytes -= next.memory();
            let topic = Topic::of(&next.body);
            if next.bytes <= room {
                room -= next.bytes;
                parts.push(Part::Message(next.body));
                self.unacknowledged.extend(topic.map(|topic| (position, topic)));
            } else {
                let encoded = binary::encode_shared(&next.body);
                let replicating_since = matches!(next.body, PeerBody::Raft(_)).then_some(now);
                self.current = Some(Transfer { encoded, sent_bytes: 0, topic, replicating_since });
            }
        }
        piece_bytes - room
    }
}

fn is_heartbeat(body: &PeerBody) -> bool {
    let PeerBody::Raft(message) = body else { return false };
    matches!(&message.body, Body::AppendEntries { entries, .. } if entries.is_empty())
}

/// The receiving end: the pieces of an incomplete message.
#[derive(Clone, Debug, Default)]
pub(super) struct Receiver(Vec<u8>);

impl Receiver {
    /// How much of an incomplete message has arrived, in bytes.
    pub(super) fn partial_bytes(&self) -> usize {
        self.0.len()
    }

    /// Adds a piece, and returns the message if that was its last.
    pub(super) fn add(
        &mut self,
        data: &[u8],
        remaining_bytes: u32,
    ) -> Result<Option<PeerBody>, Error> {
        let length = self.0.len() + data.len();
        let total = length.saturating_add(remaining_bytes as usize);
        Error::check_size(MESSAGE_BYTES_MAX, total)?;
        // A declared length costs the peer nothing, so the buffer grows only as data arrives.
        if length > self.0.capacity() {
            self.0.reserve_exact((4 * length).min(total) - self.0.len());
        }
        self.0.extend_from_slice(data);
        if remaining_bytes > 0 {
            return Ok(None);
        }
        match postcard::take_from_bytes(&std::mem::take(&mut self.0)) {
            Ok((body, [])) => Ok(Some(body)),
            _ => Err(violation("the pieces do not form a message")),
        }
    }
}
