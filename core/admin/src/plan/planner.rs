//! Reads the past and the present, and decides what to do to each key.
//!
//! If the steps outgrow their memory, the planner drops the highest keys, and reads the same
//! revisions again for them. A plan thus comes in *parts*, each for one range of keys.

use super::{Baseline, Filter, Skip, Step, is_same};
use raft_kv_protocol::api::{
    ChangePage, ChangeQuery, Item, KeyRange, Moment, Range, RangeResult, Read, StampedChange,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::lock::is_contender;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::{Response, TxnLimits};
use raft_kv_protocol::time::UnixTime;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What a plan takes back. It is displayed as a title.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The changes of some revisions. As in `git revert`, a conflict is a matter of content: the
    /// key is not as those changes left it. So the history after them is not needed, and the
    /// changes to a key can be undone one by one, newest first.
    Undo {
        /// The first revision.
        first: Revision,
        /// The last one. By default that is the current one.
        last: Option<Revision>,
    },
    /// All changes after this revision.
    Revert(Revision),
    /// The same, from the keys at this revision instead of the changes since. The driver may serve
    /// those from a backup, which no unbroken history connects with the present.
    RevertToState(Revision),
}

/// What an operator has asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The revisions.
    pub goal: Goal,
    /// The keys to read: disjoint, and in key order.
    pub ranges: Vec<KeyRange>,
    /// Narrows both. A revert applies only the conditions on keys.
    pub filter: Filter,
    /// Whether to write keys in spite of a conflict.
    pub overwrites: bool,
    /// Whether to write keys that have or had a lease.
    pub includes_leased: bool,
    /// Whether to write keys in spite of [`Skip::AddressTaken`], which only the driver can detect.
    pub includes_taken_addresses: bool,
}

/// Makes a plan. The driver sends each [`Planner::next_read`], and passes the response to
/// [`Planner::on_response`].
#[derive(Clone, Debug)]
pub struct Planner {
    /// Its first range is that of the current part. Finished ones are removed.
    selection: Selection,
    limits: TxnLimits,
    /// The last revision of the changes, for all parts.
    until: Option<Revision>,
    phase: Phase,
    /// Until the present is read, `new` is what the selected changes have left.
    steps: BTreeMap<Bytes, Step>,
    bytes: usize,
    bytes_max: usize,
    /// The first key that is left to the next part.
    cut: Option<Bytes>,
    has_matched: bool,
    made_at: UnixTime,
    baseline: Baseline,
}

/// What is read next, and from where on.
#[derive(Clone, Debug)]
enum Phase {
    Changes(Revision, u64),
    Earlier(Revision, Bytes),
    Present(Bytes),
    Leases { unchecked: BTreeSet<LeaseId>, ended: BTreeSet<LeaseId> },
}

impl Selection {
    /// Selects all of `keys`, except for conflicts and leased keys.
    pub fn new(goal: Goal, keys: KeyRange) -> Self {
        Self {
            goal,
            ranges: vec![keys],
            filter: Filter::default(),
            overwrites: false,
            includes_leased: false,
            includes_taken_addresses: false,
        }
    }

    fn skip(&self, step: &Step, limits: TxnLimits) -> Option<Skip> {
        let items = || step.old.iter().chain(&step.new);
        let reasons = [
            (Skip::Lock, items().any(is_contender)),
            (Skip::Purged, step.old.as_ref().is_some_and(Item::is_purged)),
            (Skip::Leased, !self.includes_leased && items().any(|item| item.lease.is_some())),
            (Skip::Conflict, !self.overwrites && step.is_conflict),
            (Skip::TooLarge, step.txn_bytes() > limits.bytes_max),
        ];
        reasons.into_iter().find_map(|(reason, holds)| holds.then_some(reason))
    }
}

impl Planner {
    /// Plans for a node with these `limits`, in parts whose steps take up to `bytes_max`.
    pub fn new(selection: Selection, limits: TxnLimits, bytes_max: usize) -> Self {
        let until = if let Goal::Undo { last, .. } = selection.goal { last } else { None };
        Self {
            phase: selection.goal.first_phase(),
            baseline: Baseline { revision: Revision(1), ranges: selection.ranges.clone() },
            selection,
            limits,
            until,
            steps: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            cut: None,
            has_matched: false,
            made_at: UnixTime(0),
        }
    }

    /// Whether the selection has matched a change or, for [`Goal::RevertToState`], a key. The plan
    /// may be empty all the same, if those changes were taken back already.
    pub fn has_matched(&self) -> bool {
        self.has_matched
    }

