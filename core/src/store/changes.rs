//! Reads what has changed in a key range since a revision or a time, and who changed it.

use crate::config::Limits;
use crate::id::Revision;
use crate::store::failure::Failure;
use crate::store::mvcc::{Change, Position};
use crate::store::range::{Item, KeyRange};
use crate::store::stamp::Stamp;
use crate::store::{Budget, ReadError, Store};
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A revision whose time is this far in the future was made under a wrong clock.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// A state in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    /// The state at this revision.
    Revision(Revision),
    /// The state at the last revision whose [time](Stamp::time) is not after this one.
    Time(UnixTime),
}

/// Reads one page of the changes to a range, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeQuery {
    /// The keys.
    pub keys: KeyRange,
    /// Start after this state. The default is the oldest one that is retained.
    #[serde(default)]
    pub since: Option<Moment>,
    /// How many changes of the first revision to leave out, counting those to all keys.
    #[serde(default)]
    pub skip: u64,
    /// The last revision to include. The default is the current one.
    #[serde(default)]
    pub until: Option<Revision>,
    /// Whether changes include the item that they replaced.
    #[serde(default)]
    pub previous: bool,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampedChange {
    /// The new item. For a delete, only `key` and `mod_revision` are set.
    pub item: Item,
    /// The replaced item, if it was requested and the key existed.
    pub previous: Option<Item>,
    /// Who made the change, and when.
    pub stamp: Stamp,
}

/// The result of a [`ChangeQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// The revision that [`ChangeQuery::since`] stands for.
    pub since: Revision,
    /// The time of that revision, or 0 if it is unknown.
    pub since_time: UnixTime,
    /// The time of the revision after it, or 0 if that is unknown or does not exist.
    pub replaced_at: UnixTime,
    /// The last revision of all pages.
    pub until: Revision,
    /// The changes, in the order in which they were made.
    pub changes: Vec<StampedChange>,
    /// The `since` and the `skip` of the next page, if there is one.
    pub next: Option<(Revision, u64)>,
}

impl Moment {
    /// Whether this is a time that may select too old a state. `replaced_at` is the time of the
    /// revision after that state. If it is far ahead of `now`, it says nothing about their order.
    pub fn is_unreliable(self, replaced_at: UnixTime, now: UnixTime) -> bool {
        matches!(self, Self::Time(_)) && replaced_at - now > CLOCK_SKEW_MAX
    }
}

impl ChangeQuery {
    /// Reads the changes to `keys` from `since` until now.
    pub fn new(keys: KeyRange, since: Option<Moment>) -> Self {
        Self { keys, since, skip: 0, until: None, previous: false }
    }

    /// The query that follows this one, whose result was `page`.
    pub fn after(self, page: &ChangePage) -> Option<Self> {
        let (since, skip) = page.next?;
        Some(Self { since: Some(Moment::Revision(since)), skip, until: Some(page.until), ..self })
    }
}

impl StampedChange {
    fn of(change: &Change, with_previous: bool) -> Self {
        let previous = with_previous.then(|| change.previous_item()).flatten();
        Self { item: change.new.item(false), previous, stamp: change.new.stamp.clone() }
    }

    /// The approximate size in bytes, in memory or encoded.
    pub fn size(&self) -> usize {
        self.item.size() + self.previous.as_ref().map_or(0, Item::size) + self.stamp.size()
    }
}

impl Store {
    /// The highest wall-clock time of any applied command.
    pub fn wall_time(&self) -> UnixTime {
        self.stamps.current.time
    }

    /// How far [`Store::wall_time`] is ahead of the time in the last command. That is more than the
    /// skew between nodes only after a leader's clock was wrong.
    pub fn wall_time_lead(&self) -> Duration {
        self.wall_time() - self.stamps.proposed_at
    }

    /// The time of a readable revision, or 0 if it is unknown.
    pub fn time_of(&self, revision: Revision) -> UnixTime {
        let first = self.mvcc.history().get(&Position::start_of(revision));
        first.map(|change| change.new.stamp.time).unwrap_or_default()
    }

    /// The revision of `moment`, which must be readable.
    fn resolve(&self, moment: Option<Moment>) -> Result<Revision, Failure> {
        let compact_revision = self.compact_revision();
        let oldest = compact_revision.max(Revision(1));
        match moment {
            None => Ok(oldest),
            Some(Moment::Revision(at)) => self.mvcc.check_readable(at).map(|()| at.max(oldest)),
            Some(Moment::Time(time)) if time < self.time_of(oldest) => {
                Err(Failure::Compacted { compact_revision })
            }
            Some(Moment::Time(time)) => {
                Ok(self.first_revision(oldest, |revision| self.time_of(revision.next()) > time))
            }
        }
    }

    /// Iterates over the retained changes after `revision`, to all keys.
    pub fn changes_after(&self, revision: Revision) -> impl Iterator<Item = StampedChange> {
        let first = Position::start_of(revision.next().max(self.compact_revision()));
        self.mvcc.history().iter_from(&first).map(|(_, change)| StampedChange::of(change, false))
    }

    /// Reads a page of changes. All pages of a query together visit the history once.
    ///
    /// # Errors
    ///
    /// Either end is compacted or in the future, or the budget is too small.
    pub fn changes(
        &self,
        query: &ChangeQuery,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<ChangePage, ReadError> {
        let (since, until) = (self.resolve(query.since)?, query.until.unwrap_or(self.revision()));
        self.mvcc.check_readable(until)?;
        let (mut changes, mut next, mut count, mut bytes) = (Vec::new(), None, 0, 0);
        let first = Position { revision: since.next(), sub: query.skip };
        let history = self.mvcc.history().iter_from(&first);
        for (position, change) in history.take_while(|(position, _)| position.revision <= until) {
            budget.spend(change.new.work())?;
            if !query.keys.contains(change.new.key.as_bytes()) {
                continue;
            }
            let change = StampedChange::of(change, query.previous);
            (count, bytes) = (count + 1, bytes + change.size());
            if count > 1 && (count > limits.list_keys_max || bytes > limits.list_bytes_max) {
                next = Some((position.revision.prev(), position.sub));
                break;
            }
            changes.extend(budget.keeps(change.size()).then_some(change));
        }
        let (since_time, replaced_at) = (self.time_of(since), self.time_of(since.next()));
        Ok(ChangePage { since, since_time, replaced_at, until, changes, next })
    }
}
