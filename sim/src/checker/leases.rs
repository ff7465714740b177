//! The Lease check, in true time. The model follows the timestamps in the log; this check does not
//! trust them.
//!
//! *Service time* is the true time during which some leader was producing the committed log: the
//! time between consecutive entries of the same term, and after a term's last entry for as long as
//! some node knows its leader. A lease must last for its time to live in
//! service time, so it never ends early and an outage does not count against it. It must also end
//! soon after that, so a failover does not give it its time again.
//! A restart of all nodes does, and so may a leader that has not seen a recent tick.
//!
//! The answer to a renewal must be true as well: it may promise at most a second more than is left.

use crate::checker::exemption::Exemption;
use crate::checker::view::View;
use crate::checker::violation::{Check, Property, ensure};
use crate::clock::TRUE_RATE_PPM;
use crate::model::{EXPIRIES_MAX, LEASE_GAP_MAX_US, Model};
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::Event;
use raft_kv_protocol::api::{OwnedLeases, Write};
use raft_kv_protocol::id::{Index, LeaseId, NodeId, Term};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::{Instant, micros};
use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

/// Allows for clocks that round to whole microseconds.
const ROUNDING_US: u64 = 100;

/// How far a tick's timestamp may lag: a node reads its clock only when it runs.
const TICK_LAG_MAX_US: u64 = 500_000;

/// A node that has seen a tick this recently knows that there was no outage.
const RECENT_US: u64 = 3_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    /// The bound on the deviation of clocks from true time, if there is one.
    pub(super) clock_skew_ppm: Option<u32>,
    /// The leases whose revocation a client has requested.
    pub(super) revoked_by_clients: BTreeSet<LeaseId>,
    /// The same for revocations by owner.
    pub(super) selected_by_clients: Vec<OwnedLeases>,
    renewals: BTreeMap<LeaseId, Renewal>,
    /// The time up to which the committed grants and renewals of each lease justify a promise.
    promised_until: BTreeMap<LeaseId, Instant>,
    /// The term and true creation time of the last committed entry.
    last_entry: (Term, Instant),
    /// The service time between the entries since the last command.
    gap_us: u64,
    /// The service time after those of them that were the last of their terms. A new leader may
    /// count it, but need not have seen it.
    quiet_us: u64,
    /// When a node last knew the leader of each recent term.
    known_until: BTreeMap<Term, Instant>,
    /// The nodes that knew a leader after their last step: its term, and when they had heard it.
    followers: BTreeMap<NodeId, (Term, Instant)>,
    /// The term of the last leader before all nodes were down together.
    blackout: Option<Term>,
    /// The index, term and creation time of the last committed tick.
    last_tick: (Index, Term, Instant),
    /// When each node started, and when the last tick was created that it has seen since.
    nodes: BTreeMap<NodeId, (Instant, Option<Instant>)>,
    /// The second of these times, for each recent leader at its election.
    leaders: BTreeMap<Term, Option<Instant>>,
}

/// The last committed grant or renewal of a lease. Acknowledged ones are among these, and were
/// requested before `at`.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    term: Term,
    at: Instant,
    ttl_us: u64,
    /// The service time since then.
    served_us: u64,
    /// The least that the slowest clock must have counted of it.
    counted_us: u64,
}

impl Leases {
    pub(super) fn on_start(&mut self, node: NodeId, now: Instant) {
        self.nodes.insert(node, (now, None));
        self.followers.remove(&node);
    }

    pub(super) fn on_blackout(&mut self) {
        self.blackout = self.leaders.keys().next_back().copied();
    }

    pub(super) fn on_leader_known(&mut self, term: Term, now: Instant) {
        self.known_until.insert(term, now);
    }

    /// Notes whether a node has known its leader in a step at true time `now`.
    ///
    /// A node that resumes after a pause may read old heartbeats. In the same step, it may then
    /// lose their leader (seed 136009056) or follow the next one (seed 138020671).
    pub(super) fn on_leader_view(&mut self, view: &View<'_>, now: Instant) {
        if let Some((term, heard_at)) = self.followers.remove(&view.node)
            && view.leader_heard_at > heard_at
        {
            self.on_leader_known(term, now);
        }
        if view.has_leader {
            self.on_leader_known(view.term, now);
            self.followers.insert(view.node, (view.term, view.leader_heard_at));
        }
    }

