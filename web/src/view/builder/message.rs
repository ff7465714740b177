//! Builds the scene's messages.

use super::{message_fields, message_text};
use crate::simulation::message::classify;
use crate::simulation::selection::Selection;
use crate::view::layout::Layout;
use crate::view::options::ViewOptions;
use crate::view::query;
use crate::view::scene::{Message, MessageDetails};
use raft_kv_sim::{Endpoint, Flight, Packet, Sim};

pub(super) fn build(sim: &Sim, options: &ViewOptions, layout: &Layout) -> Vec<Message> {
    // Held messages do not move, so they stay visible at any speed.
    let visible = sim.flights().filter(|flight| !options.fast || flight.held);
    visible.filter_map(|flight| message(sim, options, layout, flight)).collect()
}

/// A one-line description of a message. `None` if it is not in flight.
pub fn tooltip(sim: &Sim, id: u64) -> Option<String> {
    let flight = sim.flights().find(|flight| flight.id == id)?;
    let title = message_fields::details(flight).title;
    Some(format!("{title}: {}", message_text::content(&flight.packet)))
}

/// The name and the fields of a message. `None` if it is not in flight.
pub fn details(sim: &Sim, id: u64) -> Option<MessageDetails> {
    sim.flights().find(|flight| flight.id == id).map(message_fields::details)
}

/// Returns `None` once a lost message has disappeared.
fn message(sim: &Sim, options: &ViewOptions, layout: &Layout, flight: &Flight) -> Option<Message> {
    let progress = fraction(flight.progress_ppm_at(sim.now()));
    let node = |endpoint| match endpoint {
        Endpoint::Node(id) => Some(id),
        Endpoint::Client(_) => None,
    };
    let lane = layout.lane(node(flight.from), node(flight.to));
    let lost_at = loss_point(sim, flight, layout.divider_crossing(&lane))
        .filter(|point| options.reduced_motion || progress >= *point);
    let progress = match lost_at {
        // A lost message stays visible for half of its remaining travel time.
        Some(point) if !options.reduced_motion && progress > point.midpoint(1.0) => return None,
        Some(point) => point,
        // Spread the messages over 11 positions, more than there are nodes, to keep each clickable.
        None if options.reduced_motion => 0.25 + 0.05 * (flight.id % 11 * 4 % 11) as f64,
        // A held message may stay for long, so it must not cover a node.
        None if flight.held => progress.clamp(0.2, 0.8),
        None => progress,
    };
    let (kind, reply, term) = classify(sim, flight);
    Some(Message {
        id: flight.id,
        kind,
        reply,
        term,
        position: lane.at(progress),
        heading: lane.heading,
        lost: lost_at.is_some(),
        held: flight.held,
        delayed: flight.progress_ppm > 0 && !flight.held && !flight.lost,
        can_duplicate: matches!(flight.packet, Packet::Peer(_)),
        selected: options.selection == Some(Selection::Message(flight.id)),
    })
}

/// The fraction of its path at which a message is shown to be lost: where the user dropped it, at
/// a partition's `divider`, or else halfway. `None` if it is not going to be lost.
fn loss_point(sim: &Sim, flight: &Flight, divider: Option<f64>) -> Option<f64> {
    if flight.lost && flight.progress_ppm > 0 {
        return Some(fraction(flight.progress_ppm));
    }
    // A cut affects a held message only after its release.
    (flight.lost || (!flight.held && query::is_on_cut_link(sim, flight)))
        .then_some(divider.unwrap_or(0.5))
}

fn fraction(ppm: u32) -> f64 {
    f64::from(ppm) / 1e6
}
