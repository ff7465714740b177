//! Checks the plans of undo, revert and apply against the model: what they preview, write and
//! leave.

use crate::checker::locks::LOCK_NAME;
use crate::checker::{Check, Property, ensure};
use crate::model::{Model, contains};
use crate::sometimes::{Point, Sometimes};
use raft_kv_admin::plan::{Goal, Selection, Skip, Step};
use raft_kv_protocol::api::{Author, Item, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, LeaseId, Revision};
use raft_kv_protocol::request::TxnLimits;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the run's only operator does with a plan.
#[derive(Clone, Debug)]
pub(crate) enum PlanReport {
    Started,
    /// With the revision of its baseline, if the cluster can compare that.
    Previewed(Box<Selection>, TxnLimits, Vec<Step>, Option<Revision>),
    /// The preview of an apply.
    ApplyPreviewed(Vec<Step>),
    Sent(Write),
    Skipped(Vec<Step>),
    Finished {
        was_interrupted: bool,
    },
}

#[derive(Clone, Debug, Default)]
pub(super) struct Plans {
    /// The model's last entry when the current plan was started, and when it was previewed.
    started: Index,
    previewed: Index,
    since: Revision,
    steps: Arc<[Step]>,
    baseline: Option<Revision>,
    skipped: BTreeSet<Bytes>,
    /// The writes that may still be executed, even after their plan, each with that plan.
    sent: Vec<(Write, Arc<[Step]>, Option<Revision>)>,
}

impl Plans {
    pub(super) fn on_report(
        &mut self,
        report: PlanReport,
        model: &Model,
        sometimes: &mut Sometimes,
    ) -> Check {
        match report {
            PlanReport::Started => (self.started, self.skipped) = (model.last(), BTreeSet::new()),
            PlanReport::Previewed(selection, limits, steps, baseline) => {
                self.baseline = baseline;
                for (reason, point) in
                    [(Skip::Conflict, Point::PlanConflict), (Skip::Lock, Point::PlanSparedLock)]
                {
                    sometimes.hit_if(steps.iter().any(|it| it.skip == Some(reason)), point);
                }
                (self.since, self.steps) = (selection.goal.since(), steps.into());
                self.previewed = model.last();
                return self.check_preview(&selection, limits, model);
            }
            PlanReport::ApplyPreviewed(steps) => {
                (self.steps, self.previewed) = (steps.into(), model.last());
            }
            PlanReport::Sent(write) => self.sent.push((write, self.steps.clone(), self.baseline)),
            PlanReport::Skipped(steps) => {
                for step in steps {
                    sometimes.hit(Point::PlanSkippedKey);
                    let is_changed = |it: Option<&Item>| it != step.new.as_ref();
                    let has_cause = match step.skip {
                        Some(Skip::LeaseEnded) => self.has_lost_lease(&step, model),
                        _ if has_existed(
                            model,
                            &step,
                            self.baseline,
                            model.state(model.last()).revision,
                        ) =>
                        {
                            let now = model.state(model.last()).revision;
                            let is_gone = model.keys(now).get(&step.key).is_none();
                            sometimes.hit_if(is_gone, Point::PlanSparedDeletedKey);
                            true
                        }
                        _ => versions(model, &step.key, self.previewed).any(is_changed),
                    };
                    ensure(has_cause, Property::Undo, || format!("nothing has touched {step:?}"))?;
                    self.skipped.insert(step.key);
                }
            }
            // However often it was interrupted, each key has been put back, or was reported.
            PlanReport::Finished { was_interrupted } => {
                let is_compacted = model.state(model.last()).compacted > self.since;
                sometimes.hit_if(was_interrupted, Point::PlanResumed);
                sometimes.hit_if(was_interrupted && is_compacted, Point::PlanOutlivedHistory);
                for step in self.steps.iter().filter(|step| step.skip.is_none()) {
                    let is_back = |it| content(it) == content(step.old.as_ref());
                    let is_done = self.skipped.contains(&step.key)
                        || versions(model, &step.key, self.previewed).any(is_back);
                    ensure(is_done, Property::Undo, || format!("a plan ends without {step:?}"))?;
                }
            }
        }
        Ok(())
    }

