//! What the nodes' logs hold.

use super::{ViewOptions, latest_leader};
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::scene::Node;
use crate::view::scene::logs::{Believed, Cell, Logs, Row};
use raft_core::id::{EntryId, Index, NodeId};
use raft_core::raft::Role;
use raft_core::raft::disk::Durable;
use raft_core::raft::message::{Entry, Payload};
use raft_core::replica::Replica;
use raft_core::store::command::{Command, Condition, Write};
use raft_sim::display::Abbreviated;

/// The logs of these nodes.
pub(super) fn of(run: &Run, view: &ViewOptions, nodes: &[Node]) -> Logs {
    let logs: Vec<Option<Log<'_>>> = nodes.iter().map(|node| Log::of(run, node.id)).collect();
    let last = logs.iter().flatten().map(Log::last).max().unwrap_or_default();
    let indexes = view.log_indexes(last);
    let is_picked = |node: &&raft_sim::Node| view.picked == Some(Selection::Node(node.id()));
    let picked = run.sim().nodes().find(is_picked).filter(|node| node.is_leader());
    let picked = picked.and_then(raft_sim::Node::replica);
    let leader = picked.or(latest_leader(run.sim())).map(|leader| leader.raft().role());
    let row = |(node, log): (&Node, &Option<Log<'_>>)| {
        let cell = |index: &Index| log.as_ref().map_or(Cell::Empty, |log| log.cell(*index));
        let progress = match leader {
            Some(Role::Leader(leader)) => leader.followers.get(&node.id),
            _ => None,
        };
        let believed = progress
            .map(|known| Believed { matching: known.match_index, next: Some(known.next_index) });
        let ends = log.as_ref().map(|log| [log.snapshot(), log.last()]).unwrap_or_default();
        Row::new(indexes.iter().map(cell).collect(), indexes[0], ends, believed)
    };
    Logs { rows: nodes.iter().zip(&logs).map(row).collect(), indexes, picked: view.entry() }
}

/// A node's log: of one that is down, what is on its disk. The rest went with its memory.
pub(super) enum Log<'a> {
    Running(&'a Replica),
    OnDisk(&'a Durable),
}

impl<'a> Log<'a> {
    /// `None` of a node that was never started.
    pub(super) fn of(run: &'a Run, id: NodeId) -> Option<Self> {
        let up = run.sim().nodes().find(|node| node.id() == id).and_then(raft_sim::Node::replica);
        up.map(Log::Running).or_else(|| run.on_disk(id).map(Log::OnDisk))
    }

    fn last(&self) -> Index {
        match self {
            Self::Running(replica) => replica.raft().log().last_index(),
            Self::OnDisk(disk) => Index(self.base().index.0 + disk.entries.len() as u64),
        }
    }

    fn snapshot(&self) -> Index {
        match self {
            Self::Running(replica) => replica.raft().snapshot_last().index,
            Self::OnDisk(_) => self.base().index,
        }
    }

    /// The last entry of which nothing is left but what it led to.
    fn base(&self) -> EntryId {
        match self {
            Self::Running(replica) => replica.raft().log().base(),
            Self::OnDisk(disk) => disk.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default(),
        }
    }

    fn entry(&self, index: Index) -> Option<&Entry> {
        match self {
            Self::Running(replica) => replica.raft().log().entry(index),
            Self::OnDisk(disk) => {
                disk.entries.get(index.0.checked_sub(self.base().index.0 + 1)? as usize)
            }
        }
    }

    /// Why the write in an entry may change nothing, as the end of a sentence; of other entries
    /// nothing.
    pub(super) fn caveat(&self, index: Index) -> Option<String> {
        let Payload::Command(bytes) = &self.entry(index)?.payload else { return None };
        let command = Command::decode(bytes)?;
        // Only its session tells a write that is sent again from another that says the same (§8).
        let is_it = |earlier: &u64| match self.entry(Index(*earlier)) {
            Some(Entry { payload: Payload::Command(it), .. }) => it == bytes,
            _ => false,
        };
        let first = command.session.and((self.base().index.0 + 1..index.0).find(is_it));
        match (first, condition(&command.write)) {
            (Some(first), _) => Some(format!(", which repeats the write in entry {first}")),
            (None, None) => None,
            (None, Some(condition)) => Some(format!(
                ", to take effect only{}",
                raft_sim::display::DisplayCondition(condition)
            )),
        }
    }

    /// Whether an entry is a write that its node has applied.
    pub(super) fn has_applied_write(&self, index: Index) -> bool {
        matches!(self, Self::Running(replica) if index <= replica.applied_index())
            && matches!(self.entry(index), Some(Entry { payload: Payload::Command(_), .. }))
    }

    /// One place of the log.
    pub(super) fn cell(&self, index: Index) -> Cell {
        if index <= self.base().index {
            return Cell::Folded(Some(self.base()));
        }
        let Some(entry) = self.entry(index) else { return Cell::Empty };
        let (durable, committed, applied) = match self {
            Self::Running(replica) => (
                index <= replica.raft().log().durable(),
                index <= replica.raft().commit_index(),
                index <= replica.applied_index(),
            ),
            Self::OnDisk(_) => (true, false, false),
        };
        Cell::Entry { term: entry.term, says: says(entry), durable, committed, applied }
    }
}

/// The condition of a write of one key, if it can fail.
fn condition(write: &Write) -> Option<&Condition> {
    let (Write::Set { condition, .. } | Write::Delete { condition, .. }) = write else {
        return None;
    };
    Some(condition).filter(|condition| **condition != Condition::Any)
}

/// What an entry says, in a few letters. A question mark is for a condition: applied, it may have
/// changed nothing. It comes first, since a cell may have no room for the end.
pub(super) fn says(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Noop => "no-op".to_owned(),
        Payload::Configuration(_) => "config".to_owned(),
        Payload::Command(bytes) => match Command::decode(bytes) {
            Some(Command { write, .. }) => {
                let doubt = if condition(&write).is_some() { "?" } else { "" };
                match &write {
                    Write::Set { key, value, .. } => {
                        format!("{doubt}{}={}", Abbreviated(key), Abbreviated(value))
                    }
                    Write::Delete { key, .. } => format!("{doubt}−{}", Abbreviated(key)),
                    Write::Txn(_) => "txn".to_owned(),
                    Write::Compact { .. } => "compact".to_owned(),
                    Write::Grant { .. } => "grant".to_owned(),
                    Write::KeepAlive { .. } => "renew".to_owned(),
                    Write::Revoke { .. } => "revoke".to_owned(),
                    Write::SetQuota { .. } => "quota".to_owned(),
                    Write::Tick => "tick".to_owned(),
                    Write::Configure(_) => "settings".to_owned(),
                    Write::Auth(_) => "auth".to_owned(),
                }
            }
            None => "command".to_owned(),
        },
    }
}
