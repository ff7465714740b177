//! Looking inside what is picked.

use super::chance::chance;
use super::logs::Log;
use super::{ViewOptions, meaning, message};
use crate::simulation::record::{RoleSpan, newest};
use crate::simulation::run::Run;
use crate::simulation::selection::Group;
use crate::simulation::selection::Selection;
use crate::view::scene::Membership;
use crate::view::scene::inspector::{Fact, Inspector, Near};
use crate::view::scene::logs::Cell;
use crate::view::scene::{EventKind, RunEvent};
use raft_core::id::{Index, NodeId};
use raft_core::raft::disk::Durable;
use raft_core::raft::event::Event;
use raft_core::raft::membership::Configuration;
use raft_core::raft::progress::Mode;
use raft_core::raft::{self, Raft};
use raft_core::replica::Replica;
use raft_core::request::Reply;
use raft_core::time::{Instant, micros};
use raft_sim::display::Abbreviated;
use raft_sim::trace::TraceEvent;
use raft_sim::{Command, Endpoint, Flight, Node};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The most reasons shown.
const WHY_MAX: usize = 8;

/// The most messages near a node shown.
const NEAR_MAX: usize = 16;

/// The most sessions of a store shown.
const SESSIONS_MAX: usize = 4;

/// The most keys of a store shown.
const KEYS_MAX: usize = 12;

/// What is picked, from inside; `None` if it is not there at this moment.
pub fn inside(run: &Run, view: &ViewOptions) -> Option<Inspector> {
    match view.picked? {
        Selection::Node(id) => node(run, run.sim().nodes().find(|node| node.id() == id)?),
        Selection::Group(group) => Some(self::group(run, group)),
        Selection::Link(a, b) => link(run, a, b),
        Selection::Entry(index) => Some(entry(run, index)),
        Selection::Message(id) => message(run, id),
    }
}

pub(crate) fn fact(name: &'static str, value: impl Into<String>) -> Fact {
    Fact { name, value: value.into(), since: None }
}

/// What is said after the role of a node.
pub(crate) fn after_role(standing: Membership) -> &'static str {
    match standing {
        Membership::Voter => "",
        Membership::Learner => ", as a learner",
        Membership::Outside => ", not a member",
    }
}

/// The members, as a node knows them.
pub(crate) fn members(known: &Configuration) -> Fact {
    if known.members.is_empty() {
        fact("members", "none known")
    } else {
        fact("members", known.to_string())
    }
}

fn since(fact: Fact, since: Option<(u64, Instant)>) -> Fact {
    Fact { since, ..fact }
}

fn node(run: &Run, node: &Node) -> Option<Inspector> {
    let id = node.id();
    let told = run.record().events_until(run.steps());
    let mine = |told: &RunEvent| told.node == Some(id);
    let last = |is_wanted: &dyn Fn(&Event) -> bool| {
        told.iter().rfind(|told| mine(told) && told.raft_event().is_some_and(is_wanted))
    };
    let vote = node.replica().and_then(|replica| replica.raft().vote());
    let role = spell(run, id).map(|spell| (spell.step, spell.from));
    let commit = node.replica().map(|replica| replica.raft().commit_index());
    let mut facts = match (node.replica(), run.on_disk(id)) {
        (Some(replica), _) => up(run, node, replica),
        (None, Some(disk)) => down(disk),
        (None, None) => vec![fact("role", "down")],
    };
    for fact in &mut facts {
        // Not every change is told: what was told last counts only if it is what is so now.
        let cause = match fact.name {
            "voted for" if vote == Some(id) => {
                last(&|event| matches!(event, Event::ElectionStarted { .. }))
            }
            "voted for" => last(&|event| match event {
                Event::VoteGranted { candidate, pre_vote: false, .. } => Some(*candidate) == vote,
                _ => false,
            }),
            "committed" => last(&|event| matches!(event, Event::Committed { .. }))
                .filter(|told| told.committed == commit),
            "members" => {
                last(&|event| matches!(event, Event::ConfigurationAdopted { .. })).filter(|told| {
                    match told.raft_event() {
                        Some(Event::ConfigurationAdopted { configuration, .. }) => {
                            members(configuration).value == fact.value
                        }
                        _ => false,
                    }
                })
            }
            _ => None,
        };
        fact.since =
            if fact.name == "role" { role } else { cause.map(|told| (told.step, told.at)) };
    }
    Some(Inspector {
        title: format!("Node {id}"),
        facts,
        why: newest(told, WHY_MAX, &mine),
        near: near(run, id),
    })
}

