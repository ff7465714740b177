//! The driver's open requests and watch streams, and the memory that the replica reserves for them.

use super::Shared;
use crate::budget::{Account, Charge, MemoryBudget};
use crate::event_layout::{event_length, field_length};
use crate::inbox::{Format, Inbound, Inbox, Responder, WatchSink, is_awaited};
use crate::metrics::requests::RequestKind;
use hashbrown::HashMap;
use raft_kv_protocol::api::{Caller, KeyChange, Read, WatchEvent, WatchResponse, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::request::{Request, Response};
use raft_kv_replica::{Checked, Input, Written};
use raft_kv_store::Accounts;
use raft_kv_store::fair::{Demand, Flow, Holder, Purpose, share_max};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::task::JoinSet;

/// A reply up to this size may count as part of its request, so that it does not wait behind lists.
const SHORT_REPLY_BYTES_MAX: usize = 64 << 10;

/// The driver delivers fewer responses itself. Each wakes a task, which takes a system call if that
/// is on another thread.
const HANDED_RESPONSES_MIN: usize = 4;

/// What the names of its fields add to each of the gateway's copies of an event, in bytes.
const FIELD_NAME_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Clients {
    budget: Arc<MemoryBudget>,
    inbox: Inbox,
    requests: HashMap<Ticket, Recipient>,
    streams: HashMap<Ticket, Stream>,
}

/// Where the response to a request goes. What the request waits for is in the replica's record.
#[derive(Debug)]
struct Recipient {
    responder: Responder,
    kind: RequestKind,
    is_awaited: bool,
    reservation: Reservation,
}

#[derive(Debug)]
struct Stream {
    sink: WatchSink,
    reservation: Reservation,
    /// The charges for the changes in the replica's current effects, in order, each with its
    /// [`Demand::revision_bytes`].
    charges: VecDeque<(Charge, usize)>,
}

#[derive(Debug, Default)]
pub(super) struct Reservation {
    charge: Option<Charge>,
    /// The task that waits for room. Dropping it ends the wait.
    waiting: Option<JoinSet<()>>,
}

impl Reservation {
    /// Reserves the memory of a reply for `responder`.
    pub(super) fn reserve_reply(
        &mut self,
        responder: &Responder,
        demand: Demand,
        inbox: &Inbox,
    ) -> bool {
        let Some((request, format)) = responder.payer() else { return true };
        let bytes = format.memory(demand);
        let purposes = [request.purpose(), Purpose::Reply];
        let purposes = &purposes[usize::from(bytes > SHORT_REPLY_BYTES_MAX)..];
        self.reserve(request.account(), purposes, bytes, demand, inbox)
    }

    /// Reserves `bytes` for the first of `purposes` that has room, or waits under the last.
    fn reserve(
        &mut self,
        account: &Account,
        purposes: &[Purpose],
        bytes: usize,
        demand: Demand,
        inbox: &Inbox,
    ) -> bool {
        account.connection().record_traffic(bytes);
        let bytes_max = share_max(account.budget().capacity());
        let is_usable =
            |charge: &mut Charge| purposes.contains(&charge.purpose()) && charge.try_grow_to(bytes);
        if bytes > bytes_max {
            // The wait fails at once.
            self.charge = None;
        } else if !self.charge.as_mut().is_some_and(is_usable) {
            self.charge = None;
            self.charge = purposes.iter().find_map(|purpose| account.try_charge(*purpose, bytes));
        }
        if let (None, true, [.., purpose]) = (&self.charge, demand.may_wait, purposes) {
            let account = account.clone();
            let purpose = *purpose;
            let inbox = inbox.clone();
            self.waiting.insert(JoinSet::new()).spawn(async move {
                // The result may have grown by the time that it is built again.
                let charge =
                    account.wait_for(purpose, bytes_max.min(bytes + bytes / 16).max(bytes)).await;
                inbox.send_for_client(Inbound::Room(demand.holder, charge));
            });
        }
        self.charge.is_some()
    }
}

impl Clients {
    pub(super) fn new(shared: &Shared) -> Self {
        Self {
            budget: shared.budget.clone(),
            inbox: shared.inbox.clone(),
            requests: HashMap::new(),
            streams: HashMap::new(),
        }
    }

    /// Keeps the responder of a request, and returns the request as the replica's input.
    #[inline]
    pub(super) fn add_request(
        &mut self,
        ticket: Ticket,
        caller: Caller,
        checked: Checked,
        responder: Responder,
    ) -> Input {
        let (kind, is_awaited) =
            (RequestKind::of(checked.request()), is_awaited(checked.request()));
        let input = responder.input(ticket, caller, checked);
        let recipient = Recipient { responder, kind, is_awaited, reservation: Default::default() };
        self.requests.insert(ticket, recipient);
        input
    }

    /// Removes the requests whose clients have gone, except those that `must_finish`.
    pub(super) fn take_abandoned(
        &mut self,
        must_finish: impl Fn(Ticket) -> bool,
    ) -> Vec<(Ticket, RequestKind)> {
        let abandoned = self.requests.extract_if(move |ticket, Recipient { responder, .. }| {
            responder.is_abandoned() && !must_finish(*ticket)
        });
        let abandoned = Vec::from_iter(abandoned);
        self.inbox.on_dropped(abandoned.iter().filter(|(_, it)| it.is_awaited).count());
        abandoned.into_iter().map(|(ticket, recipient)| (ticket, recipient.kind)).collect()
    }

    /// Responds to the requests that were not abandoned. Shows each of their `responses` to
    /// `observe`, and returns how many were `written`.
    pub(super) fn respond(
        &mut self,
        responses: Vec<(Ticket, Response)>,
        written: Vec<(Ticket, Written)>,
        mut observe: impl FnMut(RequestKind, &Response),
    ) -> usize {
        let mut recipients = Vec::with_capacity(responses.len() + written.len());
        for (ticket, response) in &responses {
            let recipient = self.requests.remove(ticket);
            recipients.push(recipient.inspect(|recipient| observe(recipient.kind, response)));
        }
        recipients.extend(written.iter().map(|(ticket, _)| self.requests.remove(ticket)));
        self.inbox.on_responses(recipients.iter().flatten().filter(|it| it.is_awaited).count());
        let written_count = recipients[responses.len()..].iter().flatten().count();
        let is_few = recipients.len() < HANDED_RESPONSES_MIN;
        let deliver_all = move || {
            let built = written.into_iter().map(|(_, written)| written.into_response());
            let responses = responses.into_iter().map(|(_, response)| response).chain(built);
            for (recipient, response) in recipients.into_iter().zip(responses) {
                if let Some(Recipient { responder, reservation, .. }) = recipient {
                    deliver(responder, response, reservation);
                }
            }
        };
        if is_few {
            deliver_all();
        } else {
            self.inbox.run_beside_connections(deliver_all);
        }
        written_count
    }

    pub(super) fn open_stream(&mut self, ticket: Ticket, sink: WatchSink) {
        let stream = Stream { sink, reservation: Reservation::default(), charges: VecDeque::new() };
        self.streams.insert(ticket, stream);
    }

    pub(super) fn close_stream(&mut self, ticket: Ticket) {
        self.streams.remove(&ticket);
    }

    pub(super) fn flow_of_stream(&self, ticket: Ticket) -> Flow {
        self.streams.get(&ticket).map(|stream| stream.sink.account.flow()).unwrap_or_default()
    }

    pub(super) fn send_watched(&mut self, ticket: Ticket, response: WatchResponse) {
        let Some(stream) = self.streams.get_mut(&ticket) else { return };
        let has_changes = matches!(response.event, WatchEvent::Changes { .. });
        let (charge, revision_bytes) = stream.charges.pop_front_if(|_| has_changes).unzip();
        if stream.charges.is_empty() {
            stream.charges.shrink_to(4);
        }
        // Sending fails if the stream was dropped and its `Close` is still in the inbox.
        let _ = stream.sink.responses.send(((response, charge), revision_bytes.unwrap_or(0)));
    }

    /// Keeps the result of a wait for the replica's next reservation.
    pub(super) fn on_room(&mut self, holder: Holder, charge: Option<Charge>) {
        let reservation = match holder {
            Holder::Reply(ticket) => self.requests.get_mut(&ticket).map(|it| &mut it.reservation),
            Holder::Changes(ticket) => {
                self.streams.get_mut(&ticket).map(|stream| &mut stream.reservation)
            }
        };
        if let Some(reservation) = reservation {
            reservation.charge = charge;
        }
    }
}

impl Accounts for Clients {
    fn reserve(&mut self, demand: Demand) -> bool {
        match demand.holder {
            Holder::Reply(ticket) => self.requests.get_mut(&ticket).is_none_or(|recipient| {
                recipient.reservation.reserve_reply(&recipient.responder, demand, &self.inbox)
            }),
            Holder::Changes(ticket) => {
                let Some(Stream { sink, reservation, charges }) = self.streams.get_mut(&ticket)
                else {
                    return true;
                };
                // A revision is held while its pieces wait, so they must not wait behind revisions.
                let is_joined =
                    demand.revision_bytes > 0 && sink.format.joins(demand.revision_bytes);
                let purpose = if is_joined { Purpose::Reply } else { Purpose::Events };
                let bytes = sink.format.memory(demand);
                // Memory that was waited for must not go to another watch of the stream.
                let reservation =
                    if demand.may_wait { reservation } else { &mut Reservation::default() };
                let is_granted =
                    reservation.reserve(&sink.account, &[purpose], bytes, demand, &self.inbox);
                charges.extend(
                    reservation.charge.take().map(|charge| (charge, demand.revision_bytes)),
                );
                is_granted
            }
        }
    }

    fn change_bytes(&self, stream: Ticket, change: &KeyChange, cold_bytes: [usize; 2]) -> usize {
        let is_json =
            self.streams.get(&stream).is_some_and(|open| open.sink.format == Format::Gateway);
        field_length(event_length(change, cold_bytes)) + if is_json { FIELD_NAME_BYTES } else { 0 }
    }

    fn discard(&mut self, stream: Ticket) {
        self.streams.get_mut(&stream).and_then(|stream| stream.charges.pop_back());
    }

    fn add_work(&mut self, flow: Flow, units: usize) {
        self.budget.add_work(flow, units);
    }

    fn release(&mut self, stream: Ticket) {
        self.on_room(Holder::Changes(stream), None);
    }
}

/// Sends `response`, with the memory that is reserved for it.
pub(super) fn deliver(responder: Responder, response: Response, reservation: Reservation) {
    // A wait for memory has counted its own refusal.
    if let (Err(Error::Overloaded { .. }), None) = (&response, &reservation.waiting)
        && let Some((charge, _)) = responder.payer()
    {
        charge.account().refuse();
    }
    responder.send(response, reservation.charge);
}

/// Whether a node that is short of memory refuses a request: a client's put, grant, or read of
/// keys. The requests that a running lock or a health check makes on the way are exempt.
pub(super) fn is_new_work(request: &Request, responder: &Responder) -> bool {
    let Some((charge, _)) = responder.payer() else { return false };
    match request {
        Request::Write { write: Write::Grant { .. }, .. } => true,
        Request::Read {
            read: Read::Range(_) | Read::Txn(_) | Read::History { .. } | Read::Changes(_),
            ..
        } => {
            matches!(charge.purpose(), Purpose::Read | Purpose::Write)
        }
        _ => Purpose::of(request) == Purpose::Write && charge.purpose() == Purpose::Write,
    }
}
