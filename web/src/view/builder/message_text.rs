//! Paraphrases messages in the sender's voice, and cites the rule behind each.

use crate::simulation::text::Readable;
use crate::view::log::entry_label;
use raft_kv_consensus::{AppendResult, Body, Entry, VoteRejection};
use raft_kv_protocol::api::{Outcome, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_replica::PeerBody;
use raft_kv_sim::Packet;
use raft_kv_sim::display::{Abbreviated, DisplayRequest};

/// The maximum number of entries listed for one message.
const ENTRIES_MAX: usize = 4;

/// The message's type, as the paper and the thesis name it.
pub(super) fn name(packet: &Packet) -> &'static str {
    let body = match packet {
        Packet::Request { .. } => return "Request",
        Packet::Response { .. } => return "Response",
        Packet::Peer(envelope) => &envelope.body,
    };
    match body {
        PeerBody::Forward { .. } => "Forwarded write",
        PeerBody::Forwarded { .. } => "Forwarded response",
        PeerBody::Inquire { .. } => "Inquiry",
        PeerBody::Withdraw { .. } => "Withdrawal",
        PeerBody::Subscribe => "Subscription",
        PeerBody::RequestTick => "Request for a tick",
        PeerBody::Quota(_) => "Quota",
        PeerBody::Repair(_) => "Repair",
        PeerBody::Speed(_) => "Speed check",
        PeerBody::Clock(_) => "Clock",
        PeerBody::Backfill(_) => "Backfill",
        PeerBody::Testimony(_) => "History check",
        PeerBody::Profile(_) => "Profile",
        PeerBody::StateCheck(_) => "State check",
        PeerBody::Raft(message) => match &message.body {
            Body::RequestVote { pre_vote: true, .. } => "PreVote",
            Body::RequestVoteReply { pre_vote: true, .. } => "PreVote reply",
            Body::RequestVote { .. } => "RequestVote",
            Body::RequestVoteReply { .. } => "RequestVote reply",
            Body::AppendEntries { entries, .. } if entries.is_empty() => {
                "AppendEntries (heartbeat)"
            }
            Body::AppendEntries { .. } => "AppendEntries",
            Body::AppendEntriesReply { .. } => "AppendEntries reply",
            Body::InstallSnapshot { .. } => "InstallSnapshot",
            Body::InstallSnapshotReply { .. } => "InstallSnapshot reply",
            Body::TimeoutNow => "TimeoutNow",
            Body::ReadIndex { .. } => "ReadIndex",
            Body::ReadIndexReply { .. } => "ReadIndex reply",
        },
    }
}

/// The message's content.
pub(super) fn content(packet: &Packet) -> String {
    match packet {
        Packet::Request { request, .. } => DisplayRequest(request).to_string(),
        Packet::Response { response, .. } => response_content(response),
        Packet::Peer(envelope) => match &envelope.body {
            PeerBody::Raft(message) => raft_content(envelope.from, &message.body),
            PeerBody::Forward { request, .. } => DisplayRequest(request).to_string(),
            PeerBody::Forwarded { response: Ok(applied), .. } => {
                let has_failed = matches!(applied.outcome, Outcome::Txn(txn) if txn.path & 1 == 0);
                write_content(!has_failed, applied.index)
            }
            PeerBody::Forwarded { response: Err(error), .. } => {
                response_content(&Err(error.clone()))
            }
            PeerBody::Inquire { .. } => "Do you have the writes that I forwarded?".to_owned(),
            PeerBody::Withdraw { .. } => "Drop the write that I forwarded.".to_owned(),
            PeerBody::Subscribe => "Notify me of each commit immediately.".to_owned(),
            PeerBody::RequestTick => "Show me that the lease clock runs.".to_owned(),
            PeerBody::Profile(_) => "This is my name.".to_owned(),
            PeerBody::Repair(_) => "A value is corrupt.".to_owned(),
            PeerBody::Speed(_) => "Is your disk faster than mine?".to_owned(),
            PeerBody::Clock(_) => "What time is it?".to_owned(),
            PeerBody::Backfill(_) => "What happened before I joined?".to_owned(),
            PeerBody::Testimony(_) => "These leaders have written my log.".to_owned(),
            PeerBody::Quota(_) => "Space is short.".to_owned(),
            PeerBody::StateCheck(_) => "Let us compare our state machines.".to_owned(),
        },
    }
}

