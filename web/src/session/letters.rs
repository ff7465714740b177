//! A command in the letters of a link: a verb and what it is about, as in `cut-1-2`.
//!
//! Nodes and messages are their numbers, stretches of time are microseconds, rates are millionths. Keys
//! and values are letters and digits; any other byte is `!` and two hexadecimal digits.

use raft_core::bytes::Bytes;
use raft_core::config::Limits;
use raft_core::id::NodeId;
use raft_core::kv::command::Condition;
use raft_core::raft::membership::Goal;
use raft_core::time::micros;
use raft_core::vec_map::VecSet;
use raft_sim::faults::{DELAY_MAX, RATE_PPM_MAX, RATE_PPM_MIN};
use raft_sim::{Command, Fate};
use std::time::Duration;

/// The highest number of a node in a link: the largest cluster that the simulator takes from outside.
const NODE_MAX: u64 = 16;

/// The most parts of a command: a verb and every node.
const PARTS_MAX: usize = NODE_MAX as usize + 1;

/// All messages, in millionths.
const ALL_PPM: u32 = 1_000_000;

/// A command in letters; `None` for those that only the simulator's tests give: they destroy what no visitor
/// can see.
pub(super) fn print(command: &Command) -> Option<String> {
    let one = |verb: &str, node: &NodeId| format!("{verb}-{node}");
    let two = |verb: &str, from: &NodeId, to: &NodeId| format!("{verb}-{from}-{to}");
    Some(match command {
        Command::Crash(node) => one("crash", node),
        Command::CrashLeader => "crashleader".to_owned(),
        Command::CrashAll => "crashall".to_owned(),
        Command::Restart(node) => one("restart", node),
        Command::RestartAll => "restartall".to_owned(),
        Command::Pause(node) => one("pause", node),
        Command::PauseLeader => "pauseleader".to_owned(),
        Command::Resume(node) => one("resume", node),
        Command::ResumeAll => "resumeall".to_owned(),
        Command::Wipe(node) => one("wipe", node),
        Command::SlowDisk { node, sync: Some(sync) } => {
            format!("slowdisk-{node}-{}", micros(*sync))
        }
        Command::SlowDisk { node, sync: None } => one("mend", node),
        Command::FullDisk { node, is_full: true } => one("full", node),
        Command::FullDisk { node, is_full: false } => one("room", node),
        Command::FailSync(node) => one("failsync", node),
        Command::SetClock { node, rate_ppm } => format!("clock-{node}-{rate_ppm}"),
        Command::FireTimer(node) => one("fire", node),
        Command::Snapshot(node) => one("snapshot", node),
        Command::Transfer(Some(node)) => one("transfer", node),
        Command::Transfer(None) => "transfer".to_owned(),
        Command::Add { node, goal: Goal::Vote } => one("add", node),
        Command::Add { node, goal: Goal::Stay } => one("learn", node),
        Command::Promote(node) => one("promote", node),
        Command::Remove(node) => one("remove", node),
        Command::Replace { node, by } => two("replace", node, by),
        Command::Cut { from, to } => two("cut", from, to),
        Command::Heal { from, to } => two("heal", from, to),
        Command::HealAll => "healall".to_owned(),
        Command::Split(nodes) => {
            nodes.iter().fold("split".to_owned(), |text, node| format!("{text}-{node}"))
        }
        Command::Rejoin(nodes) => {
            nodes.iter().fold("rejoin".to_owned(), |text, node| format!("{text}-{node}"))
        }
        Command::IsolateLeader => "isolateleader".to_owned(),
        Command::DeafenLeader => "deafenleader".to_owned(),
        Command::SlowLink { from, to, by } => {
            format!("slow-{from}-{to}-{}", micros(*by))
        }
        Command::LossyLink { from, to, ppm } => format!("lossy-{from}-{to}-{ppm}"),
        Command::Lose(Some(ppm)) => format!("lose-{ppm}"),
        Command::Lose(None) => "lose".to_owned(),
        Command::Slow(by) => format!("slow-{}", micros(*by)),
        Command::Message { id, fate } => match fate {
            Fate::Drop => format!("drop-{id}"),
            Fate::Hold => format!("hold-{id}"),
            Fate::Release => format!("release-{id}"),
            Fate::Delay(by) => format!("delay-{id}-{}", micros(*by)),
            Fate::Duplicate => format!("double-{id}"),
            Fate::Deliver => format!("deliver-{id}"),
        },
        Command::Write { key, value } => format!("set-{}-{}", plain(key), plain(value)),
        Command::WriteIf { key, value, condition } => match condition {
            Condition::Absent => format!("create-{}-{}", plain(key), plain(value)),
            Condition::Value(old) => {
                format!("swap-{}-{}-{}", plain(key), plain(old), plain(value))
            }
            Condition::Any | Condition::Revision(_) => return None,
        },
        Command::Delete { key } => format!("delete-{}", plain(key)),
        Command::Read { key } => format!("get-{}", plain(key)),
        Command::AskFirst(Some(node)) => one("ask", node),
        Command::AskFirst(None) => "ask".to_owned(),
        _ => return None,
    })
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
    let message = |fate| Some(Command::Message { id: first.parse().ok()?, fate });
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
        ("drop", [_]) => message(Fate::Drop)?,
        ("hold", [_]) => message(Fate::Hold)?,
        ("release", [_]) => message(Fate::Release)?,
        ("delay", [_, _]) => message(Fate::Delay(by?))?,
        ("double", [_]) => message(Fate::Duplicate)?,
        ("deliver", [_]) => message(Fate::Deliver)?,
        ("set", [key, value]) => {
            Command::Write { key: named(key)?, value: from_plain(value)?.into() }
        }
        ("create", [key, value]) => write_if(key, value, Condition::Absent)?,
        ("swap", [key, old, value]) => {
            write_if(key, value, Condition::Value(from_plain(old)?.into()))?
        }
        ("delete", [key]) => Command::Delete { key: named(key)? },
        ("get", [key]) => Command::Read { key: named(key)? },
        ("ask", [_]) => Command::AskFirst(Some(one?)),
        ("ask", []) => Command::AskFirst(None),
        _ => return None,
    })
}

fn nodes(ids: &[&str]) -> Option<VecSet<NodeId>> {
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
    let is_good = |key: &Vec<u8>| (1..=Limits::default().key_bytes_max).contains(&key.len());
    from_plain(text).filter(is_good).map(Bytes::from)
}

fn write_if(key: &str, value: &str, condition: Condition) -> Option<Command> {
    Some(Command::WriteIf { key: named(key)?, value: from_plain(value)?.into(), condition })
}

/// Bytes in letters that every link keeps as they are: letters and digits stand for themselves, any
/// other byte is `!` and two hexadecimal digits.
fn plain(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        match byte.is_ascii_alphanumeric() {
            true => text.push(char::from(*byte)),
            false => text.push_str(&format!("!{byte:02x}")),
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
