//! The inspector's contents for a link or a message.

use crate::simulation::record::newest;
use crate::simulation::run::Run;
use crate::view::builder::network::degradation;
use crate::view::builder::{message_fields, message_text};
use crate::view::query;
use crate::view::scene::inspector::{EVENTS_MAX, Fact, Inspector};
use crate::view::scene::{Degradation, MessageDetails};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::{Command, Endpoint, Flight, Sim};

/// The number of the sender's events that are shown with a message.
const SENDER_EVENTS: usize = 3;

pub(super) fn inspect_link(run: &Run, a: NodeId, b: NodeId) -> Option<Inspector> {
    let sim = run.sim();
    query::node(sim, a).and(query::node(sim, b))?;
    let mut facts = vec![
        Fact::new("Forward", direction(sim, a, b)),
        Fact::new("Backward", direction(sim, b, a)),
    ];
    let shared = faults(degradation(sim.network_degradation()));
    if !shared.is_empty() {
        facts.push(Fact::new("All links", shared.join(", ")));
    }
    let events = newest(query::past_events(run), EVENTS_MAX, &|event| {
        event.command().is_some_and(|command| may_affect_link(command, a, b))
    });
    Some(Inspector { title: format!("Link {a}–{b}"), facts, events, related: Vec::new() })
}

fn direction(sim: &Sim, from: NodeId, to: NodeId) -> String {
    let state = if sim.is_cut(from, to) { "cut" } else { "connected" };
    let mut details = faults(degradation(sim.link_degradation(from, to)));
    details.push(format!("{} in flight", query::flights_between(sim, from, to).count()));
    format!("{from}→{to}: {state}, {}", details.join(", "))
}

fn faults(Degradation { delay_ms, loss_percent }: Degradation) -> Vec<String> {
    let delay = (delay_ms > 0).then(|| format!("{delay_ms} ms extra delay"));
    let loss = (loss_percent > 0).then(|| format!("{loss_percent} % loss"));
    delay.into_iter().chain(loss).collect()
}

fn may_affect_link(command: &Command, a: NodeId, b: NodeId) -> bool {
    let is_link = |pair| pair == (a, b) || pair == (b, a);
    match command {
        Command::Split(side) | Command::Rejoin(side) => side.contains(&a) != side.contains(&b),
        Command::HealAll | Command::IsolateLeader | Command::DeafenLeader => true,
        Command::Cut { from, to }
        | Command::Heal { from, to }
        | Command::SlowLink { from, to, .. }
        | Command::LossyLink { from, to, .. } => is_link((*from, *to)),
        Command::CutLinks(links) => links.iter().copied().any(is_link),
        _ => false,
    }
}

pub(super) fn inspect_message(run: &Run, id: u64) -> Option<Inspector> {
    let sim = run.sim();
    let flight = sim.flights().find(|flight| flight.id == id)?;
    let Flight { from, packet, sent_at, .. } = flight;
    let MessageDetails { title, fields } = message_fields::details(flight);
    let mut facts: Vec<_> = fields.into_iter().map(|(name, it)| Fact::new(name, it)).collect();
    facts.extend([
        Fact::new("Meaning", message_text::content(packet)),
        Fact::new("Rule", message_text::rule(packet)),
        Fact::new("Sent", format!("{} ms ago", ms_between(*sent_at, sim.now()))),
        Fact::new("Arrives", arrival(run, flight)),
    ]);
    let events = newest(query::past_events(run), SENDER_EVENTS, &|event| {
        event.node.map(Endpoint::Node) == Some(*from) && event.at <= *sent_at
    });
    Some(Inspector { title, facts, events, related: Vec::new() })
}

fn arrival(run: &Run, flight: &Flight) -> String {
    if flight.lost {
        "never; it will be lost".to_owned()
    } else if flight.held {
        "after you release it".to_owned()
    } else if query::is_on_cut_link(run.sim(), flight) {
        "never, unless the link is healed first".to_owned()
    } else if matches!(flight.to, Endpoint::Node(id) if run.on_disk(id).is_some()) {
        format!("never, unless {} restarts first", flight.to)
    } else {
        format!("in {} ms", ms_between(run.sim().now(), flight.arrives_at))
    }
}

fn ms_between(start: Instant, end: Instant) -> u64 {
    end.0.saturating_sub(start.0) / 1_000
}