fn write_content(succeeded: bool, index: Index) -> String {
    if succeeded {
        format!("The write is committed as entry {index}.")
    } else {
        "The condition failed. Nothing changed.".to_owned()
    }
}

fn response_content(response: &Response) -> String {
    match response {
        Ok(Reply::Txn(TxnResult { succeeded, receipt: Some(receipt), .. })) => {
            write_content(*succeeded, receipt.index)
        }
        Ok(Reply::Range(range)) if range.count <= 1 => {
            let Some(item) = range.items.first() else { return "There is no such key.".to_owned() };
            let value = Abbreviated(item.value.as_deref().unwrap_or_default());
            format!("{} is {value}, since revision {}.", Abbreviated(&item.key), item.mod_revision)
        }
        Ok(_) => Readable(response).to_string(),
        Err(Error::NotLeader { .. }) => "I am not the leader. Try another node.".to_owned(),
        Err(Error::OutcomeUnknown) => "The write may or may not be committed. Retry.".to_owned(),
        Err(error) => format!("Error: {}.", error.code().replace('_', " ")),
    }
}

fn raft_content(sender: NodeId, body: &Body) -> String {
    match body {
        Body::RequestVote { election_term, pre_vote, last, .. } => {
            let verb = if *pre_vote { "Would" } else { "Will" };
            format!("{verb} you vote for me in term {election_term}? My log {}.", log_end(*last))
        }
        Body::RequestVoteReply { election_term, pre_vote, rejection, .. } => match rejection {
            None if *pre_vote => format!("Yes, I would vote for you in term {election_term}."),
            None => format!("Yes, I vote for you in term {election_term}."),
            Some(VoteRejection::LogBehind { voter_last }) => {
                format!("No, my log is more up to date: it {}.", log_end(*voter_last))
            }
            Some(VoteRejection::LeaderAlive { leader }) if *leader == sender => {
                "No, I am the leader (thesis §4.2.3).".to_owned()
            }
            Some(rejection) => format!("Vote denied: {}.", Readable(rejection)),
        },
        Body::AppendEntries { prev, commit, entries, .. } => {
            append_content(*prev, *commit, entries)
        }
        Body::AppendEntriesReply { result, .. } => append_reply_content(*result),
        Body::InstallSnapshot { meta, offset, done, .. } => {
            let (chunk, last) = (if *done { "the last" } else { "a" }, meta.last.index);
            format!("Here is {chunk} chunk of my snapshot up to entry {last}, from byte {offset}.")
        }
        Body::InstallSnapshotReply { next_offset, .. } => {
            format!("Continue the snapshot from byte {next_offset}.")
        }
        Body::TimeoutNow => "Start an election now.".to_owned(),
        Body::ReadIndex { .. } => "What is your commit index?".to_owned(),
        Body::ReadIndexReply { index, .. } => format!("Apply up to entry {index}, then read."),
    }
}

/// The contents of the first entries, separated by commas.
pub(super) fn entry_list(entries: &[Entry], with_terms: bool) -> String {
    let label = |entry: &Entry| match entry_label(entry) {
        label if with_terms => format!("{label} (term {})", entry.term),
        label => label,
    };
    let mut labels: Vec<String> = entries.iter().take(ENTRIES_MAX).map(label).collect();
    if entries.len() > ENTRIES_MAX {
        labels.push(format!("and {} more", entries.len() - ENTRIES_MAX));
    }
    labels.join(", ")
}

fn append_content(prev: EntryId, commit: Index, entries: &[Entry]) -> String {
    let request = if !entries.is_empty() {
        format!("Append {} {}.", entry_list(entries, false), position_after(prev))
    } else if prev.index > Index(0) {
        format!("I am the leader. Your log should contain {}.", Readable(&prev))
    } else {
        "I am the leader.".to_owned()
    };
    if commit == Index(0) { request } else { format!("{request} My commit index is {commit}.") }
}

