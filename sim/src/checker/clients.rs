//! Checks what clients are told after all retries and resumptions, against the committed log.

use crate::checker::archive::Archive;
use crate::checker::locks::{LockReport, is_in_queue};
use crate::checker::plans::{PlanReport, Plans};
use crate::checker::state::Reference;
use crate::checker::watches::Cursor;
use crate::checker::{Check, CheckFailure, Checker, Exemption, Property, ensure};
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::{
    AuthChange, Caller, Command, KeyChange, Moment, Range, RangeResult, Secret, Watch, WatchId,
    Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::lock::Place;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Something that an application asks of its client library, or is told by it.
#[derive(Clone, Debug)]
pub(crate) enum Report {
    Called(Caller, Request),
    Failed(Caller, Request, Error),
    WatchAdded(WatchId, Watch),
    /// A node at this revision has confirmed the watch, for the first time or again.
    WatchCreated(WatchId, Revision),
    Delivered(WatchId, Vec<Arc<KeyChange>>),
    WatchRemoved(WatchId),
    /// The holder relies on its lease until this time.
    LeaseValid(LeaseId, Instant),
    /// The holder of this lease has the run's only lock.
    Locked(LeaseId, Place),
    Unlocking(LeaseId),
    Lock(LockReport),
    Plan(PlanReport),
    /// The client believes this until one of these watches delivers a change.
    Waiting(Vec<WatchId>, LockReport),
    /// A write that has certainly not been executed was refused because of the caller's token.
    TokenRefused(Caller),
    /// The pages of a range have added up to this result.
    Listed {
        range: Range,
        result: RangeResult,
        pages: usize,
    },
    /// The client relies on being able to restore this moment.
    Archived(Box<Archive>, Moment),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Clients {
    /// For each distinct write, how many of its calls may still take effect. This does not rely on
    /// sessions, because they are under test.
    open_calls: BTreeMap<Bytes, u32>,
    /// Whether calls are reported at all. They are not when a test drives the checker by hand.
    has_calls: bool,
    unconfirmed: BTreeMap<WatchId, Watch>,
    watches: BTreeMap<WatchId, Cursor>,
    leases: BTreeMap<LeaseId, Instant>,
    /// The client that was told it holds the lock, until it unlocks or its lease ends.
    holder: Option<(LeaseId, Place)>,
    plans: Plans,
}

impl Checker {
    /// Checks a client's report at true time `now`.
    pub(crate) fn on_report(
        &mut self,
        now: Instant,
        report: Report,
        sometimes: &mut Sometimes,
    ) -> Check {
        self.clients.on_report(report, &self.reference, sometimes)?;
        self.check_holders(now)
    }

    /// Checks the model's last command against what clients have asked for and been told.
    pub(super) fn check_command_for_clients(
        &mut self,
        is_executed: bool,
        sometimes: &mut Sometimes,
    ) -> Check {
        let model = &self.reference.model;
        if let Some((command @ Command { write, caller, .. }, Ok(_))) =
            model.state(model.last()).command()
            && is_executed
        {
            self.order.on_executed(model.last(), command, sometimes)?;
            self.clients.plans.on_executed(write, model, sometimes)?;
            ensure(self.clients.close_call(caller, write), Property::ExactlyOnce, || {
                format!(
                    "entry {} executes a call that has taken effect before, or was reported as not \
                     executed: {write:?}",
                    model.last()
                )
            })?;
        }
        self.check_holders(self.chains.now)
    }

    /// Checks that the leases and the lock on which clients rely still exist.
    fn check_holders(&mut self, now: Instant) -> Check {
        let (model, Clients { leases, holder, .. }) = (&self.reference.model, &mut self.clients);
        let exists = |lease: &LeaseId| model.state(model.last()).leases.contains_key(lease);
        let is_exempt =
            Exemption::ClockSetByCommand.applies_if(self.leases.clock_skew_ppm.is_none());
        leases.retain(|_, until| now < *until && !is_exempt);
        for (lease, until) in leases {
            ensure(exists(lease), Property::Lease, || {
                format!("lease {lease} has ended, but its holder relies on it until {until} s")
            })?;
        }
        holder.take_if(|(lease, _)| !exists(lease));
        let Some((_, place)) = holder else { return Ok(()) };
        ensure(is_in_queue(model, place), Property::Lock, || {
            format!(
                "a lock is gone, although its holder has its lease and has not unlocked: {place:?}"
            )
        })
    }
}

impl Clients {
    fn on_report(
        &mut self,
        report: Report,
        reference: &Reference,
        sometimes: &mut Sometimes,
    ) -> Check {
        let model = &reference.model;
        let state = model.state(model.last());
        match report {
            Report::Called(caller, Request::Write { write, .. }) => {
                self.has_calls = true;
                if let Some(key) = identify(&caller, &write) {
                    *self.open_calls.entry(key).or_default() += 1;
                }
            }
            Report::Failed(caller, Request::Write { write, .. }, error)
                if !matches!(error, Error::OutcomeUnknown | Error::ResultOmitted { .. }) =>
            {
                return ensure(self.close_call(&caller, &write), Property::ExactlyOnce, || {
                    format!("a call has taken effect, but fails with {error:?}: {write:?}")
                });
            }
            Report::Called(..) | Report::Failed(..) => {}
            Report::WatchAdded(id, watch) => _ = self.unconfirmed.insert(id, watch),
            Report::WatchCreated(id, revision) => {
                sometimes.hit_if(self.watches.contains_key(&id), Point::WatchResumed);
                let first = self.unconfirmed.remove(&id);
                self.watches.extend(first.map(|watch| (id, Cursor::new(watch, revision))));
                self.watches.entry(id).and_modify(|cursor| cursor.compacted = state.compacted);
            }
            Report::Delivered(id, changes) => {
                let cursor = self.watches.get_mut(&id).expect("a node has confirmed the watch");
                return cursor.pass(&changes, false, model, state).map_err(|fault| {
                    let facts = format!("a client's watch {fault}: it delivers {changes:?}");
                    CheckFailure { property: Property::Watch, facts }
                });
            }
            Report::WatchRemoved(id) => {
                _ = (self.unconfirmed.remove(&id), self.watches.remove(&id));
            }
            Report::LeaseValid(lease, until) => _ = self.leases.insert(lease, until),
            // The Lease check judges a client that relies on an ended lease.
            Report::Locked(lease, _) if !state.leases.contains_key(&lease) => {}
            Report::Locked(lease, place) => {
                sometimes.hit(Point::LockAcquired);
                let other = self.holder.replace((lease, place.clone()));
                return ensure(other.is_none(), Property::Lock, || {
                    format!("two clients hold the lock: {place:?} and {other:?}")
                });
            }
            Report::Unlocking(lease) => _ = self.holder.take_if(|(held, _)| *held == lease),
            Report::Lock(belief) => {
                return ensure(belief.is_true(model, sometimes), Property::Lock, || {
                    format!("a client is told {belief:?}, but the queue says otherwise")
                });
            }
            // A timeout or a compaction would end most such waits, and hide the lost wake-up.
            Report::Waiting(ids, belief) => {
                let is_silent = |id| {
                    self.watches.get(id).is_some_and(|it| it.due(model, state.revision).is_none())
                };
                let is_stuck = !belief.is_true(model, sometimes) && ids.iter().all(is_silent);
                return ensure(!is_stuck, Property::Availability, || {
                    format!("{belief:?} is no longer true, and no watch will wake its client")
                });
            }
            // A token that is valid now has been valid since it was issued.
            Report::TokenRefused(caller) => {
                return ensure(!state.rules.accepts_token(&caller), Property::Access, || {
                    format!("a write of {caller} is refused although its token is valid")
                });
            }
            Report::Listed { range, result, pages } => {
                sometimes.hit_if(pages > 1 && result.revision < state.revision, Point::RangePaged);
                let expected = model.range(&range, result.revision);
                return ensure(result == expected, Property::Model, || {
                    format!("the pages of {range:?} add up to {result:?}, expected {expected:?}")
                });
            }
            Report::Plan(report) => return self.plans.on_report(report, model, sometimes),
            Report::Archived(archive, moment) => {
                return archive.check(moment, reference, sometimes);
            }
        }
        Ok(())
    }

    /// Settles one call of `write`. Returns `false` if none was open.
    fn close_call(&mut self, caller: &Caller, write: &Write) -> bool {
        let Some(key) = identify(caller, write).filter(|_| self.has_calls) else { return true };
        let count = self.open_calls.remove(&key).unwrap_or(0);
        if count > 1 {
            self.open_calls.insert(key, count - 1);
        }
        count > 0
    }
}

/// What all attempts of a call have in common, or `None` for a write that leaders propose too, and
/// for a renewal, which may be executed more than once.
pub(super) fn identify(caller: &Caller, write: &Write) -> Option<Bytes> {
    use Write::{Auth, Grant, Revoke, Txn};
    // A client may log in again between two attempts.
    let user =
        caller.name().map(|name| Caller::User { name: name.clone(), password_revision: None });
    // Each node that receives an attempt chooses another key for tokens.
    let write = match write {
        Auth(AuthChange::Enable { .. }) => {
            &Auth(AuthChange::Enable { token_key: Secret::default() })
        }
        other => other,
    };
    matches!(write, Txn(_) | Grant { .. } | Revoke { .. } | Auth(_))
        .then(|| Command::of(user.unwrap_or_else(|| caller.clone()), None, write.clone()).encode())
}
