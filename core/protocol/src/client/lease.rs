//! A holder's view of its lease.
//!
//! The cluster counts a lease's time to live from when the leader receives a renewal. The holder
//! counts from when it started that call, and gives up the lease a fifth of the time early. It
//! therefore knows of the loss before the cluster deletes its keys, even if it can reach no node.
//!
//! A lease that is *lost* in that sense may still exist, because an outage extends it. Whoever
//! wants to keep its keys goes on renewing it until the cluster says that it has *ended*. The
//! holder of a lock stops at the loss instead, so that the lock passes on.

use crate::api::{LeaseInfo, TTL_MAX, TTL_MIN, Write};
use crate::client::{Backoff, Call};
use crate::error::Error;
use crate::id::LeaseId;
use crate::request::Response;
use crate::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Schedules a renewal every third of the time to live. Its clock must count suspended time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimer {
    id: LeaseId,
    ttl: Duration,
    /// When the latest renewal started.
    started_at: Instant,
    renew_at: Instant,
    lost_at: Instant,
    has_ended: bool,
}

impl LeaseTimer {
    /// Tracks a lease that was granted or renewed by a call that started at `started_at`.
    pub fn new(lease: &LeaseInfo, started_at: Instant) -> Self {
        let ttl = Duration::from_secs(lease.ttl.clamp(TTL_MIN, TTL_MAX));
        Self::renewed(lease.id, ttl, started_at)
    }

    fn renewed(id: LeaseId, ttl: Duration, started_at: Instant) -> Self {
        let (renew_at, lost_at) = (started_at + ttl / 3, started_at + (ttl - ttl / 5));
        Self { id, ttl, started_at, renew_at, lost_at, has_ended: false }
    }

    /// Starts a renewal, if one is due and the lease is not lost. Its result goes to
    /// [`LeaseTimer::on_response`].
    pub fn renew(&mut self, now: Instant) -> Option<Call> {
        if self.is_lost(now) { None } else { self.renew_until_ended(now) }
    }

    /// Like [`LeaseTimer::renew`], but also for a lost lease.
    pub fn renew_until_ended(&mut self, now: Instant) -> Option<Call> {
        (now >= self.renew_at && !self.has_ended).then(|| {
            (self.started_at, self.renew_at) = (now, Instant::MAX);
            let deadline = if self.is_lost(now) { now + self.ttl / 3 } else { self.lost_at };
            Call::new(Write::KeepAlive { id: self.id }.into(), deadline)
        })
    }

    /// Handles the result of a renewal. A lost lease stays lost.
    pub fn on_response(&mut self, now: Instant, response: &Response) {
        match response {
            Ok(_) if self.is_lost(now) => self.renew_at = self.started_at + self.ttl / 3,
            Ok(_) => *self = Self::renewed(self.id, self.ttl, self.started_at),
            Err(Error::LeaseNotFound) => {
                (self.lost_at, self.has_ended) = (self.lost_at.min(now), true);
            }
            Err(error) => {
                self.renew_at = self.started_at + Backoff::MAX;
                self.has_ended = self.is_lost(now)
                    && matches!(
                        error,
                        Error::Auth { .. } | Error::Denied { .. } | Error::ClusterMismatch { .. }
                    );
            }
        }
    }

    /// Whether the cluster no longer has the lease, or has refused this holder until it was lost.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// When the next renewal is due.
    pub fn renew_at(&self) -> Instant {
        self.renew_at
    }

    /// Whether the lease may have expired, or is about to.
    pub fn is_lost(&self, now: Instant) -> bool {
        now >= self.lost_at
    }

    /// When the lease counts as lost, unless a renewal succeeds first.
    pub fn lost_at(&self) -> Instant {
        self.lost_at
    }

    /// When the next renewal is due or the lease is lost, whichever comes first.
    pub fn deadline(&self) -> Instant {
        self.renew_at.min(self.lost_at)
    }

    /// The lease.
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// The granted time to live.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }
}

/// Keeps the answers on a stream of renewals consistent.
///
/// The renewals of a stream run side by side, so an older answer can arrive after a newer one. Once
/// the stream has reported a lease as gone, that also goes for the renewals that were in flight.
#[derive(Clone, Debug, Default)]
pub struct RenewalStream {
    /// How many renewals have begun.
    begun: u64,
    /// For each lease with renewals in flight: their number, and `begun` when it was reported gone.
    leases: BTreeMap<LeaseId, (usize, u64)>,
}

/// A renewal of a [`RenewalStream`] that has no answer yet.
#[derive(Debug, Clone)]
#[must_use]
pub struct OpenRenewal {
    id: LeaseId,
    number: u64,
}

impl RenewalStream {
    /// Notes a renewal of the lease `id` before it is sent.
    pub fn begin(&mut self, id: LeaseId) -> OpenRenewal {
        self.begun += 1;
        self.leases.entry(id).or_default().0 += 1;
        OpenRenewal { id, number: self.begun }
    }

    /// Returns the seconds to report for a renewal that has found `remaining` left. 0 means that
    /// the lease is gone. Call it in the order in which the client gets the answers.
    pub fn answer(&mut self, OpenRenewal { id, number }: OpenRenewal, remaining: u64) -> u64 {
        let Some((count, gone_at)) = self.leases.remove(&id) else { return remaining };
        if count > 1 {
            self.leases.insert(id, (count - 1, if remaining == 0 { self.begun } else { gone_at }));
        }
        if number <= gone_at { 0 } else { remaining }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Revision;
    use crate::request::Reply;

    #[test]
    fn lease_that_was_reported_gone_is_alive_only_for_later_renewals() {
        let mut stream = RenewalStream::default();
        let [first, other, second] = [1, 2, 1].map(|id| stream.begin(LeaseId(id)));
        assert_eq!(stream.answer(second, 0), 0);
        let after_new_grant = stream.begin(LeaseId(1));
        let answers = [first, other, after_new_grant].map(|it| stream.answer(it, 5));
        assert_eq!((answers, stream.leases.len()), ([0, 5, 5], 0));
    }

    #[test]
    fn renewal_counts_from_its_start_and_does_not_revive_a_lost_lease() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let success = Ok(Reply::Done { revision: Revision(1) });
        let mut timer = LeaseTimer::renewed(LeaseId(1), Duration::from_secs(15), at(0));
        assert!(timer.renew(at(4)).is_none() && timer.renew(at(5)).is_some());
        timer.on_response(at(11), &success);
        assert_eq!(timer.lost_at(), at(17));
        assert!(timer.renew(at(11)).is_some());
        timer.on_response(at(17), &success);
        assert!(timer.is_lost(at(17)) && timer.renew(at(17)).is_none());
    }

    #[test]
    fn lost_lease_can_be_renewed_until_the_cluster_says_that_it_has_ended() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let mut timer = LeaseTimer::renewed(LeaseId(1), Duration::from_secs(15), at(0));
        let success = Ok(Reply::Done { revision: Revision(1) });
        for (start, response) in [(60, Err(Error::NoQuorum)), (65, success)] {
            assert_eq!(timer.renew_until_ended(at(start)).unwrap().deadline(), at(start + 5));
            timer.on_response(at(start), &response);
        }
        assert_eq!((timer.renew_at(), timer.lost_at(), timer.has_ended()), (at(70), at(12), false));
        assert!(timer.renew_until_ended(at(70)).is_some());
        timer.on_response(at(70), &Err(Error::LeaseNotFound));
        assert!(timer.has_ended() && timer.renew_until_ended(Instant::MAX).is_none());
    }
}
