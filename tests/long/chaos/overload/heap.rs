//! Compares each node's real heap with what it has accounted for, and so finds a wrong estimate
//! long before it would end a node.

use super::attacker::Target;
use raft_kv_client::{ConnectOptions, Login, Monitor, Secret};
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// By how much the heap may exceed the estimates, on a node of any size. An idle node has about
/// 3 MiB that nothing accounts for. The rest is for the buffers of the peers and the disk.
const ALLOWANCE_MIB: i64 = 40;

const SCRAPE_INTERVAL: Duration = Duration::from_millis(250);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// For how many scrapes an attack waits until the nodes are quiet.
const QUIET_SCRAPES_MAX: usize = 8;

/// Scrapes the metrics of all nodes during one attack.
pub(super) struct HeapCheck {
    /// The scrapes of each node.
    nodes: Vec<Rc<RefCell<Vec<Sample>>>>,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Copy)]
struct Sample {
    held_mib: i64,
    store_mib: i64,
    /// Whether the node has no other clients than the bystander and the operator.
    is_quiet: bool,
    unaccounted_mib: i64,
    unaccounted_peak_mib: i64,
    /// How often load shedding has begun to refuse work.
    refusals: i64,
}

/// The worst that any node has shown.
#[derive(Default)]
pub(super) struct HeapReport {
    held_mib: i64,
    unaccounted_mib: i64,
    pub(super) has_refused: bool,
}

impl HeapCheck {
    /// Returns once every node has been scraped, if possible after the last attack's clients have
    /// left.
    pub(super) async fn start(target: &Target) -> Result<Self, String> {
        let login = Some(Login::with_token(Secret::new(&target.tokens["root"])));
        let options = ConnectOptions { tls: target.tls.clone(), login };
        let (mut nodes, mut tasks) = (Vec::new(), JoinSet::new());
        for address in &target.addresses {
            let samples = Rc::<RefCell<_>>::default();
            nodes.push(samples.clone());
            tasks.spawn_local(scrape(address.clone(), options.clone(), samples));
        }
        let check = Self { nodes, _tasks: tasks };
        for _ in 0..QUIET_SCRAPES_MAX {
            check.nodes.iter().for_each(|samples| samples.borrow_mut().clear());
            check.wait_for_scrapes().await?;
            if check.nodes.iter().all(|samples| samples.borrow()[0].is_quiet) {
                break;
            }
        }
        Ok(check)
    }

    async fn wait_for_scrapes(&self) -> Result<(), String> {
        let counts: Vec<_> = self.nodes.iter().map(|samples| samples.borrow().len()).collect();
        let scraped = async {
            while self.nodes.iter().zip(&counts).any(|(it, count)| it.borrow().len() == *count) {
                sleep(super::POLL_INTERVAL).await;
            }
        };
        let result = tokio::time::timeout(3 * SCRAPE_TIMEOUT, scraped).await;
        result.map_err(|_| "a node serves no metrics of its memory".to_owned())
    }

    /// Scrapes every node once more, and fails if a heap has exceeded its estimates.
    pub(super) async fn check(&self) -> Result<(), String> {
        self.wait_for_scrapes().await?;
        match self.report().unaccounted_mib {
            ..=ALLOWANCE_MIB => Ok(()),
            mib => Err(format!(
                "a node's heap had {mib} MiB that nothing accounts for; {ALLOWANCE_MIB} are allowed"
            )),
        }
    }

    pub(super) fn report(&self) -> HeapReport {
        let mut report = HeapReport::default();
        for samples in &self.nodes {
            let samples = samples.borrow();
            let (first, mut is_store_changed) = (samples[0], false);
            for sample in samples.iter() {
                // The estimate for the store is too high, which could hide a missing charge. That
                // excess shows on a quiet node, and holds until the store changes.
                is_store_changed |= (sample.store_mib - first.store_mib).abs() > 1;
                let is_known = first.is_quiet && !is_store_changed;
                let base = if is_known { first.unaccounted_mib.min(0) } else { 0 };
                let unaccounted = sample.unaccounted_peak_mib.max(sample.unaccounted_mib - base);
                report.unaccounted_mib = report.unaccounted_mib.max(unaccounted);
                report.held_mib = report.held_mib.max(sample.held_mib);
                report.has_refused |= sample.refusals > first.refusals;
            }
        }
        report
    }
}

async fn scrape(address: String, options: ConnectOptions, samples: Rc<RefCell<Vec<Sample>>>) {
    loop {
        let mut monitor = Monitor::open(&address, None, &options, SCRAPE_TIMEOUT).await;
        while let Ok(monitor) = &mut monitor
            && let Ok(metrics) = monitor.metrics().await
        {
            samples.borrow_mut().extend(Sample::parse(&metrics));
            sleep(SCRAPE_INTERVAL).await;
        }
        sleep(SCRAPE_INTERVAL).await;
    }
}

impl Sample {
    fn parse(metrics: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut lines = metrics.lines().filter_map(|line| line.rsplit_once(' '));
            let (_, value) = lines.find(|(it, _)| it.strip_prefix("raft_kv_") == Some(name))?;
            value.parse::<f64>().ok().map(|value| value as i64)
        };
        Some(Self {
            held_mib: value("memory_held_bytes")? >> 20,
            is_quiet: value("client_connections")? + value("pending_connections")? < 16
                && value("buffer_bytes")? < 1 << 20,
            store_mib: value("store_bytes")? >> 20,
            unaccounted_mib: value("memory_unaccounted_bytes")? >> 20,
            unaccounted_peak_mib: value("memory_unaccounted_peak_bytes")? >> 20,
            refusals: value("load_shedding_steps_total{step=\"refuse_work\"}").unwrap_or(0),
        })
    }
}

impl fmt::Display for HeapReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shedding = if self.has_refused { ", load shed" } else { "" };
        write!(f, "held {} MiB, {} unaccounted{shedding}", self.held_mib, self.unaccounted_mib)
    }
}
