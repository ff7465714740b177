//! The `raft` crate, TiKV's port of etcd's Raft, as a [`Node`].

use crate::cluster::{Input, Node, Settings, Tracer};
use crate::tracer::Fields;
use raft::eraftpb::{ConfState, Entry, HardState, Message, MessageType, Snapshot};
use raft::{
    Config, GetEntriesContext, RaftState, RawNode, SnapshotStatus, StateRole, Storage, StorageError,
};
use std::collections::VecDeque;

/// The crate's own `MemStorage` forgets the term of the last compacted entry.
#[derive(Clone, Default)]
pub(crate) struct Store {
    hard_state: HardState,
    voters: ConfState,
    /// The index and the term of the snapshot's last entry.
    base: (u64, u64),
    entries: Vec<Entry>,
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.voters.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let start = low.checked_sub(self.base.0 + 1).ok_or(StorageError::Compacted)? as usize;
        let mut entries = self.entries[start..][..(high - low) as usize].to_vec();
        raft::util::limit_size(&mut entries, bytes_max.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(match index.checked_sub(self.base.0).ok_or(StorageError::Compacted)? {
            0 => self.base.1,
            offset => self.entries.get(offset as usize - 1).ok_or(StorageError::Unavailable)?.term,
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + self.entries.len() as u64)
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        let meta = snapshot.mut_metadata();
        (meta.index, meta.term) = self.base;
        meta.set_conf_state(self.voters.clone());
        Ok(snapshot)
    }
}

pub(crate) struct RaftRs {
    raw: RawNode<Store>,
    settings: Settings,
    disk: Store,
    /// Each pending write's number, the disk after it, and the messages that wait for it.
    writes: VecDeque<(u64, Store, Vec<Message>)>,
    released: Vec<Message>,
    /// The crate draws its timeouts from the system's generator, so they are overwritten with this.
    seed: u64,
}

impl Node for RaftRs {
    const NAME: &str = "raft-rs";
    type Disk = Store;
    type Message = Message;

    fn start(id: u64, settings: Settings, mut disk: Store, _: u64, seed: u64) -> Self {
        disk.voters = ConfState::from((1..=settings.nodes, []));
        let config = Config {
            election_tick: 10,
            heartbeat_tick: 3,
            applied: disk.base.0,
            pre_vote: settings.pre_vote,
            check_quorum: settings.check_quorum,
            max_size_per_msg: if settings.has_small_batches { 20 } else { 1 << 20 },
            ..Config::new(id)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, disk.clone(), &logger).expect("the settings are valid");
        Self { raw, settings, disk, writes: VecDeque::new(), released: Vec::new(), seed }
    }

    fn crash(self) -> Store {
        self.disk
    }

    fn step(&mut self, _: u64, input: Input<Message>) -> bool {
        match input {
            Input::Tick => {
                let draw = self.seed.rotate_left(self.raw.raft.term as u32) % 10;
                self.raw.raft.set_randomized_election_timeout(10 + draw as usize);
                return self.raw.tick();
            }
            Input::Message(message) => _ = self.raw.step(message),
            Input::Sync => {
                let Some((number, disk, messages)) = self.writes.pop_front() else { return false };
                (self.disk, self.released) = (disk, messages);
                self.raw.on_persist_ready(number);
            }
            _ if self.raw.raft.state != StateRole::Leader => return false,
            Input::Propose => _ = self.raw.propose(Vec::new(), vec![0]),
            Input::TransferLeadership(to) => self.raw.transfer_leader(to),
        }
        true
    }

