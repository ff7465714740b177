//! How long clients wait while the leader takes a snapshot, and how long at other times: some disks stand still now and then,
//! whatever a node does.

use crate::cluster::Cluster;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How many snapshots are watched.
const SNAPSHOTS: usize = 5;

/// How long that may take.
const PATIENCE: Duration = Duration::from_secs(900);

/// How long the watcher rests between two writes. That counts as waiting, so that no moment is left out.
const REST: Duration = Duration::from_millis(2);

/// The longest times from one acknowledged write to the next.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    /// One for each snapshot: from before it is taken until it is stored, and the one before removed.
    pub(crate) in_snapshots: Vec<Duration>,
    /// Of all the time between them.
    pub(crate) between: Duration,
}

/// Writes to the leader of a cluster of ours, which others keep busy, until it has taken some snapshots.
pub(crate) fn watch(cluster: &Cluster) -> Result<Pauses, String> {
    let leader = cluster.leader()?;
    let newest = || cluster.snapshot(leader).ok_or("the leader does not answer");
    let (mut pauses, mut known) = (Pauses::default(), newest()?);
    let (start, mut in_snapshot) = (Instant::now(), None);
    let mut before = start;
    while pauses.in_snapshots.len() < SNAPSHOTS {
        sleep(REST);
        if !cluster.write_to(leader)() || start.elapsed() > PATIENCE {
            return Err("the leader refuses writes, or takes no snapshots".to_owned());
        }
        let (snapshot, now) = (newest()?, Instant::now());
        if snapshot != known {
            in_snapshot.get_or_insert(Duration::ZERO);
        }
        let longest = in_snapshot.as_mut().unwrap_or(&mut pauses.between);
        *longest = (now - before).max(*longest);
        pauses.in_snapshots.extend(in_snapshot.take_if(|_| cluster.stores_only(leader, snapshot)));
        (known, before) = (snapshot, now);
    }
    Ok(pauses)
}