/// The links of a node, and the messages to it and from it.
fn near(run: &Run, id: NodeId) -> Vec<Near> {
    let sim = run.sim();
    let others = sim.nodes().filter(|node| node.has_started() && node.id() != id);
    let link = |node: &Node| {
        let (low, high) = (id.min(node.id()), id.max(node.id()));
        Near { act: format!("link:{low}-{high}"), words: format!("link {low}–{high}") }
    };
    let mine =
        |flight: &&Flight| flight.from == Endpoint::Node(id) || flight.to == Endpoint::Node(id);
    let message = |flight: &Flight| {
        let (kind, answer, _) = crate::simulation::message::classify(sim, flight);
        let answer = if answer.is_some() { ", answered" } else { "" };
        let name = |place: Endpoint| match place {
            Endpoint::Node(node) => node.to_string(),
            Endpoint::Client(client) => format!("client {client}"),
        };
        let words =
            format!("{}{answer}, {} to {}", kind.name(), name(flight.from), name(flight.to));
        Near { act: format!("message:{}", flight.id), words }
    };
    let messages = sim.flights().filter(mine).take(NEAR_MAX).map(message);
    others.map(link).chain(messages).collect()
}

fn spell(run: &Run, id: NodeId) -> Option<RoleSpan> {
    let lane = run.record().lanes().iter().find(|lane| lane.node == id)?;
    let now = run.sim().now();
    lane.spans(now, now).iter().rfind(|spell| spell.step <= run.steps()).copied()
}

fn up(run: &Run, node: &Node, replica: &Replica) -> Vec<Fact> {
    let raft = replica.raft();
    let (log, name) = (raft.log(), crate::simulation::role::Role::of(raft).name());
    let frozen = if node.is_paused() { "stands still; " } else { "" };
    let sync = node.slow_sync().map(|sync| format!("; a sync takes {} ms", micros(sync) / 1_000));
    let full = if node.disk_is_full() { "; it is full" } else { "" };
    let standing = after_role(super::standing(run.sim(), super::configuration(run), node.id()));
    let mut facts = vec![
        fact("role", format!("{frozen}{name} in term {}{standing}", raft.term())),
        fact("voted for", raft.vote().map_or("nobody".to_owned(), |vote| format!("node {vote}"))),
        fact(
            "leader",
            raft.leader().map_or("none known".to_owned(), |node| format!("node {node}")),
        ),
        fact("log", format!("entries {} to {}", log.base().index.next(), log.last_index())),
        fact(
            "on disk",
            format!(
                "up to entry {}{}{full}",
                log.durable().min(log.last_index()),
                sync.unwrap_or_default()
            ),
        ),
        fact("committed", format!("up to entry {}", raft.commit_index())),
        fact("applied", format!("up to entry {}", replica.applied_index())),
    ];
    if log.last_index().0 == log.base().index.0 {
        facts[3].value = "empty".to_owned();
    }
    if node.is_leader() && run.sim().options().timing.read_lease_drift_percent.is_some() {
        let lease =
            match micros(raft.read_lease_remaining(node.time(run.sim().now()))).div_ceil(1_000) {
                0 => "none now: it asks a majority before it answers a read".to_owned(),
                ms => format!("{ms} ms left by its own clock: so long it answers reads alone"),
            };
        facts.insert(1, fact("lease", lease));
    }
    let percent = (node.clock_rate_ppm() + 5_000) / 10_000;
    if percent != 100 {
        facts.push(fact("clock", format!("runs at {percent} % of the true speed")));
    }
    let snapshot = raft.snapshot_last().index;
    if snapshot > Index(0) {
        let is_kept = log.base().index < snapshot;
        let kept = if is_kept { "; its last entries stay in memory, for followers" } else { "" };
        facts.push(fact("snapshot", format!("up to entry {snapshot}{kept}")));
    }
    match raft.role() {
        raft::Role::Leader(_) => facts.extend(followers(run, node, raft)),
        raft::Role::Candidate(candidate) => {
            let votes = candidate.votes.iter().map(|(voter, granted)| {
                if *granted { format!("node {voter} yes") } else { format!("node {voter} no") }
            });
            facts.push(fact("votes", votes.collect::<Vec<String>>().join(", ")));
        }
        raft::Role::Follower(_) => {}
    }
    let can_campaign = raft.configuration().is_voter(node.id()) && raft.leader() != Some(node.id());
    if let Some(chance) = chance(run.sim(), node.id()).filter(|_| can_campaign) {
        let could = if chance.wins { "could win" } else { "could not win" };
        facts.push(fact("without a leader", format!("{could}: {chance}, cuts aside (§5.4.1)")));
    }
    facts.push(members(raft.configuration()));
    facts.extend(store(replica));
    facts
}

