//! What the purges of keys leave of the model's history.

use crate::model::{Model, State, contains};
use raft_kv_protocol::api::{Item, Op, OpResult, Range, Read, SortBy, Txn, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Reply;

impl Model {
    /// The revision of the first purge up to `state` that has erased the value of `item`.
    pub(crate) fn erased_at(&self, state: &State, item: &Item) -> Option<Revision> {
        let erases = |at: Revision| {
            let current = self.keys(at).get(&item.key).map(|it| it.mod_revision);
            item.value.is_some() && item.mod_revision <= at && current != Some(item.mod_revision)
        };
        let purges = state.purged_keys.iter().filter(|(keys, _)| contains(keys, &item.key));
        purges.map(|(_, at)| *at).find(|at| erases(*at))
    }

    /// `item` as a read of the history gives it in `state`.
    pub(super) fn past_item(&self, state: &State, item: &Item) -> Item {
        let value = item.value.clone().filter(|_| self.erased_at(state, item).is_none());
        Item { value, ..item.clone() }
    }

    /// The lowest revision from which on `state` has every value.
    pub(super) fn intact_revision(&self, state: &State) -> Revision {
        let revisions = (state.compacted.0 + 1..=state.revision.0).map(Revision);
        let replaced = revisions.flat_map(|it| self.changes(it)).flat_map(|it| &it.previous);
        replaced.filter_map(|item| self.erased_at(state, item)).fold(state.compacted, Ord::max)
    }

    /// Fails as a read must in `state`, if its `reply` has an erased value.
    pub(super) fn check_not_erased(&self, state: &State, reply: &Reply) -> Result<(), Error> {
        let items = match reply {
            _ if state.purged_keys.is_empty() => return Ok(()),
            Reply::Range(range) => Vec::from_iter(&range.items),
            Reply::Txn(result) => items_of(result),
            _ => return Ok(()),
        };
        let erased_at = items.into_iter().find_map(|item| self.erased_at(state, item));
        erased_at.map_or(Ok(()), |compact_revision| Err(Error::Compacted { compact_revision }))
    }

    /// Whether `read` covers a value that the purge at revision `at` has erased. It may then fail
    /// even if its result lacks that value, for example because it sorts by values.
    pub(super) fn covers_erased(&self, state: &State, read: &Read, at: Revision) -> bool {
        let ranges = match read {
            Read::Range(range) => vec![range],
            Read::Txn(txn) => ranges_of(txn),
            _ => Vec::new(),
        };
        ranges.into_iter().any(|Range { keys, revision, .. }| {
            let past = revision.filter(|it| (state.compacted..=state.revision).contains(it));
            let mut items = past.into_iter().flat_map(|it| self.keys(it).values());
            items.any(|it| contains(keys, &it.key) && self.erased_at(state, it) == Some(at))
        })
    }

    /// Whether `txn` sorts a past revision by values of which a purge so far has erased one. Its
    /// result may lack that value, and yet depends on it (seed 145100431).
    pub(super) fn sorts_erased(&self, txn: &Txn) -> bool {
        let state = self.state(self.last());
        let mut ranges = ranges_of(txn).into_iter();
        ranges.any(|range| {
            let is_sorted = range.sort_by == SortBy::Value && !range.count_only;
            let past = range.revision.filter(|it| is_sorted && *it <= state.revision);
            let mut items = past.into_iter().flat_map(|it| self.keys(it).values());
            items.any(|it| contains(&range.keys, &it.key) && self.erased_at(state, it).is_some())
        })
    }

    /// Whether a purge so far has erased a value that the `result` of a write may need.
    pub(super) fn may_be_erased(&self, result: &TxnResult) -> bool {
        let purges = &self.state(self.last()).purged_keys;
        let is_purged = |item: &Item| purges.iter().any(|(keys, _)| contains(keys, &item.key));
        items_of(result).into_iter().any(is_purged)
    }
}

fn items_of(result: &TxnResult) -> Vec<&Item> {
    let items = result.results.iter().flat_map(|result| match result {
        OpResult::Range(range) => Vec::from_iter(&range.items),
        OpResult::Put { previous, .. } => Vec::from_iter(previous),
        OpResult::Delete { previous, .. } => Vec::from_iter(previous),
        OpResult::Txn(nested) => items_of(nested),
        OpResult::Claim => Vec::new(),
    });
    items.collect()
}

fn ranges_of(txn: &Txn) -> Vec<&Range> {
    let ranges = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
        Op::Range(range) => vec![range],
        Op::Txn(nested) => ranges_of(nested),
        _ => Vec::new(),
    });
    ranges.collect()
}
