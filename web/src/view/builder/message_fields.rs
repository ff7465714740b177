//! The fields of messages, as Figures 2 and 13 of the paper name them.
//!
//! Fields that only raft-kv needs are left out, such as rounds and incarnations. A reply keeps the
//! index that tells the leader which request it answers.

use super::message_text;
use crate::view::scene::MessageDetails;
use raft_kv_consensus::{AppendResult, Body, Message};
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::{Envelope, PeerBody};
use raft_kv_sim::{Endpoint, Flight, Packet};

macro_rules! fields {
    ($($name:ident: $value:expr),* $(,)?) => { vec![$((stringify!($name), $value.to_string())),*] };
}

pub(super) fn details(Flight { from, to, packet, .. }: &Flight) -> MessageDetails {
    let fields = match packet {
        Packet::Peer(Envelope { from, body: PeerBody::Raft(message), .. }) => {
            raft_fields(*from, message)
        }
        _ => Vec::new(),
    };
    let [from, to] = [*from, *to].map(endpoint);
    MessageDetails { title: format!("{} from {from} to {to}", message_text::name(packet)), fields }
}

/// The name of a sender or recipient within a sentence.
pub(super) fn endpoint(endpoint: Endpoint) -> String {
    match endpoint {
        Endpoint::Node(id) => format!("node {id}"),
        Endpoint::Client(_) => "the client".to_owned(),
    }
}

fn raft_fields(
    sender: NodeId,
    Message { term, body, .. }: &Message,
) -> Vec<(&'static str, String)> {
    match body {
        Body::RequestVote { election_term, last, .. } => fields![
            term: election_term,
            candidateId: sender,
            lastLogIndex: last.index,
            lastLogTerm: last.term,
        ],
        Body::RequestVoteReply { rejection, .. } => {
            fields![term: term, voteGranted: rejection.is_none()]
        }
        Body::AppendEntries { prev, commit, entries, .. } => fields![
            term: term,
            leaderId: sender,
            prevLogIndex: prev.index,
            prevLogTerm: prev.term,
            entries: format!("[{}]", message_text::entry_list(entries, true)),
            leaderCommit: commit,
        ],
        Body::AppendEntriesReply { result, .. } => match result {
            AppendResult::Matched { match_index } | AppendResult::Full { match_index } => {
                fields![term: term, success: true, matchIndex: match_index]
            }
            AppendResult::Mismatch { rejected, .. } => {
                fields![term: term, success: false, prevLogIndex: rejected]
            }
            AppendResult::StaleTerm => fields![term: term, success: false],
        },
        Body::InstallSnapshot { meta, offset, data, done, .. } => fields![
            term: term,
            leaderId: sender,
            lastIncludedIndex: meta.last.index,
            lastIncludedTerm: meta.last.term,
            offset: offset,
            data: format!("{} bytes", data.len()),
            done: done,
        ],
        Body::ReadIndexReply { index, .. } => fields![term: term, readIndex: index],
        Body::InstallSnapshotReply { .. } | Body::TimeoutNow | Body::ReadIndex { .. } => {
            fields![term: term]
        }
    }
}
