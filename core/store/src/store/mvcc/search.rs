//! Finds keys, old versions and changes, with work in proportion to what is found.
//!
//! - The index has a [`Subtree`] summary for each of its nodes. It counts a range in logarithmic
//!   time, and lets a search skip the keys that are deleted, or too old or too new for it.
//! - A count at an earlier revision undoes the creations and deletions since.
//! - Every few versions of a key, one is a *landmark*. A read of the past looks up the nearest one,
//!   and follows the links from there.

use crate::collections::cow_map::Summary as _;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::mvcc::Mvcc;
use crate::store::mvcc::sort::sort_by_value;
use crate::store::page::Page;
use crate::store::version::{Change, Position, Subtree, Version};
use crate::values::{Outlook, Values};
use raft_kv_protocol::api::{KeyRange, Range, RangeResult, RevisionBounds, SortBy};
use raft_kv_protocol::error::Error;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The most bytes that the ranges of one request may sort by value.
pub const SORTED_BYTES_MAX: usize = 1 << 30;

impl Mvcc {
    /// The first change to a key at or after `from`, with the version that it replaced. `newest` is
    /// the key's newest version, and must not precede `from`.
    fn first_change(
        &self,
        newest: Version<'_>,
        from: Position,
        budget: &mut WorkBudget,
    ) -> Result<(Position, Option<Version<'_>>), ReadError> {
        let mut position = newest.position;
        loop {
            budget.spend(1)?;
            let previous = self.history.get(position).and_then(|change| change.previous);
            let Some(older) = previous.filter(|older| older.position >= from) else {
                return Ok((position, previous));
            };
            // Most reads are of the recent past, so one link is tried before the landmarks.
            let is_first_link = position == newest.position;
            position = older.position;
            if is_first_link
                && let Some(((key, landmark), ())) =
                    self.landmarks.iter_from(&(newest.key.to_key(), from)).next()
                && key.as_bytes() == newest.key.as_bytes()
            {
                position = position.min(*landmark);
            }
        }
    }

