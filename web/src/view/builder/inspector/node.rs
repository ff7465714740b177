//! The inspector's contents for a node.

use crate::simulation::event::RunEvent;
use crate::simulation::record::newest;
use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::view::builder::message_text;
use crate::view::scene::Membership;
use crate::view::scene::inspector::{EVENTS_MAX, Fact, Inspector, Related};
use crate::view::{election, query};
use raft_kv_consensus::{self as raft, Durable, Event, Mode, Progress, Raft};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_replica::Replica;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::{Endpoint, Node, Sim};
use raft_kv_store::Store;
use std::rc::Rc;

// The maximum lengths of the inspector's lists.
const MESSAGES_MAX: usize = 16;
const SESSIONS_MAX: usize = 4;
const KEYS_MAX: usize = 12;

pub(super) fn inspect(run: &Run, node: &Node) -> Inspector {
    let (sim, id) = (run.sim(), node.id());
    let mut facts = vec![role(run, node)];
    if let Some(replica) = node.replica() {
        let raft = replica.raft();
        facts.extend([vote(run, raft), Fact::new("Leader", node_or(raft.leader(), "unknown"))]);
        facts.extend(log(run, node, replica));
        facts.extend(clock(node));
        facts.extend(role_details(sim, node, raft));
        facts.extend(electability(sim, raft));
        facts.push(members(run, raft));
        facts.extend(store(replica.store()));
    } else if let Some(disk) = run.on_disk(id) {
        facts.extend(durable_state(disk));
    }
    Inspector {
        title: format!("Node {id}"),
        facts,
        events: newest(query::past_events(run), EVENTS_MAX, &|event| event.node == Some(id)),
        related: related(sim, id),
    }
}

/// A node's last Raft event that satisfies `predicate`. Not every change is recorded, so the caller
/// must check that the event still describes the current state.
fn last_event<'a>(
    run: &'a Run,
    node: NodeId,
    predicate: &dyn Fn(&Event) -> bool,
) -> Option<&'a Rc<RunEvent>> {
    let mut events = query::past_events(run).iter();
    events.rfind(|event| event.node == Some(node) && event.raft_event().is_some_and(predicate))
}

fn node_or(node: Option<NodeId>, fallback: &str) -> String {
    node.map_or_else(|| fallback.to_owned(), |id| format!("node {id}"))
}

fn role(run: &Run, node: &Node) -> Fact {
    let (sim, id) = (run.sim(), node.id());
    let value = match node.replica().map(Replica::raft) {
        Some(raft) => {
            let membership = match query::membership(sim, query::configuration(run), id) {
                Membership::Voter => "",
                Membership::Learner => ", learner",
                Membership::NonMember => ", not a member",
            };
            let paused = if node.is_paused() { ", paused" } else { "" };
            format!("{} in term {}{membership}{paused}", Role::of(raft).name(), raft.term())
        }
        None => "down; only the state on disk survives".to_owned(),
    };
    let lane = run.record().lanes().iter().find(|lane| lane.node == id);
    let spans = lane.map(|lane| lane.spans(sim.now(), sim.now())).unwrap_or_default();
    let span = spans.iter().rfind(|span| span.step <= run.steps());
    Fact { name: "Role", value, since: span.map(|span| (span.step, span.from)) }
}

fn vote(run: &Run, raft: &Raft) -> Fact {
    let cause = last_event(run, raft.id(), &|event| match event {
        Event::ElectionStarted { .. } => raft.vote() == Some(raft.id()),
        Event::VoteGranted { candidate, pre_vote: false, .. } => raft.vote() == Some(*candidate),
        _ => false,
    });
    Fact::new("Voted for", node_or(raft.vote(), "no one")).caused_by(cause)
}

fn log(run: &Run, node: &Node, replica: &Replica) -> Vec<Fact> {
    let raft = replica.raft();
    let (base, last) = (raft.log().base().index, raft.log().last_index());
    let mut on_disk = format!("up to entry {}", raft.log().durable().min(last));
    if let Some(sync) = node.slow_sync() {
        on_disk += &format!("; an fsync takes {} ms", micros(sync) / 1_000);
    }
    if node.disk_is_full() {
        on_disk += "; the disk is full";
    }
    let commit = last_event(run, raft.id(), &|event| matches!(event, Event::Committed { .. }))
        .filter(|event| event.committed == Some(raft.commit_index()));
    let mut facts = vec![
        Fact::new("Log", entry_range(base, last)),
        Fact::new("On disk", on_disk),
        Fact::new("Commit index", raft.commit_index().to_string()).caused_by(commit),
        Fact::new("Last applied", replica.applied_index().to_string()),
    ];
    facts.extend(snapshot(raft.snapshot_last().index, base));
    facts
}

/// Describes the entries after `base`, up to `last`.
fn entry_range(base: Index, last: Index) -> String {
    match last.0 - base.0 {
        0 if base > Index(0) => "nothing after the snapshot".to_owned(),
        0 => "empty".to_owned(),
        1 => format!("entry {last}"),
        _ => format!("entries {} to {last}", base.next()),
    }
}

fn snapshot(last: Index, log_base: Index) -> Option<Fact> {
    let note = if log_base < last { "; recent entries are kept for slow followers" } else { "" };
    (last > Index(0)).then(|| Fact::new("Snapshot", format!("up to entry {last}{note}")))
}

fn clock(node: &Node) -> Option<Fact> {
    let percent = (node.clock_rate_ppm() + 5_000) / 10_000;
    (percent != 100).then(|| Fact::new("Clock", format!("runs at {percent} % of true speed")))
}

