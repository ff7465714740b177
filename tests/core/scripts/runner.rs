//! The script interpreter. The [crate] documentation describes the language.

use crate::scripts::args::{Args, duration, parse};
use crate::scripts::cluster::Cluster;
use crate::scripts::show;
use raft_kv_consensus::{Entry, Extensions, HardState, Hold, Payload};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term, Ticket, WriteSeq};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_replica::storage::{DiskCapacity, StorageInput};
use raft_kv_replica::{Envelope, Input, Replica};
use raft_kv_store::fair::Flow;
use std::fmt::Write as _;
use std::time::Duration;

/// Runs the commands in `script` and returns the script with freshly generated output.
pub(crate) fn run(script: &str) -> Result<String, String> {
    let (extensions, timing) = (Extensions::default(), Timing::default());
    let mut cluster = Cluster::new(0, true, false, extensions, timing, Limits::default());
    let mut out = String::new();
    for (number, line) in (1..).zip(script.lines()) {
        if line.starts_with(' ') {
            continue; // Expected output, which is regenerated below.
        }
        writeln!(out, "{line}").expect("writing to a String cannot fail");
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (quietly, commands) = match line.strip_prefix("quietly ") {
            Some(commands) => (true, commands),
            None => (false, line),
        };
        for group in commands.split("; ") {
            execute(&mut cluster, group).map_err(|error| format!("line {number}: {error}"))?;
        }
        for output in cluster.take_trace() {
            if !quietly {
                writeln!(out, "    {output}").expect("writing to a String cannot fail");
            }
        }
    }
    Ok(out)
}

/// Executes a group of commands joined by `&`, then collects the effects of the whole group.
fn execute(cluster: &mut Cluster, group: &str) -> Result<(), String> {
    for command in group.split(" & ") {
        let mut args = Args::new(command);
        let name = args.word("a command")?;
        match name {
            "cluster" | "node" => setup(cluster, name, &mut args)?,
            "deliver" | "drop" | "hold" | "release" | "duplicate" | "messages" | "stabilize"
            | "partition" | "heal" => network(cluster, name, &mut args)?,
            "disk" | "configure" | "sync" | "crash" | "restart" | "load" | "join" | "wipe"
            | "corrupt" | "backup" | "restore" | "freed" | "finish" | "keep" | "read"
            | "corruption" => {
                machine(cluster, name, &mut args)?;
            }
            "time" | "timeout" | "heartbeat" | "wake" => clock(cluster, name, &mut args)?,
            "set" | "delete" | "get" | "list" | "add" | "promote" | "remove" | "replace"
            | "update" | "transfer" | "range" | "txn" | "compact" | "grant" | "renew"
            | "revoke" | "lease" | "finalize" => {
                let id = args.node()?;
                let is_call = args.named("call")?.unwrap_or(false);
                let (tenant, connection) = (args.named("tenant")?, args.named("connection")?);
                let flow =
                    Flow { tenant: tenant.unwrap_or(0), connection: connection.unwrap_or(0) };
                cluster.request(id, args.request(name)?, is_call, flow)?;
            }
            "memory" | "refuse" => {
                let id = args.node()?;
                cluster.memory.bytes_max = args.named("bytes")?;
                for holder in std::mem::take(&mut cluster.memory.waiting) {
                    let refusal =
                        raft_kv_protocol::error::Error::Overloaded { retry_after_ms: 1_000 };
                    let result = if name == "memory" { Ok(()) } else { Err(refusal) };
                    cluster.step(id, Input::Room { holder, result })?;
                }
            }
            "gone" => {
                let (id, peer) = (args.node()?, args.node()?);
                cluster.step(id, Input::PeerGone(peer))?;
            }
            "linked" => {
                let (id, peer) = (args.node()?, args.node()?);
                cluster.step(id, Input::PeerLinked(peer))?;
            }
            "busy" => {
                let (id, peer) = (args.node()?, args.node()?);
                cluster.step(id, Input::PeerBusy(peer, Incarnation(peer.0)))?;
            }
            "confirm" => cluster.step(args.node()?, Input::Lift(Hold::Unconfirmed))?,
            "outpaced" => {
                let (id, peer) = (args.node()?, args.node()?);
                cluster.step(id, Input::Outpaced(peer))?;
            }
            "done" => {
                let (id, ticket) = (args.node()?, Ticket(parse(args.word("a request's number")?)?));
                cluster.step(id, Input::Release(ticket))?;
            }
            "watch" | "progress" | "acknowledge" => watch(cluster, name, &mut args)?,
            "name" => {
                let (id, name) = (args.node()?, args.word("a name")?.to_owned());
                cluster.node(id)?.config.profile.name = name;
            }
            "quota" => {
                let (id, bytes) = (args.node()?, args.named("bytes")?);
                let now = cluster.testbed.now;
                cluster.replica(id)?.step(now, Input::Quota(bytes));
            }
            "capacity" => {
                let (id, bytes) = (args.node()?, parse(args.word("a number of bytes")?)?);
                cluster.set_capacity(id, bytes)?;
                let now = cluster.testbed.now;
                let size = args.named("size")?.unwrap_or(bytes);
                let available = args.named("disk")?.unwrap_or(size);
                let disk =
                    Some(DiskCapacity { size, available, is_exhausted: args.flag("exhausted") });
                cluster.replica(id)?.step(now, StorageInput::Capacity(disk).into());
            }
            "supports" => {
                cluster.set_supported_version(args.node()?, parse(args.word("a version")?)?);
            }
            "lead" => lead(cluster, args.node()?, duration(args.word("a duration")?)?)?,
            "status" | "logs" | "log" | "store" | "members" | "incarnations" | "deadline"
            | "ready" | "history" | "availability" | "space" | "version" | "alarms" => {
                inspect(cluster, name, &args.nodes()?);
            }
            other => return Err(format!("unknown command: {other}")),
        }
        args.end()?;
    }
    cluster.settle()
}

