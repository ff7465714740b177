//! Holds the responses of a stream back while a job reads their cold values.
//!
//! A response is chosen and measured from the lengths of its values alone, so no cursor ever waits
//! for the disk. The later responses of the same stream wait behind it, which keeps their order.
//! Its memory is reserved already.

use super::{KeyChange, Responses, Stream, WatchEvent, WatchId, WatchResponse, Watchers};
use super::{RESPONSE_OVERHEAD_BYTES, Store};
use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::{Revision, Ticket};
use crate::store::mvcc::{Change, Version};
use crate::store::value::Handle;
use crate::store::values::{CorruptFile, FileSet, ValueReader, Values};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// A job takes no further stream once it has this many bytes to read.
const LOAD_BYTES: usize = 1 << 20;

/// A change whose cold values are empty so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Draft {
    pub(super) change: Arc<KeyChange>,
    /// The new value and the previous one, if either is cold.
    cold: Option<Arc<[Option<Handle>; 2]>>,
}

impl Draft {
    pub(super) fn of(change: &Change, with_previous: bool, values: &Values) -> Self {
        let mut cold = [None; 2];
        let mut item = |index: usize, version: &Version| {
            let bytes = version.value.as_ref().map(|value| {
                let bytes = values.peek(value).inspect_err(|handle| cold[index] = Some(*handle));
                bytes.cloned().unwrap_or_default()
            });
            version.item_with(bytes)
        };
        let previous = change.replaced().filter(|_| with_previous).map(|old| item(1, old));
        let change = Arc::new(KeyChange { item: item(0, &change.new), previous });
        Self { change, cold: (cold != [None; 2]).then(|| Arc::new(cold)) }
    }

    pub(super) fn revision(&self) -> Revision {
        self.change.item.mod_revision
    }

    /// The lengths of the new value and of the previous one, or 0 for one that is not cold.
    pub(super) fn cold_bytes(&self) -> [usize; 2] {
        self.cold.as_ref().map_or([0; 2], |cold| cold.map(|it| it.map_or(0, Handle::len)))
    }

    /// What [`KeyChange::size`] will be.
    pub(super) fn size(&self) -> usize {
        self.change.size() + self.cold_bytes().iter().sum::<usize>()
    }
}

/// A response that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Held {
    response: WatchResponse,
    /// The changes, if any has a cold value. The response then has none yet. The files keep the
    /// values readable, whatever is compacted meanwhile.
    drafts: Option<(Vec<Draft>, FileSet)>,
}

impl Held {
    fn drafts(&self) -> &[Draft] {
        self.drafts.as_ref().map_or(&[], |(drafts, _)| drafts)
    }

    fn size(&self) -> usize {
        self.response.size() + self.drafts().iter().map(Draft::size).sum::<usize>()
    }

    /// Reads the cold values, except those that are `known`.
    fn load(
        &mut self,
        known: &mut BTreeMap<Handle, Bytes>,
        reader: &mut ValueReader,
    ) -> Result<(), CorruptFile> {
        let Some((drafts, files)) = &self.drafts else { return Ok(()) };
        let mut filled = Vec::with_capacity(drafts.len());
        for Draft { change, cold } in drafts {
            let mut change = change.clone();
            if let Some(cold) = cold {
                let KeyChange { item, previous } = Arc::make_mut(&mut change);
                for (item, handle) in [item].into_iter().chain(previous).zip(**cold) {
                    let Some(handle) = handle else { continue };
                    item.value = Some(match known.entry(handle) {
                        Entry::Occupied(bytes) => bytes.get().clone(),
                        Entry::Vacant(slot) => slot.insert(files.read(handle, reader)?).clone(),
                    });
                }
            }
            filled.push(change);
        }
        if let WatchEvent::Changes { changes, .. } = &mut self.response.event {
            *changes = filled;
        }
        self.drafts = None;
        Ok(())
    }
}

/// The waiting responses of some streams, on their way to a job or back from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchLoad(Vec<(Ticket, Vec<Held>)>);

impl WatchLoad {
    /// Reads the cold values. Blocks. Streams share a value that they all need.
    pub(crate) fn run(&mut self, reader: &mut ValueReader) -> Result<(), CorruptFile> {
        let (mut known, mut result, mut origin) = (BTreeMap::new(), Ok(()), None);
        for (_, responses) in &mut self.0 {
            let filled = responses.iter_mut().try_for_each(|held| {
                // The numbers of values and files have a new meaning after a leader's snapshot.
                let next = held.drafts.as_ref().map(|(_, files)| files.origin()).or(origin);
                if std::mem::replace(&mut origin, next) != next {
                    known.clear();
                }
                held.load(&mut known, reader)
            });
            result = result.and(filled);
        }
        result
    }
}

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
        let (revision, event) =
            (store.revision(), |changes| WatchEvent::Changes { id, changes, partial });
        if drafts.iter().all(|draft| draft.cold.is_none()) {
            let changes = drafts.into_iter().map(|draft| draft.change).collect();
            return self.send(stream, revision, event(changes), out);
        }
        self.unacknowledged_bytes += RESPONSE_OVERHEAD_BYTES;
        let response = WatchResponse { revision, event: event(Vec::new()) };
        self.held.push(Held { response, drafts: Some((drafts, store.value_files().clone())) });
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
        let (mut streams, mut bytes) = (Vec::new(), 0);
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
