//! Hash chains over log entries, which let the checker compare whole logs in constant time.

use crate::checker::fingerprint::fingerprint;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_consensus::{Configuration, Entry, Log, Payload};
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};
use raft_kv_protocol::time::Instant;

/// The hash of an entry and all its predecessors. Equal hashes imply equal logs up to that entry.
pub(super) type Chain = u64;

/// An entry that has appeared in some node's log.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) chain: Chain,
    /// The latest configuration entry at or before this entry; the default id if there is none.
    pub(super) configured_by: EntryId,
    pub(super) entry: Entry,
    /// The true time at which it first appeared.
    pub(super) created_at: Instant,
}

/// Every entry that has appeared in any log, by index. Entries at one index differ in their term.
#[derive(Clone, Debug, Default)]
pub(super) struct Chains {
    links: ChunkedVec<Vec<Link>>,
    /// The true time of the step being checked.
    pub(super) now: Instant,
}

/// The checker's copy of one node's log, as terms and hashes.
#[derive(Clone, Debug, Default)]
pub(super) struct TrackedLog {
    base: (EntryId, Chain),
    entries: ChunkedVec<(Term, Chain)>,
}

impl Chains {
    /// The entry with this id, or `None` if it never appeared in a log.
    pub(super) fn get(&self, id: EntryId) -> Option<&Link> {
        let known = self.links.get(usize::try_from(id.index.0.checked_sub(1)?).ok()?)?;
        known.iter().find(|link| link.entry.term == id.term)
    }

    /// The configurations of all entries at or after `id`'s index, in any log. The default id
    /// includes the initial configuration.
    pub(super) fn configurations_from<'a>(
        &'a self,
        id: EntryId,
        initial_config: &'a Configuration,
    ) -> impl Iterator<Item = &'a Configuration> {
        let initial_config = (id == EntryId::default()).then_some(initial_config);
        let links = self.links.iter_from((id.index.0 as usize).saturating_sub(1)).flatten();
        initial_config.into_iter().chain(links.filter_map(|link| match &link.entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Noop | Payload::Command(_) => None,
        }))
    }

    fn chain(&self, id: EntryId) -> Option<Chain> {
        if id == EntryId::default() { Some(0) } else { self.get(id).map(|link| link.chain) }
    }

    /// The id of the latest configuration entry at or before `id`.
    pub(super) fn configured_by(&self, id: EntryId) -> EntryId {
        self.get(id).map(|link| link.configured_by).unwrap_or_default()
    }

    /// Records an entry and checks Log Matching: index and term identify the log up to the entry.
    fn record(
        &mut self,
        node: NodeId,
        before: EntryId,
        id: EntryId,
        chain: Chain,
        entry: &Entry,
    ) -> Check {
        if let Some(known) = self.chain(id) {
            return ensure(known == chain, Property::LogMatching, || {
                format!(
                    "the log of node {node} up to {id} differs from another log with that entry \
                     (§5.3)"
                )
            });
        }
        let configured_by = match entry.payload {
            Payload::Configuration(_) => id,
            Payload::Noop | Payload::Command(_) => self.configured_by(before),
        };
        let position = id.index.0 as usize - 1;
        while self.links.len() <= position {
            self.links.push(Vec::with_capacity(1));
        }
        let link = Link { chain, configured_by, entry: entry.clone(), created_at: self.now };
        self.links.get_mut(position).expect("the list was just extended").push(link);
        Ok(())
    }
}

impl TrackedLog {
    /// An empty log that starts after `base`, as after a restart or an installed snapshot.
    pub(super) fn starting_at(base: EntryId, chains: &Chains) -> Result<Self, CheckFailure> {
        let Some(chain) = chains.chain(base) else {
            let facts = format!("a log starts after {base}, which never appeared in any log");
            return Err(CheckFailure { property: Property::LogMatching, facts });
        };
        Ok(Self { base: (base, chain), entries: ChunkedVec::default() })
    }

    pub(super) fn base(&self) -> EntryId {
        self.base.0
    }

    pub(super) fn last(&self) -> Index {
        Index(self.base.0.index.0 + self.entries.len() as u64)
    }

    /// The term and hash at `index`, or `None` if `index` is before the base or after the end.
    pub(super) fn at(&self, index: Index) -> Option<(Term, Chain)> {
        match index.0.checked_sub(self.base.0.index.0)? {
            0 => Some((self.base.0.term, self.base.1)),
            position => self.entries.get(position as usize - 1).copied(),
        }
    }

    /// Updates this copy from `log`, and returns the first index that was added, replaced or
    /// removed. Compacted entries stay in the copy until [`TrackedLog::compact`].
    pub(super) fn update(
        &mut self,
        node: NodeId,
        log: &Log,
        chains: &mut Chains,
    ) -> Result<Index, CheckFailure> {
        self.update_base(log.base(), chains)?;
        let mut same = self.last().min(log.last_index());
        // Find the common prefix. By Log Matching, equal index and term imply an equal prefix.
        while same > log.base().index && self.at(same).map(|(term, _)| term) != log.term_at(same) {
            same = same.prev();
        }
        self.entries.truncate((same.0 - self.base().index.0) as usize);
        let (mut term, mut chain) = self.at(same).unwrap_or_default();
        for index in same.next().0..=log.last_index().0 {
            let index = Index(index);
            let entry = log.entry(index).expect("a log has no gaps");
            let before = EntryId { term, index: index.prev() };
            (term, chain) = (entry.term, link(chain, entry));
            chains.record(node, before, EntryId { term, index }, chain, entry)?;
            self.entries.push((term, chain));
        }
        Ok(same.next())
    }

    fn update_base(&mut self, base: EntryId, chains: &Chains) -> Check {
        if base == self.base.0 {
            return Ok(());
        }
        ensure(base.index > self.base.0.index, Property::Monotonicity, || {
            format!("the base of a log moves back from {} to {base}", self.base.0)
        })?;
        match self.at(base.index) {
            Some((term, _)) if term == base.term => {}
            _ => *self = Self::starting_at(base, chains)?,
        }
        Ok(())
    }

    /// Drops the entries that `log` has compacted.
    pub(super) fn compact(&mut self, log: &Log) {
        let base = log.base();
        if base != self.base()
            && let Some((_, chain)) = self.at(base.index)
        {
            self.entries.take_front((base.index.0 - self.base.0.index.0) as usize);
            self.base = (base, chain);
        }
    }

    /// Rehashes every entry, to detect in-place changes that [`TrackedLog::update`] assumes away.
    pub(super) fn verify(&self, node: NodeId, log: &Log) -> Check {
        let mut chain = self.base.1;
        for (position, (term, tracked)) in self.entries.iter().enumerate() {
            let index = Index(self.base.0.index.0 + 1 + position as u64);
            chain = log.entry(index).map_or(!*tracked, |entry| link(chain, entry));
            ensure(chain == *tracked, Property::LogMatching, || {
                format!("entry {index} of term {term} in the log of node {node} changed in place")
            })?;
        }
        Ok(())
    }
}

fn link(before: Chain, entry: &Entry) -> Chain {
    fingerprint(&(before, entry))
}