    /// If the model's last command is a `write` of a plan, checks that it has only replaced
    /// versions of the preview, and with what the preview has said.
    pub(super) fn on_executed(
        &mut self,
        write: &Write,
        model: &Model,
        sometimes: &mut Sometimes,
    ) -> Check {
        let Some(index) = self.sent.iter().rposition(|it| it.0 == *write) else { return Ok(()) };
        let (_, steps, baseline) = self.sent.remove(index);
        let before = model.previous().revision;
        let made = before.next().0..=model.state(model.last()).revision.0;
        for change in made.flat_map(|revision| model.changes(Revision(revision))) {
            sometimes.hit(Point::PlanWritten);
            let is_planned = steps.iter().any(|step| {
                (&step.key, step.skip, &step.new) == (&change.item.key, None, &change.previous)
                    && content(step.old.as_ref()) == content(Some(&change.item))
                    && !has_existed(model, step, baseline, before)
            });
            ensure(is_planned, Property::Undo, || format!("{change:?} is not in {steps:?}"))?;
        }
        Ok(())
    }

    /// Each key must have the step, or the lack of one, that was right at some time since the
    /// start.
    fn check_preview(&self, selection: &Selection, limits: TxnLimits, model: &Model) -> Check {
        let now = model.state(model.last()).revision;
        let changes = (self.since.0 + 1..=now.0).flat_map(|it| model.changes(Revision(it)));
        let keys = changes.map(|it| &it.item.key).chain(self.steps.iter().map(|it| &it.key));
        for key in BTreeSet::from_iter(keys) {
            let found = Vec::from_iter(self.steps.iter().filter(|step| step.key == *key));
            // A plan cannot compare purged values. It must only not take them for anything else.
            let state = model.state(model.last());
            let mut past =
                (self.since.0..=now.0).filter_map(|it| model.keys(Revision(it)).get(key));
            if past.any(|item| model.erased_at(state, item).is_some()) {
                let writes = |it: &&Step| it.skip.is_none() && it.old.iter().any(Item::is_purged);
                ensure(!found.iter().any(writes), Property::Undo, || {
                    format!("the plan for {selection:?} puts back a purged value: {found:?}")
                })?;
                continue;
            }
            let is_right = |last, at| match (expect(selection, key, last, at, model), &found[..]) {
                (None, []) => true,
                (Some((old, is_conflict)), [step]) => {
                    (content(old), is_conflict) == (content(step.old.as_ref()), step.is_conflict)
                        && model.keys(at).get(key) == step.new.as_ref()
                        && self.has_right_skip(step, selection, limits, model)
                }
                _ => false,
            };
            let moments = || revisions(model, self.started);
            let was_right = moments().any(|at| match selection.goal {
                Goal::Undo { last: Some(last), .. } => is_right(last, at),
                Goal::Undo { .. } => moments().any(|last| last <= at && is_right(last, at)),
                _ => is_right(at, at),
            });
            ensure(was_right, Property::Undo, || {
                format!("the plan for {selection:?} has {found:?} for the key {key:?}")
            })?;
        }
        Ok(())
    }

