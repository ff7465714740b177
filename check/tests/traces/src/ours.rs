//! raft-kv's own Raft as a [`Node`].

use crate::cluster::{Input, Node, Settings, Tracer};
use crate::tracer::Fields;
use raft_kv_consensus::{
    self as consensus, AppendResult, Body, Bytes, Config, Durable, Envelope, Extensions,
    Incarnation, Index, Instant, Member, NodeId, Raft, RoleName, Timing, WriteBatch,
};
use std::collections::VecDeque;
use std::time::Duration;

const TICK_US: u64 = 10_000;

pub(crate) struct Ours {
    raft: Raft,
    settings: Settings,
    disk: Durable,
    writes: VecDeque<WriteBatch>,
    applied: Index,
}

impl Node for Ours {
    const NAME: &str = "raft-kv";
    type Disk = Durable;
    type Message = Envelope;

    fn start(id: u64, settings: Settings, disk: Durable, now: u64, seed: u64) -> Self {
        let members = (1..=settings.nodes).map(|id| Member::new(NodeId(id), format!("host{id}")));
        let mut config = Config::new(NodeId(id), Incarnation(id), members.collect(), seed);
        let Settings { pre_vote, check_quorum, .. } = settings;
        config.extensions = Extensions::new(pre_vote, check_quorum);
        let tick = Duration::from_micros(TICK_US);
        config.timing = Timing::new(10 * tick, 3 * tick);
        config.limits.log_keep_entries = 2;
        if settings.has_small_batches {
            config.limits.append_entries_max = 2;
        }
        let raft = Raft::restore(config, disk.clone(), Instant(now * TICK_US))
            .expect("the settings and the disk are valid");
        Self { raft, settings, disk, writes: VecDeque::new(), applied: Index(0) }
    }

    fn crash(self) -> Durable {
        self.disk
    }

    fn step(&mut self, now: u64, input: Input<Envelope>) -> bool {
        let now = Instant(now * TICK_US);
        match input {
            Input::Tick if now < self.raft.deadline() => return false,
            Input::Tick => self.raft.step(now, consensus::Input::Wake),
            Input::Message(envelope) => self.raft.step(now, consensus::Input::Message(envelope)),
            Input::Propose => return self.raft.propose(now, vec![0]).is_ok(),
            Input::TransferLeadership(to) => _ = self.raft.transfer(now, Some(NodeId(to))),
            Input::Sync => {
                let Some(write) = self.writes.pop_front() else { return false };
                self.disk.apply(&write).expect("writes complete in order");
                self.raft.step(now, consensus::Input::Persisted(write.seq));
            }
        }
        true
    }

    fn output(&mut self, now: u64, tracer: &mut Tracer) -> Vec<(u64, Envelope)> {
        let (now, mut messages) = (Instant(now * TICK_US), Vec::new());
        while let Some(output) = self.raft.output() {
            messages.extend(output.messages.into_iter().map(|envelope| (envelope.to.0, envelope)));
            self.writes.extend(output.write);
            if let Some(last) = output.load {
                tracer.event("apply-snapshot", &[("index", &last.index.0)]);
                self.applied = last.index;
                self.raft.step(now, consensus::Input::Loaded(last));
            }
            for (id, _) in output.committed.entries(self.raft.log()) {
                tracer.event("apply", &[("index", &id.index.0), ("command", &id.term.0)]);
                self.applied = id.index;
            }
            for request in output.chunks {
                let data = Bytes::copy_from_slice(b"state");
                self.raft.step(now, consensus::Input::Chunk { request, data, done: true });
            }
            if self.applied.0 >= self.raft.snapshot_last().index.0 + self.settings.snapshot_interval
            {
                self.raft.compact(now, self.applied);
            }
        }
        messages
    }

    fn log_state(&self, tracer: &mut Tracer) {
        let (raft, log) = (&self.raft, self.raft.log());
        let role = match raft.role_name() {
            RoleName::Follower => "follower",
            RoleName::PreCandidate => "pre-candidate",
            RoleName::Candidate => "candidate",
            RoleName::Leader => "leader",
        };
        let mut matched = vec![0; self.settings.nodes as usize];
        for (id, progress) in raft.inspect().followers() {
            matched[id.0 as usize - 1] = progress.match_index.0;
        }
        let first = log.base().index.0 + 1;
        let terms = (first..).map_while(|index| Some(log.term_at(Index(index))?.0));
        let fields: Fields = &[
            ("term", &raft.term().0),
            ("role", &role),
            ("votedFor", &raft.vote().map_or(0, |id| id.0)),
            ("commitIndex", &raft.commit_index().0),
            ("lastIncludedIndex", &log.base().index.0),
            ("lastIncludedTerm", &log.base().term.0),
            ("matchIndex", &matched),
        ];
        tracer.state(first, &Vec::from_iter(terms), fields);
    }

    fn describe(envelope: &Envelope, log: &mut dyn FnMut(&str, Fields)) {
        let term = envelope.message.term.0;
        let mut log = |kind, fields: Fields| log(kind, &[&[("term", &term as _)], fields].concat());
        match &envelope.message.body {
            Body::RequestVote { pre_vote, last, .. } => log(
                if *pre_vote { "PreVote" } else { "RequestVote" },
                &[("lastLogIndex", &last.index.0), ("lastLogTerm", &last.term.0)],
            ),
            Body::RequestVoteReply { pre_vote, rejection, .. } => log(
                if *pre_vote { "PreVoteReply" } else { "RequestVoteReply" },
                &[("voteGranted", &rejection.is_none())],
            ),
            Body::AppendEntries { prev, commit, entries, .. } => log(
                "AppendEntries",
                &[
                    ("prevLogIndex", &prev.index.0),
                    ("prevLogTerm", &prev.term.0),
                    ("entries", &Vec::from_iter(entries.iter().map(|entry| entry.term.0))),
                    ("leaderCommit", &commit.0),
                ],
            ),
            Body::AppendEntriesReply { result: AppendResult::Matched { match_index }, .. } => {
                log("AppendEntriesReply", &[("success", &true), ("matchIndex", &match_index.0)]);
            }
            Body::AppendEntriesReply { .. } => log("AppendEntriesReply", &[("success", &false)]),
            Body::InstallSnapshot { meta, .. } => log(
                "InstallSnapshot",
                &[
                    ("lastIncludedIndex", &meta.last.index.0),
                    ("lastIncludedTerm", &meta.last.term.0),
                ],
            ),
            Body::InstallSnapshotReply { .. } => log("InstallSnapshotReply", &[]),
            Body::TimeoutNow => log("TimeoutNow", &[]),
            Body::ReadIndex { .. } | Body::ReadIndexReply { .. } => log("ReadIndex", &[]),
        }
    }
}
