//! The overload mode: searches for a client that can take the service down.
//!
//! A seed gives a [`cluster`] with little memory, its [`data`], and a series of attacks. An attack
//! is a few [`flood`]s at once. Each flood calls one of the [`methods`], with requests that
//! [`protobuf`], [`frames`] or [`routes`] build from [`values`]. They are encoded once, as a
//! [`payload`], and the [`attacker`] sends them. Some floods [`corruption`] their messages, or
//! write their own [`http2`] frames, and some ask for [`cold`] values. All the while, the
//! [`bystander`] must be served, and each node's [`heap`] must stay within what it has accounted
//! for.

mod attacker;
mod bystander;
mod cluster;
mod cold;
mod corruption;
mod data;
mod flood;
mod frames;
mod heap;
mod http2;
mod methods;
mod payload;
mod protobuf;
mod routes;
mod values;

use crate::random::Random;
use attacker::Attacker;
use bystander::Bystander;
use cluster::AttackedCluster;
use data::Data;
use flood::Flood;
use heap::HeapCheck;
use methods::{Method, Methods};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

/// The most attacks on one cluster.
const ATTACKS_MAX: usize = 8;

/// The usual length of an attack. It goes on, up to the maximum, while connections are being
/// opened, the nodes' memory is growing, or the bystander is kept waiting.
const ATTACK: Duration = Duration::from_secs(2);
const ATTACK_MAX: Duration = Duration::from_secs(10);

/// An attack that changes the store's size by this many bytes is its cluster's last. So the restart
/// sees what it has left, and every attack starts from the data of its seed.
const CHANGE_BYTES: u64 = 1 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(clap::Args)]
#[group(id = "overload-options")]
pub(crate) struct Options {
    /// Runs only this attack on the seed's first cluster.
    #[arg(long, value_name = "FLOOD,...", value_delimiter = ',')]
    #[arg(requires_all = ["overload", "seed"])]
    attack: Vec<u32>,
    /// The `raft-kv` binary to attack, instead of this build's.
    #[arg(long, value_name = "FILE", requires = "overload")]
    binary: Option<PathBuf>,
    /// The memory of each node. By default, most clusters have 256 MiB, and the others 1,024.
    #[arg(long, value_name = "MIB", requires = "overload")]
    memory: Option<u64>,
    /// The cache of each node, such as 64KiB. By default, it follows from the memory.
    #[arg(long, value_name = "SIZE", requires = "overload")]
    cache_size: Option<String>,
    /// Continues with a new cluster after a failure.
    #[arg(long, requires = "overload")]
    keep_going: bool,
}

struct Search<'a> {
    options: &'a crate::Options,
    methods: Methods,
    end: Instant,
    /// The bystander's p99 beside an ordinary saturating load.
    baseline: Option<Duration>,
    /// Its p99 beside each attack.
    p99s: Vec<Duration>,
    called: BTreeSet<String>,
    /// The number of attacks in which a node has refused work.
    sheddings: usize,
    /// The floods of the latest attack on the current cluster, as `--attack` takes them.
    latest: Option<String>,
}

pub(crate) fn run(options: &crate::Options, dir: &Path) -> Result<(), String> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let mut search = Search {
        options,
        methods: Methods::all(&options.only)?,
        end: Instant::now() + options.duration,
        baseline: None,
        p99s: Vec::new(),
        called: BTreeSet::new(),
        sheddings: 0,
        latest: None,
    };
    let is_replay = !options.search.attack.is_empty();
    println!("Seed {}. `cargo xtask help chaos` explains the lines.", options.seed);
    if !is_replay {
        block_on(search.measure_baseline(&dir.join("baseline")))?;
    }
    let (mut seed, mut failures) = (options.seed, 0);
    loop {
        let (mut random, dir) = (Random::new(seed), dir.join(format!("cluster-{seed}")));
        let next_seed = random.below(1 << 32);
        search.latest = None;
        match block_on(search.test_cluster(seed, random, &dir)) {
            Ok(()) => drop(fs::remove_dir_all(dir)),
            Err(failure) => {
                failures += 1;
                println!("  FAILED: {failure}\n  Repeat: {}", search.command(seed));
            }
        }
        seed = next_seed;
        if is_replay || Instant::now() >= search.end || failures > 0 && !options.search.keep_going {
            break;
        }
    }
    search.report(failures);
    if failures > 0 {
        return Err(format!("{failures} failures; logs and data are kept in {}", dir.display()));
    }
    let _ = fs::remove_dir_all(dir);
    Ok(())
}

/// Runs `work` in a runtime of its own. All its tasks and connections end with it.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("the runtime starts"), work)
}