    fn has_right_skip(
        &self,
        step: &Step,
        of: &Selection,
        limits: TxnLimits,
        model: &Model,
    ) -> bool {
        let mut leases = step.old.iter().chain(&step.new).filter_map(|item| item.lease);
        let is_leased = leases.clone().next().is_some() && !of.includes_leased;
        let is_lock = step.key.starts_with(LOCK_NAME)
            || leases.any(|id| step.key.ends_with(format!("/{:x}", id.0).as_bytes()));
        let is_conflict = step.is_conflict && !of.overwrites;
        let bytes = 2 * step.key.len() + content(step.old.as_ref()).map_or(0, |it| it.0.len());
        match step.skip {
            None => !is_lock && !is_leased && !is_conflict,
            Some(Skip::Lock) => is_lock,
            Some(Skip::Leased) => is_leased,
            Some(Skip::Conflict) => is_conflict,
            Some(Skip::TooLarge) => bytes as u64 > limits.bytes_max,
            Some(Skip::LeaseEnded) => self.has_lost_lease(step, model),
            Some(Skip::Changed | Skip::AddressTaken | Skip::OwnerSkipped | Skip::Purged) => false,
        }
    }

    fn has_lost_lease(&self, step: &Step, model: &Model) -> bool {
        let mut states = (self.started.0..=model.last().0).map(|index| model.state(Index(index)));
        let lease = step.old.as_ref().and_then(|item| item.lease);
        lease.is_some_and(|id| states.any(|state| !state.leases.contains_key(&id)))
    }
}

/// What `key` must get back at revision `at` for the changes up to `last`, if anything, and whether
/// that is a conflict.
fn expect<'a>(
    Selection { goal, ranges, filter, .. }: &Selection,
    key: &Bytes,
    last: Revision,
    at: Revision,
    model: &'a Model,
) -> Option<(Option<&'a Item>, bool)> {
    let matches = |it: &Bytes| it.strip_suffix(b"*").map_or(it == key, |it| key.starts_with(it));
    ranges.iter().find(|range| contains(range, key))?;
    filter.patterns.iter().find(|it| matches(it) && !filter.excluded.iter().any(matches))?;
    let version = |revision| model.keys(revision).get(key);
    let differ = |one, other| content(version(one)) != content(version(other));
    let Goal::Undo { first, .. } = goal else {
        return differ(goal.since(), at).then(|| (version(goal.since()), false));
    };
    let user = filter.user.as_deref().map(|name| Author::User(name.into()));
    let is_selected = |revision: &Revision| {
        version(*revision) != version(revision.prev())
            && (user.is_none() || model.stamp(*revision).author.as_deref() == user.as_ref())
            && (!filter.deletes_only || version(*revision).is_none())
    };
    // Selected changes that cancel out leave nothing to take back, and nothing to conflict with.
    let mut span = None;
    for revision in (first.0.max(2)..=last.0).map(Revision).filter(is_selected) {
        let (before, left, was_broken) = span.unwrap_or((revision.prev(), revision.prev(), false));
        let is_broken = was_broken || differ(left, revision.prev());
        span = (is_broken || differ(before, revision)).then_some((before, revision, is_broken));
    }
    let (before, left, is_broken) = span?;
    differ(before, at).then(|| (version(before), is_broken || differ(left, at)))
}

/// Whether the key of `step` was absent in the preview, and has existed between the `baseline` and
/// revision `last`.
fn has_existed(model: &Model, step: &Step, baseline: Option<Revision>, last: Revision) -> bool {
    baseline.filter(|_| step.new.is_none()).is_some_and(|baseline| {
        let mut revisions = (baseline.0..=last.0).map(Revision);
        revisions.any(|revision| model.keys(revision).get(&step.key).is_some())
    })
}

fn content(item: Option<&Item>) -> Option<(&Bytes, Option<LeaseId>)> {
    Some((item?.value.as_ref()?, item?.lease))
}

/// The revisions from that of entry `from` on.
fn revisions(model: &Model, from: Index) -> impl Iterator<Item = Revision> {
    (model.state(from).revision.0..=model.state(model.last()).revision.0).map(Revision)
}

fn versions<'a>(
    model: &'a Model,
    key: &'a Bytes,
    from: Index,
) -> impl Iterator<Item = Option<&'a Item>> {
    revisions(model, from).map(|revision| model.keys(revision).get(key))
}
