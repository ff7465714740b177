//! Retries a request until it has a definite result.
//!
//! Every attempt of a write has the same session and sequence number, so the write takes effect at
//! most once (thesis §6.3). A call is *in doubt* once an attempt may have been executed. From then
//! on it reports only results that hold for all its attempts, or [`Error::OutcomeUnknown`].
//!
//! Renewals are the exception. Repeating one is harmless, whereas a cached result could report a
//! lease that has ended since, so each attempt is executed afresh.

use crate::api::{AuthChange, Session, Write};
use crate::error::Error;
use crate::id::{ClientId, Index, Sequence};
use crate::request::{Request, Response};
use crate::time::Instant;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::time::Duration;

/// Exponential backoff. The first retry is quick, in case one node is down. Later ones slow down,
/// so that clients do not flood a cluster during an election.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff(Duration);

impl Backoff {
    const MIN: Duration = Duration::from_millis(10);

    /// The longest delay.
    pub const MAX: Duration = Duration::from_millis(320);

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(Self::MIN, Self::MAX);
        self.0
    }
}

/// Lends a session to each write in flight. It holds as many as were ever in flight together.
#[derive(Clone, Debug)]
pub struct SessionPool {
    idle: Vec<Session>,
    /// The sessions whose last write may still take effect. They are used first, to fence it.
    unfenced: Vec<Session>,
    rng: Pcg32,
}

impl SessionPool {
    /// Creates an empty pool. `seed` determines the sessions' IDs, so no other pool may have it.
    pub fn new(seed: u64) -> Self {
        Self { idle: Vec::new(), unfenced: Vec::new(), rng: Pcg32::seed_from_u64(seed) }
    }

    fn take(&mut self) -> Session {
        let session = self.unfenced.pop().or_else(|| self.idle.pop()).unwrap_or_else(|| Session {
            client: ClientId(self.rng.next_u64()),
            opened: Index(0),
            sequence: Sequence(0),
        });
        // The higher number also fences any attempt of the session's last write that is in flight.
        Session { sequence: session.sequence.next(), ..session }
    }

    /// Takes back the session of a call that has ended or is abandoned.
    pub fn release(&mut self, call: Call) {
        let sessions = if call.may_be_executed() { &mut self.unfenced } else { &mut self.idle };
        sessions.extend(call.lent);
    }
}

/// One request, from its first attempt to its result.
#[derive(Clone, Debug)]
pub struct Call {
    request: Request,
    deadline: Instant,
    /// The session from the pool, if the request is a write without one of its own.
    lent: Option<Session>,
    can_log_in: bool,
    /// Whether the latest attempt has been sent and has no response.
    is_unanswered: bool,
    /// Whether another attempt may have been executed.
    in_doubt: bool,
    last_error: Option<Error>,
    backoff: Backoff,
}

/// What the driver of a [`Call`] does after an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Next {
    /// The call has ended with this result.
    Done(Response),
    /// Make another attempt, at another node if there is one.
    Retry {
        /// When to make it. This is before the call's deadline.
        at: Instant,
        /// The earliest time for the same node. It is later if that node is overloaded.
        same_node_at: Instant,
    },
}

impl Call {
    /// Prepares a call that is not retried at or after `deadline`.
    pub fn new(request: Request, deadline: Instant) -> Self {
        Self {
            request,
            deadline,
            lent: None,
            can_log_in: false,
            is_unanswered: false,
            in_doubt: false,
            last_error: None,
            backoff: Backoff::default(),
        }
    }

    /// Also retries after an error that [needs a log-in](Error::needs_login). The driver must log
    /// in again before that attempt.
    #[must_use]
    pub fn with_login(self) -> Self {
        Self { can_log_in: true, ..self }
    }

