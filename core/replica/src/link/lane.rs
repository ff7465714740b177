//! The two ends of a [`Lane`]: one cuts messages into pieces, and the other joins them.

use crate::PeerBody;
use crate::link::packet::{LANE_PARTS_MAX, MESSAGE_BYTES_MAX};
use crate::link::{Lane, Part, Prefix, violation};
use raft_kv_consensus::{Body, Message};
use raft_kv_protocol::binary;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Index, StreamId, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::{FairQueue, Flow};
use std::collections::VecDeque;

/// A forwarded write takes [`Lane::Bulk`] if its encoding has more bytes than this.
const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

/// The size of the largest message outside [`Lane::Bulk`], in bytes. It fits a full inquiry.
pub(super) const SMALL_MESSAGE_BYTES_MAX: usize = 256 << 10;

/// A lane drops new messages while it holds this much memory, in bytes. That is above the windows
/// for entries and for writes, so only a peer that has stopped reading loses messages here.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The same for [`Lane::Urgent`], which any peer can fill by sending requests.
const URGENT_QUEUE_BYTES_MAX: usize = 1 << 20;

impl Lane {
    /// The lane that carries `body`, whose encoding has `bytes`.
    pub fn of(body: &PeerBody, bytes: usize) -> Self {
        match body {
            PeerBody::Raft(message) => match &message.body {
                // Index 0 matches every log, so this heartbeat may overtake entries.
                Body::AppendEntries { prev, entries, .. }
                    if prev.index == Index(0) && entries.is_empty() =>
                {
                    Self::Urgent
                }
                Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => Self::Bulk,
                _ => Self::Urgent,
            },
            PeerBody::Forward { .. } if bytes > SMALL_WRITE_BYTES_MAX => Self::Bulk,
            PeerBody::Repair(_) | PeerBody::Backfill(_) => Self::Bulk,
            PeerBody::Forward { .. }
            | PeerBody::Forwarded { .. }
            | PeerBody::Inquire { .. }
            | PeerBody::Withdraw { .. } => Self::Clients,
            PeerBody::Subscribe
            | PeerBody::RequestTick
            | PeerBody::Speed(_)
            | PeerBody::Clock(_)
            | PeerBody::Testimony(_)
            | PeerBody::StateCheck(_)
            | PeerBody::Quota(_)
            | PeerBody::Profile(_) => Self::Urgent,
        }
    }
}

/// The sending end. A message is encoded only when its turn comes. Until then it shares its values
/// with the log.
#[derive(Clone, Debug)]
pub(super) struct Sender {
    lane: Lane,
    /// All messages but forwarded writes, in order. They go first.
    queue: VecDeque<Queued>,
    /// The forwarded writes. A tenant's renewals wait neither for other tenants nor for its puts.
    forwards: FairQueue<Ticket, Queued>,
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
pub(super) struct Transfer {
    encoded: Bytes,
    sent_bytes: usize,
    topic: Option<Topic>,
    /// When the first piece was sent.
    pub(super) since: Instant,
    /// The message's ticket, if it is a forwarded write.
    pub(super) forward: Option<Ticket>,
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
            forwards: FairQueue::default(),
            queue_bytes: 0,
            current: None,
            owes_cancel: false,
            unacknowledged: VecDeque::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
            && self.forwards.is_empty()
            && self.current.is_none()
            && !self.owes_cancel
    }

    /// Whether a message other than a forwarded write has yet to begin.
    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The incomplete message.
    pub(super) fn current(&self) -> Option<&Transfer> {
        self.current.as_ref()
    }

    /// Queues a message whose encoding has `bytes`.
    pub(super) fn push(&mut self, now: Instant, body: PeerBody, bytes: usize) {
        if Topic::of(&body).is_some_and(|topic| self.is_on_its_way(topic)) {
            return;
        }
        // Heartbeats would pile up behind a large entry, and the latest says all that they do.
        if is_heartbeat(&body)
            && let Some(outdated) = self.queue.pop_back_if(|last| is_heartbeat(&last.body))
        {
            self.queue_bytes -= outdated.memory();
        }
        let queue_bytes_max = match (self.lane, &body) {
            // The order of writes depends on it, and there is at most one for each that was sent.
            (_, PeerBody::Withdraw { .. }) => usize::MAX,
            (Lane::Urgent, _) => URGENT_QUEUE_BYTES_MAX,
            _ => QUEUE_BYTES_MAX,
        };
        let queued = Queued { bytes: 1 + bytes, body, since: now };
        if self.queue_bytes >= queue_bytes_max || queued.bytes > MESSAGE_BYTES_MAX {
            return;
        }
        self.queue_bytes += queued.memory();
        if let PeerBody::Forward { ticket, flow, request, .. } = &queued.body {
            let is_renewal =
                matches!(&**request, Request::Write { write, .. } if write.is_renewal());
            let flow = Flow { tenant: flow.tenant << 1 | u64::from(is_renewal), ..*flow };
            self.forwards.push(*ticket, flow, queued.bytes, queued);
        } else {
            self.queue.push_back(queued);
        }
    }