    /// The revision that a revert goes back to, or the first that an undo takes back, and its time.
    /// `None` if the reads have not shown that time.
    pub fn origin(&self) -> Option<(Revision, UnixTime)> {
        let since = self.selection.goal.since();
        Some((if self.is_undo() { since.next() } else { since }, self.made_at.known()?))
    }

    /// What the reads so far have seen.
    pub fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// The read to send, or `None` if the plan is complete. A failed read may be repeated.
    pub fn next_read(&self) -> Option<Read> {
        let all = self.selection.ranges.first()?;
        let from = |start: &Bytes, end: Option<Bytes>| match all {
            KeyRange::Key(_) => all.clone(),
            _ => KeyRange::new(start.max(all.start()).clone(), end.or_else(|| all.end())),
        };
        let page = |keys| Range::page(keys, u64::MAX, &Limits::default());
        Some(match &self.phase {
            &Phase::Changes(since, skip) => Read::Changes(ChangeQuery {
                keys: from(all.start(), self.cut.clone()),
                since: Some(Moment::Revision(since)),
                skip,
                until: self.until,
                previous: true,
            }),
            Phase::Earlier(at, start) => {
                Read::Range(Range { revision: Some(*at), ..page(from(start, self.cut.clone())) })
            }
            Phase::Present(start) if self.is_undo() => {
                Read::Range(page(from(start, self.steps.keys().next_back().map(successor))))
            }
            Phase::Present(start) => Read::Range(page(from(start, self.cut.clone()))),
            Phase::Leases { unchecked, .. } => Read::Lease { id: *unchecked.first()?, keys: false },
        })
    }

    /// Handles the response to that read. If that completes a part, returns its steps in the order
    /// in which to write them.
    ///
    /// # Errors
    ///
    /// The read has failed.
    pub fn on_response(&mut self, response: Response) -> Result<Vec<Step>, Error> {
        match &mut self.phase {
            Phase::Changes(..) => self.on_changes(response?.try_into()?),
            &mut Phase::Earlier(at, _) => self.on_earlier(at, response?.try_into()?),
            Phase::Present(start) => {
                let start = start.clone();
                self.on_present(start, response?.try_into()?);
            }
            Phase::Leases { unchecked, ended } => match response {
                Err(Error::LeaseNotFound) => ended.extend(unchecked.pop_first()),
                response => _ = response.map(|_| unchecked.pop_first())?,
            },
        }
        Ok(self.finish_part().unwrap_or_default())
    }

    fn is_undo(&self) -> bool {
        matches!(self.selection.goal, Goal::Undo { .. })
    }

    fn on_changes(&mut self, page: ChangePage) {
        self.until = Some(page.until);
        if page.since == self.selection.goal.since() {
            self.made_at = if self.is_undo() { page.replaced_at } else { page.since_time };
        }
        // An undo may be reading the archive of another cluster, and reads the present later.
        if !self.is_undo() {
            self.baseline.revision = page.until;
        }
        for change in page.changes {
            if self.is_undo() && !self.selection.filter.accepts(&change) {
                continue;
            }
            let StampedChange { item, previous, stamp } = change;
            let mut step = self.take(&item.key, &previous);
            step.is_conflict |= !is_same(&step.new, &previous);
            step.last_change = Some((item.mod_revision, stamp));
            step.new = (!item.is_delete()).then_some(item);
            self.keep(step);
        }
        match page.next {
            Some((since, skip)) => self.phase = Phase::Changes(since, skip),
            // The changes of a revert lead up to the present.
            None => self.read_present(self.is_undo().then(Bytes::new)),
        }
    }

    fn on_earlier(&mut self, at: Revision, page: RangeResult) {
        let next = next_start(&page);
        for item in page.items {
            let step = self.take(&item.key.clone(), &Some(item));
            self.keep(Step { new: None, ..step });
        }
        match next.filter(|key| self.is_in_part(key)) {
            Some(start) => self.phase = Phase::Earlier(at, start),
            None => self.read_present(Some(Bytes::new())),
        }
    }

    fn on_present(&mut self, start: Bytes, page: RangeResult) {
        self.baseline.revision = page.revision;
        let next = next_start(&page);
        let planned = self.steps.range(start..).map(|(key, _)| (key.clone(), None));
        let mut present: BTreeMap<Bytes, Option<Item>> =
            planned.take_while(|(key, _)| next.as_ref().is_none_or(|end| key < end)).collect();
        for item in page.items {
            if !self.is_undo() || present.contains_key(&item.key) {
                present.insert(item.key.clone(), Some(item));
            }
        }
        for (key, new) in present {
            let mut step = self.take(&key, &None);
            step.is_conflict |= self.is_undo() && !is_same(&step.new, &new);
            if step.new != new {
                step.last_change = new.as_ref().map(|item| (item.mod_revision, Default::default()));
            }
            self.keep(Step { new, ..step });
        }
        self.read_present(next);
    }