/// Executes a setup command.
fn setup(cluster: &mut Cluster, name: &str, args: &mut Args<'_>) -> Result<(), String> {
    if name == "node" {
        let id = args.node()?;
        return cluster.set_initial_state(id, &initial_state(args)?);
    }
    let (size, leader) = (args.named("nodes")?.unwrap_or(3), args.named("leader")?);
    let mut timing = Timing { batch_delay: Duration::ZERO, ..Timing::default() };
    if let Some(timeout) = args.text("request_timeout") {
        timing.request_timeout = duration(timeout)?;
    }
    if let Some(delay) = args.text("batch_delay") {
        timing.batch_delay = duration(delay)?;
    }
    timing.read_lease_drift_percent = args.named("read_lease_drift")?;
    let knows_incarnations = !args.flag("bootstrap");
    let no_duplicates = args.flag("no_duplicates");
    let extensions = Extensions::new(!args.flag("no_pre_vote"), !args.flag("no_check_quorum"));
    let has_testimonies = args.flag("testimonies");
    let limits = args.limits()?;
    *cluster = Cluster::new(size, knows_incarnations, no_duplicates, extensions, timing, limits);
    if has_testimonies {
        cluster.enable_testimonies()?;
        cluster.settle()?;
        cluster.stabilize()?;
        cluster.take_trace();
    }
    if let Some(leader) = leader {
        for step in ["timeout", "heartbeat"] {
            execute(cluster, &format!("{step} {leader}"))?;
            cluster.stabilize()?;
        }
        let term = cluster.replica(NodeId(leader))?.raft().term();
        cluster.take_trace();
        cluster.record(format!("n{leader} leads term {term}"));
    }
    Ok(())
}