    fn is_on_its_way(&self, topic: Topic) -> bool {
        self.current.as_ref().is_some_and(|transfer| transfer.topic == Some(topic))
            || self.unacknowledged.iter().any(|(_, sent)| *sent == topic)
            || self.queue.iter().any(|queued| Topic::of(&queued.body) == Some(topic))
    }

    /// Whether any of this forwarded write has yet to be sent.
    pub(super) fn holds(&self, ticket: Ticket) -> bool {
        self.forwards.contains(ticket)
            || self.current().is_some_and(|it| it.forward == Some(ticket))
    }

    /// Drops a forwarded write, also an incomplete one. Returns whether the lane had it.
    pub(super) fn withdraw(&mut self, ticket: Ticket) -> bool {
        let queued = self.forwards.remove(ticket);
        self.queue_bytes -= queued.as_ref().map_or(0, Queued::memory);
        self.cancel_current_if(|it| it.forward == Some(ticket)) || queued.is_some()
    }

    fn cancel_current_if(&mut self, condition: impl FnOnce(&mut Transfer) -> bool) -> bool {
        let is_canceled = self.current.take_if(condition).is_some();
        self.owes_cancel |= is_canceled;
        is_canceled
    }

    /// Drops the forwarded writes that were queued before `limit`, and have not begun.
    pub(super) fn drop_forwards_before(&mut self, limit: Instant) {
        let old = self.forwards.iter().filter(|(_, it)| it.since < limit).map(|(ticket, _)| ticket);
        Vec::from_iter(old).into_iter().for_each(|ticket| _ = self.withdraw(ticket));
    }

    /// Drops all forwarded writes, including an incomplete one.
    pub(super) fn cancel_forwards(&mut self) {
        self.drop_forwards_before(Instant::MAX);
        self.cancel_current_if(|it| it.forward.is_some());
    }

    /// Drops all messages, including an incomplete one.
    pub(super) fn cancel(&mut self) {
        let owes_cancel = self.owes_cancel || self.current.is_some();
        *self = Self { owes_cancel, ..Self::new(self.lane) };
    }

    /// Drops all messages but the incomplete one, because the connection has ended.
    pub(super) fn interrupt(&mut self) {
        *self = Self { current: self.current.take(), ..Self::new(self.lane) };
    }

    /// Continues the incomplete message on a new connection, if the peer has `received` its
    /// beginning. Otherwise both ends drop theirs.
    pub(super) fn resume(&mut self, received: Prefix) {
        let length = received.bytes as usize;
        self.current = self.current.take().filter(|it| {
            (1..it.encoded.len()).contains(&length) && Prefix::of(&it.encoded[..length]) == received
        });
        match &mut self.current {
            Some(transfer) => transfer.sent_bytes = length,
            None => self.owes_cancel = length > 0,
        }
    }

    pub(super) fn on_acknowledged(&mut self, position: u64) {
        while self.unacknowledged.pop_front_if(|(before, _)| *before < position).is_some() {}
    }

    /// Adds up to `piece_bytes` to the packet that starts at `position`, and returns how many it
    /// added. It begins a forwarded write only if `may_forward` is set.
    pub(super) fn fill(
        &mut self,
        now: Instant,
        parts: &mut Vec<Part>,
        position: u64,
        piece_bytes: usize,
        may_forward: bool,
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
            let may_start = |next: &Queued| next.bytes <= room || next.bytes > piece_bytes;
            let (next, forward) = if self.has_queue() {
                (self.queue.pop_front_if(|next| may_start(next)), None)
            } else {
                let head = self.forwards.heads().next();
                let ticket = head.filter(|it| may_forward && may_start(it.1)).map(|it| it.0);
                (ticket.and_then(|ticket| self.forwards.serve(ticket)), ticket)
            };
            let Some(next) = next else { break };
            self.queue_bytes -= next.memory();
            let topic = Topic::of(&next.body);
            if next.bytes <= room {
                room -= next.bytes;
                parts.push(Part::Message(next.body));
                self.unacknowledged.extend(topic.map(|topic| (position, topic)));
            } else {
                let encoded = binary::encode_shared(&next.body);
                self.current =
                    Some(Transfer { encoded, sent_bytes: 0, topic, since: now, forward });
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
    /// The memory that the incomplete message takes, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.0.capacity()
    }

    /// What has arrived of the incomplete message.
    pub(super) fn prefix(&self) -> Prefix {
        Prefix::of(&self.0)
    }

    /// Adds a piece of a message of at most `bytes_max`, and returns the message if that piece was
    /// its last.
    pub(super) fn add(
        &mut self,
        data: &[u8],
        remaining_bytes: u32,
        bytes_max: usize,
    ) -> Result<Option<PeerBody>, Error> {
        let length = self.0.len() + data.len();
        let total = length.saturating_add(remaining_bytes as usize);
        Error::check_size(bytes_max, total)?;
        // A declared length costs the peer nothing, so the buffer grows only as data arrives.
        if length > self.0.capacity() {
            self.0.reserve_exact((4 * length).min(total) - self.0.len());
        }
        self.0.extend_from_slice(data);
        if remaining_bytes > 0 {
            return Ok(None);
        }
        let body = PeerBody::decode(&std::mem::take(&mut self.0));
        body.map(Some).ok_or_else(|| violation("the pieces do not form a message"))
    }
}