    /// Goes on with the present from `start` or, if nothing of it is left to read, with the leases.
    fn read_present(&mut self, mut start: Option<Bytes>) {
        if self.is_undo() {
            start = start.and_then(|start| Some(self.steps.range(start..).next()?.0.clone()));
        }
        if let Some(start) = start.filter(|key| self.is_in_part(key)) {
            return self.phase = Phase::Present(start);
        }
        self.steps.retain(|_, step| !is_same(&step.old, &step.new));
        for step in self.steps.values_mut() {
            step.skip = self.selection.skip(step, self.limits);
        }
        let unchecked = self.steps.values().filter_map(Step::needed_lease).collect();
        self.phase = Phase::Leases { unchecked, ended: BTreeSet::new() };
    }

    fn finish_part(&mut self) -> Option<Vec<Step>> {
        let Phase::Leases { unchecked, ended } = &self.phase else { return None };
        let steps = unchecked.is_empty().then(|| std::mem::take(&mut self.steps))?;
        let mut steps = Vec::from_iter(steps.into_values());
        for step in &mut steps {
            if step.needed_lease().is_some_and(|id| ended.contains(&id)) {
                step.skip = Some(Skip::LeaseEnded);
            }
        }
        // Deletes come first, because they make room. The other keys return in the order of their
        // creation, so that a watcher sees a key after those that it may refer to.
        steps.sort_by_key(|step| step.old.as_ref().map(|item| item.create_revision));
        let ranges = &mut self.selection.ranges;
        let end = ranges.first()?.end();
        ranges.splice(..1, self.cut.take().map(|start| KeyRange::new(start, end)));
        (self.phase, self.bytes) = (self.selection.goal.first_phase(), 0);
        Some(steps)
    }

    fn is_in_part(&self, key: &Bytes) -> bool {
        self.cut.as_ref().is_none_or(|cut| key < cut)
    }

    /// Removes the step of `key`, or makes one for a key that is still `old`.
    fn take(&mut self, key: &Bytes, old: &Option<Item>) -> Step {
        self.steps.remove(key).inspect(|step| self.bytes -= step.size()).unwrap_or_else(|| Step {
            key: key.clone(),
            old: old.clone(),
            new: old.clone(),
            last_change: None,
            is_conflict: false,
            skip: None,
            pause_ms: None,
        })
    }

    /// Keeps `step` if it belongs to this part, unless its changes have cancelled out.
    fn keep(&mut self, step: Step) {
        let is_selected = self.selection.filter.accepts_key(&step.key);
        self.has_matched |= is_selected;
        if is_selected
            && (step.is_conflict || !is_same(&step.old, &step.new))
            && self.is_in_part(&step.key)
        {
            self.bytes += step.size();
            self.steps.insert(step.key.clone(), step);
        }
        while self.bytes > self.bytes_max
            && self.steps.len() > 1
            && let Some((key, step)) = self.steps.pop_last()
        {
            (self.bytes, self.cut) = (self.bytes - step.size(), Some(key));
        }
    }
}

fn successor(key: &Bytes) -> Bytes {
    [key, &[0][..]].concat().into()
}

/// Where the page after `page` starts, if there is one.
fn next_start(page: &RangeResult) -> Option<Bytes> {
    page.items.last().filter(|_| page.more).map(|last| successor(&last.key))
}

impl Goal {
    /// The last revision before the changes that are taken back.
    pub fn since(self) -> Revision {
        match self {
            Self::Undo { first, .. } => Revision(first.0.saturating_sub(1)),
            Self::Revert(to) | Self::RevertToState(to) => to,
        }
    }

    fn first_phase(self) -> Phase {
        match self {
            Self::RevertToState(at) => Phase::Earlier(at, Bytes::new()),
            _ => Phase::Changes(self.since(), 0),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Undo { first, last: None } => write!(f, "Undo the revisions from {first} on"),
            Self::Undo { first, last: Some(last) } if first < last => {
                write!(f, "Undo revisions {first} to {last}")
            }
            Self::Undo { first, .. } => write!(f, "Undo revision {first}"),
            Self::Revert(to) | Self::RevertToState(to) => write!(f, "Revert to revision {to}"),
        }
    }
}
