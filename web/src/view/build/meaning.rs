//! What a message means: what its sender would say to a person, and what such messages are for.

use super::logs;
use crate::simulation::describe::VOTER_IS_LEADER;
use crate::simulation::text::Readable;
use raft_core::error::Error;
use raft_core::id::{EntryId, NodeId};
use raft_core::raft::message::{AppendResult, Body, Entry, Message, VoteRejection};
use raft_core::replica::{Envelope, PeerBody};
use raft_core::request::{Reply, Response};
use raft_sim::Packet;
use raft_sim::display::Abbreviated;

/// The most entries of a message that are named.
const ENTRIES_MAX: usize = 4;

/// What it says, and the rule for which it is sent.
pub(super) fn of(cargo: &Packet) -> (String, &'static str) {
    let (of_client, passed_on) = (
        "A client asks any node, and again if it gets no answer (§8).",
        "A follower passes to the leader what only a leader can do (thesis §6.2).",
    );
    match cargo {
        Packet::Peer(Envelope { from, body: PeerBody::Raft(message), .. }) => {
            of_raft(*from, message)
        }
        Packet::Peer(Envelope { body: PeerBody::Forward { request, .. }, .. }) => {
            (raft_sim::display::DisplayRequest(request).to_string(), passed_on)
        }
        Packet::Peer(Envelope { body: PeerBody::Forwarded { response, .. }, .. }) => {
            (answer(response), passed_on)
        }
        Packet::Peer(Envelope { body: PeerBody::Subscribe, .. }) => (
            "Tell me of each commit at once.".to_owned(),
            "A follower whose clients watch keys does not wait for the next heartbeat.",
        ),
        Packet::Peer(Envelope { body: PeerBody::StateCheck(_), .. }) => (
            "Let us compare our stores.".to_owned(),
            "Nodes exchange a hash of their state. One that differs from the majority stops.",
        ),
        Packet::Request { request, .. } => {
            (raft_sim::display::DisplayRequest(request).to_string(), of_client)
        }
        Packet::Response { response, .. } => (
            answer(response),
            "A client is shown only what is committed; else it is told what went wrong (§8).",
        ),
    }
}

fn answer(response: &Response) -> String {
    match response {
        Ok(Reply::Written { index, .. }) => format!("It is written, as entry {index}."),
        Ok(Reply::Item(item)) => {
            let value = Abbreviated(item.value.as_deref().unwrap_or_default());
            format!("{} is {value}, since revision {}.", Abbreviated(&item.key), item.mod_revision)
        }
        Ok(_) => Readable(response).to_string(),
        Err(Error::NotFound) => "There is no such key.".to_owned(),
        Err(Error::ConditionFailed { .. }) => "Its condition fails: nothing is done.".to_owned(),
        Err(Error::NotLeader { .. }) => "I do not lead: nothing is done.".to_owned(),
        Err(Error::OutcomeUnknown) => "It may be written or not: ask again.".to_owned(),
        Err(error) => error.code().replace('_', " "),
    }
}

fn of_raft(from: NodeId, message: &Message) -> (String, &'static str) {
    let of_vote = |pre_vote: bool| {
        if pre_vote {
            "A node asks before it stands, so that who cannot win raises no term (thesis §9.6)."
        } else {
            "A majority elects. A node has one vote in a term, and none for a log behind its own (§5.2, §5.4.1)."
        }
    };
    let of_snapshot = "Who needs entries that the leader no longer has is sent its state (§7).";
    let of_read =
        "A follower answers a read once it has applied what the leader names (thesis §6.4).";
    match &message.body {
        Body::RequestVote { election_term: campaign, pre_vote, last, .. } => {
            let asks = if *pre_vote { "Would" } else { "Will" };
            let log = with("ends with", *last, "is empty");
            let says = format!("{asks} you vote for me in term {campaign}? My log {log}.");
            (says, of_vote(*pre_vote))
        }
        Body::RequestVoteReply {
            election_term: campaign, pre_vote, rejection: refused, ..
        } => {
            let does = if *pre_vote { "would vote" } else { "vote" };
            let says = match refused {
                None => format!("Yes, I {does} for you in term {campaign}."),
                Some(VoteRejection::LogBehind { voter_last }) => {
                    let log = with("ends with", *voter_last, "is empty");
                    format!("No, yours is behind my log, which {log}.")
                }
                Some(VoteRejection::LeaderAlive { leader }) if *leader == from => {
                    format!("No, {VOTER_IS_LEADER}.")
                }
                Some(why) => format!("No, {}.", Readable(why)),
            };
            (says, of_vote(*pre_vote))
        }
        Body::AppendEntries { prev, commit, entries, .. } => {
            let (asks, rule) = if entries.is_empty() {
                (
                    with("I lead. Your log should have", *prev, "I lead"),
                    "While a leader is heard, nobody else stands (§5.2).",
                )
            } else {
                (
                    format!("Store {} {}", listed(entries), with("after", *prev, "first")),
                    "Entries are taken only after one that both logs have, so logs stay alike (§5.3).",
                )
            };
            match commit.0 {
                0 => (format!("{asks}."), rule),
                commit => (format!("{asks}. Up to entry {commit} all is committed."), rule),
            }
        }
        Body::AppendEntriesReply { result, .. } => of_result(*result),
        Body::InstallSnapshot { meta, offset, done, .. } => {
            let more = if *done { "That is all" } else { "More will come" };
            let state = with("state after", meta.last, "state");
            (format!("Here is my {state}, from byte {offset} on. {more}."), of_snapshot)
        }
        Body::InstallSnapshotReply { next_offset, .. } => {
            (format!("Go on with your snapshot from byte {next_offset}."), of_snapshot)
        }
        Body::TimeoutNow => (
            "Stand for election now.".to_owned(),
            "A leader hands over to a node that has all of its log (thesis §3.10).",
        ),
        Body::ReadIndex { .. } => ("How far is the log committed?".to_owned(), of_read),
        Body::ReadIndexReply { index, .. } => (format!("Apply up to entry {index}."), of_read),
    }
}

fn of_result(result: AppendResult) -> (String, &'static str) {
    match result {
        AppendResult::Matched { match_index } | AppendResult::Full { match_index } => {
            let is_full = matches!(result, AppendResult::Full { .. });
            let full = if is_full { ", which is full" } else { "" };
            (
                match match_index.0 {
                    0 => "I follow you.".to_owned(),
                    index => format!("Up to entry {index} your log is on my disk{full}."),
                },
                "From such answers a leader learns what a majority has, and that it is heard (§5.3).",
            )
        }
        AppendResult::Mismatch { rejected: refused, hint } => (
            format!(
                "I lack your entry {refused}. Try {}.",
                with("after", hint, "from the beginning")
            ),
            "The leader goes back until the logs agree, and sends from there (§5.3).",
        ),
        AppendResult::StaleTerm => {
            ("Your term is over.".to_owned(), "Who hears of a later term steps down (§5.1).")
        }
    }
}

/// These words and an entry; or others, for the place before all entries.
fn with(words: &str, entry: EntryId, without: &str) -> String {
    match entry.index.0 {
        0 => without.to_owned(),
        index => format!("{words} entry {index} of term {}", entry.term),
    }
}

/// What entries say, as the logs show it.
fn listed(entries: &[Entry]) -> String {
    let mut words: Vec<String> = entries.iter().take(ENTRIES_MAX).map(logs::says).collect();
    if entries.len() > ENTRIES_MAX {
        words.push(format!("and {} more", entries.len() - ENTRIES_MAX));
    }
    words.join(", ")
}
