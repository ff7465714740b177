//! Holds the responses of a stream back while a job reads their cold values.
//!
//! A response is chosen and measured from the lengths of its values alone, so no cursor ever waits
//! for the disk. The later responses of the same stream wait behind it, which keeps their order.
//! Its memory is reserved already.

use crate::api::{RESPONSE_OVERHEAD_BYTES, WatchEvent, WatchId, WatchResponse};
use crate::error::Error;
use crate::id::{Revision, Ticket};
use crate::store::Store;
use crate::store::watch::draft::{Draft, Held, WatchLoad};
use crate::store::watch::stream::Stream;
use crate::store::watch::{Responses, Watchers};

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
        if self.is_loading || !self.held.is_empty() {
            self.held.push(Held { response, drafts: None });
        } else {
            out.push((stream, response));
        }
    }

    /// Sends changes, or holds them back if any has a cold value.
    pub(super) fn send_changes(
        &mut self,
        (stream, id): (Ticket, WatchId),
        drafts: Vec<Draft>,
        partial: bool,
        store: &Store,
        out: &mut Responses,
    ) {
        let revision = store.revision();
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
    pub(crate) fn is_loading(&self) -> bool {
        self.loads > 0 || !self.awaiting_load.is_empty()
    }

    /// Queues a stream for a job, if it has responses that wait for one.
    pub(super) fn await_load(&mut self, ticket: Ticket) {
        if let Some(stream) = self.streams.get(&ticket)
            && !stream.held.is_empty()
            && !stream.is_loading
            && !self.awaiting_load.contains(ticket)
        {
            self.awaiting_load.push(ticket, stream.flow, stream.cold_bytes(), ());
        }
    }

    /// The responses for another job, if there are any and fewer than `jobs_max` are running.
    pub(crate) fn start_load(&mut self, jobs_max: usize) -> Option<WatchLoad> {
        let mut streams = Vec::new();
        let mut bytes = 0;
        while self.loads < jobs_max
            && bytes < LOAD_BYTES
            && let Some((ticket, ())) = self.awaiting_load.pop()
        {
            let stream = self.streams.get_mut(&ticket).expect("a queued stream exists");
            (bytes, stream.is_loading) = (bytes + stream.cold_bytes(), true);
            streams.push((ticket, std::mem::take(&mut stream.held)));
        }
        self.loads += usize::from(!streams.is_empty());
        (!streams.is_empty()).then_some(WatchLoad(streams))
    }

    /// Sends what a job has filled in, and what has waited only for that.
    pub(crate) fn on_loaded(
        &mut self,
        WatchLoad(streams): WatchLoad,
        store: &Store,
        out: &mut Responses,
    ) {
        self.loads -= 1;
        for (ticket, mut responses) in streams {
            let Some(stream) = self.streams.get_mut(&ticket) else { continue };
            let has_failed = responses.iter().any(|held| held.drafts.is_some());
            responses.append(&mut stream.held);
            let ready = responses.iter().take_while(|held| held.drafts.is_none()).count();
            out.extend(responses.drain(..ready).map(|held| (ticket, held.response)));
            (stream.held, stream.is_loading) = (responses, false);
            if has_failed {
                self.end_corrupt(ticket, store, out);
            }
            self.await_load(ticket);
        }
    }

    /// Ends all watches of a stream whose next response has a corrupt value. They send no further
    /// change and report no progress, so each can resume at another node without a gap.
    fn end_corrupt(&mut self, ticket: Ticket, store: &Store, out: &mut Responses) {
        let stream = self.streams.get_mut(&ticket).expect("the stream exists");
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
            let event = WatchEvent::Ended { id, error: Error::CorruptValue };
            stream.send(ticket, store.revision(), event, out);
        }
        ids.into_iter().for_each(|id| self.remove((ticket, id)));
    }
}
