//! The encoding of a command in a link: a verb and its arguments, as in `cut-1-2`.
//!
//! Nodes and messages are IDs, durations are in microseconds, and rates are per million. In keys
//! and values, any byte other than an ASCII letter or digit is `!` and 2 hexadecimal digits.

use raft_kv_consensus::Goal;
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::micros;
use raft_kv_sim::faults::{DELAY_MAX, RATE_PPM_MAX, RATE_PPM_MIN};
use raft_kv_sim::lock_client::{LockAction, LockClientId};
use raft_kv_sim::{Command, MessageAction};
use std::collections::BTreeSet;
use std::time::Duration;

/// The highest node ID in a link, which is the simulator's limit for outside input.
const NODE_MAX: u64 = 16;

/// The most parts in a command: a verb and every node.
const PARTS_MAX: usize = NODE_MAX as usize + 1;

/// A rate of 100 %.
const PPM_MAX: u32 = 1_000_000;

/// Encodes a command. Returns `None` for those that only the simulator's tests issue, such as disk
/// corruption.
pub(super) fn format_command(command: &Command) -> Option<String> {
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
        Command::Retry => ("retry", &[]),
        Command::Watch { ref key, node } => return Some(format!("watch-{}-{node}", escape(key))),
        Command::Lock { client, ref action } => return Some(format_lock(client.name(), action)),
        Command::SendOnce { place, ref key, ref call } => {
            let request = format_request(&Command::request(key.clone(), call.clone()))?;
            return Some(format!("once-{place}-{request}"));
        }
        _ => return format_request(command),
    };
    Some(numbers.iter().fold(verb.to_owned(), |text, number| format!("{text}-{number}")))
}

/// Encodes a client request.
fn format_request(command: &Command) -> Option<String> {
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
    Some(parts.iter().fold(verb.to_owned(), |text, part| format!("{text}-{}", escape(part))))
}

fn format_lock(client: &str, action: &LockAction) -> String {
    match action {
        LockAction::Acquire => format!("lock-{client}"),
        LockAction::Pause => format!("lock-{client}-pause"),
        LockAction::Resume => format!("lock-{client}-resume"),
        LockAction::Write { value, is_fenced } => {
            let verb = if *is_fenced { "fenced" } else { "write" };
            format!("lock-{client}-{verb}-{}", escape(value))
        }
    }
}

