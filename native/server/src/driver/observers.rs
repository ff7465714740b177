//! Broadcasts status reports to observers, such as the live page and `raft-cli events`.
//!
//! The driver never waits for an observer. A slow one misses reports and is told how many.

use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Collector, Effects};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{Receiver, Sender, channel};

/// Minimum time between reports. A display needs no more, and each one costs the driver time.
const REPORT_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Maximum time between reports, even on an idle node. Observers treat silence as a failure.
const REPORT_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Maximum number of reports buffered for a slow observer: a few seconds' worth.
const BUFFERED_REPORTS_MAX: usize = 64;

/// The broadcast channel for status reports.
#[derive(Clone, Debug)]
pub(crate) struct Observers(Sender<Arc<StatusReport>>);

/// The driver's progress towards the next report.
#[derive(Debug, Default)]
pub(crate) struct PendingReport {
    collector: Collector,
    /// When the last report was published. `None` while there are no observers.
    last_published: Option<Instant>,
}

/// One observer's stream of reports.
#[derive(Debug)]
pub(crate) struct Subscription {
    receiver: Receiver<Arc<StatusReport>>,
    /// The number of reports missed since the last one delivered.
    missed: u64,
}

impl Default for Observers {
    fn default() -> Self {
        Self(channel(BUFFERED_REPORTS_MAX).0)
    }
}

impl Observers {
    /// Collects `effects`, and publishes a report if one is due. Does nothing while there are no
    /// observers.
    pub(crate) fn publish(
        &self,
        next: &mut PendingReport,
        effects: &Effects,
        now: Instant,
        build_report: impl FnOnce(&mut Collector) -> StatusReport,
    ) {
        if self.0.receiver_count() == 0 {
            if next.last_published.is_some() {
                *next = PendingReport::default();
            }
            return;
        }
        next.collector.add(effects);
        if next.last_published.is_none() || now >= self.deadline(next) {
            next.last_published = Some(now);
            // Sending fails only if the last observer has just left.
            let _ = self.0.send(Arc::new(build_report(&mut next.collector)));
        }
    }

    /// When the next report is due: soon after an event, and otherwise to show that the node runs.
    /// [`Instant::MAX`] while there are no observers.
    pub(crate) fn deadline(&self, next: &PendingReport) -> Instant {
        let has_events = next.collector.has_events();
        let interval = if has_events { REPORT_INTERVAL_MIN } else { REPORT_INTERVAL_MAX };
        next.last_published.map_or(Instant::MAX, |at| at + interval)
    }

    /// Subscribes to future reports.
    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription { receiver: self.0.subscribe(), missed: 0 }
    }
}

/// Waits for the next report. Never resolves without a subscription.
pub(crate) async fn next_report(subscription: &mut Option<Subscription>) -> StatusReport {
    loop {
        let Some(Subscription { receiver, missed }) = subscription else { return pending().await };
        match receiver.recv().await {
            Ok(report) => {
                let missed = std::mem::take(missed);
                return StatusReport { missed, ..StatusReport::clone(&report) };
            }
            Err(RecvError::Lagged(count)) => *missed += count,
            // The node is shutting down.
            Err(RecvError::Closed) => *subscription = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Configuration, DiskHealth, Event, RoleName};
    use raft_kv_protocol::id::{Index, NodeId, Term};
    use raft_kv_protocol::request::Status;

    fn report(at: Instant) -> StatusReport {
        let status = Status {
            full_disk: None,
            node: NodeId(1),
            role: RoleName::Follower,
            term: Term(0),
            leader: None,
            last_index: Index(0),
            durable_index: Index(0),
            commit_index: Index(0),
            applied_index: Index(0),
            snapshot_index: Index(0),
            keys: 0,
            store: Default::default(),
            disk: DiskHealth::Healthy,
            resources: Default::default(),
            configuration: Configuration::default(),
            followers: Vec::new(),
            configuration_index: Index(1),
            not_ready: Vec::new(),
            state_check: Default::default(),
            alarms: Vec::new(),
            backups: Default::default(),
            txn_limits: Default::default(),
            first_cluster: Default::default(),
            wall_time_lead_seconds: 0,
            undo: None,
            waits: Default::default(),
        };
        let events = Vec::new();
        let sent = Vec::new();
        StatusReport { at, status, events, sent, omitted: 0, missed: 0 }
    }

    #[tokio::test]
    async fn slow_observer_misses_the_oldest_reports_and_learns_how_many() {
        let observers = Observers::default();
        let mut next = PendingReport::default();
        let mut slow = Some(observers.subscribe());
        let published = BUFFERED_REPORTS_MAX as u64 + 7;
        let events = vec![Event::BecameLeader { term: Term(1) }];
        let effects = Effects { events, ..Effects::default() };
        for number in 0..published {
            let now = Instant(0) + REPORT_INTERVAL_MIN * number as u32;
            // The second call comes too early to publish a report.
            for now in [now, now + REPORT_INTERVAL_MIN / 2] {
                observers.publish(&mut next, &effects, now, |_| report(now));
            }
        }
        let first = next_report(&mut slow).await;
        assert_eq!((first.missed, first.at), (7, Instant(0) + REPORT_INTERVAL_MIN * 7));
        assert_eq!(next_report(&mut slow).await.missed, 0);
    }

    #[test]
    fn idle_node_reports_only_while_observed() {
        let observers = Observers::default();
        let mut next = PendingReport::default();
        let mut publish = |now| {
            observers.publish(&mut next, &Effects::default(), now, |_| report(now));
            observers.deadline(&next)
        };
        assert_eq!(publish(Instant(1)), Instant::MAX);
        let subscription = observers.subscribe();
        assert_eq!(publish(Instant(2)), Instant(2) + REPORT_INTERVAL_MAX);
        drop(subscription);
        assert_eq!(publish(Instant(3)), Instant::MAX);
    }
}