    /// Starts an attempt, and returns the request to send. Call it only once a node is connected.
    ///
    /// `known_commit` is any index that is known to be committed. After [`Error::SessionExpired`],
    /// the next attempt needs a recent one.
    pub fn attempt(&mut self, sessions: &mut SessionPool, known_commit: Index) -> Request {
        self.in_doubt = self.may_be_executed();
        self.is_unanswered = true;
        let is_renewal = self.is_renewal();
        let mut request = self.request.clone();
        if let Request::Write { session: session @ None, .. } = &mut request {
            if let Some(lent) = self.lent.as_mut().filter(|_| is_renewal) {
                lent.sequence = lent.sequence.next();
            }
            let lent = self.lent.get_or_insert_with(|| sessions.take());
            // Until the write may have been executed, an evicted session can be opened again.
            if !self.in_doubt || is_renewal {
                lent.opened = lent.opened.max(known_commit);
            }
            *session = Some(*lent);
        }
        request
    }

    /// Ends the call with a success whose reply has yet to be built.
    pub fn on_success(&mut self) {
        self.is_unanswered = false;
    }

    /// Handles the response to the latest attempt. Of an earlier attempt, pass only a success.
    pub fn on_response(&mut self, now: Instant, response: Response) -> Next {
        self.is_unanswered = false;
        let Err(error) = response else { return Next::Done(response) };
        let should_retry = match &error {
            Error::OutcomeUnknown => {
                self.in_doubt |= self.has_effects();
                true
            }
            Error::SessionExpired => self.lent.is_some() && (!self.in_doubt || self.is_renewal()),
            error if error.needs_login() && self.can_log_in => {
                // The session may have cached the refusal.
                if let Some(lent) = self.lent.as_mut().filter(|_| !self.in_doubt) {
                    lent.sequence = lent.sequence.next();
                }
                true
            }
            error => error.is_transient(),
        };
        if !should_retry {
            let is_certain = !self.in_doubt || holds_for_all_attempts(&self.request, &error);
            return Next::Done(Err(if is_certain { error } else { Error::OutcomeUnknown }));
        }
        self.retry_after(now, error)
    }

    /// Handles a node's refusal to accept a connection. It says nothing about earlier attempts.
    pub fn on_refused_connection(&mut self, now: Instant, error: Error) -> Next {
        self.retry_after(now, error)
    }

    fn retry_after(&mut self, now: Instant, error: Error) -> Next {
        let pause =
            if let Error::Overloaded { retry_after_ms } = error { retry_after_ms } else { 0 };
        self.last_error = Some(error);
        self.retry(now, Duration::from_millis(pause))
    }

    /// Asks whether to wait until `until` for an attempt whose connection is still transferring a
    /// large message. If so, the deadline is extended: another attempt would start the transfer
    /// over. A renewal does not wait, because it is small and its lease runs out meanwhile.
    pub fn wait_for_transfer(&mut self, until: Instant) -> bool {
        let waits = !self.is_renewal();
        if waits {
            self.deadline = self.deadline.max(until);
        }
        waits
    }

    /// Handles an attempt that has timed out or lost its connection, or a failure to connect.
    pub fn on_no_response(&mut self, now: Instant) -> Next {
        self.retry(now, Duration::ZERO)
    }

    fn retry(&mut self, now: Instant, pause: Duration) -> Next {
        let delay = self.backoff.next_delay();
        let at = now + delay;
        // An attempt that the deadline cuts short would turn "not executed" into "outcome unknown".
        let risks_doubt = self.has_effects() && !self.may_be_executed() && !self.is_renewal();
        let is_too_late = |at: Instant| if risks_doubt { at + delay } else { at } >= self.deadline;
        if is_too_late(at) || (self.is_at_most_once() && self.may_be_executed()) {
            return Next::Done(Err(self.give_up()));
        }
        let same_node_at = at.max(now + pause);
        let earliest = if is_too_late(same_node_at) { self.deadline } else { at };
        Next::Retry { at, same_node_at: same_node_at.max(earliest) }
    }

