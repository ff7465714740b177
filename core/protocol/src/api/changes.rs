//! Queries for what has changed in a key range since a revision or a time, and their results.

use crate::api::range::{Item, KeyRange};
use crate::api::stamp::Stamp;
use crate::id::Revision;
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
    /// The `since` and the `skip` of the next page, if there is one. A page that ends in the undo
    /// history may be short or empty.
    pub next: Option<(Revision, u64)>,
    /// The oldest state after which this node has every change. Another may reach further back.
    #[serde(default)]
    pub oldest: Revision,
}

impl Moment {
    /// Checks that this moment, if it is a time, has not selected the empty store as its
    /// `revision`. Going back there takes everything, and such a time is usually mistyped.
    ///
    /// # Errors
    ///
    /// A clause that says so.
    pub fn check_written(self, revision: Revision) -> Result<(), String> {
        match self {
            Self::Time(_) if revision <= Revision(1) => {
                Err("that time is before the first write".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks that this moment, if it is a time, is known to stand for the `revision` that it has
    /// selected. `times` are those of that revision and of the next.
    ///
    /// # Errors
    ///
    /// A clause that names the revisions whose times are in doubt.
    pub fn check_clocks(
        self,
        revision: Revision,
        [made_at, replaced_at]: [UnixTime; 2],
        now: UnixTime,
    ) -> Result<(), String> {
        let next = revision.next();
        match self {
            Self::Time(_) if made_at.is_unknown() => Err(format!(
                "the time of revision {revision} is unknown, because the nodes' clocks had jumped \
                 or disagreed, so it may be later than that"
            )),
            Self::Time(time) if replaced_at.follows_jump() && time > made_at => Err(format!(
                "the nodes' clocks have jumped between revisions {revision} and {next}, so the \
                 times between those are unknown"
            )),
            Self::Time(_) if replaced_at - now > CLOCK_SKEW_MAX => Err(format!(
                "the time of revision {next} is in the future, so the nodes' clocks were ahead, or \
                 this computer's is behind"
            )),
            Self::Time(_) | Self::Revision(_) => Ok(()),
        }
    }

    /// The revision of this moment, given the `page` that starts there.
    ///
    /// # Errors
    ///
    /// This is a time, and the page starts only at the nearest state. The error says why, as a
    /// clause.
    pub fn exact(self, page: &ChangePage, now: UnixTime) -> Result<Revision, String> {
        let (Self::Time(time), since) = (self, page.since) else { return Ok(page.since) };
        if time - now > CLOCK_SKEW_MAX {
            Err("that time is in the future".to_owned())
        } else if page.since_time == UnixTime(0) && since > Revision(1) {
            Err(format!(
                "revision {since} was restored or imported, and the cluster may not have had it \
                 at that time"
            ))
        } else {
            self.check_clocks(since, [page.since_time, page.replaced_at], now).map(|()| since)
        }
    }
}

impl ChangeQuery {
    /// Reads the changes to `keys` from `since` until now.
    pub fn new(keys: KeyRange, since: Option<Moment>) -> Self {
        Self { keys, since, skip: 0, until: None, previous: false }
    }

    /// Only looks up `moment`, which needs the permission to read the start of `keys`.
    pub fn resolving(keys: &KeyRange, moment: Moment) -> Self {
        let no_keys = KeyRange::new(keys.start().clone(), Some(keys.start().clone()));
        let until = if let Moment::Revision(revision) = moment { Some(revision) } else { None };
        Self { until, ..Self::new(no_keys, Some(moment)) }
    }

    /// The query that follows this one, whose result was `page`.
    pub fn after(self, page: &ChangePage) -> Option<Self> {
        let (since, skip) = page.next?;
        Some(Self { since: Some(Moment::Revision(since)), skip, until: Some(page.until), ..self })
    }
}

impl StampedChange {
    /// The approximate size in bytes, in memory or encoded.
    pub fn size(&self) -> usize {
        self.item.size() + self.previous.as_ref().map_or(0, Item::size) + self.stamp.size()
    }
}