    /// Notes what a node has seen in a step, before which it had `applied` this index.
    pub(super) fn on_step(&mut self, view: &View<'_>, applied: Index, events: &[Event]) {
        let (started_at, seen) = self.nodes.entry(view.node).or_default();
        let (index, term, at) = self.last_tick;
        let has_applied = applied.max(view.snapshot.index) < index && index <= view.applied;
        if has_applied && term == view.term && at > *started_at {
            *seen = Some(at);
        }
        if view.followers.is_some() {
            self.leaders.entry(view.term).or_insert(*seen);
        }
        for event in events {
            if let Event::LeaderKnown { term, .. } = event {
                self.blackout
                    .take_if(|old| Exemption::LeaderHeardAfterBlackout.applies_if(*term <= *old));
            }
        }
    }

    /// Notes a grant or a renewal for `ttl` seconds, which a leader of `term` created at `at`.
    fn on_renewed(
        &mut self,
        id: LeaseId,
        ttl: u64,
        (term, at): (Term, Instant),
        sometimes: &mut Sometimes,
    ) {
        let ttl_us = ttl * 1_000_000;
        let until = self.promised_until.entry(id).or_default();
        *until = Instant::max(*until, at + Duration::from_micros(ttl_us));
        let renewal = Renewal { term, at, ttl_us, served_us: 0, counted_us: 0 };
        if let Some(old) = self.renewals.insert(id, renewal) {
            let is_overdue = micros(at - old.at) > ttl_us;
            sometimes.hit_if(old.term < term, Point::LeaseRenewedAfterFailover);
            sometimes.hit_if(old.term < term && is_overdue, Point::LeaseOutlivedOutage);
        }
    }

    /// Checks the `reply` that a node gives at true time `now` to a call for `write`.
    pub(super) fn on_answer(
        &self,
        now: Instant,
        write: &Write,
        reply: &Reply,
        sometimes: &mut Sometimes,
    ) -> Check {
        let (ids, remaining) = match (write, reply) {
            (Write::KeepAlive { id }, Reply::Lease(it)) => {
                (slice::from_ref(id), slice::from_ref(&it.remaining))
            }
            (Write::KeepAliveBatch(batch), Reply::Renewed(it)) => (batch.ids(), &it.remaining[..]),
            _ => return Ok(()),
        };
        let skew = u64::from(self.clock_skew_ppm.unwrap_or(0));
        let is_exempt = Exemption::ClockSetByCommand.applies_if(self.clock_skew_ppm.is_none());
        for (id, seconds) in ids.iter().zip(remaining).filter(|it| *it.1 > 0 && !is_exempt) {
            let until = self.promised_until.get(id).copied().unwrap_or_default();
            let is_deducted =
                self.renewals.get(id).is_some_and(|it| it.ttl_us > seconds * 1_000_000);
            sometimes.hit_if(is_deducted, Point::RenewalAnsweredSlowly);
            // The node has measured a delay of up to `seconds + 1` on its own clock.
            let drift_us = (seconds + 1) * 1_000_000 / (TRUE_RATE_PPM - skew) * skew;
            let excess = (now + Duration::from_secs(*seconds)) - until;
            ensure(
                micros(excess) <= 1_000_000 + 2 * drift_us + ROUNDING_US,
                Property::Lease,
                || format!("an answer gives lease {id} {seconds} s, which is {excess:?} too much"),
            )?;
        }
        Ok(())
    }