    /// The error to report if the call ends now: [`Error::OutcomeUnknown`] if it may have been
    /// executed, or else the last error, or [`Error::NoQuorum`] if no node has responded.
    pub fn give_up(&self) -> Error {
        match &self.last_error {
            _ if self.may_be_executed() => Error::OutcomeUnknown,
            None | Some(Error::SessionExpired | Error::OutcomeUnknown) => Error::NoQuorum,
            Some(error) => error.clone(),
        }
    }

    /// Whether any attempt may have taken effect, or may still do so.
    pub fn may_be_executed(&self) -> bool {
        self.in_doubt || (self.is_unanswered && self.has_effects())
    }

    /// Whether the request is a membership change or a leadership transfer. No session deduplicates
    /// these, so an attempt without a response is the last.
    pub fn is_at_most_once(&self) -> bool {
        matches!(self.request, Request::Change { dry_run: false, .. } | Request::Transfer { .. })
    }

    /// Whether the request renews leases.
    pub fn is_renewal(&self) -> bool {
        matches!(&self.request, Request::Write { write, .. } if write.is_renewal())
    }

    fn has_effects(&self) -> bool {
        matches!(self.request, Request::Write { .. } | Request::Finalize { .. })
            || self.is_at_most_once()
    }

    /// The request, without a lent session.
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// When the retries end.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// The latest error with which a node has caused a retry.
    pub fn last_error(&self) -> Option<&Error> {
        self.last_error.as_ref()
    }
}

