//! Measures write stalls during the leader's snapshots and, as a baseline, between them. Some disks
//! stall occasionally whatever the node does.

use crate::cluster::Cluster;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Number of snapshots to measure.
const SNAPSHOTS: usize = 5;

/// Timeout for the whole measurement.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Delay between two probe writes. It counts towards the pauses, so that they cover all the time.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

/// The longest intervals between two acknowledged writes.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// One per snapshot, from just before it starts until it is stored and the old one is deleted.
    pub(crate) in_snapshots: Vec<Duration>,
    /// The longest outside any snapshot.
    pub(crate) between: Duration,
}

/// Probes the leader of a loaded raft-kv cluster with writes until it has taken enough snapshots.
pub(crate) fn measure(cluster: &Cluster) -> Result<Pauses, String> {
    let leader = cluster.leader()?;
    let newest = || cluster.snapshot(leader).ok_or("the leader does not respond");
    let (mut pauses, mut known) = (Pauses::default(), newest()?);
    let (start, mut in_snapshot) = (Instant::now(), None);
    let mut before = start;
    while pauses.in_snapshots.len() < SNAPSHOTS {
        sleep(PROBE_INTERVAL);
        if !cluster.write_to(leader)() || start.elapsed() > TIMEOUT {
            return Err("the leader rejects writes or takes no snapshots".to_owned());
        }
        let (snapshot, now) = (newest()?, Instant::now());
        if snapshot != known {
            in_snapshot.get_or_insert(Duration::ZERO);
        }
        let longest = in_snapshot.as_mut().unwrap_or(&mut pauses.between);
        *longest = (now - before).max(*longest);
        if let Some(pause) = in_snapshot.take_if(|_| cluster.has_only_snapshot(leader, snapshot)) {
            pauses.in_snapshots.push(pause);
        }
        (known, before) = (snapshot, now);
    }
    Ok(pauses)
}
