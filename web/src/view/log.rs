//! Uniform access to the logs of running and crashed nodes.

use crate::simulation::run::Run;
use crate::view::scene::logs::Cell;
use raft_kv_consensus::{Durable, Entry, Payload};
use raft_kv_protocol::api::{Command, Condition, KeyWrite, Op, Put, Session, Txn, Write};
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_replica::Replica;
use raft_kv_sim::Node;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::lock_client::PROTECTED_KEY;

/// A node's log. A crashed node has only the part that reached its disk.
pub(super) enum Log<'a> {
    Running(&'a Replica),
    OnDisk(&'a Durable),
}

impl<'a> Log<'a> {
    /// Returns `None` if the node has never started.
    pub(super) fn of(run: &'a Run, id: NodeId) -> Option<Self> {
        let replica = run.sim().nodes().find(|node| node.id() == id).and_then(Node::replica);
        replica.map(Log::Running).or_else(|| run.on_disk(id).map(Log::OnDisk))
    }

    pub(super) fn last_index(&self) -> Index {
        match self {
            Self::Running(replica) => replica.raft().log().last_index(),
            Self::OnDisk(disk) => Index(self.base().index.0 + disk.entries.len() as u64),
        }
    }

    /// The last index in the node's snapshot, or 0.
    pub(super) fn snapshot_index(&self) -> Index {
        match self {
            Self::Running(replica) => replica.raft().snapshot_last().index,
            Self::OnDisk(_) => self.base().index,
        }
    }

    /// The last compacted entry.
    pub(super) fn base(&self) -> EntryId {
        match self {
            Self::Running(replica) => replica.raft().log().base(),
            Self::OnDisk(disk) => disk.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default(),
        }
    }

    fn entry(&self, index: Index) -> Option<&Entry> {
        match self {
            Self::Running(replica) => replica.raft().log().entry(index),
            Self::OnDisk(disk) => {
                let offset = index.0.checked_sub(self.base().index.0 + 1)?;
                disk.entries.get(usize::try_from(offset).ok()?)
            }
        }
    }

    /// The state machine commands at `index`, if that entry holds any.
    pub(super) fn commands(&self, index: Index) -> Vec<Command> {
        match self.entry(index).map(|entry| &entry.payload) {
            Some(Payload::Command(bytes)) => Command::decode_all(bytes).unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    /// Whether the entry at `index` has a command of this session.
    pub(super) fn has_session(&self, index: Index, session: Option<Session>) -> bool {
        self.commands(index).iter().any(|command| command.session == session)
    }

    pub(super) fn cell(&self, index: Index) -> Cell {
        if index <= self.base().index {
            return Cell::Compacted(self.base());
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
        Cell::Entry { term: entry.term, label: entry_label(entry), durable, committed, applied }
    }
}

/// The condition of a single-key write, if it can fail.
pub(super) fn condition(write: &Write) -> Option<Condition> {
    Some(write.as_key_write()?.condition).filter(|condition| *condition != Condition::Any)
}

/// An entry's content, abbreviated to fit a cell.
pub(super) fn entry_label(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Noop => "no-op".to_owned(),
        Payload::Configuration(configuration) if configuration.is_joint() => "joint".to_owned(),
        Payload::Configuration(_) => "config".to_owned(),
        Payload::Command(bytes) => match Command::decode_all(bytes) {
            Some(commands) => {
                Vec::from_iter(commands.iter().map(|command| write_label(&command.write)))
                    .join(", ")
            }
            None => "command".to_owned(),
        },
    }
}

fn write_label(write: &Write) -> String {
    // A question mark flags a conditional write. It comes first, since a cell may clip the end.
    let flag = if condition(write).is_some() { "?" } else { "" };
    match write {
        Write::Txn(txn) => {
            match write.as_key_write().filter(|it| **it.key != *PROTECTED_KEY.as_bytes()) {
                Some(KeyWrite { key, value: Some(value), .. }) => {
                    format!("{flag}{}={}", Abbreviated(key), Abbreviated(value))
                }
                Some(KeyWrite { key, value: None, .. }) => format!("{flag}−{}", Abbreviated(key)),
                None => txn_label(txn),
            }
        }
        other => other.name().to_owned(),
    }
}

/// Labels a transaction with a single put like a write, using the last segment of its key.
fn txn_label(txn: &Txn) -> String {
    let ([Op::Put(Put { key, value: Some(value), .. })], []) = (&*txn.success, &*txn.failure)
    else {
        return "txn".to_owned();
    };
    let flag = if txn.compare.is_empty() { "" } else { "?" };
    let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    format!("{flag}{}={}", Abbreviated(name), Abbreviated(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Compare, KeyRange, Relation, Target};

    #[test]
    fn transaction_with_one_put_is_labelled_like_a_write() {
        let put = Op::Put(Put::new("demo/lock".into(), "A".into()));
        let mut txn = Txn { success: vec![put.clone()], ..Txn::default() };
        assert_eq!(txn_label(&txn), "lock=A");
        let keys = KeyRange::Key("demo/lock".into());
        txn.compare.push(Compare { keys, relation: Relation::Equal, target: Target::Version(0) });
        assert_eq!(txn_label(&txn), "?lock=A");
        txn.failure.push(put);
        assert_eq!(txn_label(&txn), "txn");
    }
}
