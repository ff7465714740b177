//! What a message under way looks like, and where it is.

use super::{Stage, ViewOptions, meaning};
use crate::simulation::message::classify;
use crate::simulation::selection::Selection;
use crate::view::scene::Message;
use raft_core::time::Instant;
use raft_sim::{Endpoint, Flight, Packet, Sim};

/// A flight as it is seen at the moment; `None` once it has been lost.
pub(super) fn message(
    sim: &Sim,
    view: &ViewOptions,
    stage: &Stage,
    flight: &Flight,
) -> Option<Message> {
    let (kind, answer, term) = classify(sim, flight);
    // One that is held is not lost to a cut before it is let go.
    let cut = match (flight.from, flight.to) {
        (Endpoint::Node(from), Endpoint::Node(to)) if !flight.held => sim.is_cut(from, to),
        _ => false,
    };
    let share = if view.still { 0.5 } else { way(flight, sim.now()) };
    // What is lost gets half-way, falls there, and is gone; what a command drops falls where it is.
    let turned = f64::from(flight.progress_ppm) / 1e6;
    let falls_at = if flight.lost && flight.progress_ppm > 0 { turned } else { 0.5 };
    let lost = (flight.lost || cut) && share >= falls_at;
    if lost && share > falls_at + (1.0 - falls_at) / 2.0 {
        return None;
    }
    let lane = stage.layout.lane(stage.rim(flight.from), stage.rim(flight.to));
    let share = match (lost, view.still, flight.held) {
        (true, ..) => falls_at,
        // What does not move has one of more places than there are nodes, so that each can be
        // picked.
        (_, true, _) => 0.25 + 0.05 * (flight.id % 11 * 4 % 11) as f64,
        // It may stay for long, and shall not cover a node.
        (.., true) => share.clamp(0.2, 0.8),
        _ => share,
    };
    Some(Message {
        id: flight.id,
        kind,
        answer,
        term,
        at: lane.at(share),
        heading: lane.heading,
        lost,
        held: flight.held,
        late: flight.progress_ppm > 0 && !flight.held && !flight.lost,
        can_double: matches!(flight.packet, Packet::Peer(_)),
        selected: view.picked == Some(Selection::Message(flight.id)),
    })
}

/// What a message under way says, in one line.
pub fn says(sim: &Sim, id: u64) -> Option<String> {
    let flight = sim.flights().find(|flight| flight.id == id)?;
    Some(format!("{} to {}: {}", flight.from, flight.to, meaning::of(&flight.packet).0))
}

/// How much of its way a message has behind it, from 0 to 1.
fn way(flight: &Flight, now: Instant) -> f64 {
    f64::from(flight.progress_ppm_at(now)) / 1e6
}
