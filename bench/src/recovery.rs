//! Measures how long a cluster takes to recover from `kill -9` of its leader, of a follower, or of
//! all nodes.

use crate::calls::{TIMEOUT, in_time};
use crate::cluster::{MeasuredCluster, NODES, System};
use crate::measure::fill;
use crate::results::{Samples, ms};
use raft_kv_etcd_api::etcdserverpb::PutRequest;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tonic::transport::Channel;

/// The names of the metrics that have a target.
pub(crate) const FAILOVER: &str = "pause of writes, median of 10 (ms)";
pub(crate) const LONGEST_FAILOVER: &str = "pause of writes, longest of 10 (ms)";
pub(crate) const CATCHING_UP: &str = "100,000 missed entries (s)";

/// Number of failovers to measure.
const KILLS: usize = 10;

/// How long a leader is under load before it is killed.
const LOAD_BEFORE: Duration = Duration::from_millis(700);

/// The interval between probing writes, and so the resolution of a pause. It grows to a fraction of
/// the pause so far, so that a long pause does not pile up writes.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(1);
const PROBE_DIVISOR: u32 = 50;

/// Number of entries that the restarted follower has missed.
const MISSED_ENTRIES: u64 = 100_000;

/// Measures the time from killing the leader until a follower acknowledges a later write, on a
/// connection that was already open.
pub(crate) async fn failover(cluster: &mut MeasuredCluster) -> Result<Samples, String> {
    let (mut pauses, mut exits) = (Vec::new(), Vec::new());
    while pauses.len() < KILLS {
        let leader = cluster.leader().await?;
        let survivors: Vec<Channel> =
            cluster.others(leader).into_iter().map(|node| cluster.channel(node)).collect();
        let start = Instant::now();
        for channel in survivors.iter().cycle().take_while(|_| start.elapsed() < LOAD_BEFORE) {
            in_time(write(channel.clone())).await?;
        }
        if cluster.leader().await? != leader {
            continue;
        }
        let killed = Instant::now();
        // This waits for the exit, so the old leader cannot commit any of the probing writes.
        cluster.kill(leader);
        exits.push(killed.elapsed());
        pauses.push(first_write(&survivors, killed).await?);
        cluster.start_node(leader)?;
        cluster.wait_until_caught_up().await?;
    }
    pauses.sort_unstable();
    exits.sort_unstable();
    let (median, longest) = (ms(pauses[KILLS / 2]), ms(pauses[KILLS - 1]));
    Ok(vec![
        (FAILOVER, median.into()),
        ("of which the killed process takes to exit (ms)", ms(exits[KILLS / 2]).into()),
        (LONGEST_FAILOVER, longest.into()),
    ])
}

/// Measures the time from restarting a follower until it has applied the entries that it missed.
pub(crate) async fn catching_up(
    cluster: &mut MeasuredCluster,
    system: System,
    value_bytes: usize,
) -> Result<Samples, String> {
    let follower = cluster.others(cluster.leader().await?)[0];
    cluster.kill(follower);
    fill(cluster, system, MISSED_ENTRIES, value_bytes).await?;
    let start = Instant::now();
    cluster.start_node(follower)?;
    cluster.wait_until_caught_up().await?;
    Ok(vec![(CATCHING_UP, start.elapsed().as_secs_f64().into())])
}

/// Kills and restarts all nodes. Returns the time from the restart to the first acknowledged write.
pub(crate) async fn cold_start(cluster: &mut MeasuredCluster) -> Result<Duration, String> {
    (0..NODES).for_each(|node| cluster.kill(node));
    let start = Instant::now();
    (0..NODES).try_for_each(|node| cluster.start_node(node))?;
    let channels: Vec<Channel> = (0..NODES).map(|node| cluster.channel(node)).collect();
    let elapsed = first_write(&channels, start).await?;
    cluster.wait_until_caught_up().await?;
    Ok(elapsed)
}

/// Writes to `channels` in turn, and returns the time from `start` to the first acknowledgement.
///
/// No write waits for another. etcd loses a write that it forwards to a dead leader, and says so
/// only after a timeout that is much longer than its election.
async fn first_write(channels: &[Channel], start: Instant) -> Result<Duration, String> {
    let (mut writes, mut due, mut sent) = (JoinSet::new(), Instant::now(), 0);
    while start.elapsed() < TIMEOUT {
        tokio::select! {
            Some(result) = writes.join_next() => if matches!(result, Ok(Ok(()))) {
                return Ok(start.elapsed());
            },
            () = sleep_until(due) => {
                writes.spawn(write(channels[sent % channels.len()].clone()));
                sent += 1;
                due += PROBE_INTERVAL_MIN.max(start.elapsed() / PROBE_DIVISOR);
            }
        }
    }
    Err("timed out waiting for an acknowledged write".to_owned())
}

async fn write(channel: Channel) -> Result<(), Status> {
    let request = PutRequest { key: "probe".into(), value: "1".into(), ..Default::default() };
    KvClient::new(channel).put(request).await.map(drop)
}
