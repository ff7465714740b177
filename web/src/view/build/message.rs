//! What a message under way looks like, and where it is.

use super::{Stage, ViewOptions, meaning};
use crate::view::scene::inspector::Selection;
use crate::view::scene::{Message, MessageKind};
use raft_core::id::{Index, Term};
use raft_core::raft;
use raft_core::raft::message::{AppendResult, Body};
use raft_core::replica::{Envelope, PeerBody};
use raft_core::time::Instant;
use raft_sim::{Endpoint, Flight, Packet, Sim};

/// A flight as it is seen at the moment; `None` once it has been lost.
pub(super) fn message(
    sim: &Sim,
    view: &ViewOptions,
    stage: &Stage,
    flight: &Flight,
) -> Option<Message> {
    let (kind, answer, term) = kind(sim, flight);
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

/// What a flight is, what it answers, and the term it speaks in.
pub(crate) fn kind(sim: &Sim, flight: &Flight) -> (MessageKind, Option<bool>, Term) {
    let message = match &flight.packet {
        Packet::Request { .. } => return (MessageKind::Forward, None, Term(0)),
        Packet::Response { response, .. } => {
            return (MessageKind::Forward, Some(response.is_ok()), Term(0));
        }
        Packet::Peer(Envelope {
            body: PeerBody::Forward { .. } | PeerBody::Subscribe | PeerBody::StateCheck(_),
            ..
        }) => {
            return (MessageKind::Forward, None, Term(0));
        }
        Packet::Peer(Envelope { body: PeerBody::Forwarded { response, .. }, .. }) => {
            return (MessageKind::Forward, Some(response.is_ok()), Term(0));
        }
        Packet::Peer(Envelope { body: PeerBody::Raft(message), .. }) => message,
    };
    let vote = |pre_vote: bool| if pre_vote { MessageKind::PreVote } else { MessageKind::Vote };
    let (kind, answer, term) = match &message.body {
        Body::RequestVote { pre_vote, election_term: campaign, .. } => {
            (vote(*pre_vote), None, *campaign)
        }
        Body::RequestVoteReply {
            pre_vote, rejection: refused, election_term: campaign, ..
        } => (vote(*pre_vote), Some(refused.is_none()), *campaign),
        Body::AppendEntries { entries, .. } => match entries.len() {
            0 => (MessageKind::Heartbeat, None, message.term),
            entries => (MessageKind::Append(entries), None, message.term),
        },
        Body::AppendEntriesReply { result, .. } => match result {
            AppendResult::Matched { match_index } => {
                let news = is_news(sim, flight, *match_index);
                let kind = if news { MessageKind::Append(1) } else { MessageKind::Heartbeat };
                (kind, Some(true), message.term)
            }
            AppendResult::Mismatch { .. } | AppendResult::StaleTerm | AppendResult::Full { .. } => {
                (MessageKind::Append(1), Some(false), message.term)
            }
        },
        Body::InstallSnapshot { .. } => (MessageKind::Snapshot, None, message.term),
        Body::InstallSnapshotReply { .. } => (MessageKind::Snapshot, Some(true), message.term),
        Body::TimeoutNow => (MessageKind::TimeoutNow, None, message.term),
        Body::ReadIndex { .. } => (MessageKind::Forward, None, message.term),
        Body::ReadIndexReply { .. } => (MessageKind::Forward, Some(true), message.term),
    };
    (kind, answer, term)
}

/// Whether an acknowledgement tells the leader of entries it did not know to be on that disk.
fn is_news(sim: &Sim, flight: &Flight, match_index: Index) -> bool {
    let (Endpoint::Node(from), Endpoint::Node(to)) = (flight.from, flight.to) else { return false };
    let leader = sim.nodes().find(|node| node.id() == to).and_then(raft_sim::Node::replica);
    match leader.map(|replica| replica.raft().role()) {
        Some(raft::Role::Leader(leader)) => {
            leader.followers.get(&from).is_some_and(|progress| match_index > progress.match_index)
        }
        _ => false,
    }
}