/// Parses a node's initial term, vote and log into a disk write.
fn initial_state(args: &mut Args<'_>) -> Result<DiskWrite, String> {
    let terms: Vec<u64> = match args.text("log") {
        Some(log) => log.split(',').map(parse).collect::<Result<_, _>>()?,
        None => Vec::new(),
    };
    let term = args.named("term")?.or(terms.last().copied()).unwrap_or_default();
    let vote = args.named("vote")?.map(NodeId);
    let entry = |term| Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop };
    Ok(DiskWrite {
        seq: WriteSeq(1),
        hard_state: Some(HardState { term: Term(term), vote }),
        first: Index(1),
        entries: terms.into_iter().map(entry).collect(),
        ..DiskWrite::default()
    })
}

/// Executes a network command.
fn network(cluster: &mut Cluster, name: &str, args: &mut Args<'_>) -> Result<(), String> {
    match name {
        "deliver" => {
            let chosen = args.take(&mut cluster.testbed.in_flight)?;
            cluster.deliver(chosen)?;
        }
        "drop" => drop(args.take(&mut cluster.testbed.in_flight)?),
        "hold" => {
            let chosen = args.take(&mut cluster.testbed.in_flight)?;
            cluster.held.extend(chosen);
        }
        "release" => {
            let chosen = args.take(&mut cluster.held)?;
            cluster.testbed.in_flight.extend(chosen);
        }
        "duplicate" => {
            let chosen = args.take(&mut cluster.testbed.in_flight)?;
            cluster.testbed.in_flight.extend(chosen.iter().cloned().chain(chosen.clone()));
        }
        "stabilize" => cluster.stabilize()?,
        "partition" => {
            let sides = args.sides()?;
            for (position, side) in sides.iter().enumerate() {
                let others = sides.iter().enumerate().filter(|(other, _)| *other != position);
                for to in others.flat_map(|(_, other)| other) {
                    cluster.testbed.cut.extend(side.iter().map(|from| (*from, *to)));
                }
            }
        }
        "heal" => cluster.testbed.cut.clear(),
        _ => {
            for Envelope { from, to, body, .. } in cluster.testbed.in_flight.clone() {
                cluster.record(format!("n{from} -> n{to}: {}", show::body(&body)));
            }
        }
    }
    Ok(())
}

/// Executes a disk or process command.
fn machine(cluster: &mut Cluster, name: &str, args: &mut Args<'_>) -> Result<(), String> {
    let id = args.node()?;
    match name {
        "disk" => {
            cluster.node(id)?.driver.storage.manual = match args.word("a disk mode")? {
                "manual" => true,
                "auto" => false,
                "full" => return cluster.step(id, Input::DiskFull(true)),
                "free" => return cluster.step(id, Input::DiskFull(false)),
                other => {
                    return Err(format!("expected manual, auto, full or free, got {other}"));
                }
            };
            Ok(())
        }
        "configure" => {
            let timing = &mut cluster.node(id)?.config.timing;
            if let Some(timeout) = args.text("election_timeout") {
                *timing = Timing::new(duration(timeout)?, timing.heartbeat_interval);
            }
            timing.read_lease_drift_percent = args.named("read_lease_drift")?;
            Ok(())
        }
        "sync" => {
            let unreported = args.flag("unreported");
            cluster.sync(id, args.named("n")?.unwrap_or(usize::MAX), !unreported)
        }
        "finish" => cluster.finish_job(id),
        "keep" => cluster.keep_log(id),
        "read" => cluster.finish_read(id),
        "corruption" => cluster.corruption(id),
        "crash" => cluster.crash(id),
        "join" => cluster.join(id),
        "wipe" | "corrupt" => cluster.wipe(id, name == "corrupt"),
        "backup" => cluster.backup(id),
        "restore" => cluster.restore(id),
        "freed" => {
            let freed = cluster.node(id)?.driver.storage.freed;
            cluster.record(format!("n{id} gave its driver {freed} entries to free"));
            Ok(())
        }
        "load" => cluster.load(id),
        _ => {
            let is_loaded = !args.flag("unloaded");
            cluster.node(id)?.config.holds.set(Hold::Unconfirmed, args.flag("unconfirmed"));
            cluster.restart(id, is_loaded)
        }
    }
}

