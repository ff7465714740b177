//! Finds the next changes of a lagging watch.
//!
//! Scanning the history is cheapest for a watch that gets most changes, and looking up its keys in
//! the index for one that gets few. Which applies is not known in advance. A watch therefore starts
//! with a scan, and may spend on a lookup what it has wasted on the changes of other keys.

use crate::store::Store;
use crate::store::budget::WorkBudget;
use crate::store::version::{Change, Position};
use crate::store::watch::draft::Draft;
use crate::store::watch::stream::Watcher;
use crate::values::Values;
use raft_kv_protocol::config::Limits;
use std::ops::Range;

/// The most work for one lagging watch before it is the next one's turn, apart from a lookup.
const TURN_WORK_MAX: usize = 1_024;

/// A step of a lookup misses the CPU cache, and so takes about as long as this many of a scan.
const LOOKUP_STEP_COST: usize = 4;

impl Watcher {
    /// Passes the watch's changes in `positions` to `visit`, which returns where to stop at the
    /// latest. Returns the position that it has reached, and the work.
    pub(super) fn find_changes(
        &mut self,
        store: &Store,
        positions: Range<Position>,
        limits: &Limits,
        visit: impl FnMut(Position, Draft) -> Position,
    ) -> (Position, usize) {
        let history = store.mvcc.history();
        let turn_work = TURN_WORK_MAX.min(limits.watch_work_max);
        let allowed = (4 * self.search.exceeded).max(turn_work / 8).min(limits.watch_work_max);
        let mut budget = WorkBudget::new(allowed);
        // The index may have lost the keys that were deleted at the floor.
        if self.search.wasted > allowed * LOOKUP_STEP_COST
            && positions.start.revision > store.mvcc.floor()
        {
            self.search.wasted = 0;
            if let Ok(found) = store.mvcc.changes_to(&self.watch.keys, positions.start, &mut budget)
            {
                let changes = found.map(|(position, work)| {
                    (history.get(position).expect("the change is above the floor"), work)
                });
                let work_max = turn_work.max(budget.spent());
                let (next, work) =
                    self.visit_all(changes, &store.values, positions.end, work_max, visit);
                return (next, budget.spent() + work);
            }
            self.search.exceeded = allowed.max(1);
        }
        let changes = history.iter_from(positions.start).map(|change| (change, change.new.work()));
        let (next, work) = self.visit_all(changes, &store.values, positions.end, turn_work, visit);
        (next, budget.spent() + work)
    }

    /// Filters `changes`, each of which comes with its work.
    fn visit_all<'a>(
        &mut self,
        changes: impl Iterator<Item = (Change<'a>, usize)>,
        values: &Values,
        end: Position,
        work_max: usize,
        mut visit: impl FnMut(Position, Draft) -> Position,
    ) -> (Position, usize) {
        let mut work = 0;
        let mut stop = end;
        for (change, cost) in changes {
            let position = change.new.position;
            if position >= stop || work >= work_max {
                return (end.min(position), work);
            }
            work += cost;
            if !self.watch.keys.contains(change.new.key.as_bytes()) {
                self.search.wasted += cost;
            } else if self.wants(position, change) {
                let change = Draft::of(change, self.wants_previous(position.revision), values);
                stop = stop.min(visit(position, change));
                // A lookup would have to find this change too.
                self.search.wasted = self.search.wasted.saturating_sub(4 * LOOKUP_STEP_COST);
            }
        }
        (end, work)
    }
}