    /// Checks the model's last command, or its last entry if that has none, which
    /// a leader of `term` created at true time `at`.
    pub(super) fn on_commit(
        &mut self,
        model: &Model,
        (term, at): (Term, Instant),
        is_executed: bool,
        sometimes: &mut Sometimes,
    ) -> Check {
        let (last_term, last_at) = std::mem::replace(&mut self.last_entry, (term, at));
        self.leaders.retain(|of, _| *of >= term);
        if term == last_term {
            self.gap_us += micros(at - last_at);
        } else if let Some(until) = self.known_until.get(&last_term) {
            self.quiet_us += micros(at.min(*until) - last_at);
        }
        self.known_until.retain(|of, _| *of >= term);
        let (index, state) = (model.last(), model.state(model.last()));
        let Some((command, response)) = state.command() else { return Ok(()) };
        let (gap_us, skew) = (std::mem::take(&mut self.gap_us), self.clock_skew_ppm);
        let is_exempt = Exemption::ClockSetByCommand.applies_if(skew.is_none());
        let drift = |time_us: u64| time_us * u64::from(skew.unwrap_or(0)) / TRUE_RATE_PPM;
        let quiet_us = std::mem::take(&mut self.quiet_us);
        for renewal in self.renewals.values_mut() {
            renewal.served_us += gap_us + quiet_us;
            renewal.counted_us += (gap_us - drift(gap_us)).min(LEASE_GAP_MAX_US);
        }
        match (&command.write, response) {
            (_, Ok(Reply::Lease(lease))) if is_executed => {
                self.on_renewed(lease.id, lease.ttl, (term, at), sometimes);
            }
            (Write::KeepAliveBatch(batch), Ok(Reply::Renewed(found))) if is_executed => {
                let ttls = BTreeSet::from_iter(&found.remaining);
                sometimes.hit_if(ttls.len() > 1, Point::LeasesRenewedTogether);
                for (id, ttl) in batch.ids().iter().zip(&found.remaining).filter(|it| *it.1 > 0) {
                    self.on_renewed(*id, *ttl, (term, at), sometimes);
                }
            }
            (Write::Revoke { id }, Ok(_)) if is_executed => {
                self.renewals.remove(id);
                ensure(self.revoked_by_clients.contains(id), Property::Lease, || {
                    format!("entry {index} revokes lease {id}, although no client asked for that")
                })?;
            }
            (Write::RevokeOwned(selection), Ok(_)) if is_executed => {
                let has_ended = state.leases.len() < self.renewals.len();
                sometimes
                    .hit_if(has_ended && selection.owner.is_some(), Point::LeaseRevokedByOwner);
                self.renewals.retain(|id, _| state.leases.contains_key(id));
                ensure(self.selected_by_clients.contains(selection), Property::Lease, || {
                    format!("entry {index} revokes {selection:?}, but no client asked for that")
                })?;
            }
            (Write::RenewAll, _) => {
                let seen = self.leaders.get(&term).copied().flatten();
                let is_needless =
                    self.last_tick.1 == term || seen.is_some_and(|it| micros(at - it) < RECENT_US);
                ensure(!is_needless || is_exempt, Property::Lease, || {
                    format!("entry {index} renews all leases, although there was no outage")
                })?;
                sometimes.hit(Point::LeasesRenewedAfterOutage);
                for renewal in self.renewals.values_mut() {
                    sometimes.hit_if(
                        micros(at - renewal.at) > renewal.ttl_us,
                        Point::LeaseOutlivedOutage,
                    );
                    *renewal = Renewal { term, at, served_us: 0, counted_us: 0, ..*renewal };
                }
            }
            (Write::Tick, _) => {
                self.last_tick = (index, term, at);
                let is_older = |old| term > old && self.renewals.values().any(|it| it.term <= old);
                ensure(!self.blackout.is_some_and(is_older), Property::Lease, || {
                    format!("entry {index} ticks before the leases are renewed after a restart")
                })?;
                let is_full = self.renewals.len() == state.leases.len() + EXPIRIES_MAX;
                sometimes.hit_if(is_full, Point::TickFull);
                for (id, renewal) in &self.renewals {
                    let Renewal { ttl_us, served_us, counted_us, .. } = *renewal;
                    let has_ended = !state.leases.contains_key(id);
                    let is_on_time = if has_ended {
                        served_us + drift(served_us) + ROUNDING_US >= ttl_us
                    } else {
                        counted_us <= ttl_us + TICK_LAG_MAX_US
                            || Exemption::FullTick.applies_if(is_full)
                    };
                    ensure(is_on_time || is_exempt, Property::Lease, || {
                        let verb = if has_ended { "ends" } else { "does not end" };
                        format!(
                            "entry {index} {verb} lease {id} of {ttl_us} µs, after {served_us} µs \
                             of service without a renewal"
                        )
                    })?;
                    sometimes.hit_if(has_ended, Point::LeaseExpired);
                    let is_inherited = has_ended && renewal.term < term;
                    sometimes.hit_if(is_inherited, Point::LeaseExpiredAfterFailover);
                }
                self.renewals.retain(|id, _| state.leases.contains_key(id));
            }
            _ => {}
        }
        Ok(())
    }
}