    /// The version or tombstone of a key that is visible at `at`, given its `newest` one.
    pub(crate) fn version_at<'a>(
        &'a self,
        newest: Version<'a>,
        at: Position,
        budget: &mut WorkBudget,
    ) -> Result<Option<Version<'a>>, ReadError> {
        budget.spend(newest.work())?;
        Ok(if newest.position < at {
            Some(newest)
        } else {
            self.first_change(newest, at, budget)?.1
        })
    }

    /// Passes the newest version of each key in `keys` to `visit`, until that returns `false`. May
    /// leave out the subtrees that `enter` rejects.
    fn walk<'a>(
        &'a self,
        keys: &KeyRange,
        descending: bool,
        enter: impl Fn(&Subtree) -> bool,
        mut visit: impl FnMut(Version<'a>) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let start = keys.start();
        if let KeyRange::Key(_) = keys {
            return self.newest(start).map_or(Ok(true), visit).map(drop);
        }
        let flow = self.index.walk(start, keys.end().as_deref(), descending, enter, |key, data| {
            let newest = Version { key, data };
            match visit(newest) {
                Ok(true) => ControlFlow::Continue(()),
                result => ControlFlow::Break(result.map(drop)),
            }
        });
        flow.break_value().unwrap_or(Ok(()))
    }

    /// Calls `visit` in key order for each key in `keys` that exists at `at`.
    pub(crate) fn scan<'a>(
        &'a self,
        keys: &KeyRange,
        at: Position,
        budget: &mut WorkBudget,
        mut visit: impl FnMut(Version<'a>),
    ) -> Result<(), ReadError> {
        self.scan_while(keys, at, false, budget, |version, _| {
            visit(version);
            Ok(true)
        })
    }

    /// Like [`Mvcc::scan`], but in either direction, and stops once `visit` returns `false`.
    pub(crate) fn scan_while<'a>(
        &'a self,
        keys: &KeyRange,
        at: Position,
        descending: bool,
        budget: &mut WorkBudget,
        visit: impl FnMut(Version<'a>, &mut WorkBudget) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        self.scan_within(keys, RevisionBounds::default(), at, descending, budget, visit)
    }

    /// Like [`Mvcc::scan_while`], but may leave out the keys that were last changed before the
    /// `bounds`, or created after them.
    fn scan_within<'a>(
        &'a self,
        keys: &KeyRange,
        bounds: RevisionBounds,
        at: Position,
        descending: bool,
        budget: &mut WorkBudget,
        mut visit: impl FnMut(Version<'a>, &mut WorkBudget) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        budget.spend_bytes(keys.size())?;
        let may_have_keys = |subtree: &Subtree| {
            let has_now = subtree.live > 0 && bounds.max.is_none_or(|max| subtree.oldest.0 <= max);
            subtree.newest.revision >= bounds.min && (has_now || subtree.newest >= at)
        };
        self.walk(keys, descending, may_have_keys, |newest| {
            let version = self.version_at(newest, at, budget)?.filter(|version| version.is_live());
            version.map_or(Ok(true), |version| visit(version, budget))
        })
    }

    /// What the index knows about `keys`, without visiting them.
    fn subtree_of(&self, keys: &KeyRange) -> Subtree {
        if keys.is_empty() {
            return Subtree::default();
        }
        let end = self.index.summary_before(keys.end().as_deref());
        end.minus(self.index.summary_before(Some(keys.start())))
    }

    /// The number of keys in `keys` that exist at `at`.
    fn count(
        &self,
        keys: &KeyRange,
        at: Position,
        budget: &mut WorkBudget,
    ) -> Result<u64, ReadError> {
        budget.spend(1 + keys.size() / BYTES_PER_UNIT)?;
        if keys.is_empty() {
            return Ok(0);
        }
        let current = self.subtree_of(keys);
        let mut created = 0;
        let mut deleted = 0;
        let mut visited = 0;
        let flow = self.history.creations_and_deletions(at, |Change { new, .. }| {
            visited += 1;
            if visited > current.entries || budget.spend(new.work()).is_err() {
                return ControlFlow::Break(());
            }
            if keys.contains(&new.key) {
                *(if new.is_live() { &mut created } else { &mut deleted }) += 1;
            }
            ControlFlow::Continue(())
        });
        if flow.is_continue() {
            return Ok((current.live + deleted - created) as u64);
        }
        // The range has fewer keys than there are changes to undo, or the budget is used up.
        let mut count = 0;
        self.scan(keys, at, budget, |_| count += 1)?;
        Ok(count)
    }

    /// Evaluates `range` as of `now`, or as of its own revision. That revision must be intact.
    pub(crate) fn range(
        &self,
        range: &Range,
        now: Position,
        values: &Values,
        budget: &mut WorkBudget,
    ) -> Result<RangeResult, ReadError> {
        let at = range.revision.map_or(now, Position::after);
        let revision = now.last_revision();
        if range.count_only {
            let count = if range.skip_count { 0 } else { self.count(&range.keys, at, budget)? };
            return Ok(RangeResult { revision, items: Vec::new(), count, more: false });
        }
        let mut page = Page::of(range);
        let is_key_order = range.sort_by == SortBy::Key;
        let mut count = 0;
        let mut selected = Vec::new();
        if !is_key_order {
            // A vector that doubles would take up to three times the memory while it grows.
            selected.reserve_exact(self.subtree_of(&range.keys).entries.min(budget.left()));
        }
        // A key is created no later than it is changed, so either filter bounds both revisions.
        let (changed, created) = (range.mod_revision, range.create_revision);
        let max = changed.max.into_iter().chain(created.max).min();
        let bounds = RevisionBounds { min: changed.min.max(created.min), max };
        self.scan_within(
            &range.keys,
            bounds,
            at,
            is_key_order && range.descending,
            budget,
            |version, budget| {
                count += 1;
                if changed.admits(version.position.revision)
                    && created.admits(version.create_revision)
                {
                    if is_key_order {
                        page.push(values, version, range.keys_only, budget)?;
                    } else {
                        selected.push(version);
                    }
                }
                Ok(!page.is_cut)
            },
        )?;
        if !is_key_order {
            let compared = selected.iter().filter(|_| range.sort_by == SortBy::Value);
            let bytes: usize = compared.map(|version| version.value_bytes()).sum();
            let total_bytes = budget.count_sorted(bytes);
            Error::check_size(SORTED_BYTES_MAX, total_bytes).map_err(ReadError::Failed)?;
            let passes = selected.len().checked_ilog2().unwrap_or(0) as usize;
            budget.spend(passes * (selected.len() / 2 + bytes / BYTES_PER_UNIT))?;
            if range.sort_by == SortBy::Value {
                sort_by_value(&mut selected, range, values, budget)?;
            }
            selected.sort_by(|a, b| {
                let order = match range.sort_by {
                    SortBy::Key => a.key.cmp(&b.key),
                    SortBy::Version => a.version.cmp(&b.version),
                    SortBy::CreateRevision => a.create_revision.cmp(&b.create_revision),
                    SortBy::ModRevision => a.position.revision.cmp(&b.position.revision),
                    SortBy::Value => Ordering::Equal,
                };
                if range.descending { order.reverse() } else { order }
            });
            for version in selected {
                if !page.push(values, version, range.keys_only, budget)? {
                    break;
                }
            }
        }
        let more = page.is_cut;
        if range.skip_count {
            count = page.len() as u64;
        } else if (more && is_key_order) || bounds != RevisionBounds::default() {
            count = self.count(&range.keys, at, budget)?;
        }
        let outlook = if more { self.outlook(range, &page) } else { Outlook::default() };
        let items = page.into_items(values, outlook, budget)?;
        Ok(RangeResult { revision, items, count, more })
    }

    /// What a client will read if it lists the rest of `range`, which `page` has begun. It can
    /// continue only in key order, and nothing tells how many keys a filter would leave.
    fn outlook(&self, range: &Range, page: &Page) -> Outlook {
        let is_filtered = [range.mod_revision, range.create_revision] != [Default::default(); 2];
        let item_bytes = page.cold_bytes_per_item();
        if item_bytes == 0 || is_filtered || range.sort_by != SortBy::Key {
            return Outlook::default();
        }
        let wanted_bytes = item_bytes * self.subtree_of(&range.keys).live as u64;
        Outlook { wanted_bytes, current_bytes: self.live_large_length() }
    }

    /// Finds the changes to `keys` from `from` on, without reading those to other keys. `from` must
    /// be in a revision above the [floor](Mvcc::floor). The work grows with the changed keys.
    pub(crate) fn changes_to(
        &self,
        keys: &KeyRange,
        from: Position,
        budget: &mut WorkBudget,
    ) -> Result<Changes<'_>, ReadError> {
        budget.spend_bytes(keys.size())?;
        let mut changes = Changes { mvcc: self, next: BTreeMap::new() };
        let has_changed = |subtree: &Subtree| subtree.newest >= from;
        self.walk(keys, false, has_changed, |newest| {
            changes.add(newest, from, budget).map(|()| true)
        })?;
        Ok(changes)
    }
}

/// Merges the changes of several keys in history order.
pub(crate) struct Changes<'a> {
    mvcc: &'a Mvcc,
    /// The newest version of each key, by the position of its next change.
    next: BTreeMap<Position, Version<'a>>,
}

impl<'a> Changes<'a> {
    fn add(
        &mut self,
        newest: Version<'a>,
        from: Position,
        budget: &mut WorkBudget,
    ) -> Result<(), ReadError> {
        budget.spend(newest.work())?;
        if newest.position >= from {
            self.next.insert(self.mvcc.first_change(newest, from, budget)?.0, newest);
        }
        Ok(())
    }
}

impl Iterator for Changes<'_> {
    /// The position of a change, and the work of finding it.
    type Item = (Position, usize);

    fn next(&mut self) -> Option<Self::Item> {
        let (position, newest) = self.next.pop_first()?;
        let budget = &mut WorkBudget::new(usize::MAX);
        self.add(newest, position.next(), budget).expect("the budget is unlimited");
        Some((position, budget.spent()))
    }
}
