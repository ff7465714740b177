//! Selects messages in flight by their kind, sender and recipient.

use raft_kv_consensus::{AppendResult, Body};
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::{Envelope, PeerBody};
use raft_kv_sim::{Endpoint, Flight, Packet, Sim};

type Predicate = fn(&Packet) -> bool;

macro_rules! raft_message {
    ($body:pat $(if $guard:expr)?) => {
        |packet| matches!(raft_body(packet), Some($body) $(if $guard)?)
    };
}

/// The kinds of messages, by their names in lesson files.
const KINDS: [(&str, Predicate); 12] = [
    ("pre-vote", raft_message!(Body::RequestVote { pre_vote: true, .. })),
    ("request-vote", raft_message!(Body::RequestVote { pre_vote: false, .. })),
    ("vote", raft_message!(Body::RequestVoteReply { .. })),
    ("append", raft_message!(Body::AppendEntries { entries, .. } if !entries.is_empty())),
    ("heartbeat", raft_message!(Body::AppendEntries { entries, .. } if entries.is_empty())),
    ("ack", raft_message!(Body::AppendEntriesReply { result: AppendResult::Matched { .. }, .. })),
    (
        "mismatch",
        raft_message!(Body::AppendEntriesReply { result: AppendResult::Mismatch { .. }, .. }),
    ),
    ("snapshot", raft_message!(Body::InstallSnapshot { .. })),
    ("timeout-now", raft_message!(Body::TimeoutNow)),
    ("request", |packet| matches!(packet, Packet::Request { .. })),
    ("response", |packet| matches!(packet, Packet::Response { .. })),
    ("any", |_| true),
];

fn raft_body(packet: &Packet) -> Option<&Body> {
    match packet {
        Packet::Peer(Envelope { body: PeerBody::Raft(message), .. }) => Some(&message.body),
        _ => None,
    }
}

/// The most specific kind that matches `packet`, as a lesson file names it.
pub fn kind_name(packet: &Packet) -> &'static str {
    KINDS.iter().find(|(_, matches)| matches(packet)).map_or("any", |(name, _)| name)
}

/// A pattern of the form `KIND [from NODE] [to NODE]`.
#[derive(Debug)]
pub struct MessageFilter {
    kind: Predicate,
    from: Option<Endpoint>,
    to: Option<Endpoint>,
}

impl MessageFilter {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (text, to) = split_endpoint(text, " to ")?;
        let (text, from) = split_endpoint(text, " from ")?;
        let (_, kind) = KINDS.into_iter().find(|(name, _)| *name == text)?;
        Some(Self { kind, from, to })
    }

    /// The IDs of the matching messages, except those already dropped.
    pub fn find(&self, sim: &Sim) -> Vec<u64> {
        sim.flights().filter(|flight| self.matches(flight)).map(|flight| flight.id).collect()
    }

    fn matches(&self, flight: &Flight) -> bool {
        !flight.lost
            && (self.kind)(&flight.packet)
            && self.from.is_none_or(|from| from == flight.from)
            && self.to.is_none_or(|to| to == flight.to)
    }
}

/// Splits off an optional trailing `keyword` and node. Returns `None` if the node is malformed.
fn split_endpoint<'a>(text: &'a str, keyword: &str) -> Option<(&'a str, Option<Endpoint>)> {
    let Some((rest, node)) = text.split_once(keyword) else { return Some((text, None)) };
    Some((rest, Some(Endpoint::Node(NodeId(node.parse().ok()?)))))
}
