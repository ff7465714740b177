//! Holds the responses of a stream back while a job reads their cold values.
//!
//! A response is chosen and measured from the lengths of its values alone, so no cursor ever waits
//! for the disk. The later responses of the same stream wait behind it, which keeps their order.
//! Its memory is reserved already.
//!
//! A job serves the streams of one tenant, so a watch that asks for many cold values delays only
//! its own tenant. It works on a copy of their responses, so that they can be dropped if it hangs.

use crate::fair::Flow;
use crate::store::Store;
use crate::store::watch::draft::{Draft, Held, WatchLoad};
use crate::store::watch::stream::Stream;
use crate::store::watch::{Responses, Watchers};
use raft_kv_protocol::api::{RESPONSE_OVERHEAD_BYTES, WatchEvent, WatchId, WatchResponse};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Revision, Ticket};

/// A job takes no further stream once it has this many bytes to read.
const LOAD_BYTES: usize = 1 << 20;

impl Stream {
    pub(super) fn send(
        &mut self,
        stream: Ticket,
        revision: Revision,
        event: WatchEvent,
        out: &mut Responses,
    ) {
        // Changes are charged as they are batched.
        self.unacknowledged_bytes += RESPONSE_OVERHEAD_BYTES;
        let response = WatchResponse { revision, event };
        if !self.held.is_empty() {
            self.held.push(Held { response, drafts: None });
        } else {
            out.push((stream, response));
        }
    }

    /// Sends the changes up to `revision`, or holds them back if any has a cold value.
    pub(super) fn send_changes(
        &mut self,
        (stream, id): (Ticket, WatchId),
        drafts: Vec<Draft>,
        (revision, partial): (Revision, bool),
        store: &Store,
        out: &mut Responses,
    ) {
        let event = |changes| WatchEvent::Changes { id, changes, partial };
        if drafts.iter().all(|draft| draft.cold.is_none()) {
            let changes = drafts.into_iter().map(|draft| draft.change).collect();
            return self.send(stream, revision, event(changes), out);
        }
        self.unacknowledged_bytes += RESPONSE_OVERHEAD_BYTES;
        let response = WatchResponse { revision, event: event(Vec::new()) };
        self.held.push(Held { response, drafts: Some((drafts, store.values().files().clone())) });
    }

    fn cold_bytes(&self) -> usize {
        self.held.iter().flat_map(Held::drafts).flat_map(Draft::cold_bytes).sum()
    }
}

impl Watchers {
    /// Whether any response waits for a job, or is with one.
    pub fn is_loading(&self) -> bool {
        !self.loads.is_empty() || !self.awaiting_load.is_empty()
    }

    /// Queues a stream for a job, if it has responses that wait for one.
    pub(super) fn await_load(&mut self, ticket: Ticket) {
        if let Some(stream) = self.streams.get(&ticket)
            && !stream.held.is_empty()
            && stream.load.is_none()
            && !self.awaiting_load.contains(ticket)
        {
            self.awaiting_load.push(ticket, stream.flow, stream.cold_bytes(), stream.flow);
        }
    }

    /// The responses for another job, if there are any for which one of `slots` is free.
    pub fn start_load(&mut self, slots: usize) -> Option<WatchLoad> {
        let has_room = |(_, flow): &(Ticket, &Flow)| self.loads.has_room(flow.tenant, slots);
        let (_, &flow) = self.awaiting_load.heads().find(has_room)?;
        self.last_load += 1;
        self.loads.take(self.last_load, flow);
        let mut streams = Vec::new();
        let mut bytes = 0;
        while bytes < LOAD_BYTES
            && let Some((ticket, _)) = self.awaiting_load.head_of(flow.tenant)
        {
            self.awaiting_load.serve(ticket);
            let stream = self.streams.get_mut(&ticket).expect("a queued stream exists");
            bytes += stream.cold_bytes();
            stream.load = Some(self.last_load);
            streams.push((ticket, stream.held.clone()));
        }
        Some(WatchLoad { number: self.last_load, streams })
    }

    /// Sends what a job has filled in, and what has waited only for that.
    pub fn on_loaded(&mut self, load: WatchLoad, store: &Store, out: &mut Responses) {
        self.loads.release(load.number);
        for (ticket, responses) in load.streams {
            let Some(stream) = self.streams.get_mut(&ticket) else { continue };
            if stream.load.take_if(|number| *number == load.number).is_none() {
                continue;
            }
            let has_failed = responses.iter().any(|held| held.drafts.is_some());
            stream.held.splice(..responses.len(), responses);
            let ready = stream.held.iter().take_while(|held| held.drafts.is_none()).count();
            out.extend(stream.held.drain(..ready).map(|held| (ticket, held.response)));
            if has_failed {
                self.end_stream(ticket, &Error::CorruptValue, store, out);
            }
            self.await_load(ticket);
        }
    }

    /// Ends all watches with `error`, without waiting for any job.
    pub fn end_all(&mut self, error: &Error, store: &Store, out: &mut Responses) {
        if self.count > 0 {
            for ticket in Vec::from_iter(self.streams.keys().copied()) {
                self.end_stream(ticket, error, store, out);
            }
        }
    }

    /// Ends all watches of a stream, and drops the changes that it holds back. They send no further
    /// change and report no progress, so each can resume at another node without a gap.
    fn end_stream(&mut self, ticket: Ticket, error: &Error, store: &Store, out: &mut Responses) {
        let stream = self.streams.get_mut(&ticket).expect("the stream exists");
        stream.load = None;
        self.awaiting_load.remove(ticket);
        for held in std::mem::take(&mut stream.held) {
            match held.response.event {
                WatchEvent::Changes { .. } => self.discarded.push(ticket),
                WatchEvent::Progress { .. } => {}
                _ => {
                    out.push((ticket, held.response));
                    continue;
                }
            }
            stream.unacknowledged_bytes = stream.unacknowledged_bytes.saturating_sub(held.size());
        }
        let ids = Vec::from_iter(stream.watchers.keys().copied());
        for &id in &ids {
            let event = WatchEvent::Ended { id, error: error.clone() };
            stream.send(ticket, store.revision(), event, out);
        }
        ids.into_iter().for_each(|id| self.remove((ticket, id)));
    }
}
