//! Ends a node's connection when the remote certificate expires or is no longer trusted.

use super::certificate::{Validity, now};
use super::trust::Trust;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Context;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// An idle connection compares its expiry with the wall clock this often, since that may jump.
const SLEEP_SECONDS_MAX: u64 = 60;

/// Receives what a node trusts whenever it removes a CA or its revocation lists change.
pub(super) type Removals = watch::Receiver<Arc<Trust>>;

/// For how long the certificate of one connection counts.
pub(super) struct Tenure {
    removals: Removals,
    began_at: UnixTime,
    /// The last second of its validity, unless the connection outlives that.
    not_after: Option<i64>,
    /// Why it has ended, once it has.
    end: Option<Error>,
    /// Completes when it may have ended. The mutex only keeps a stream `Sync`.
    alarm: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Tenure {
    /// A tenure that does not expire.
    pub(super) fn new(removals: Removals) -> Self {
        let (began_at, alarm) = (UnixTime::now(), Mutex::default());
        Self { removals, began_at, not_after: None, end: None, alarm }
    }

    /// One that expires with the first certificate of `chain`. A chain may have expired ones that
    /// its verification did not need.
    pub(super) fn of_client(removals: Removals, chain: &[CertificateDer<'_>]) -> Self {
        let ends = chain.iter().map(|der| Validity::of(der).map_or(i64::MAX, |it| it.not_after));
        let needed = ends.enumerate().filter(|(index, end)| *index == 0 || *end >= now());
        Self { not_after: needed.map(|(_, end)| end).min(), ..Self::new(removals) }
    }

    pub(super) fn never_expire(&mut self) {
        self.not_after = None;
    }

    pub(super) fn end(&self) -> Option<&Error> {
        self.end.as_ref()
    }

    /// Fails from the moment on at which `chain` no longer counts.
    pub(super) fn check(&mut self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        if self.end.is_none() && self.removals.has_changed().unwrap_or(false) {
            let trust = self.removals.borrow_and_update().clone();
            self.end = trust.recheck(chain, self.began_at).err();
        }
        if self.not_after.is_some_and(|last| last < now()) {
            self.end.get_or_insert(CertificateError::Expired.into());
        }
        self.end.clone().map_or(Ok(()), Err)
    }

    /// Has the task of `context` woken when [`Tenure::check`] may fail.
    pub(super) fn wake_at_end(&mut self, context: &mut Context<'_>) {
        let alarm = self.alarm.get_mut().unwrap_or_else(PoisonError::into_inner);
        let waiting = alarm.get_or_insert_with(|| {
            let mut removals = self.removals.clone();
            let left = self.not_after.map_or(u64::MAX, |last| (last - now()).max(0) as u64 + 1);
            let changed = async move {
                if removals.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            timeout(Duration::from_secs(left.min(SLEEP_SECONDS_MAX)), changed).map(drop).boxed()
        });
        if waiting.poll_unpin(context).is_ready() {
            *alarm = None;
            context.waker().wake_by_ref();
        }
    }

    /// Drops the timer, which belongs to the runtime that the connection leaves.
    pub(super) fn leave_runtime(&mut self) {
        self.alarm = Mutex::default();
    }
}

impl fmt::Debug for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tenure").field("end", &self.end).finish_non_exhaustive()
    }
}