/// The followers as their leader sees them (the thesis's `nextIndex` and `matchIndex`).
fn followers(run: &Run, node: &Node, raft: &Raft) -> Vec<Fact> {
    let raft::Role::Leader(leader) = raft.role() else { return Vec::new() };
    let now = node.time(run.sim().now());
    let follower = |(id, progress): (&NodeId, &raft::progress::Progress)| {
        let sends = match progress.mode {
            Mode::Probe { .. } => "asks where the logs agree".to_owned(),
            Mode::Replicate => "sends as entries come".to_owned(),
            Mode::Snapshot { chunks, .. } => {
                format!("sends a snapshot, from byte {} on", chunks.acked)
            }
        };
        let heard = progress.heard_at.map_or_else(
            || "not heard".to_owned(),
            |at| format!("heard {} ms ago", now.0.saturating_sub(at.0) / 1_000),
        );
        let (has, next) = (progress.match_index, progress.next_index);
        fact("follower", format!("{id}: has {has}, next {next}; {sends}; {heard}"))
    };
    leader.followers.iter().map(follower).collect()
}

fn store(replica: &Replica) -> Vec<Fact> {
    let store = replica.store();
    let mut keys: Vec<String> = store
        .items()
        .take(KEYS_MAX)
        .map(|item| {
            let value = item.value.as_deref().unwrap_or_default();
            format!("{} = {}", Abbreviated(&item.key), Abbreviated(value))
        })
        .collect();
    if store.len() > KEYS_MAX {
        keys.push(format!("and {} more", store.len() - KEYS_MAX));
    }
    if keys.is_empty() {
        keys.push("empty".to_owned());
    }
    let sessions = store.sessions().latest_writes().take(SESSIONS_MAX);
    let sessions = sessions.map(|(client, number, at)| {
        fact("session", format!("client {:x}: write {number} was decided by entry {at}", client.0))
    });
    let mut facts = vec![fact("store", keys.join(", "))];
    facts.extend(sessions);
    if store.sessions().len() > SESSIONS_MAX {
        facts.push(fact("sessions", format!("{} in all", store.sessions().len())));
    }
    facts
}

fn down(disk: &Durable) -> Vec<Fact> {
    let base = disk.snapshot.as_ref().map_or(Index(0), |meta| meta.last.index);
    let vote = disk.hard_state.vote.map_or("nobody".to_owned(), |vote| format!("node {vote}"));
    let mut facts = vec![
        fact("role", "down: what is not on its disk is gone"),
        fact("term on disk", disk.hard_state.term.to_string()),
        fact("vote on disk", vote),
        fact(
            "log on disk",
            match disk.entries.len() as u64 {
                0 if base > Index(0) => "nothing after the snapshot".to_owned(),
                0 => "empty".to_owned(),
                entries => format!("entries {} to {}", base.next(), base.0 + entries),
            },
        ),
    ];
    if base > Index(0) {
        facts.push(fact("snapshot", format!("up to entry {base}")));
    }
    facts
}

