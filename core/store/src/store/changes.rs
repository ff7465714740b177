//! Reads what has changed in a key range since a revision or a time, and who changed it. The read
//! continues into the [undo history](super::journal::undo).

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::failure::Failure;
use crate::store::journal::Reader;
use crate::store::version::{Position, Version};
use crate::values::{CorruptFile, ValueReader};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Command, Moment, StampedChange};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

impl Store {
    /// The highest wall-clock time of any applied command.
    pub fn wall_time(&self) -> UnixTime {
        self.stamps.current.time
    }

    /// What [`Store::wall_time`] would be after `command`.
    pub fn wall_time_after(&self, command: &Command) -> UnixTime {
        self.stamps.time_for(command, self.settings.cluster_version)
    }

    /// How far [`Store::wall_time`] is ahead of the time in the last command. That is more than the
    /// skew between nodes only after most clocks were wrong.
    pub fn wall_time_lead(&self) -> Duration {
        self.wall_time() - self.stamps.proposed_at
    }

    /// The time of a readable revision, or 0 if it is unknown.
    pub fn time_of(&self, revision: Revision) -> UnixTime {
        let first = self.mvcc.history().get(Position::start_of(revision));
        // The revision of a purge may have no change.
        let purged_at = (revision == self.last_purge.revision).then_some(self.last_purge.time);
        first.map(|change| change.new.stamp.time).or(purged_at).unwrap_or_default()
    }

    /// Like [`Store::time_of`], for any revision that `undo` reaches.
    fn time_in(
        &self,
        undo: &mut Reader<'_>,
        revision: Revision,
        budget: &mut WorkBudget,
    ) -> Result<UnixTime, ReadError> {
        if revision >= undo.boundary {
            Ok(self.time_of(revision))
        } else if revision <= undo.oldest.0 {
            Ok(undo.oldest.1)
        } else {
            Ok(undo.first_where(|recorded, _| recorded >= revision, budget)?.unwrap_or_default().1)
        }
    }

    /// The revision of `moment`, which `undo` must reach.
    fn resolve(
        &self,
        undo: &mut Reader<'_>,
        moment: Moment,
        budget: &mut WorkBudget,
    ) -> Result<Revision, ReadError> {
        let (oldest, oldest_time) = undo.oldest;
        let revision = match moment {
            Moment::Revision(at) if at > self.revision() => {
                return Err(Failure::FutureRevision { revision: self.revision() }.into());
            }
            Moment::Revision(at) => Some(at.max(Revision(1))).filter(|at| *at >= oldest),
            Moment::Time(time) if time < oldest_time => None,
            Moment::Time(time) if time < self.time_of(undo.boundary) => undo
                .first_where(|_, recorded| recorded > time, budget)?
                .map(|(later, _)| later.prev()),
            Moment::Time(time) => {
                let is_last = |revision: Revision| self.time_of(revision.next()) > time;
                Some(self.first_revision(undo.boundary.max(Revision(1)), is_last))
            }
        };
        Ok(revision.ok_or(Failure::Compacted { compact_revision: oldest })?)
    }

    /// Iterates over the retained changes after `revision`, to all keys. A change whose value is in
    /// a corrupt file gives an error.
    pub fn changes_after(
        &self,
        revision: Revision,
    ) -> impl Iterator<Item = Result<StampedChange, CorruptFile>> {
        let first = Position::start_of(revision.next().max(self.compact_revision()));
        let mut reader = ValueReader::default();
        self.mvcc.history().iter_from(first).map(move |change| {
            let item = self.item_of(change.new, &mut reader)?;
            Ok(StampedChange { item, previous: None, stamp: change.new.stamp.clone() })
        })
    }

