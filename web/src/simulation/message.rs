//! Classifies the simulator's messages for display.

use raft_kv_consensus::{AppendResult, Body, Message, Role};
use raft_kv_protocol::id::{Index, Term};
use raft_kv_replica::PeerBody;
use raft_kv_sim::linearizability::Outcome;
use raft_kv_sim::{Endpoint, Flight, Node, Packet, Sim};

/// The kind of a request. A reply has the kind of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// `PreVote` (thesis §9.6).
    PreVote,
    /// `RequestVote` (§5.2).
    Vote,
    /// `TimeoutNow`, which transfers leadership (thesis §3.10).
    TimeoutNow,
    /// `AppendEntries` without entries.
    Heartbeat,
    /// `AppendEntries` with this many entries (§5.3).
    Append(usize),
    /// A chunk of `InstallSnapshot` (§7).
    Snapshot,
    /// A client request, direct or forwarded, or any other message.
    Forward,
}

impl MessageKind {
    /// The lowercase name, for text and CSS classes.
    pub fn name(self) -> &'static str {
        match self {
            Self::PreVote => "pre-vote",
            Self::Vote => "vote",
            Self::TimeoutNow => "timeout-now",
            Self::Heartbeat => "heartbeat",
            Self::Append(_) => "append",
            Self::Snapshot => "snapshot",
            Self::Forward => "forward",
        }
    }

    /// The name on the stage. `None` for messages that are too common or too varied to need one.
    pub fn label(self, is_reply: bool) -> Option<String> {
        let name = match self {
            Self::PreVote => "PreVote",
            Self::Vote => "RequestVote",
            Self::TimeoutNow => "TimeoutNow",
            Self::Heartbeat if !is_reply => "Heartbeat",
            Self::Append(_) => "AppendEntries",
            Self::Snapshot => "InstallSnapshot",
            Self::Heartbeat | Self::Forward => return None,
        };
        Some(if is_reply { format!("{name} reply") } else { name.to_owned() })
    }
}

/// Returns a message's kind, whether it reports success (`None` unless it is a reply), and its
/// term (0 unless it is a Raft message).
pub fn classify(sim: &Sim, flight: &Flight) -> (MessageKind, Option<bool>, Term) {
    let reply = match &flight.packet {
        Packet::Request { .. } => None,
        Packet::Response { response, .. } => Some(response.as_ref().is_ok_and(|reply| {
            !matches!(Outcome::of(reply), Some(Outcome::NotFound | Outcome::ConditionFailed { .. }))
        })),
        Packet::Peer(envelope) => match &envelope.body {
            PeerBody::Raft(message) => return classify_raft(sim, flight, message),
            PeerBody::Forwarded { response, .. } => Some(response.is_ok()),
            PeerBody::Forward { .. }
            | PeerBody::Inquire { .. }
            | PeerBody::Withdraw { .. }
            | PeerBody::Subscribe
            | PeerBody::RequestTick
            | PeerBody::Profile(_)
            | PeerBody::Quota(_)
            | PeerBody::Repair(_)
            | PeerBody::Clock(_)
            | PeerBody::Backfill(_)
            | PeerBody::Speed(_)
            | PeerBody::Testimony(_)
            | PeerBody::StateCheck(_) => None,
        },
    };
    (MessageKind::Forward, reply, Term(0))
}

fn classify_raft(
    sim: &Sim,
    flight: &Flight,
    message: &Message,
) -> (MessageKind, Option<bool>, Term) {
    let vote = |pre_vote: bool| if pre_vote { MessageKind::PreVote } else { MessageKind::Vote };
    let (kind, reply) = match &message.body {
        Body::RequestVote { pre_vote, election_term, .. } => {
            return (vote(*pre_vote), None, *election_term);
        }
        Body::RequestVoteReply { pre_vote, rejection, election_term, .. } => {
            return (vote(*pre_vote), Some(rejection.is_none()), *election_term);
        }
        Body::AppendEntries { entries, .. } if entries.is_empty() => (MessageKind::Heartbeat, None),
        Body::AppendEntries { entries, .. } => (MessageKind::Append(entries.len()), None),
        Body::AppendEntriesReply { result: AppendResult::Matched { match_index }, .. } => {
            let is_progress = advances_match_index(sim, flight, *match_index);
            (if is_progress { MessageKind::Append(1) } else { MessageKind::Heartbeat }, Some(true))
        }
        Body::AppendEntriesReply { .. } => (MessageKind::Append(1), Some(false)),
        Body::InstallSnapshot { .. } => (MessageKind::Snapshot, None),
        Body::InstallSnapshotReply { .. } => (MessageKind::Snapshot, Some(true)),
        Body::TimeoutNow => (MessageKind::TimeoutNow, None),
        Body::ReadIndex { .. } => (MessageKind::Forward, None),
        Body::ReadIndexReply { .. } => (MessageKind::Forward, Some(true)),
    };
    (kind, reply, message.term)
}

/// Whether an acknowledgement is ahead of the match index that the leader has for its sender.
fn advances_match_index(sim: &Sim, flight: &Flight, match_index: Index) -> bool {
    let (Endpoint::Node(from), Endpoint::Node(to)) = (flight.from, flight.to) else { return false };
    let receiver = sim.nodes().find(|node| node.id() == to).and_then(Node::replica);
    let Some(Role::Leader(leader)) = receiver.map(|replica| replica.raft().role()) else {
        return false;
    };
    leader.followers.get(&from).is_some_and(|progress| match_index > progress.match_index)
}
