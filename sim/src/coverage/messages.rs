//! Coverage points for messages, detected when they are sent, delivered or dropped.

use crate::coverage::{Coverage, node_index};
use crate::network::{Endpoint, Flight, Packet};
use crate::node::Node;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::{AppendResult, Body, Entry, Message, Mode, Raft, Role};
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_replica::{Effects, Envelope, PeerBody};

impl Coverage {
    /// Observes the messages and responses that a node sends after a step.
    pub(super) fn on_send(&mut self, raft: &Raft, effects: &Effects) {
        let mut last_recipient = None;
        let tracked = &mut self.nodes[node_index(raft.id())];
        for Envelope { to, body, .. } in &effects.send {
            let PeerBody::Raft(Message { body, .. }) = body else { continue };
            let s = &mut self.sometimes;
            match body {
                Body::AppendEntries { entries, .. } => {
                    tracked.appends += 1;
                    s.hit_if(
                        last_recipient == Some(*to) && !entries.is_empty(),
                        Point::PipelinedAppends,
                    );
                    last_recipient = if entries.is_empty() { last_recipient } else { Some(*to) };
                }
                Body::AppendEntriesReply {
                    result: AppendResult::Mismatch { rejected, hint },
                    ..
                } => on_conflict_hint(s, raft, *rejected, *hint),
                Body::ReadIndex { number } => {
                    let before = tracked.read_index_number.replace(*number);
                    s.hit_if(before == Some(*number), Point::ReadIndexRetried);
                }
                _ => {}
            }
        }
        self.on_responses(raft, effects);
    }

    /// Observes a message that is not delivered, because its recipient is down or its link is
    /// `cut`. `one_way` tells whether the reverse direction still works.
    pub(crate) fn on_drop(&mut self, flight: &Flight, is_down: bool, cut: bool, one_way: bool) {
        let s = &mut self.sometimes;
        s.hit_if(is_down, Point::DownAtArrival);
        s.hit_if(cut && !flight.lost, Point::CutInFlight);
        s.hit_if(one_way, Point::OneWay);
    }

    /// Observes a message delivered to a running node.
    pub(crate) fn on_deliver(&mut self, nodes: &[Node], flight: &Flight) {
        let Endpoint::Node(to) = flight.to else { return };
        let Some(replica) = nodes[node_index(to)].replica() else { return };
        if let Endpoint::Node(from) = flight.from {
            let newest = self.newest.entry((from, to)).or_default();
            self.sometimes.hit_if(*newest > flight.id, Point::Reordered);
            *newest = flight.id.max(*newest);
            let crashed_at = self.nodes[node_index(from)].crashed_at;
            self.sometimes.hit_if(crashed_at > flight.sent_at, Point::SentBeforeCrash);
        }
        match &flight.packet {
            Packet::Peer(Envelope { from, body: PeerBody::Raft(message), .. }) => {
                self.on_raft_message(to, replica.raft(), *from, message, flight);
            }
            Packet::Peer(Envelope { body: PeerBody::Forward { request, .. }, .. }) => {
                self.on_forward(request);
            }
            Packet::Request { ticket, request } => {
                self.on_request(to, replica.raft(), *ticket, request);
            }
            Packet::Peer(_) | Packet::Response { .. } => {}
        }
    }

    fn on_raft_message(
        &mut self,
        to: NodeId,
        raft: &Raft,
        from: NodeId,
        message: &Message,
        flight: &Flight,
    ) {
        let s = &mut self.sometimes;
        let tracked = &mut self.nodes[node_index(to)];
        let is_current = message.term == raft.term();
        if self.leaders.last_key_value().is_some_and(|(newest, _)| *newest > message.term) {
            on_late_message(s, raft, message);
        }
        match &message.body {
            Body::AppendEntries { prev, commit, entries, .. } => {
                if is_current {
                    tracked.leader_commit = tracked.leader_commit.max(*commit);
                }
                if entries.is_empty() {
                    return;
                }
                s.hit_if(message.term < raft.term(), Point::AppendOfOldTerm);
                s.hit_if(tracked.started_at > flight.sent_at, Point::AppendAfterRestart);
                s.hit_if(prev.index < raft.snapshot_last().index, Point::AppendBehindSnapshot);
                s.hit_if(is_current && has_all(raft, *prev, entries), Point::AppendOfKnown);
            }
            Body::AppendEntriesReply {
                result: AppendResult::Mismatch { rejected, .. }, ..
            } if is_current && is_probing(raft, from) => {
                let before = tracked.rejections.insert(from, (raft.term(), *rejected));
                let twice = before.is_some_and(|(term, at)| term == raft.term() && *rejected < at);
                s.hit_if(twice, Point::ProbedTwice);
            }
            Body::AppendEntriesReply { result: AppendResult::Full { .. }, .. } => {
                s.hit(Point::FullFollower);
            }
            Body::InstallSnapshot { meta, offset, data, done, .. } if is_current => {
                let end = offset + data.len() as u64;
                let before = tracked.last_chunk.replace((meta.last, from, end));
                // A jump in the offset means that the leader skips chunks that its predecessor
                // sent.
                let skips_chunks = before.is_some_and(|(last, by, end)| {
                    (last, by) == (meta.last, from) && *offset > end
                });
                s.hit_if(skips_chunks, Point::SnapshotResumed);
                s.hit_if(*offset > 0, Point::SnapshotInChunks);
                s.hit_if(meta.last.index <= raft.commit_index(), Point::SnapshotRedundant);
                tracked.receiving = !done && meta.last.index > raft.commit_index();
            }
            Body::ReadIndex { .. } => s.hit(Point::ReadIndexRequested),
            _ => {}
        }
    }
}

/// Observes a message that arrives after a leader of a later term was elected.
fn on_late_message(s: &mut Sometimes, raft: &Raft, message: &Message) {
    match message.body {
        Body::AppendEntriesReply { result: AppendResult::StaleTerm, .. } => {}
        Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply { .. } => {
            s.hit(Point::ReplyAfterElection);
            let leads_again = matches!(raft.role(), Role::Leader(_)) && raft.term() > message.term;
            s.hit_if(leads_again, Point::ReplyInNextLeadership);
        }
        Body::RequestVoteReply { pre_vote: false, rejection: None, .. } => {
            s.hit(Point::VoteAfterElection);
        }
        Body::ReadIndexReply { .. } => s.hit(Point::ReadIndexAfterElection),
        _ => {}
    }
}

fn has_all(raft: &Raft, prev: EntryId, entries: &[Entry]) -> bool {
    (prev.index.next().0..)
        .zip(entries)
        .all(|(index, entry)| raft.log().term_at(Index(index)) == Some(entry.term))
}

/// Whether the leader is still probing for the point where the follower's log matches its own.
fn is_probing(raft: &Raft, follower: NodeId) -> bool {
    let Role::Leader(leader) = raft.role() else { return false };
    let progress = leader.followers.get(&follower);
    progress.is_some_and(|progress| matches!(progress.mode, Mode::Probe { .. }))
}

/// Observes a follower's conflict hint: the last entry at which the logs can still match.
fn on_conflict_hint(s: &mut Sometimes, raft: &Raft, rejected: Index, hint: EntryId) {
    let log = raft.log();
    s.hit_if(rejected > log.last_index(), Point::HintForShortLog);
    let skipped: Vec<_> =
        (hint.index.next().0..=rejected.0).filter_map(|index| log.term_at(Index(index))).collect();
    s.hit_if(skipped.len() > 1, Point::HintSkippedEntries);
    s.hit_if(skipped.first() != skipped.last(), Point::HintSkippedTerms);
}