fn append_reply_content(result: AppendResult) -> String {
    match result {
        AppendResult::Matched { match_index: Index(0) } => "I am your follower.".to_owned(),
        AppendResult::Matched { match_index } => {
            format!("I have stored your log up to entry {match_index}.")
        }
        AppendResult::Full { match_index } => {
            format!("My disk is full. I have stored your log up to entry {match_index}.")
        }
        AppendResult::Mismatch { rejected, hint } => {
            format!("I do not have your entry {rejected}. Retry {}.", position_after(hint))
        }
        AppendResult::StaleTerm => "Your term is out of date.".to_owned(),
    }
}

fn log_end(last: EntryId) -> String {
    match last.index {
        Index(0) => "is empty".to_owned(),
        _ => format!("ends with {}", Readable(&last)),
    }
}

fn position_after(entry: EntryId) -> String {
    match entry.index {
        Index(0) => "at the start of the log".to_owned(),
        _ => format!("after {}", Readable(&entry)),
    }
}

/// The protocol rule that the message serves, with its source.
pub(super) fn rule(packet: &Packet) -> &'static str {
    match packet {
        Packet::Request { .. } => "A client contacts any node, and retries after a timeout (§8).",
        Packet::Response { .. } => "A client sees only committed results, or an error (§8).",
        Packet::Peer(envelope) => match &envelope.body {
            PeerBody::Raft(message) => raft_rule(&message.body),
            PeerBody::Forward { .. } | PeerBody::Forwarded { .. } => {
                "A follower forwards writes to the leader (thesis §6.2). In the paper, it \
                 redirects the client instead (§8)."
            }
            PeerBody::Inquire { .. } => "A lost write is sent again, and takes effect once.",
            PeerBody::Withdraw { .. } => "A write that was given up must not overtake a later one.",
            PeerBody::Subscribe => "A follower with watchers does not wait for the next heartbeat.",
            PeerBody::RequestTick => {
                "A node that has just started cannot tell if there was an outage."
            }
            PeerBody::Profile(_) => "The configuration tells clients where each member is.",
            PeerBody::Repair(_) => "A node gets the values that its disk has lost from the others.",
            PeerBody::Speed(_) => "A node that waits for its disk finds out if the others do too.",
            PeerBody::Clock(_) => {
                "The voters compare their clocks, so that a wrong one is ignored."
            }
            PeerBody::Backfill(_) => "A node gets the undo history that it lacks from the others.",
            PeerBody::Testimony(_) => "A node notices a leader that lacks committed entries.",
            PeerBody::Quota(_) => "Every member must have room for the whole store.",
            PeerBody::StateCheck(_) => {
                "Nodes compare hashes of their state. A node that differs from the majority stops."
            }
        },
    }
}

fn raft_rule(body: &Body) -> &'static str {
    match body {
        Body::RequestVote { pre_vote: true, .. }
        | Body::RequestVoteReply { pre_vote: true, .. } => {
            "A node checks that it could win before it increments its term (thesis §9.6)."
        }
        Body::RequestVote { .. } | Body::RequestVoteReply { .. } => {
            "A candidate needs a majority. Each node votes once per term, and only for a log at \
             least as up to date as its own (§5.2, §5.4.1)."
        }
        Body::AppendEntries { entries, .. } if entries.is_empty() => {
            "A heartbeat is an empty AppendEntries. It resets the election timeout (§5.2). Unlike \
             in Figure 2, the leader also uses it to find where a follower's log matches."
        }
        Body::AppendEntries { .. } => {
            "A follower accepts entries only if its log contains the preceding entry (§5.3)."
        }
        Body::AppendEntriesReply { result: AppendResult::Mismatch { .. }, .. } => {
            "The leader lowers nextIndex until the logs match, and resends from there (§5.3). \
             Unlike in Figure 2, its retries are empty until then."
        }
        Body::AppendEntriesReply { result: AppendResult::StaleTerm, .. } => {
            "A leader that sees a higher term steps down (§5.1)."
        }
        Body::AppendEntriesReply { .. } => {
            "The leader commits an entry of its term once a majority has stored it (§5.4.2)."
        }
        Body::InstallSnapshot { .. } | Body::InstallSnapshotReply { .. } => {
            "The leader sends its snapshot to a follower that needs compacted entries (§7)."
        }
        Body::TimeoutNow => "Leadership is transferred to a fully caught-up node (thesis §3.10).",
        Body::ReadIndex { .. } | Body::ReadIndexReply { .. } => {
            "A follower serves a read once it has applied the leader's commit index (thesis §6.4)."
        }
    }
}
