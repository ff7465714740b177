//! Text for the types of the core and `raft-kv-sim`.
//!
//! Most of their `Display` output suits the page. This module replaces only the notation that a
//! newcomer would not know, such as `3@t2`, `1->2`, microseconds and rates per million.

use raft_kv_consensus::VoteRejection;
use raft_kv_protocol::api::TxnResult;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, NodeId};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::micros;
use raft_kv_sim::display::{Abbreviated, DisplayCondition, DisplayResponse};
use raft_kv_sim::linearizability::Call;
use raft_kv_sim::{Command, MessageAction, Property, Violation};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Displays a value for a reader who is new to Raft.
pub struct Readable<'a, T>(pub &'a T);

/// Why a check failed, short enough for a headline.
pub fn summary(violation: &Violation) -> &str {
    match violation.property {
        // These two list the state of every node. The checks panel shows that in full.
        Property::Liveness => "the cluster makes no progress",
        Property::Stability => "the cluster lost its leader although a majority was healthy",
        // This one lists two raw responses.
        Property::ExactlyOnce => "a write did not take effect exactly once",
        _ => &violation.facts,
    }
}

/// A short label for a client operation, such as `x = 1` or `get x`.
pub fn operation(key: &Bytes, call: &Call) -> String {
    let key = Abbreviated(key);
    match call {
        Call::Set { value, condition } => {
            format!("{key} = {}{}", Abbreviated(value), DisplayCondition(condition))
        }
        Call::Delete { condition } => format!("delete {key}{}", DisplayCondition(condition)),
        Call::Get => format!("get {key}"),
    }
}

impl fmt::Display for Readable<'_, EntryId> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.0.index, self.0.term)
    }
}

impl fmt::Display for Readable<'_, Duration> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match micros(*self.0) {
            us if us.is_multiple_of(1_000_000) => write!(f, "{} s", us / 1_000_000),
            us => write!(f, "{} ms", us as f64 / 1_000.0),
        }
    }
}

impl fmt::Display for Readable<'_, BTreeSet<NodeId>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        match &ids[..] {
            [] => write!(f, "no nodes"),
            [only] => write!(f, "node {only}"),
            [others @ .., last] => write!(f, "nodes {} and {last}", others.join(", ")),
        }
    }
}

impl fmt::Display for Readable<'_, VoteRejection> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            VoteRejection::LogBehind { voter_last } => {
                let last = Readable(voter_last);
                write!(f, "the voter's log ends at {last} and is more up-to-date (§5.4.1)")
            }
            other => other.fmt(f),
        }
    }
}

impl fmt::Display for Readable<'_, Command> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Command::Cut { from, to } => write!(f, "cut the link from {from} to {to}"),
            Command::Heal { from, to } => write!(f, "heal the link from {from} to {to}"),
            Command::Split(side) => write!(f, "partition {} from the rest", Readable(side)),
            Command::Rejoin(side) => write!(f, "reconnect {}", Readable(side)),
            Command::Lose(Some(ppm)) => write_loss(f, "all messages", *ppm),
            Command::LossyLink { from, to, ppm } => {
                write_loss(f, &format!("messages from {from} to {to}"), *ppm)
            }
            Command::Slow(by) => write_delay(f, "all messages", *by),
            Command::SlowLink { from, to, by } => {
                write_delay(f, &format!("messages from {from} to {to}"), *by)
            }
            Command::Message { id, action: MessageAction::Delay(by) } => {
                write_delay(f, &format!("message {id}"), *by)
            }
            Command::SlowDisk { node, sync: Some(sync) } => {
                write!(f, "slow the disk of node {node} to {} per fsync", Readable(sync))
            }
            Command::PreferNode(Some(node)) => write!(f, "send requests to node {node}"),
            Command::PreferNode(None) => write!(f, "send requests to any node"),
            other => other.fmt(f),
        }
    }
}

fn write_loss(f: &mut fmt::Formatter<'_>, messages: &str, ppm: u32) -> fmt::Result {
    if ppm == 0 {
        write!(f, "stop dropping {messages}")
    } else {
        write!(f, "drop {} % of {messages}", f64::from(ppm) / 10_000.0)
    }
}

fn write_delay(f: &mut fmt::Formatter<'_>, messages: &str, delay: Duration) -> fmt::Result {
    if delay.is_zero() {
        write!(f, "stop delaying {messages}")
    } else {
        write!(f, "delay {messages} by {}", Readable(&delay))
    }
}

impl fmt::Display for Readable<'_, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            // The page shows logs, so the index means more to the reader than the revision.
            Ok(Reply::Txn(TxnResult { succeeded: true, receipt: Some(receipt), .. })) => {
                write!(f, "written as entry {}", receipt.index)
            }
            Ok(Reply::Range(range)) if range.count <= 1 => {
                let Some(item) = range.items.first() else { return f.write_str("not found") };
                let value = Abbreviated(item.value.as_deref().unwrap_or_default());
                write!(f, "{value}, from revision {}", item.mod_revision)
            }
            Ok(Reply::Lease(lease)) => write!(f, "lease {} lasts {} s", lease.id.0, lease.ttl),
            Ok(Reply::Txn(txn)) if !txn.succeeded => f.write_str("condition failed"),
            Ok(_) => DisplayResponse(self.0).fmt(f),
            Err(error) => f.write_str(&error.code().replace('_', " ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_use_everyday_units_and_notation() {
        let [from, to, third] = [1, 2, 5].map(NodeId);
        for (command, expected) in [
            (Command::Split([from].into()), "partition node 1 from the rest"),
            (Command::Rejoin([from, to, third].into()), "reconnect nodes 1, 2 and 5"),
            (Command::Lose(Some(2_500)), "drop 0.25 % of all messages"),
            (Command::LossyLink { from, to, ppm: 0 }, "stop dropping messages from 1 to 2"),
            (Command::Slow(Duration::from_micros(1_500)), "delay all messages by 1.5 ms"),
            (Command::Slow(Duration::from_secs(3)), "delay all messages by 3 s"),
            (Command::Slow(Duration::ZERO), "stop delaying all messages"),
        ] {
            assert_eq!(Readable(&command).to_string(), expected);
        }
    }
}
