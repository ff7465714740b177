//! A command in the letters of a link: a verb and what it is about, as in `cut-1-2`.
//!
//! Nodes and messages are their numbers, stretches of time are microseconds, rates are millionths.
//! Keys and values are letters and digits; any other byte is `!` and two hexadecimal digits.

use raft_core::bytes::Bytes;
use raft_core::config::Limits;
use raft_core::id::NodeId;
use raft_core::raft::membership::Goal;
use raft_core::store::command::Condition;
use raft_core::time::micros;
use raft_sim::faults::{DELAY_MAX, RATE_PPM_MAX, RATE_PPM_MIN};
use raft_sim::{Command, MessageAction};
use std::collections::BTreeSet;
use std::time::Duration;

/// The highest number of a node in a link: the largest cluster that the simulator takes from
/// outside.
const NODE_MAX: u64 = 16;

/// The most parts of a command: a verb and every node.
const PARTS_MAX: usize = NODE_MAX as usize + 1;

/// All messages, in millionths.
const ALL_PPM: u32 = 1_000_000;

/// A command in letters; `None` for those that only the simulator's tests give: they destroy what
/// no visitor can see.
pub(super) fn print(command: &Command) -> Option<String> {
    let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
    let (verb, numbers): (&str, &[u64]) = match *command {
        Command::Crash(node) => ("crash", &[node.0]),
        Command::CrashLeader => ("crashleader", &[]),
        Command::CrashAll => ("crashall", &[]),
        Command::Restart(node) => ("restart", &[node.0]),
        Command::RestartAll => ("restartall", &[]),
        Command::Pause(node) => ("pause", &[node.0]),
        Command::PauseLeader => ("pauseleader", &[]),
        Command::Resume(node) => ("resume", &[node.0]),
        Command::ResumeAll => ("resumeall", &[]),
        Command::Wipe(node) => ("wipe", &[node.0]),
        Command::SlowDisk { node, sync: Some(sync) } => ("slowdisk", &[node.0, micros(sync)]),
        Command::SlowDisk { node, sync: None } => ("mend", &[node.0]),
        Command::FullDisk { node, is_full: true } => ("full", &[node.0]),
        Command::FullDisk { node, is_full: false } => ("room", &[node.0]),
        Command::FailSync(node) => ("failsync", &[node.0]),
        Command::SetClock { node, rate_ppm } => ("clock", &[node.0, rate_ppm.into()]),
        Command::FireTimer(node) => ("fire", &[node.0]),
        Command::Snapshot(node) => ("snapshot", &[node.0]),
        Command::Transfer(Some(node)) => ("transfer", &[node.0]),
        Command::Transfer(None) => ("transfer", &[]),
        Command::Add { node, goal: Goal::Vote } => ("add", &[node.0]),
        Command::Add { node, goal: Goal::Stay } => ("learn", &[node.0]),
        Command::Promote(node) => ("promote", &[node.0]),
        Command::Remove(node) => ("remove", &[node.0]),
        Command::Replace { node, by } => ("replace", &[node.0, by.0]),
        Command::Cut { from, to } => ("cut", &[from.0, to.0]),
        Command::Heal { from, to } => ("heal", &[from.0, to.0]),
        Command::HealAll => ("healall", &[]),
        Command::Split(ref nodes) => ("split", &ids(nodes)),
        Command::Rejoin(ref nodes) => ("rejoin", &ids(nodes)),
        Command::IsolateLeader => ("isolateleader", &[]),
        Command::DeafenLeader => ("deafenleader", &[]),
        Command::SlowLink { from, to, by } => ("slow", &[from.0, to.0, micros(by)]),
        Command::LossyLink { from, to, ppm } => ("lossy", &[from.0, to.0, ppm.into()]),
        Command::Lose(Some(ppm)) => ("lose", &[ppm.into()]),
        Command::Lose(None) => ("lose", &[]),
        Command::Slow(by) => ("slow", &[micros(by)]),
        Command::Message { id, action: MessageAction::Drop } => ("drop", &[id]),
        Command::Message { id, action: MessageAction::Hold } => ("hold", &[id]),
        Command::Message { id, action: MessageAction::Release } => ("release", &[id]),
        Command::Message { id, action: MessageAction::Delay(by) } => ("delay", &[id, micros(by)]),
        Command::Message { id, action: MessageAction::Duplicate } => ("double", &[id]),
        Command::Message { id, action: MessageAction::Deliver } => ("deliver", &[id]),
        Command::PreferNode(Some(node)) => ("ask", &[node.0]),
        Command::PreferNode(None) => ("ask", &[]),
        _ => return print_request(command),
    };
    Some(numbers.iter().fold(verb.to_owned(), |text, number| format!("{text}-{number}")))
}

/// What a client asks for, in letters.
fn print_request(command: &Command) -> Option<String> {
    let (verb, parts): (&str, &[&Bytes]) = match command {
        Command::Write { key, value } => ("set", &[key, value]),
        Command::WriteIf { key, value, condition: Condition::Absent } => ("create", &[key, value]),
        Command::WriteIf { key, value, condition: Condition::Value(old) } => {
            ("swap", &[key, old, value])
        }
        Command::Delete { key } => ("delete", &[key]),
        Command::Read { key } => ("get", &[key]),
        _ => return None,
    };
    Some(parts.iter().fold(verb.to_owned(), |text, part| format!("{text}-{}", plain(part))))
}

