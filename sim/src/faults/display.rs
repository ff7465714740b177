//! Human-readable descriptions of commands.

use crate::display::{Abbreviated, DisplayCondition};
use crate::faults::lock::LockAction;
use crate::faults::{Command, CorruptionKind, MessageAction};
use raft_kv_consensus::Goal;
use raft_kv_protocol::time::micros;
use std::fmt;

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(node) => write!(f, "crash node {node}"),
            Self::CrashLeader => write!(f, "crash the leader"),
            Self::CrashAll => write!(f, "crash all nodes"),
            Self::Restart(node) => write!(f, "restart node {node}"),
            Self::RestartAll => write!(f, "restart all nodes"),
            Self::Pause(node) => write!(f, "pause node {node}"),
            Self::PauseLeader => write!(f, "pause the leader"),
            Self::Resume(node) => write!(f, "resume node {node}"),
            Self::ResumeAll => write!(f, "resume all nodes"),
            Self::Cut { from, to } => write!(f, "cut {from}->{to}"),
            Self::Heal { from, to } => write!(f, "heal {from}->{to}"),
            Self::Split(side) => {
                write!(f, "split off")?;
                side.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Self::Rejoin(side) => {
                write!(f, "reconnect")?;
                side.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Self::CutLinks(links) => {
                write!(f, "cut")?;
                links.iter().try_for_each(|(one, other)| write!(f, " {one}-{other}"))
            }
            Self::IsolateLeader => write!(f, "isolate the leader"),
            Self::DeafenLeader => write!(f, "cut all links to the leader"),
            Self::HealAll => write!(f, "heal all links"),
            Self::Lose(Some(ppm)) => write!(f, "drop {ppm} messages per million"),
            Self::Lose(None) => write!(f, "reset the message loss rate"),
            Self::Slow(by) => write!(f, "delay all messages by {} us", micros(*by)),
            Self::SlowDisk { node, sync: Some(sync) } => {
                write!(f, "slow the disk of node {node} to {} us per fsync", micros(*sync))
            }
            Self::SlowDisk { node, sync: None } => write!(f, "reset the disk speed of node {node}"),
            Self::FullDisk { node, is_full: true } => write!(f, "fill the disk of node {node}"),
            Self::FullDisk { node, is_full: false } => {
                write!(f, "free space on the disk of node {node}")
            }
            Self::ReplayMessages => write!(f, "redeliver old messages"),
            Self::FailSync(node) => write!(f, "fail the next fsync of node {node}"),
            Self::Wipe(node) => write!(f, "wipe node {node}"),
            Self::Corrupt { node, kind, selector } => {
                let what = match kind {
                    CorruptionKind::FlipBit => "flip a bit",
                    CorruptionKind::ZeroSector => "zero a sector",
                    CorruptionKind::StaleSector => "revert a sector",
                    CorruptionKind::Truncate => "truncate a file",
                    CorruptionKind::DeleteFile => "delete a file",
                };
                write!(f, "{what} on the disk of node {node} (selector {selector})")
            }
            Self::BackUp(node) => write!(f, "back up the disk of node {node}"),
            Self::RestoreBackup(node) => write!(f, "restore the backup of node {node}"),
            Self::Add { node, goal: Goal::Stay } => write!(f, "add node {node} as a learner"),
            Self::Add { node, .. } => write!(f, "add node {node}"),
            Self::Promote(node) => write!(f, "promote node {node}"),
            Self::Remove(node) => write!(f, "remove node {node}"),
            Self::Replace { node, by } => write!(f, "replace node {node} by node {by}"),
            Self::Transfer(Some(node)) => write!(f, "transfer leadership to node {node}"),
            Self::Transfer(None) => write!(f, "transfer leadership"),
            Self::Abandon(nodes) => {
                write!(f, "abandon")?;
                nodes.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Self::Write { key, value } => {
                write!(f, "set {}={}", Abbreviated(key), Abbreviated(value))
            }
            Self::Read { key } => write!(f, "get {}", Abbreviated(key)),
            Self::SendOnce { place, key, call } => {
                let request = Self::request(key.clone(), call.clone());
                write!(f, "{request} on the side of node {place}")
            }
            Self::Retry => write!(f, "retry the request"),
            Self::PreferNode(Some(node)) => write!(f, "let the client ask node {node} first"),
            Self::PreferNode(None) => write!(f, "let the client ask any node"),
            Self::WriteIf { key, value, condition } => {
                write!(
                    f,
                    "set {}={}{}",
                    Abbreviated(key),
                    Abbreviated(value),
                    DisplayCondition(condition)
                )
            }
            Self::Delete { key } => write!(f, "delete {}", Abbreviated(key)),
            Self::SetClock { node, rate_ppm } => {
                write!(
                    f,
                    "run the clock of node {node} at {}.{:02} times normal speed",
                    rate_ppm / 1_000_000,
                    rate_ppm % 1_000_000 / 10_000
                )
            }
            Self::FireTimer(node) => write!(f, "fire the election timer of node {node}"),
            Self::Snapshot(node) => write!(f, "let node {node} take a snapshot"),
            Self::SlowLink { from, to, by } => {
                write!(f, "delay {from}->{to} by {} us", micros(*by))
            }
            Self::LossyLink { from, to, ppm } => {
                write!(f, "drop {ppm} messages per million on {from}->{to}")
            }
            Self::Message { id, action: MessageAction::Drop } => write!(f, "drop message {id}"),
            Self::Message { id, action: MessageAction::Hold } => write!(f, "hold message {id}"),
            Self::Message { id, action: MessageAction::Release } => {
                write!(f, "release message {id}")
            }
            Self::Message { id, action: MessageAction::Delay(by) } => {
                write!(f, "delay message {id} by {} us", micros(*by))
            }
            Self::Message { id, action: MessageAction::Duplicate } => {
                write!(f, "duplicate message {id}")
            }
            Self::Message { id, action: MessageAction::Deliver } => {
                write!(f, "deliver message {id} now")
            }
            Self::Watch { key, node } => write!(f, "watch {} at node {node}", Abbreviated(key)),
            Self::Lock { client, action } => {
                let client = client.name();
                match action {
                    LockAction::Acquire => write!(f, "let client {client} request the lock"),
                    LockAction::Write { value, is_fenced } => {
                        let suffix = if *is_fenced { " with its fencing token" } else { "" };
                        write!(f, "let client {client} write {}{suffix}", Abbreviated(value))
                    }
                    LockAction::Pause => write!(f, "pause client {client}"),
                    LockAction::Resume => write!(f, "resume client {client}"),
                }
            }
            Self::EndFaults => write!(f, "end all faults"),
        }
    }
}