impl Search<'_> {
    async fn start_cluster(
        &self,
        dir: &Path,
        has_tls: bool,
        memory_mib: u64,
    ) -> Result<AttackedCluster, String> {
        let binary = self.options.search.binary.clone();
        let binary = binary.unwrap_or_else(|| raft_kv_launcher::binary("raft-kv"));
        let memory_mib = self.options.search.memory.unwrap_or(memory_mib);
        let has_tls = self.options.tls.unwrap_or(has_tls);
        let cache_size = self.options.search.cache_size.clone();
        AttackedCluster::start(dir, binary, has_tls, memory_mib, cache_size).await
    }

    async fn measure_baseline(&mut self, dir: &Path) -> Result<(), String> {
        let mut cluster = self.start_cluster(dir, true, 256).await?;
        let bystander = Bystander::start(&cluster).await?;
        println!("An ordinary saturating load");
        self.observe("load", || vec![Flood::ordinary()], &mut cluster, &bystander).await?;
        self.baseline = self.p99s.pop();
        Ok(())
    }

    async fn test_cluster(
        &mut self,
        seed: u64,
        mut random: Random,
        dir: &Path,
    ) -> Result<(), String> {
        let (has_tls, memory_mib) = (random.chance(80), random.pick(&[256, 256, 1_024]));
        let mut cluster = self.start_cluster(dir, has_tls, memory_mib).await?;
        let mut data = Data::draw(&mut random).fitted_to(cluster.quota_bytes().await?);
        let transport = if cluster.tls.is_some() { "TLS" } else { "no TLS" };
        println!("Cluster --seed {seed}: {} MiB, {transport}, {data}", cluster.memory_mib);
        let result = async {
            let bystander = Bystander::start(&cluster).await?;
            data.load(&cluster).await?;
            bystander.check().await?;
            self.attack(&mut cluster, data, &bystander, random).await?;
            drop(bystander);
            cluster.recover().await
        };
        let result = result.await;
        // A dead node is the cause of whatever else went wrong.
        cluster.check_alive().and(result)
    }

    async fn attack(
        &mut self,
        cluster: &mut AttackedCluster,
        data: Data,
        bystander: &Bystander,
        mut random: Random,
    ) -> Result<(), String> {
        let (given, size) = (&self.options.search.attack, cluster.store_bytes().await?);
        for _ in 0..ATTACKS_MAX {
            let seeds = if given.is_empty() {
                self.methods.draw_attack(&mut random)
            } else {
                given.clone()
            };
            let label = seeds.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
            self.latest = Some(label.clone());
            let plan: Vec<_> = seeds.iter().map(|it| (*it, self.methods.of(*it).clone())).collect();
            self.called.extend(plan.iter().map(|(_, method)| method.to_string()));
            let deletes_all = plan.iter().any(|(_, method)| matches!(method, Method::DeleteAll));
            let floods =
                move || plan.iter().map(|(seed, it)| Flood::draw(*seed, it, data)).collect();
            self.observe(&format!("--attack {label}"), floods, cluster, bystander).await?;
            let has_changed =
                cluster.store_bytes().await?.abs_diff(size) > CHANGE_BYTES || deletes_all;
            if has_changed || !given.is_empty() || Instant::now() >= self.end {
                break;
            }
        }
        Ok(())
    }

    /// Lets an attack run, checks the nodes and the bystander, and prints the attack's line.
    async fn observe(
        &mut self,
        label: &str,
        floods: impl FnOnce() -> Vec<Flood> + Send + 'static,
        cluster: &mut AttackedCluster,
        bystander: &Bystander,
    ) -> Result<(), String> {
        let target = cluster.target().await?;
        let heap = HeapCheck::start(&target).await?;
        let attacker = Attacker::start(target, floods).await;
        bystander.take_service();
        let began = Instant::now();
        let (mut end, mut peak, mut grown_to) = (began + ATTACK, 0, cluster.resident_mib());
        while Instant::now() < end && cluster.check_alive().is_ok() && !bystander.has_failed() {
            sleep(POLL_INTERVAL).await;
            peak = cluster.resident_mib().max(peak);
            let is_starting = attacker.is_connecting() && began.elapsed() < 2 * ATTACK;
            if is_starting || peak >= grown_to + 4 || bystander.longest_wait() > ATTACK / 2 {
                grown_to = peak;
                end = (Instant::now() + ATTACK / 2).clamp(end, began + ATTACK_MAX);
            }
        }
        let (seconds, attack) = (began.elapsed().as_secs_f64(), attacker.stop().await);
        let verdict = async {
            cluster.check_alive()?;
            let service = bystander.check().await;
            heap.check().await.and(service)
        };
        let (verdict, service) = (verdict.await, bystander.take_service());
        let memory = heap.report();
        self.sheddings += usize::from(memory.has_refused);
        println!("  {label}: {attack} in {seconds:.0} s | {memory} | {service}");
        self.p99s.push(service.percentile(99));
        verdict
    }

    fn command(&self, seed: u64) -> String {
        let flags = [
            self.latest.as_ref().map(|floods| format!(" --attack {floods}")),
            self.options.tls.map(|tls| format!(" --tls {}", if tls { "yes" } else { "no" })),
            self.options.search.memory.map(|mib| format!(" --memory {mib}")),
            self.options.search.cache_size.as_ref().map(|size| format!(" --cache-size {size}")),
            self.options.search.binary.as_ref().map(|it| format!(" --binary {}", it.display())),
        ];
        let flags: String = flags.into_iter().flatten().collect();
        format!("cargo xtask chaos --overload --minutes 1 --seed {seed}{flags}")
    }

    fn report(&mut self, failures: u32) {
        let (attacks, called, all) = (self.p99s.len(), self.called.len(), self.methods.count());
        let seed = self.options.seed;
        println!(
            "\n{attacks} attacks on {called} of {all} methods, {failures} failures; seed {seed}"
        );
        println!("Load shedding refused work in {} attacks", self.sheddings);
        self.p99s.sort();
        let (Some(baseline), Some(worst)) = (self.baseline, self.p99s.last()) else { return };
        println!(
            "The bystander's p99: {} ms beside the ordinary load, {:.1} times that beside the \
             median attack, {:.1} times beside the worst ({} ms); over 5 times beside {} attacks",
            baseline.as_millis(),
            self.p99s[attacks / 2].div_duration_f64(baseline),
            worst.div_duration_f64(baseline),
            worst.as_millis(),
            self.p99s.iter().filter(|p99| **p99 > baseline * 5).count(),
        );
    }
}

/// A number of bytes, rounded down to its unit.
fn size(bytes: usize) -> String {
    match bytes {
        ..2_000 => format!("{bytes} B"),
        2_000..2_000_000 => format!("{} kB", bytes / 1_000),
        _ => format!("{} MB", bytes / 1_000_000),
    }
}
