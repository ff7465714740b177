//! The final audit of an episode: every acknowledged write must be on every node, on every disk
//! and in the archive.

use crate::archiver::Archiver;
use crate::cluster::{FaultyCluster, LONG_TIMEOUT};
use crate::faults::LARGE_KEY;
use crate::history::{Expectations, KeyState, check_history};
use crate::load::Load;
use crate::outcome::Outcome;
use crate::random::Random;
use crate::{grpc, value};
use raft_kv_client::Client;
use raft_kv_consensus::Payload;
use raft_kv_protocol::api::{Command, Item, KeyRange, Range, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_server::testing::{self, Content};
use raft_kv_sim::linearizability::{self, Call, Operation};
use raft_kv_store::Store;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long nodes may take to apply the last entry after the load stops.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Heals all faults, stops the load, and compares the client history with a linearizable listing,
/// and that listing with each node's local one, the archive and each node's disk. Removes the
/// volumes and the archive on success.
pub(crate) async fn run(
    mut cluster: FaultyCluster,
    mut archiver: Archiver,
    load: Load,
    grpc: grpc::Clients,
    random: &mut Random,
    outcome: &mut Outcome,
) {
    let healed = match cluster.heal(random).await {
        Ok(()) => cluster.await_recovery().await,
        Err(error) => Err(error),
    };
    outcome.violations.extend(healed.err());
    let (history, anomalies) = load.stop().await;
    outcome.violations.extend(anomalies);
    outcome.counts = history.counts;
    outcome.violations.extend(grpc.finish(&mut outcome.coverage).await);
    let expectations = history.finish();
    outcome.verdicts = expectations.verdicts;
    expectations.findings.iter().for_each(|finding| outcome.report(finding));
    if let Err(violation) = compare(&mut cluster, &mut archiver, expectations, outcome).await {
        outcome.violations.push(violation);
    }
    if outcome.violations.is_empty() {
        cluster.remove();
        archiver.remove();
    }
}

async fn compare(
    cluster: &mut FaultyCluster,
    archiver: &mut Archiver,
    expectations: Expectations,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let commit = await_convergence(cluster).await?;
    let client =
        Client::new(cluster.addresses.clone(), LONG_TIMEOUT).with_options(cluster.options.clone());
    let (revision, items) = list(&client, Consistency::Linearizable).await?;
    check_contents(&items, expectations, outcome);
    for id in cluster.ids() {
        let client = Client::new(vec![cluster.address(id).to_owned()], LONG_TIMEOUT)
            .with_options(cluster.options.clone());
        if list(&client, Consistency::Local).await?.1 != items {
            return Err(format!("node {id}'s local store differs from a linearizable listing"));
        }
    }
    archiver.audit(revision, &items, &mut outcome.coverage).await?;
    // The listings may have found corruption.
    await_convergence(cluster).await?;
    cluster.stop_all().await?;
    for id in cluster.ids() {
        if !read_store_from_disk(cluster, id, commit)?.try_items().eq(items.iter().cloned().map(Ok))
        {
            return Err(format!("the store on node {id}'s disk differs from the one it served"));
        }
    }
    Ok(())
}

/// Waits until all nodes have applied the same last entry and have repaired their value files.
/// Returns the index of that entry.
async fn await_convergence(cluster: &FaultyCluster) -> Result<Index, String> {
    let deadline = Instant::now() + CONVERGE_TIMEOUT;
    while Instant::now() < deadline {
        let statuses = cluster.statuses().await;
        let mut applied = statuses.iter().map(|status| {
            let status = status.as_ref().filter(|it| it.store.values.corrupt_files == 0)?;
            (status.applied_index == status.last_index).then_some(status.last_index)
        });
        let first = applied.next().flatten();
        if let Some(first) = first
            && applied.all(|index| index == Some(first))
        {
            return Ok(first);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("the nodes have not converged {CONVERGE_TIMEOUT:?} after the last request"))
}

/// Returns the store's revision and all its keys.
async fn list(client: &Client, consistency: Consistency) -> Result<(Revision, Vec<Item>), String> {
    let (mut all, mut keys) = (Vec::new(), KeyRange::Prefix(Bytes::new()));
    loop {
        let read = Read::Range(Range::page(keys.clone(), u64::MAX, &Limits::default()));
        match client.request(Request::Read { read, consistency }).await {
            Ok(Reply::Range(page)) => {
                all.extend(page.items);
                match all.last().filter(|_| page.more) {
                    Some(last) => keys = keys.after(&last.key),
                    None => return Ok((page.revision, all)),
                }
            }
            other => return Err(format!("cannot list the store: {other:?}")),
        }
    }
}

/// Checks the cluster's final contents against the client history.
fn check_contents(items: &[Item], expectations: Expectations, outcome: &mut Outcome) {
    let state_of = |item: &Item| {
        let value = item.value.as_ref().and_then(value::short).unwrap_or_default();
        (item.key.clone(), (value, item.mod_revision))
    };
    let mut found: BTreeMap<Bytes, (Bytes, Revision)> = items.iter().map(state_of).collect();
    let mut lost = 0;
    for (key, expected) in expectations.settled {
        let found = found.remove(&key);
        if found != expected {
            let is_lost = |(_, expected): &(Bytes, Revision)| {
                found.as_ref().is_none_or(|(_, found)| found < expected)
            };
            lost += u64::from(expected.as_ref().is_some_and(is_lost));
            let (found, expected) = (show(&found), show(&expected));
            outcome.violations.push(format!("{key:?} holds {found}, expected {expected}"));
        }
    }
    for (key, mut history) in expectations.unsettled {
        history.push(last_read(&key, found.remove(&key)));
        if let Some(finding) = check_history(history, &mut outcome.verdicts) {
            outcome.report(&finding);
        }
    }
    outcome.lost = Some(lost);
    found.remove(&Bytes::from(LARGE_KEY));
    let has_own_audit =
        |key: &Bytes| grpc::PREFIXES.iter().any(|it| key.starts_with(it.as_bytes()));
    for key in found.keys().filter(|key| !has_own_audit(key)) {
        outcome.violations.push(format!("{key:?} exists, but no client wrote it"));
    }
}

fn show(state: &KeyState) -> String {
    match state {
        Some((value, revision)) => format!("{value:?} of revision {revision}"),
        None => "nothing".to_owned(),
    }
}

/// Represents the key's final value as a read that follows all other operations.
fn last_read(key: &Bytes, found: KeyState) -> Operation {
    let outcome = match found {
        Some((value, revision)) => linearizability::Outcome::Value { value, revision },
        None => linearizability::Outcome::NotFound,
    };
    Operation {
        client: 0,
        key: key.clone(),
        call: Call::Get,
        invoked: u64::MAX - 1,
        returned: Some(u64::MAX),
        result: Some(outcome),
    }
}

/// Rebuilds the store from a stopped node's data directory, up to and including entry `commit`.
fn read_store_from_disk(
    cluster: &FaultyCluster,
    id: usize,
    commit: Index,
) -> Result<Store, String> {
    let found = testing::inspect(&cluster.data_dir(id)).map_err(|error| error.to_string())?;
    let (durable, snapshot) = match found.content {
        Content::Intact(memory) => (memory.durable, memory.snapshot),
        Content::Empty => return Err(format!("the disk of node {id} is empty")),
        Content::Corrupt { reason, .. } => {
            return Err(format!("the disk of node {id} is corrupt: {reason}"));
        }
    };
    let (mut last, mut store) = match snapshot.map(|snapshot| snapshot.read(|| true)) {
        Some(Ok(snapshot)) => (snapshot.meta.last.index, snapshot.store),
        Some(Err(error)) => return Err(format!("cannot read node {id}'s snapshot: {error:?}")),
        None => (Index(0), Store::default()),
    };
    for entry in durable.entries {
        last = last.next();
        if last > commit {
            break;
        }
        if let Payload::Command(bytes) = entry.payload {
            let commands = Command::decode_all(&bytes)
                .ok_or_else(|| format!("entry {last} of node {id} is unreadable"))?;
            // A command may fail, for example on its condition. That is a normal result.
            commands.iter().for_each(|command| _ = store.apply(last, entry.time, command));
        }
    }
    if last >= commit {
        Ok(store)
    } else {
        Err(format!("the disk of node {id} ends at entry {last} of {commit}"))
    }
}
