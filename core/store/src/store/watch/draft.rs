//! Watch responses whose cold values have yet to be read.

use crate::store::version::{Change, Version};
use crate::values::{CorruptFile, FileSet, Handle, ValueReader, Values};
use raft_kv_protocol::api::{KeyChange, WatchEvent, WatchResponse};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Revision, Ticket};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// A change whose cold values are empty so far. One that is
/// [purged](raft_kv_protocol::api::Item::is_purged) ends its watch instead of being sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Draft {
    pub(super) change: Arc<KeyChange>,
    /// The new value and the previous one, if either is cold.
    pub(super) cold: Option<Arc<[Option<Handle>; 2]>>,
}

impl Draft {
    pub(super) fn of(change: Change<'_>, with_previous: bool, values: &Values) -> Self {
        let mut cold = [None; 2];
        let mut item = |index: usize, version: Version<'_>| {
            let value = version.value.as_ref().filter(|_| version.erased_at().is_none());
            let bytes = value.map(|value| {
                let bytes = values.peek(value).inspect_err(|handle| cold[index] = Some(*handle));
                bytes.cloned().unwrap_or_default()
            });
            version.item_with(bytes)
        };
        let previous = change.replaced().filter(|old| with_previous && old.erased_at().is_none());
        let previous = previous.map(|old| item(1, old));
        let change = Arc::new(KeyChange { item: item(0, change.new), previous });
        Self { change, cold: (cold != [None; 2]).then(|| Arc::new(cold)) }
    }

    pub(super) fn revision(&self) -> Revision {
        self.change.item.mod_revision
    }

    /// The lengths of the new value and of the previous one, or 0 for one that is not cold.
    pub(super) fn cold_bytes(&self) -> [usize; 2] {
        self.cold.as_ref().map_or([0; 2], |cold| cold.map(|handle| handle.map_or(0, Handle::len)))
    }

    /// What [`KeyChange::size`] will be.
    pub(super) fn size(&self) -> usize {
        self.change.size() + self.cold_bytes().iter().sum::<usize>()
    }
}

/// A response that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) response: WatchResponse,
    /// The changes, if any has a cold value. The response then has none yet. The files keep the
    /// values readable, whatever is compacted meanwhile.
    pub(super) drafts: Option<(Vec<Draft>, FileSet)>,
}

impl Held {
    pub(super) fn drafts(&self) -> &[Draft] {
        self.drafts.as_ref().map_or(&[], |(drafts, _)| drafts)
    }

    pub(super) fn size(&self) -> usize {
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
pub struct WatchLoad {
    /// Tells the job from the others of its node.
    pub(super) number: u64,
    pub(super) streams: Vec<(Ticket, Vec<Held>)>,
}

impl WatchLoad {
    /// Reads the cold values. Blocks. Streams share a value that they all need.
    pub fn run(&mut self, reader: &mut ValueReader) -> Result<(), CorruptFile> {
        let mut known = BTreeMap::new();
        let mut result = Ok(());
        let mut origin = None;
        for (_, responses) in &mut self.streams {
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
