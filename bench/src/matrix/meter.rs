//! Measures the CPU time of the nodes and the tools.

use super::Result;
use crate::cluster::{MeasuredCluster, System};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The nodes are quiet if they use at most an eighth of a CPU during one interval.
const QUIET_INTERVAL: Duration = Duration::from_millis(20);
const QUIET_TIMEOUT: Duration = Duration::from_secs(10);

/// A multiple of the heartbeat interval of both systems.
const IDLE_SAMPLE: Duration = Duration::from_millis(100);

/// What a feature has cost a system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) cpu: Duration,
    /// The time until the client had its last answer.
    pub(super) wall: Duration,
    /// The amount of work that was asked for.
    pub(super) units: usize,
}

/// A running measurement of CPU time.
pub(super) struct Meter {
    start: Instant,
    cpu: Duration,
}

impl Meter {
    pub(super) fn start(cluster: &MeasuredCluster) -> Result<Self> {
        Ok(Self { cpu: total(cluster)?, start: Instant::now() })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// The CPU time so far, less what idle nodes would have used at `idle_load`. That is only an
    /// estimate, so it may take away at most three quarters.
    pub(super) fn cpu(&self, cluster: &MeasuredCluster, idle_load: f64) -> Result<Duration> {
        let used = total(cluster)?.saturating_sub(self.cpu);
        Ok(used.saturating_sub(self.elapsed().mul_f64(idle_load)).max(used / 4))
    }
}

/// The CPU time of the running nodes, and of all tools and nodes that have exited.
fn total(cluster: &MeasuredCluster) -> Result<Duration> {
    let exited = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = (exited.user_time() + exited.system_time()).num_microseconds();
    Ok(cluster.cpu()? + Duration::from_micros(micros as u64))
}

/// The share of a CPU that the nodes use during the next `interval`.
async fn load(cluster: &MeasuredCluster, interval: Duration) -> Result<f64> {
    let meter = Meter::start(cluster)?;
    sleep(interval).await;
    Ok(meter.cpu(cluster, 0.0)?.div_duration_f64(meter.elapsed()))
}

/// The share of a CPU that the nodes use without any requests.
pub(super) async fn idle_load(cluster: &MeasuredCluster) -> Result<f64> {
    // The median is not moved by one late piece of background work.
    let mut loads = [0.0; 3];
    for sample in &mut loads {
        *sample = load(cluster, IDLE_SAMPLE).await?;
    }
    loads.sort_by(f64::total_cmp);
    Ok(loads[1])
}

/// Waits until the nodes have finished the work that earlier calls have left them.
pub(super) async fn settle(cluster: &MeasuredCluster, has_written: bool) -> Result {
    let start = Instant::now();
    if has_written {
        // A write has consequences for this long: our followers may learn of its commit with the
        // next heartbeat, and etcd commits its database on a timer.
        let delay_ms = if cluster.system() == System::RaftKv { 50 } else { 110 };
        sleep(Duration::from_millis(delay_ms) - QUIET_INTERVAL).await;
    }
    while load(cluster, QUIET_INTERVAL).await? > 0.125 && start.elapsed() < QUIET_TIMEOUT {}
    Ok(())
}