/// Executes a time command.
fn clock(cluster: &mut Cluster, name: &str, args: &mut Args<'_>) -> Result<(), String> {
    if name == "time" {
        cluster.testbed.now = cluster.testbed.now + duration(args.word("a duration")?)?;
        return Ok(());
    }
    let id = args.node()?;
    let raft = cluster.replica(id)?.raft();
    let due = match (name, raft.inspect().election_deadline()) {
        ("timeout", Some(due)) => due,
        ("timeout", None) => return Err(format!("node {id} is the leader; use `heartbeat`")),
        ("heartbeat", None) => raft.deadline(),
        ("heartbeat", Some(_)) => return Err(format!("node {id} is not the leader")),
        _ => cluster.testbed.now,
    };
    cluster.testbed.now = cluster.testbed.now.max(due);
    cluster.step(id, Input::Wake)
}

/// Lets a leader send its heartbeats for `duration`, and delivers all messages after each.
fn lead(cluster: &mut Cluster, id: NodeId, duration: Duration) -> Result<(), String> {
    let end = cluster.testbed.now + duration;
    while cluster.replica(id)?.raft().deadline() <= end {
        execute(cluster, &format!("heartbeat {id}"))?;
        cluster.stabilize()?;
    }
    cluster.testbed.now = end;
    Ok(())
}

/// Executes a command on a watch stream.
fn watch(cluster: &mut Cluster, name: &str, args: &mut Args<'_>) -> Result<(), String> {
    let (id, stream) = (args.node()?, Ticket(args.named("stream")?.unwrap_or(1)));
    if name == "acknowledge" {
        return cluster.acknowledge(id, stream);
    }
    cluster.step(
        id,
        Input::Watch {
            stream,
            flow: Flow::default(),
            caller: Caller::Anonymous,
            request: args.watch_request(name)?,
        },
    )
}

/// Executes an inspection command on the `named` nodes, or on all nodes if none is named.
fn inspect(cluster: &mut Cluster, name: &str, named: &[NodeId]) {
    let lines_of = |replica: &Replica| match name {
        "status" => vec![show::status(replica)],
        "ready" => match replica.status().not_ready.as_slice() {
            [] => vec!["ready".to_owned()],
            reasons => vec![format!("not ready: {reasons:?}")],
        },
        "availability" => vec![format!("{:?}", replica.availability())],
        "alarms" => {
            let alarms = Vec::from_iter(replica.status().alarms.iter().map(ToString::to_string));
            vec![if alarms.is_empty() { "no alarm".to_owned() } else { alarms.join(", ") }]
        }
        "history" => vec![show::history(replica)],
        "version" => vec![format!("is at cluster version {}", replica.cluster_version())],
        "space" => vec![show::space(replica)],
        "logs" => vec![show::terms(replica)],
        "log" => show::entries(replica.raft().log()),
        "members" => {
            let configuration = replica.raft().configuration();
            let names =
                configuration.profiles.iter().map(|(id, it)| format!(", n{id} is {}", it.name));
            vec![configuration.to_string() + &names.collect::<String>()]
        }
        "deadline" => vec![show::deadline(replica, cluster.testbed.now)],
        "incarnations" => vec![show::incarnations(replica)],
        _ => vec![show::store(replica)],
    };
    let mut output = Vec::new();
    for (id, node) in &cluster.testbed.nodes {
        if named.is_empty() || named.contains(id) {
            let lines = node.replica.as_ref().map_or_else(|| vec!["down".to_owned()], lines_of);
            output.extend(lines.iter().map(|line| format!("n{id} {line}").trim_end().to_owned()));
        }
    }
    output.into_iter().for_each(|line| cluster.record(line));
}