/// The state that only a leader or a candidate has.
fn role_details(sim: &Sim, node: &Node, raft: &Raft) -> Vec<Fact> {
    let now = node.time(sim.now());
    match raft.role() {
        raft::Role::Leader(leader) => {
            let lease = sim.options().timing.read_lease_drift_percent.map(|_| lease(raft, now));
            let followers = leader.followers.iter();
            let followers = followers.map(|(id, progress)| follower(*id, progress, now));
            lease.into_iter().chain(followers).collect()
        }
        raft::Role::Candidate(candidate) => {
            let votes = candidate.votes.iter().map(|(voter, is_granted)| {
                format!("node {voter} {}", if *is_granted { "yes" } else { "no" })
            });
            vec![Fact::new("Votes", votes.collect::<Vec<_>>().join(", "))]
        }
        raft::Role::Follower(_) => Vec::new(),
    }
}

fn lease(raft: &Raft, now: Instant) -> Fact {
    let value = match micros(raft.inspect().read_lease_remaining(now)).div_ceil(1_000) {
        0 => "none; a majority must confirm each read".to_owned(),
        ms => format!("{ms} ms left by its own clock; reads need no confirmation"),
    };
    Fact::new("Read lease", value)
}

fn follower(id: NodeId, progress: &Progress, now: Instant) -> Fact {
    let Progress { match_index, next_index, .. } = progress;
    let mode = match progress.mode {
        Mode::Probe { .. } => ", probing for a match with empty AppendEntries".to_owned(),
        Mode::Replicate if *next_index > match_index.next() => {
            " (raised on sending; Figure 2 waits for the reply)".to_owned()
        }
        Mode::Replicate => String::new(),
        Mode::Snapshot { chunks, .. } => format!(", snapshot at byte {}", chunks.acked),
    };
    let contact = match progress.heard_at {
        Some(time) => format!("replied {} ms ago", now.0.saturating_sub(time.0) / 1_000),
        None => "no reply yet".to_owned(),
    };
    let value = format!("node {id}: matchIndex {match_index}, nextIndex {next_index}");
    Fact::new("Follower", format!("{value}{mode}, {contact}"))
}

fn electability(sim: &Sim, raft: &Raft) -> Option<Fact> {
    if !raft.configuration().is_voter(raft.id()) || Role::of(raft) == Role::Leader {
        return None;
    }
    let forecast = election::forecast(sim, raft.id())?;
    let value = if forecast.wins {
        "log is up to date enough to win (§5.4.1)".to_owned()
    } else {
        format!("cannot win: only {forecast} (§5.4.1)")
    };
    Some(Fact::new("Next election", value))
}

fn members(run: &Run, raft: &Raft) -> Fact {
    if raft.configuration().members.is_empty() {
        return Fact::new("Members", "unknown");
    }
    let value = raft.configuration().to_string();
    let is_adoption = |event: &Event| matches!(event, Event::ConfigurationAdopted { .. });
    let cause = last_event(run, raft.id(), &is_adoption).filter(|event| {
        matches!(event.raft_event(), Some(Event::ConfigurationAdopted { configuration, .. })
            if configuration.to_string() == value)
    });
    Fact::new("Members", value).caused_by(cause)
}

fn store(store: &Store) -> Vec<Fact> {
    let mut items = Vec::new();
    for item in store.items().take(KEYS_MAX) {
        let value = item.value.as_deref().unwrap_or_default();
        items.push(format!("{} = {}", Abbreviated(&item.key), Abbreviated(value)));
    }
    if store.len() > KEYS_MAX {
        items.push(format!("and {} more", store.len() - KEYS_MAX));
    }
    let contents = if items.is_empty() { "empty".to_owned() } else { items.join(", ") };
    let mut facts = vec![Fact::new("State machine", contents)];
    for (client, sequence, index) in store.sessions().latest_writes().take(SESSIONS_MAX) {
        let value = format!("client {:x}: write {sequence} applied at entry {index}", client.0);
        facts.push(Fact::new("Session", value));
    }
    if store.sessions().len() > SESSIONS_MAX {
        facts.push(Fact::new("Sessions", format!("{} in total", store.sessions().len())));
    }
    facts
}

fn durable_state(disk: &Durable) -> Vec<Fact> {
    let base = disk.snapshot.as_ref().map_or(Index(0), |meta| meta.last.index);
    let mut facts = vec![
        Fact::new("Term on disk", disk.hard_state.term.to_string()),
        Fact::new("Vote on disk", node_or(disk.hard_state.vote, "none")),
        Fact::new("Log on disk", entry_range(base, Index(base.0 + disk.entries.len() as u64))),
    ];
    facts.extend(snapshot(base, base));
    facts
}

/// The node's links, and the messages to and from it.
fn related(sim: &Sim, id: NodeId) -> Vec<Related> {
    let peers = query::started_nodes(sim).map(Node::id).filter(|peer| *peer != id);
    let links = peers.map(|peer| {
        let (a, b) = (id.min(peer), id.max(peer));
        Related { action: format!("link:{a}-{b}"), label: format!("Link {a}–{b}") }
    });
    let messages = sim.flights().filter_map(|flight| {
        let name = message_text::name(&flight.packet);
        let label = match Endpoint::Node(id) {
            node if node == flight.from => format!("{name} to {}", flight.to),
            node if node == flight.to => format!("{name} from {}", flight.from),
            _ => return None,
        };
        Some(Related { action: format!("message:{}", flight.id), label })
    });
    links.chain(messages.take(MESSAGES_MAX)).collect()
}
