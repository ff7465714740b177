//! The load of the [`mix`] at a fixed rate, to show that the nodes' memory, disk,
//! descriptors and latency level off. It runs only on raft-kv.

mod plot;
mod samples;

use crate::Arguments;
use crate::calls::{self, TIMEOUT, in_time};
use crate::cluster::{Layout, MeasuredCluster, NODES, Programs, Settings, System};
use crate::mix::{self, LIMIT, Object, STRIDE, WRITERS};
use crate::report::Machine;
use crate::results::number;
use futures_util::future::try_join_all;
use raft_kv_client::Client;
use raft_kv_etcd_api::etcdserverpb::CompactionRequest;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use samples::Sample;
use std::cell::RefCell;
use std::fs;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES_PER_MINUTE: u32 = 12;

/// The API server's interval between compactions.
const PERIOD_MAX: Duration = Duration::from_secs(5 * 60);

/// A run of less than an hour shortens that interval, so that each third has four of them.
const PERIODS_MIN: u32 = 12;

/// How many periods the undo history keeps. With the default of a day, it would grow during the
/// whole run. This way it is full after the first third, and reaches beyond the compactions.
const UNDO_PERIODS: u32 = 3;

struct Run<'a> {
    cluster: &'a MeasuredCluster,
    objects: usize,
    /// Updates per second.
    rate: u32,
    start: Instant,
    duration: Duration,
    /// The interval between compactions, and between lists.
    period: Duration,
    /// The latencies of the updates that were acknowledged since the last sample.
    latencies: RefCell<Vec<Duration>>,
}

/// Runs the load for `minutes`, and writes the samples and their plot, also after a failure.
pub(crate) async fn run(
    programs: &Programs,
    arguments: &Arguments,
    machine: &Machine,
    minutes: u32,
) -> Result<(), String> {
    let Arguments { dir, rate, keys, values, .. } = arguments;
    let duration = Duration::from_secs(60) * minutes;
    let period = PERIOD_MAX.min(duration / PERIODS_MIN);
    let undo_seconds = (period * UNDO_PERIODS).as_secs();
    let flags = vec![format!("--undo-retention={undo_seconds}s")];
    let settings = Settings { flags, ..Settings::default() };
    let cluster =
        MeasuredCluster::start_with(System::RaftKv, programs, dir, Layout::Plain, settings).await?;
    let channels: Vec<Channel> = (0..NODES).map(|node| cluster.channel(node)).collect();
    let (stored, loaded) = mix::store(&cluster, &channels, *values, *keys as usize).await?;
    let run = Run {
        cluster: &cluster,
        objects: stored.len(),
        rate: *rate,
        start: Instant::now(),
        duration,
        period,
        latencies: RefCell::default(),
    };
    let load = format!(
        "{} updates per second of {} {}, three watches, a list and a compaction every {} s, and \
         undo for {undo_seconds} s",
        number(f64::from(*rate)),
        number(*keys as f64),
        values.name(),
        run.period.as_secs()
    );
    println!("{load}");
    let mut samples = Vec::new();
    let result = tokio::try_join!(run.load(&channels, stored, loaded), run.sample(&mut samples));
    let plot = plot::draw(&samples, minutes, [&load, &machine.to_string()]);
    let files = [("steady.csv", samples::csv(&samples)), ("steady.svg", plot)];
    for (name, text) in files.into_iter().chain([("steady.log", cluster.output())]) {
        let path = dir.join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        println!("Wrote {}", path.display());
    }
    let (updates, ()) = result?;
    println!("\n{}", samples::compare_thirds(&samples));
    println!("{updates} updates without an error, and each of the {NODES} watches got them all");
    Ok(())
}