/// The command of these letters; `None` if they are none.
pub(super) fn read(text: &str) -> Option<Command> {
    let mut parts = text.split('-');
    let verb = parts.next()?;
    let parts: Vec<&str> = parts.take(PARTS_MAX).collect();
    // Whom it is about comes first, and how much comes last.
    let (first, last) = (*parts.first().unwrap_or(&""), *parts.last().unwrap_or(&""));
    let (one, other) = (node(first), parts.get(1).and_then(|id| node(id)));
    let (by, ppm) = (stretch(last), share(last));
    let message = |fate| Some(Command::Message { id: first.parse().ok()?, action: fate });
    Some(match (verb, &*parts) {
        ("crash", [_]) => Command::Crash(one?),
        ("crashleader", []) => Command::CrashLeader,
        ("crashall", []) => Command::CrashAll,
        ("restart", [_]) => Command::Restart(one?),
        ("restartall", []) => Command::RestartAll,
        ("pause", [_]) => Command::Pause(one?),
        ("pauseleader", []) => Command::PauseLeader,
        ("resume", [_]) => Command::Resume(one?),
        ("resumeall", []) => Command::ResumeAll,
        ("wipe", [_]) => Command::Wipe(one?),
        ("slowdisk", [_, _]) => Command::SlowDisk { node: one?, sync: Some(by?) },
        ("mend", [_]) => Command::SlowDisk { node: one?, sync: None },
        ("full", [_]) => Command::FullDisk { node: one?, is_full: true },
        ("room", [_]) => Command::FullDisk { node: one?, is_full: false },
        ("failsync", [_]) => Command::FailSync(one?),
        ("clock", [_, rate]) => {
            let rate =
                rate.parse().ok().filter(|rate| (RATE_PPM_MIN..=RATE_PPM_MAX).contains(rate));
            Command::SetClock { node: one?, rate_ppm: rate? }
        }
        ("fire", [_]) => Command::FireTimer(one?),
        ("snapshot", [_]) => Command::Snapshot(one?),
        ("transfer", [_]) => Command::Transfer(Some(one?)),
        ("transfer", []) => Command::Transfer(None),
        ("add", [_]) => Command::Add { node: one?, goal: Goal::Vote },
        ("learn", [_]) => Command::Add { node: one?, goal: Goal::Stay },
        ("promote", [_]) => Command::Promote(one?),
        ("remove", [_]) => Command::Remove(one?),
        ("replace", [_, _]) => Command::Replace { node: one?, by: other? },
        ("cut", [_, _]) => Command::Cut { from: one?, to: other? },
        ("heal", [_, _]) => Command::Heal { from: one?, to: other? },
        ("healall", []) => Command::HealAll,
        ("split", ids) => Command::Split(nodes(ids)?),
        ("rejoin", ids) => Command::Rejoin(nodes(ids)?),
        ("isolateleader", []) => Command::IsolateLeader,
        ("deafenleader", []) => Command::DeafenLeader,
        ("slow", [_, _, _]) => Command::SlowLink { from: one?, to: other?, by: by? },
        ("lossy", [_, _, _]) => Command::LossyLink { from: one?, to: other?, ppm: ppm? },
        ("lose", [_]) => Command::Lose(Some(ppm?)),
        ("lose", []) => Command::Lose(None),
        ("slow", [_]) => Command::Slow(by?),
        ("drop", [_]) => message(MessageAction::Drop)?,
        ("hold", [_]) => message(MessageAction::Hold)?,
        ("release", [_]) => message(MessageAction::Release)?,
        ("delay", [_, _]) => message(MessageAction::Delay(by?))?,
        ("double", [_]) => message(MessageAction::Duplicate)?,
        ("deliver", [_]) => message(MessageAction::Deliver)?,
        ("set", [key, value]) => {
            Command::Write { key: named(key)?, value: from_plain(value)?.into() }
        }
        ("create", [key, value]) => write_if(key, value, Condition::Absent)?,
        ("swap", [key, old, value]) => {
            write_if(key, value, Condition::Value(from_plain(old)?.into()))?
        }
        ("delete", [key]) => Command::Delete { key: named(key)? },
        ("get", [key]) => Command::Read { key: named(key)? },
        ("ask", [_]) => Command::PreferNode(Some(one?)),
        ("ask", []) => Command::PreferNode(None),
        _ => return None,
    })
}

fn nodes(ids: &[&str]) -> Option<BTreeSet<NodeId>> {
    ids.iter().map(|id| node(id)).collect()
}

fn node(text: &str) -> Option<NodeId> {
    text.parse().ok().filter(|id| (1..=NODE_MAX).contains(id)).map(NodeId)
}

fn stretch(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_micros).filter(|by| *by <= DELAY_MAX)
}

fn share(text: &str) -> Option<u32> {
    text.parse().ok().filter(|ppm| *ppm <= ALL_PPM)
}

/// A key as a store takes it: neither empty nor too long.
fn named(text: &str) -> Option<Bytes> {
    let is_good = |key: &Vec<u8>| (1..=Limits::default().request_bytes_max).contains(&key.len());
    from_plain(text).filter(is_good).map(Bytes::from)
}

fn write_if(key: &str, value: &str, condition: Condition) -> Option<Command> {
    Some(Command::WriteIf { key: named(key)?, value: from_plain(value)?.into(), condition })
}

/// Bytes in letters that every link keeps as they are: letters and digits stand for themselves, any
/// other byte is `!` and two hexadecimal digits.
fn plain(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() {
            text.push(char::from(*byte));
        } else {
            text.push_str(&format!("!{byte:02x}"));
        }
        text
    })
}

fn from_plain(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = match (first, after) {
            (b'!', [high, low, after @ ..]) => {
                let digit = |byte: u8| char::from(byte).to_digit(16);
                bytes.push((digit(*high)? << 4 | digit(*low)?) as u8);
                after
            }
            (byte, after) if byte.is_ascii_alphanumeric() => {
                bytes.push(*byte);
                after
            }
            _ => return None,
        };
    }
    Some(bytes)
}