/// Several nodes: what they could decide among themselves.
fn group(run: &Run, group: Group) -> Inspector {
    let members = super::configuration(run);
    let nodes: Vec<String> = group.nodes().map(|id| id.to_string()).collect();
    let share = |voters: &BTreeSet<NodeId>| {
        format!("{} of {}", voters.iter().filter(|id| group.contains(**id)).count(), voters.len())
    };
    let votes = members.map_or_else(String::new, |members| {
        let count = if members.is_joint() {
            format!("{} old, {} new", share(&members.outgoing), share(&members.voters))
        } else {
            share(&members.voters)
        };
        // Whether they run, store and hear each other is another matter.
        match members.has_quorum(|id| group.contains(id)) {
            true => count + ": a majority, as it takes to elect and to commit",
            false if members.is_joint() => count + ": no majority of both",
            false => count + ": no majority",
        }
    });
    let leader = |node: &Node| {
        let side = if group.contains(node.id()) { "one of them" } else { "on the other side" };
        node.is_leader().then(|| fact("leader", format!("node {}, {side}", node.id())))
    };
    let mut facts = vec![fact("votes", votes)];
    facts.extend(run.sim().nodes().filter_map(leader));
    if facts.len() == 1 {
        facts.push(fact("leader", "none"));
    }
    let near = |id: &String| Near { act: format!("open:{id}"), words: format!("node {id}") };
    Inspector {
        title: format!("Nodes {}", nodes.join(", ")),
        facts,
        why: Vec::new(),
        near: nodes.iter().map(near).collect(),
    }
}

/// A link: what gets through, each way, and what is on it.
fn link(run: &Run, a: NodeId, b: NodeId) -> Option<Inspector> {
    let sim = run.sim();
    let known = |id: NodeId| sim.nodes().any(|node| node.id() == id && node.has_started());
    if !known(a) || !known(b) {
        return None;
    }
    let way = |from: NodeId, to: NodeId| {
        let (by, loss_ppm) = sim.link_degradation(from, to);
        let mut words = if sim.is_cut(from, to) {
            "cut: nothing gets through".to_owned()
        } else {
            "carries messages".to_owned()
        };
        if !by.is_zero() {
            words.push_str(&format!(", {} ms later than others", micros(by) / 1_000));
        }
        if loss_ppm > 0 {
            words.push_str(&format!(", loses {} %", loss_ppm.div_ceil(10_000)));
        }
        let ends = (Endpoint::Node(from), Endpoint::Node(to));
        let on_it = sim.flights().filter(|flight| (flight.from, flight.to) == ends).count();
        format!("{from} to {to}: {words}; {on_it} under way")
    };
    let told = run.record().events_until(run.steps());
    let why = newest(told, WHY_MAX, &|told| told.command().is_some_and(|it| touches(it, a, b)));
    let mut facts = vec![fact("there", way(a, b)), fact("back", way(b, a))];
    let (later, loss_ppm) = sim.network_degradation();
    if !later.is_zero() || loss_ppm > 0 {
        let (later_ms, percent) = (micros(later) / 1_000, loss_ppm.div_ceil(10_000));
        facts.push(fact("all links", format!("{later_ms} ms later than usual, lose {percent} %")));
    }
    Some(Inspector { title: format!("Link {a}–{b}"), facts, why, near: Vec::new() })
}

/// Whether a command may have changed the link between two nodes.
fn touches(command: &Command, a: NodeId, b: NodeId) -> bool {
    let is_link = |one: NodeId, other: NodeId| (one, other) == (a, b) || (one, other) == (b, a);
    match command {
        Command::Split(side) | Command::Rejoin(side) => side.contains(&a) != side.contains(&b),
        Command::HealAll | Command::IsolateLeader | Command::DeafenLeader => true,
        Command::Cut { from, to }
        | Command::Heal { from, to }
        | Command::SlowLink { from, to, .. }
        | Command::LossyLink { from, to, .. } => is_link(*from, *to),
        Command::CutLinks(links) => links.iter().any(|(one, other)| is_link(*one, *other)),
        _ => false,
    }
}

/// The single log entry that a happening is about, if there is one.
fn named_entry(happening: &RunEvent) -> Option<Index> {
    if let Some(Ok(Reply::Written { index, .. } | Reply::Applied { index, .. })) =
        happening.response()
    {
        return Some(*index);
    }
    match happening.source.as_ref()? {
        TraceEvent::Started { last, .. }
        | TraceEvent::Raft(
            Event::Committed { to: last }
            | Event::SnapshotTaken { last }
            | Event::SnapshotInstalled { last }
            | Event::SnapshotRejected { last },
        ) => Some(last.index),
        TraceEvent::Raft(Event::Truncated { from, last }) if from == last => Some(*from),
        _ => None,
    }
}

