//! Notifications for systemd (see sd_notify(3)): readiness, status, shutdown and the watchdog.
//!
//! `READY=1` ends `systemctl start`. It cannot wait for a quorum, because the other nodes may be
//! started only after that command has returned. It is therefore sent once the node is
//! [ready](raft_kv_consensus::NotReady), or once it has been unready for a while without
//! recovering. A restart in a healthy cluster still returns only when the node has caught up, and
//! the status text tells the two cases apart.

use crate::api::standby::Activity;
use crate::inbox::Inbox;
use raft_kv_consensus::NotReady;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::request::{Reply, Request, Status};
use sd_notify::NotifyState;
use std::convert::Infallible;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::debug;

/// How often the status is reported, unless the watchdog needs a shorter interval.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// For how many election timeouts a starting node waits for a leader and for its admission.
const STARTUP_TIMEOUTS: u32 = 8;

/// How far each report of a recovering node postpones systemd's start timeout, in microseconds.
const EXTENSION_US: u32 = 60_000_000;

/// Reports on `node` for as long as it is polled. Never resolves.
pub(super) async fn report(inbox: &Inbox) -> Infallible {
    let watchdog = sd_notify::watchdog_enabled();
    let grace = STARTUP_TIMEOUTS * inbox.timing().election_timeout_max;
    let mut reporter = Reporter { grace, waiting_since: Some(Instant::now()), text: String::new() };
    loop {
        // The driver's loop answers this request, so the watchdog fires if that loop is stuck.
        let response = inbox.call(Caller::Node, Request::Status).await;
        let mut lines = Vec::from_iter(watchdog.map(|_| NotifyState::Watchdog.to_string()));
        if let Ok(Reply::Status(status)) = response {
            lines.extend(reporter.lines(Instant::now(), &status.not_ready, describe(&status)));
        }
        send(lines).await;
        sleep(report_interval(watchdog)).await;
    }
}

/// Reports on a node that has no replica yet, for as long as it is polled. Each report also
/// postpones the start timeout.
pub(super) async fn report_activity(activity: Activity) {
    let watchdog = sd_notify::watchdog_enabled();
    loop {
        let text = format!("not ready: {activity}");
        let states = [NotifyState::Status(&text), NotifyState::ExtendTimeoutUsec(EXTENSION_US)];
        let mut lines = Vec::from_iter(states.iter().map(ToString::to_string));
        lines.extend(watchdog.map(|_| NotifyState::Watchdog.to_string()));
        send(lines).await;
        sleep(report_interval(watchdog)).await;
    }
}

fn report_interval(watchdog: Option<Duration>) -> Duration {
    watchdog.map_or(REPORT_INTERVAL, |timeout| REPORT_INTERVAL.min(timeout / 2))
}

/// Reports that the node is shutting down.
pub(super) async fn report_stopping() {
    let states = [NotifyState::Stopping, NotifyState::Status("stopping")];
    send(states.iter().map(ToString::to_string).collect()).await;
}

/// Whether systemd expects reports from this process.
pub(super) fn is_enabled() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Sends one notification from another thread, because a full socket blocks the sender.
async fn send(lines: Vec<String>) {
    if !lines.is_empty() {
        let notify = move || sd_notify::notify(&[NotifyState::Custom(&lines.join("\n"))]);
        if let Ok(Err(error)) = spawn_blocking(notify).await {
            debug!(%error, "cannot notify systemd");
        }
    }
}

/// The status text. Scripts rely on its start: `ready` or `not ready`.
fn describe(status: &Status) -> String {
    let reasons: Vec<String> = status.not_ready.iter().map(ToString::to_string).collect();
    match status.leader {
        Some(leader) if reasons.is_empty() => {
            format!("ready: node {leader} leads term {}", status.term)
        }
        _ => format!("not ready: {}", reasons.join(". ")),
    }
}

/// Decides what to tell systemd.
struct Reporter {
    /// How long the start waits for a node that is neither ready nor recovering.
    grace: Duration,
    /// When the node started or was last seen recovering. `None` once `READY=1` has been sent.
    waiting_since: Option<Instant>,
    /// The status text that was last sent.
    text: String,
}

impl Reporter {
    fn lines(&mut self, now: Instant, not_ready: &[NotReady], text: String) -> Vec<String> {
        let has = |reason| not_ready.contains(&reason);
        let is_recovering = has(NotReady::Loading)
            || (has(NotReady::CatchingUp) && !has(NotReady::DiskFull) && !has(NotReady::DiskHung));
        let mut states = Vec::new();
        if text != self.text {
            self.text = text;
            states.push(NotifyState::Status(&self.text));
        }
        match self.waiting_since {
            Some(_) if is_recovering => {
                self.waiting_since = Some(now);
                states.push(NotifyState::ExtendTimeoutUsec(EXTENSION_US));
            }
            Some(since) if not_ready.is_empty() || now - since >= self.grace => {
                self.waiting_since = None;
                states.push(NotifyState::Ready);
            }
            // With long election timeouts, the grace period exceeds systemd's start timeout.
            Some(_) => states.push(NotifyState::ExtendTimeoutUsec(EXTENSION_US)),
            None => {}
        }
        states.iter().map(ToString::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NotReady::{CatchingUp, DiskFull, Loading, NoLeader};

    /// The seconds at which `READY=1` is sent, given a report each second and a grace of 2 s.
    fn ready_at(reports: &[&[NotReady]]) -> Vec<u64> {
        let (start, grace) = (Instant::now(), Duration::from_secs(2));
        let mut reporter = Reporter { grace, waiting_since: Some(start), text: String::new() };
        let is_ready = |(second, not_ready): &(u64, &&[NotReady])| {
            let now = start + Duration::from_secs(*second);
            reporter.lines(now, not_ready, String::new()) == ["READY=1"]
        };
        (0..).zip(reports).filter(is_ready).map(|(second, _)| second).collect()
    }

    #[test]
    fn start_waits_for_a_recovering_node_beyond_the_grace_period() {
        let (loading, catching_up) = (&[NoLeader, Loading][..], &[CatchingUp][..]);
        let reports = [loading, loading, loading, &[NoLeader], catching_up, catching_up, &[], &[]];
        assert_eq!(ready_at(&reports), [6]);
    }

    #[test]
    fn start_ends_after_the_grace_period_if_the_node_cannot_recover_by_itself() {
        assert_eq!(ready_at(&[&[NoLeader][..]; 4]), [2]);
        assert_eq!(ready_at(&[&[CatchingUp, DiskFull][..]; 4]), [2]);
    }
}