    fn output(&mut self, now: u64, tracer: &mut Tracer) -> Vec<(u64, Message)> {
        let mut messages = std::mem::take(&mut self.released);
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            let store = self.raw.mut_store();
            messages.extend(ready.take_messages());
            let has_snapshot = !ready.snapshot().is_empty();
            if has_snapshot {
                let meta = ready.snapshot().get_metadata();
                (store.base, store.entries) = ((meta.index, meta.term), Vec::new());
            }
            if let Some(first) = ready.entries().first() {
                store.entries.truncate((first.index - store.base.0 - 1) as usize);
                store.entries.extend_from_slice(ready.entries());
            }
            if let Some(hard_state) = ready.hs() {
                store.hard_state = hard_state.clone();
            }
            for Entry { index, term, .. } in ready.take_committed_entries() {
                tracer.event("apply", &[("index", &index), ("command", &term)]);
                if index >= store.base.0 + self.settings.snapshot_interval {
                    store.entries.drain(..(index - store.base.0) as usize);
                    store.base = (index, term);
                }
            }
            // One pending write can absorb the next, as long as its messages wait for both.
            let mut held = ready.take_persisted_messages();
            if let Some((.., earlier)) = self.writes.pop_back_if(|_| ready.number() % 4 != 0) {
                held.splice(..0, earlier);
            }
            self.writes.push_back((ready.number(), store.clone(), held));
            self.raw.advance_append_async(ready);
            // The crate cannot campaign between receiving a snapshot and applying it.
            while has_snapshot && self.step(now, Input::Sync) {
                messages.append(&mut self.released);
            }
            self.raw.advance_apply();
        }
        for message in messages.iter().filter(|it| it.msg_type == MessageType::MsgSnapshot) {
            self.raw.report_snapshot(message.to, SnapshotStatus::Finish);
        }
        messages.into_iter().map(|message| (message.to, message)).collect()
    }

    fn log_state(&self, tracer: &mut Tracer) {
        let (raft, log) = (&self.raw.raft, &self.raw.raft.raft_log);
        let term = |index| log.term(index).expect("the log has the index");
        let matched = |id| raft.prs().get(id).map_or(0, |progress| progress.matched);
        let first = log.first_index();
        let fields: Fields = &[
            ("term", &raft.term),
            ("role", &format!("{:?}", raft.state)),
            ("votedFor", &raft.vote),
            ("commitIndex", &log.committed),
            ("lastIncludedIndex", &(first - 1)),
            ("lastIncludedTerm", &term(first - 1)),
            ("matchIndex", &Vec::from_iter((1..=self.settings.nodes).map(matched))),
        ];
        tracer.state(first, &Vec::from_iter((first..=log.last_index()).map(term)), fields);
    }

    fn describe(message: &Message, log: &mut dyn FnMut(&str, Fields)) {
        let Message { term, index, log_term, commit, reject, .. } = message;
        let mut log = |kind, fields: Fields| log(kind, &[&[("term", term as _)], fields].concat());
        // The messages of elections also tell the recipient what is committed.
        let request: Fields =
            &[("lastLogIndex", index), ("lastLogTerm", log_term), ("leaderCommit", commit)];
        let reply: Fields = &[("voteGranted", &!reject), ("leaderCommit", commit)];
        match message.msg_type {
            MessageType::MsgRequestVote => log("RequestVote", request),
            MessageType::MsgRequestVoteResponse => log("RequestVoteReply", reply),
            MessageType::MsgRequestPreVote => log("PreVote", request),
            MessageType::MsgRequestPreVoteResponse => log("PreVoteReply", reply),
            MessageType::MsgAppend => log(
                "AppendEntries",
                &[
                    ("prevLogIndex", index),
                    ("prevLogTerm", log_term),
                    ("entries", &Vec::from_iter(message.entries.iter().map(|entry| entry.term))),
                    ("leaderCommit", commit),
                ],
            ),
            MessageType::MsgHeartbeat => log("AppendEntries", &[("leaderCommit", commit)]),
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
                log("AppendEntriesReply", &[("success", &!reject), ("matchIndex", index)]);
            }
            MessageType::MsgSnapshot => {
                let meta = message.get_snapshot().get_metadata();
                let last: Fields =
                    &[("lastIncludedIndex", &meta.index), ("lastIncludedTerm", &meta.term)];
                log("InstallSnapshot", last);
            }
            other => log(&format!("{other:?}"), &[]),
        }
    }
}