/// An index of the log: what the nodes have there. They may have different entries.
fn entry(run: &Run, index: Index) -> Inspector {
    let (mut facts, mut knowing) = (Vec::<Fact>::new(), Vec::new());
    let (mut is_applied_write, mut has_rival) = (false, false);
    let winner = run.sim().committed_term(index);
    for id in run.sim().nodes().map(Node::id) {
        let Some(log) = Log::of(run, id) else { continue };
        is_applied_write |= log.has_applied_write(index);
        let (name, what) = match log.cell(index) {
            Cell::Entry { term, says, durable, committed, .. } => {
                knowing.extend(committed.then(|| id.to_string()));
                has_rival |= Some(term) != winner;
                let what =
                    format!("{says} of term {term}{}: ", log.caveat(index).unwrap_or_default());
                (if durable { "on disk" } else { "in memory" }, what)
            }
            Cell::Folded(_) => {
                knowing.push(id.to_string());
                ("in a snapshot", String::new())
            }
            _ => continue,
        };
        match facts.iter_mut().find(|fact| fact.name == name && fact.value.starts_with(&what)) {
            Some(fact) => fact.value.push_str(&format!(", {id}")),
            None => facts.push(fact(name, format!("{what}node {id}"))),
        }
    }
    if facts.is_empty() {
        facts.push(fact("entry", "no node holds it"));
    }
    let told = run.record().events_until(run.steps());
    // The first commit that reaches it.
    let commits =
        |told: &&Rc<RunEvent>| told.kind == EventKind::Committed && told.committed >= Some(index);
    let first = told.iter().find(commits);
    let words = match winner {
        Some(term) if has_rival => format!("only the entry of term {term}"),
        None if knowing.is_empty() && first.is_none() => "not yet".to_owned(),
        _ => "yes".to_owned(),
    };
    facts.push(since(fact("committed", words), first.map(|told| (told.step, told.at))));
    // Apart from that moment: followers hear of it later.
    if !knowing.is_empty() {
        facts.push(fact("known to", format!("node {}", knowing.join(", "))));
    }
    // The checker knows what a write should have done; once a check has failed, it may have done
    // something else.
    if is_applied_write && run.sim().violation().is_none() {
        let took_effect = run.sim().effects().iter().any(|effect| effect.index == index);
        facts.push(fact("took effect", if took_effect { "yes" } else { "no: it changed no key" }));
    }
    let names = |happening: &RunEvent| {
        first.is_some_and(|first| first.id == happening.id) || named_entry(happening) == Some(index)
    };
    let why = newest(told, WHY_MAX, &names);
    Inspector { title: format!("Entry {index}"), facts, why, near: Vec::new() }
}

fn message(run: &Run, id: u64) -> Option<Inspector> {
    let sim = run.sim();
    let flight = sim.flights().find(|flight| flight.id == id)?;
    let (_, _, term) = crate::simulation::message::classify(sim, flight);
    let ms = |from: Instant, to: Instant| format!("{} ms", to.0.saturating_sub(from.0) / 1_000);
    let (says, rule) = meaning::of(&flight.packet);
    let mut facts = vec![
        fact("says", says),
        fact("the rule", rule),
        fact("sent", format!("{} ago", ms(flight.sent_at, sim.now()))),
        fact(
            "arrives",
            match (flight.from, flight.to) {
                _ if flight.lost => "never: it will be lost".to_owned(),
                _ if flight.held => "when it is let go".to_owned(),
                (Endpoint::Node(from), Endpoint::Node(to)) if sim.is_cut(from, to) => {
                    "never, unless its link is healed first".to_owned()
                }
                (_, Endpoint::Node(to)) if run.on_disk(to).is_some() => {
                    format!("never, unless node {to} is started first")
                }
                _ => format!("in {}", ms(sim.now(), flight.arrives_at)),
            },
        ),
        fact("in short", flight.packet.to_string()),
    ];
    if term.0 > 0 {
        facts.insert(2, fact("term", term.to_string()));
    }
    // What its sender did at that moment, and last before.
    let told = run.record().events_until(run.steps());
    let its = |told: &RunEvent| {
        told.node.map(Endpoint::Node) == Some(flight.from) && told.at <= flight.sent_at
    };
    Some(Inspector {
        title: format!("Message {id}, from {} to {}", flight.from, flight.to),
        facts,
        why: newest(told, 3, &its),
        near: Vec::new(),
    })
}