impl Run<'_> {
    /// Runs all clients from the revision `loaded` on. Returns the number of updates.
    async fn load(
        &self,
        channels: &[Channel],
        mut stored: Vec<Object>,
        loaded: i64,
    ) -> Result<i64, String> {
        let (last_sender, last) = watch::channel(i64::MAX);
        let watcher = |node| mix::follow(self.cluster.channel(node), loaded, last.clone(), drop);
        let work = async {
            let shares = stored.chunks_mut(self.objects.div_ceil(WRITERS));
            let count = shares.len();
            let writers = shares.enumerate().zip(channels.iter().cycle());
            let writers = writers.map(|((first, own), to)| self.write(to, own, first, count));
            tokio::try_join!(
                try_join_all(writers),
                self.compact(&channels[0]),
                self.list(),
                self.search_undo_history()
            )?;
            last_sender.send_replace(calls::current_revision(&channels[0]).await?);
            sleep(LIMIT).await;
            Err(format!("a watch lacks events {LIMIT:?} after the last update"))
        };
        let resumed = tokio::select! {
            failed = work => return failed,
            resumed = try_join_all((0..NODES).map(watcher)) => resumed?,
        };
        match resumed.iter().sum() {
            0_usize => Ok(*last.borrow() - loaded),
            resumed => Err(format!("the watches failed and had to be resumed {resumed} times")),
        }
    }

    /// Makes update number `first` of the schedule, and then every `step`-th. A latency counts from
    /// when the update was due, so that a stall also shows in the updates that it holds up.
    async fn write(
        &self,
        channel: &Channel,
        own: &mut [Object],
        first: usize,
        step: usize,
    ) -> Result<(), String> {
        let mut client = KvClient::new(channel.clone());
        let due = |number| Duration::from_secs(number as u64) / self.rate;
        let schedule = (first..).step_by(step).map(due).take_while(|due| *due < self.duration);
        for (count, due) in schedule.enumerate() {
            sleep_until(self.start + due).await;
            own[count * STRIDE % own.len()].update_once(&mut client, due).await?;
            self.latencies.borrow_mut().push(self.start.elapsed().saturating_sub(due));
        }
        Ok(())
    }

    /// The start of each period, delayed by `offset`.
    fn periods(&self, offset: Duration) -> impl Iterator<Item = Instant> {
        let times = (0..).map(move |number| self.period * number + offset);
        times.take_while(|time| *time < self.duration).map(|time| self.start + time)
    }

    /// As the API server does, compacts to the revision that was current one period ago.
    async fn compact(&self, channel: &Channel) -> Result<(), String> {
        let mut previous = None;
        for time in self.periods(Duration::ZERO) {
            sleep_until(time).await;
            if let Some(revision) = previous.replace(calls::current_revision(channel).await?) {
                let request = CompactionRequest { revision, physical: false };
                in_time(KvClient::new(channel.clone()).compact(request)).await?;
            }
        }
        Ok(())
    }

    /// Lists all objects between two compactions, at each node in turn.
    async fn list(&self) -> Result<(), String> {
        for (time, node) in self.periods(self.period / 2).zip((0..NODES).cycle()) {
            sleep_until(time).await;
            let outcome = calls::list(&self.cluster.channel(node), self.objects, TIMEOUT).await;
            outcome.value().ok_or_else(|| format!("a list did not finish: {outcome}"))?;
        }
        Ok(())
    }

    /// Reads all versions of another object in each period, as an operator does before an undo.
    async fn search_undo_history(&self) -> Result<(), String> {
        let client = Client::new(self.cluster.addresses(), TIMEOUT);
        for (count, time) in self.periods(self.period / 4).enumerate() {
            sleep_until(time).await;
            let key = calls::object_key(count * STRIDE % self.objects);
            let versions = client.history(key.to_vec()).await.map_err(|error| error.to_string())?;
            if versions.is_empty() {
                return Err("the history of an object is empty".to_owned());
            }
        }
        Ok(())
    }

    async fn sample(&self, samples: &mut Vec<Sample>) -> Result<(), String> {
        for count in 1..=(self.duration.as_secs() / SAMPLE_INTERVAL.as_secs()) as u32 {
            sleep_until(self.start + SAMPLE_INTERVAL * count).await;
            let sample = Sample::take(self.cluster, self.start.elapsed(), self.latencies.take())?;
            if count.is_multiple_of(SAMPLES_PER_MINUTE) {
                println!("{sample}");
            }
            samples.push(sample);
        }
        Ok(())
    }
}