/// Parses one command, such as `cut-1-2`. Returns `None` if it is unknown or an argument is
/// invalid.
pub fn parse_command(text: &str) -> Option<Command> {
    let mut parts = text.split('-');
    let verb = parts.next()?;
    let parts: Vec<&str> = parts.take(PARTS_MAX).collect();
    // Nodes are the first arguments, and an amount is the last.
    let (first, last) = (*parts.first().unwrap_or(&""), *parts.last().unwrap_or(&""));
    let (node, peer) = (parse_node(first), parts.get(1).and_then(|id| parse_node(id)));
    let (by, ppm) = (parse_duration(last), parse_ppm(last));
    let message = |action| Some(Command::Message { id: first.parse().ok()?, action });
    Some(match (verb, &*parts) {
        ("crash", [_]) => Command::Crash(node?),
        ("crashleader", []) => Command::CrashLeader,
        ("crashall", []) => Command::CrashAll,
        ("restart", [_]) => Command::Restart(node?),
        ("restartall", []) => Command::RestartAll,
        ("pause", [_]) => Command::Pause(node?),
        ("pauseleader", []) => Command::PauseLeader,
        ("resume", [_]) => Command::Resume(node?),
        ("resumeall", []) => Command::ResumeAll,
        ("wipe", [_]) => Command::Wipe(node?),
        ("slowdisk", [_, _]) => Command::SlowDisk { node: node?, sync: Some(by?) },
        ("mend", [_]) => Command::SlowDisk { node: node?, sync: None },
        ("full", [_]) => Command::FullDisk { node: node?, is_full: true },
        ("room", [_]) => Command::FullDisk { node: node?, is_full: false },
        ("failsync", [_]) => Command::FailSync(node?),
        ("clock", [_, rate]) => {
            let rate =
                rate.parse().ok().filter(|rate| (RATE_PPM_MIN..=RATE_PPM_MAX).contains(rate));
            Command::SetClock { node: node?, rate_ppm: rate? }
        }
        ("fire", [_]) => Command::FireTimer(node?),
        ("snapshot", [_]) => Command::Snapshot(node?),
        ("transfer", [_]) => Command::Transfer(Some(node?)),
        ("transfer", []) => Command::Transfer(None),
        ("add", [_]) => Command::Add { node: node?, goal: Goal::Vote },
        ("learn", [_]) => Command::Add { node: node?, goal: Goal::Stay },
        ("promote", [_]) => Command::Promote(node?),
        ("remove", [_]) => Command::Remove(node?),
        ("replace", [_, _]) => Command::Replace { node: node?, by: peer? },
        ("cut", [_, _]) => Command::Cut { from: node?, to: peer? },
        ("heal", [_, _]) => Command::Heal { from: node?, to: peer? },
        ("healall", []) => Command::HealAll,
        ("split", ids) => Command::Split(parse_nodes(ids)?),
        ("rejoin", ids) => Command::Rejoin(parse_nodes(ids)?),
        ("isolateleader", []) => Command::IsolateLeader,
        ("deafenleader", []) => Command::DeafenLeader,
        ("slow", [_, _, _]) => Command::SlowLink { from: node?, to: peer?, by: by? },
        ("lossy", [_, _, _]) => Command::LossyLink { from: node?, to: peer?, ppm: ppm? },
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
            Command::Write { key: parse_key(key)?, value: unescape(value)?.into() }
        }
        ("create", [key, value]) => write_if(key, value, Condition::Absent)?,
        ("swap", [key, old, value]) => {
            write_if(key, value, Condition::Value(unescape(old)?.into()))?
        }
        ("delete", [key]) => Command::Delete { key: parse_key(key)? },
        ("get", [key]) => Command::Read { key: parse_key(key)? },
        ("ask", [_]) => Command::PreferNode(Some(node?)),
        ("ask", []) => Command::PreferNode(None),
        ("watch", [key, _]) => Command::Watch { key: parse_key(key)?, node: peer? },
        ("lock", [client, action @ ..]) => Command::Lock {
            client: LockClientId::from_name(client)?,
            action: parse_lock_action(action)?,
        },
        ("once", [_, request @ ..]) => {
            let (key, call) = parse_command(&request.join("-"))?.as_request()?;
            Command::SendOnce { place: node?, key, call }
        }
        ("retry", []) => Command::Retry,
        _ => return None,
    })
}

fn parse_lock_action(parts: &[&str]) -> Option<LockAction> {
    Some(match *parts {
        [] => LockAction::Acquire,
        ["pause"] => LockAction::Pause,
        ["resume"] => LockAction::Resume,
        [verb @ ("write" | "fenced"), value] => {
            LockAction::Write { value: unescape(value)?.into(), is_fenced: verb == "fenced" }
        }
        _ => return None,
    })
}

fn parse_nodes(ids: &[&str]) -> Option<BTreeSet<NodeId>> {
    ids.iter().map(|id| parse_node(id)).collect()
}

fn parse_node(text: &str) -> Option<NodeId> {
    text.parse().ok().filter(|id| (1..=NODE_MAX).contains(id)).map(NodeId)
}

fn parse_duration(text: &str) -> Option<Duration> {
    text.parse().ok().map(Duration::from_micros).filter(|by| *by <= DELAY_MAX)
}

fn parse_ppm(text: &str) -> Option<u32> {
    text.parse().ok().filter(|ppm| *ppm <= PPM_MAX)
}

/// Parses a key that the store accepts: neither empty nor too long.
fn parse_key(text: &str) -> Option<Bytes> {
    let is_valid = |key: &Vec<u8>| (1..=Limits::default().request_bytes_max).contains(&key.len());
    unescape(text).filter(is_valid).map(Bytes::from)
}

fn write_if(key: &str, value: &str, condition: Condition) -> Option<Command> {
    Some(Command::WriteIf { key: parse_key(key)?, value: unescape(value)?.into(), condition })
}

/// Escapes bytes with `!` instead of `%`, so that no program that handles the URL decodes them.
fn escape(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() {
            text.push(char::from(*byte));
        } else {
            text.push_str(&format!("!{byte:02x}"));
        }
        text
    })
}

fn unescape(text: &str) -> Option<Vec<u8>> {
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