/// Whether the error of one attempt also settles those that got no response.
fn holds_for_all_attempts(request: &Request, error: &Error) -> bool {
    let enables_auth =
        matches!(request, Request::Write { write: Write::Auth(AuthChange::Enable { .. }), .. });
    match error {
        // A node refuses that if root could not log in there, which may differ between the nodes.
        Error::Invalid { .. } if enables_auth => false,
        // Every node rejects a malformed request. That is not true of a large one, because the
        // node of an earlier attempt may have higher limits.
        Error::Invalid { .. } | Error::DuplicateKey => true,
        // These come from applying the write, so its session repeats them for every attempt.
        Error::NotFound
        | Error::Compacted { .. }
        | Error::FutureRevision { .. }
        | Error::LeaseNotFound
        | Error::LeaseExists
        | Error::QuotaExceeded { .. }
        | Error::Alarm { .. }
        | Error::ResultOmitted { .. } => true,
        // A denial has no log entry, so it does not stop an attempt that is still on its way.
        Error::Auth { reason } => !reason.is_denial(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::AuthError;
    use crate::id::LeaseId;

    const NOW: Instant = Instant(0);

    fn write() -> Call {
        Call::new(Write::Revoke { id: LeaseId(1) }.into(), Instant::MAX)
    }

    /// Makes one attempt for each error, where `None` is a timeout, at commit index 1, 2 and so on.
    /// Returns each attempt's `opened` and sequence number, and the result if the call has ended.
    fn run(mut call: Call, errors: &[Option<Error>]) -> (Vec<(u64, u64)>, Option<Error>) {
        let (mut pool, mut sessions) = (SessionPool::new(0), Vec::new());
        for (commit, error) in (1..).zip(errors) {
            if let Request::Write { session: Some(it), .. } = call.attempt(&mut pool, Index(commit))
            {
                sessions.push((it.opened.0, it.sequence.0));
            }
            let next = match error {
                Some(error) => call.on_response(NOW, Err(error.clone())),
                None => call.on_no_response(NOW),
            };
            if let Next::Done(response) = next {
                return (sessions, response.err());
            }
        }
        (sessions, None)
    }

    #[test]
    fn only_the_results_of_applying_settle_an_attempt_in_doubt() {
        let after_timeout = |error| run(write(), &[None, Some(error)]).1;
        assert_eq!(after_timeout(Error::LeaseNotFound), Some(Error::LeaseNotFound));
        assert_eq!(after_timeout(Error::DuplicateKey), Some(Error::DuplicateKey));
        assert_eq!(after_timeout(Error::NoQuorum), None);
        let too_large = Error::TooLarge { limit: 1, actual: 2 };
        for error in
            [too_large, Error::TooManyOperations, Error::DiskFull, AuthError::InvalidToken.into()]
        {
            assert_eq!(after_timeout(error.clone()), Some(Error::OutcomeUnknown));
            assert_eq!(run(write(), &[Some(Error::NoQuorum), Some(error.clone())]).1, Some(error));
        }
    }

    #[test]
    fn one_nodes_refusal_to_enable_authentication_settles_no_attempt_in_doubt() {
        let enable = Write::Auth(AuthChange::Enable { token_key: crate::api::Secret::new("key") });
        let call = Call::new(enable.into(), Instant::MAX);
        let refusal = Error::Invalid { reason: "root could not log in".to_owned() };
        assert_eq!(run(call, &[None, Some(refusal)]).1, Some(Error::OutcomeUnknown));
    }

    #[test]
    fn evicted_session_is_reopened_only_without_doubt() {
        let expired = || Some(Error::SessionExpired);
        let (sessions, result) = run(write(), &[expired(), None, expired()]);
        assert_eq!((sessions, result), (vec![(1, 1), (2, 1), (2, 1)], Some(Error::OutcomeUnknown)));
    }

    #[test]
    fn new_login_takes_a_new_sequence_number_only_without_doubt() {
        let refused = || Some(AuthError::InvalidToken.into());
        let (sessions, _) = run(write().with_login(), &[refused(), None, refused(), None]);
        assert_eq!(sessions, [(1, 1), (2, 2), (2, 2), (2, 2)]);
    }

    #[test]
    fn each_attempt_of_a_renewal_is_executed_afresh() {
        let renewal = Call::new(Write::KeepAlive { id: LeaseId(1) }.into(), Instant::MAX);
        let (sessions, result) = run(renewal, &[None, Some(Error::SessionExpired), None]);
        assert_eq!((sessions, result), (vec![(1, 1), (2, 2), (3, 3)], None));
    }

    #[test]
    fn next_write_fences_the_abandoned_one() {
        let (mut pool, mut calls) = (SessionPool::new(0), [write(), write(), write()]);
        calls[..2].iter_mut().for_each(|call| _ = call.attempt(&mut pool, Index(1)));
        let [abandoned, mut failed, mut next] = calls;
        let session = abandoned.lent.unwrap();
        let _ = failed.on_response(NOW, Err(Error::LeaseNotFound));
        pool.release(abandoned);
        pool.release(failed);
        next.attempt(&mut pool, Index(1));
        assert_eq!(next.lent, Some(Session { sequence: session.sequence.next(), ..session }));
    }

    #[test]
    fn refused_write_is_not_sent_again_just_before_the_deadline() {
        let deadline = NOW + Backoff::MIN + Duration::from_millis(1);
        let call = |request: Request| Call::new(request, deadline);
        let (refusal, write) = (Some(Error::NoQuorum), write().request);
        assert_eq!(run(call(write.clone()), std::slice::from_ref(&refusal)).1, refusal);
        // These have no certainty to lose.
        assert_eq!(run(call(write), &[None]).1, None);
        assert_eq!(run(call(Request::Status), &[refusal]).1, None);
    }

    #[test]
    fn overloaded_node_gets_no_write_if_its_pause_ends_just_before_the_deadline() {
        let deadline = NOW + Duration::from_millis(1_001);
        let mut call = Call::new(write().request, deadline);
        call.attempt(&mut SessionPool::new(0), Index(1));
        let next = call.on_response(NOW, Err(Error::Overloaded { retry_after_ms: 1_000 }));
        assert_eq!(next, Next::Retry { at: NOW + Backoff::MIN, same_node_at: deadline });
    }

    #[test]
    fn transfer_is_retried_only_after_a_rejection() {
        let transfer = || Call::new(Request::Transfer { to: None }, Instant::MAX);
        assert_eq!(run(transfer(), &[Some(Error::NotLeader { hint: None })]).1, None);
        assert_eq!(run(transfer(), &[None]).1, Some(Error::OutcomeUnknown));
    }
}