    /// Reads a page of changes. All pages of a query together visit the history once.
    ///
    /// # Errors
    ///
    /// Either end is older than the undo history or in the future, the budget is too small, or a
    /// file is corrupt.
    #[doc(hidden)]
    pub fn changes(
        &self,
        query: &ChangeQuery,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<ChangePage, ReadError> {
        self.read_changes(&mut Reader::new(self, limits), query, limits, budget)
    }

    /// Like [`Store::changes`], for a store that has freed nothing after revision `pinned`.
    pub fn pinned_changes(
        &self,
        pinned: Revision,
        query: &ChangeQuery,
        budget: &mut WorkBudget,
    ) -> Result<ChangePage, ReadError> {
        self.read_changes(
            &mut Reader::without_files(self, pinned),
            query,
            &Limits::default(),
            budget,
        )
    }

    /// Like [`Store::changes`], without the undo history.
    pub(crate) fn uncompacted_changes(
        &self,
        query: &ChangeQuery,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<ChangePage, ReadError> {
        let reader = &mut Reader::without_files(self, self.compact_revision());
        self.read_changes(reader, query, limits, budget)
    }

    fn read_changes(
        &self,
        undo: &mut Reader<'_>,
        query: &ChangeQuery,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<ChangePage, ReadError> {
        let oldest = undo.oldest.0;
        let since = self.resolve(undo, query.since.unwrap_or(Moment::Revision(oldest)), budget)?;
        let until = query.until.unwrap_or(self.revision());
        self.resolve(undo, Moment::Revision(until), budget)?;
        let since_time = self.time_in(undo, since, budget)?;
        let replaced_at = self.time_in(undo, since.next(), budget)?;

        let mut changes = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut add = |new: Version<'_>, previous: Option<Version<'_>>, budget: &mut WorkBudget| {
            let previous = previous.filter(|old| query.previous && old.is_live());
            let item_size =
                |it: Version<'_>| it.item_size() - it.erased_at().map_or(0, |_| it.value_bytes());
            let size = item_size(new) + previous.map_or(0, item_size) + new.stamp.size();
            (count, bytes) = (count + 1, bytes + size);
            let fits =
                count == 1 || (count <= limits.list_keys_max && bytes <= limits.list_bytes_max);
            if fits && budget.keeps(size) {
                let values = &self.values;
                let stamp = new.stamp.clone();
                let previous = previous.map(|old| budget.past_item(values, old)).transpose()?;
                let item = budget.past_item(values, new)?;
                changes.push(StampedChange { item, previous, stamp });
            }
            Ok(fits)
        };
        let first = Position { revision: since.next(), sub: query.skip };
        let mut next = undo.changes(&query.keys, (first, until), budget, &mut add)?;
        let history = self.mvcc.history().iter_from(first.max(Position::after(undo.boundary)));
        for change in history.take_while(|change| change.position().revision <= until) {
            if next.is_some() {
                break;
            }
            budget.spend(change.new.work())?;
            if query.keys.contains(change.new.key.as_bytes())
                && !add(change.new, change.previous, budget)?
            {
                next = Some(change.position());
            }
        }
        let next = next.map(|position| (position.revision.prev(), position.sub));
        Ok(ChangePage { since, since_time, replaced_at, until, changes, next, oldest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Condition, KeyRange, Write};
    use raft_kv_protocol::id::{Incarnation, Index};

    #[test]
    fn a_time_before_a_restore_or_in_the_future_is_refused() {
        let minute = |number: u64| UnixTime(number * 60_000_000);
        let put = |store: &mut Store, time| {
            let command = Command::new(None, Write::set("k".into(), "v".into(), Condition::Any));
            store.apply(Index(1), Default::default(), &Command { time, ..command }).1.unwrap();
        };
        let mut store = Store::default();
        put(&mut store, minute(2));
        let mut store = store.restored(100, Incarnation(1)).unwrap();
        put(&mut store, minute(4));
        let found = [1, 3, 5, 9].map(|at| {
            let moment = Moment::Time(minute(at));
            let limits = Limits::default();
            let query = ChangeQuery::resolving(&KeyRange::Key("k".into()), moment);
            let page = WorkBudget::unlimited(|budget| store.changes(&query, &limits, budget));
            moment.exact(&page.unwrap(), minute(6)).ok()
        });
        assert_eq!(found, [None, None, Some(Revision(103)), None]);
    }
}
