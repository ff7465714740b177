//! An episode tests one cluster: bootstrap, a sequence of faults under load, and a final audit.

use crate::archiver::Archiver;
use crate::audit;
use crate::cluster::{FaultyCluster, HEAL_TIMEOUT, Shape};
use crate::faults::Fault;
use crate::grpc::{self, users::Users};
use crate::history::History;
use crate::load::Load;
use crate::machine::Machine;
use crate::outcome::Outcome;
use crate::random::Random;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Minimum throughput, in requests per second, before a fault is injected. A fault without load
/// proves nothing. Even a disk with 200 ms fsyncs allows about 70.
const LOAD_MIN: u64 = 30;

/// The window over which throughput is measured.
const LOAD_WINDOW: Duration = Duration::from_secs(1);

/// How long a connected majority may take to serve clients during a fault. An election takes about
/// 1 s; the rest is slack for overloaded machines.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Probability that a second fault overlaps the first.
const SECOND_FAULT_PERCENT: u64 = 25;

/// The archiver is killed before one in this many faults, and restarted before that is healed.
const ROUNDS_PER_ARCHIVER_KILL: u64 = 4;

/// Runs an episode until `end`. Faults are taken from `deck`, which is resynced with a shuffled
/// copy of `faults` when empty, so that every fault gets its turn.
pub(crate) async fn play(
    dir: &Path,
    shape: Shape,
    machine: &Machine,
    random: &mut Random,
    faults: &[Fault],
    deck: &mut Vec<Fault>,
    end: Instant,
) -> Result<Outcome, String> {
    let has_leases = random.chance(50);
    if has_leases {
        println!("  read leases enabled");
    }
    let mut cluster = FaultyCluster::bootstrap(dir, shape, has_leases, machine, random).await?;
    let mut users = Users::create(dir, &mut cluster, random).await?;
    let archiver = Archiver::start(dir, &cluster)?;
    let load = Load::start(&cluster, &mut users, shape.has_stale_reads, random);
    let grpc = grpc::Clients::start(&mut users);
    let outcome = Outcome { dir: dir.to_owned(), ..Outcome::default() };
    let mut round = Round { number: 0, cluster, archiver, load, random, outcome };
    while Instant::now() < end && round.outcome.violations.is_empty() {
        if deck.is_empty() {
            deck.extend(faults);
            round.random.shuffle(deck);
        }
        let first = deck.pop().expect("some fault is always possible");
        let is_double = round.random.chance(SECOND_FAULT_PERCENT);
        let is_compatible = |second: &mut Fault| is_double && !first.conflicts_with(*second);
        let second = deck.pop_if(is_compatible);
        if let Err(violation) = round.play(first, second).await {
            round.outcome.violations.push(violation);
        }
    }
    let Round { cluster, archiver, load, random, mut outcome, .. } = round;
    audit::run(cluster, archiver, load, grpc, random, &mut outcome).await;
    Ok(outcome)
}

struct Round<'a> {
    number: u64,
    cluster: FaultyCluster,
    archiver: Archiver,
    load: Load,
    random: &'a mut Random,
    outcome: Outcome,
}

impl Round<'_> {
    /// Injects one fault or two overlapping ones, heals them, and waits for recovery. An error is a
    /// violation.
    async fn play(&mut self, first: Fault, second: Option<Fault>) -> Result<(), String> {
        let rate = self.await_load().await?;
        self.load.reset_unavailability();
        if self.number.is_multiple_of(ROUNDS_PER_ARCHIVER_KILL) {
            self.archiver.kill();
        }
        self.number += 1;
        let begin = Instant::now();
        let mut injected = Vec::new();
        for fault in [Some(first), second].into_iter().flatten() {
            let nodes = fault.inject(&mut self.cluster, self.random).await;
            let nodes = nodes.map_err(|error| format!("cannot inject {fault}: {error}"))?;
            injected.push(format!("{fault} {nodes:?}"));
            self.outcome.faults.entry(fault).or_default().0 += 1;
            let duration = fault.duration(self.random);
            self.wait(duration).await?;
            let is_failed_sync = matches!(fault, Fault::FailedSync(_)) && second.is_none();
            let mut failed = nodes.iter().filter(|_| is_failed_sync);
            if !failed.all(|node| self.cluster.has_exited_on_disk_error(*node)) {
                return Err(format!("node {nodes:?} did not exit properly after a failed fsync"));
            }
        }
        self.archiver.restart()?;
        let is_single = second.is_none() && first.leaves_a_quorum();
        if is_single && !self.is_available().await? {
            return Err(format!("unavailable although a quorum is up: {}", injected.join("")));
        }
        let active_for = begin.elapsed();
        self.cluster.heal(self.random).await?;
        if !is_single {
            // Unavailability during the fault was expected, so measure only the recovery.
            self.load.reset_unavailability();
        }
        self.cluster.await_recovery().await?;
        self.await_load().await?;
        let unavailability = self.load.longest_unavailability();
        if second.is_none() {
            let longest = &mut self.outcome.faults.entry(first).or_default().1;
            *longest = (*longest).max(Some(unavailability));
        }
        println!(
            "  {rate:>5} ops/s, then {}, for {:.1} s; longest unavailability {:.2} s",
            injected.join(" and "),
            active_for.as_secs_f64(),
            unavailability.as_secs_f64()
        );
        Ok(())
    }

    /// Returns whether a write succeeds while the fault is still active. Healing first would hide
    /// an outage.
    async fn is_available(&mut self) -> Result<bool, String> {
        let (before, deadline) = (self.load.counts().written, Instant::now() + SERVICE_TIMEOUT);
        while self.load.counts().written == before {
            if Instant::now() > deadline {
                return Ok(false);
            }
            self.wait(POLL_INTERVAL).await?;
        }
        Ok(true)
    }

    /// Waits until throughput reaches [`LOAD_MIN`], and returns it in requests per second.
    async fn await_load(&mut self) -> Result<u64, String> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        loop {
            let before = self.load.counts().acknowledged;
            self.wait(LOAD_WINDOW).await?;
            let rate = self.load.counts().acknowledged - before;
            if rate >= LOAD_MIN {
                return Ok(rate);
            }
            if Instant::now() > deadline {
                return Err(format!("only {rate} requests/s {HEAL_TIMEOUT:?} after the faults"));
            }
        }
    }

    /// Waits for `duration`, failing early on an unexpected exit, a bad response or a violation.
    async fn wait(&mut self, duration: Duration) -> Result<(), String> {
        let until = Instant::now() + duration;
        loop {
            if let Some(message) = self.cluster.unexpected_exit() {
                return Err(message);
            }
            self.archiver.check_running()?;
            if let Some(anomaly) = self.load.anomalies().into_iter().next() {
                return Err(anomaly);
            }
            let findings = self.load.with_history(History::findings);
            if !findings.is_empty() {
                findings.iter().for_each(|finding| self.outcome.report(finding));
                return Err("the clients' histories above are not linearizable".to_owned());
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            sleep(left.min(POLL_INTERVAL)).await;
        }
    }
}
