//! Samples the ends of the nodes' logs, in rounds.
//!
//! A round asks every node for the same indexes, and is shown as a whole. The logs of a busy
//! cluster would otherwise have nothing in common, since each grows by hundreds of entries between
//! two replies. A round starts only if a status report shows a change, so an idle cluster gets no
//! requests, and a busy one gets one per node and second.

use super::log_tail::LogTail;
use raft_kv_admin::health::{ClusterState, Fault};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::{LogExcerpt, Request, Status};
use std::collections::{BTreeMap, BTreeSet};

/// A round asks for this many indexes before the end of the longest log, and for a few after it.
/// Those that are out of view still help if their node dies and the view moves.
const ENTRIES_BEFORE_END: u64 = LogExcerpt::ENTRIES_MAX - 5;

/// The shortest time between two rounds, which is also how long one waits for a slow node.
const ROUND_MS_MIN: f64 = 200.0;

/// Logs that grow by more entries per second are too fast to follow.
const FOLLOWED_RATE_MAX: f64 = 16.0;

/// The time between two samples of such logs, which is enough to read one.
const SAMPLE_INTERVAL_MS: f64 = 1_000.0;

/// The latest round, and the one in progress.
#[derive(Debug, Default)]
pub struct LogSampler {
    /// The end of the longest log when the latest complete round began.
    pub last_index: Index,
    /// Each member's latest excerpt. That of a member that no longer responds is from an earlier
    /// round.
    pub excerpts: BTreeMap<NodeId, LogExcerpt>,
    /// The growth in entries per second, if it is too fast to follow.
    pub busy_rate: Option<f64>,
    /// The latest entries of the most advanced log, also those before its excerpt.
    pub tail: LogTail,
    round: Round,
    /// The nodes that owe a response.
    awaited: BTreeSet<NodeId>,
    /// The one among them that was asked for earlier entries of the tail.
    asked_for_earlier: Option<NodeId>,
}

#[derive(Debug, Default)]
struct Round {
    started_ms: f64,
    last_index: Index,
    /// The [`positions`] at the start. Empty if the round must be repeated.
    positions: Vec<u64>,
    received: BTreeMap<NodeId, LogExcerpt>,
}

impl LogSampler {
    /// Starts a round if one is due, and passes its requests to `send`, which returns whether the
    /// node is connected. Call it several times per second.
    pub fn poll(
        &mut self,
        state: &ClusterState,
        now_ms: f64,
        send: &mut dyn FnMut(NodeId, Request) -> bool,
    ) {
        let elapsed_ms = now_ms - self.round.started_ms;
        if elapsed_ms < ROUND_MS_MIN {
            return;
        }
        // A slow node must not hold up the others.
        self.publish();
        let is_member = |id: &NodeId| state.members.iter().any(|member| member.id == *id);
        self.excerpts.retain(|id, _| is_member(id));
        self.awaited.retain(is_member);
        if self.busy_rate.is_some() && elapsed_ms < SAMPLE_INTERVAL_MS {
            return;
        }
        let members = state.members.iter().filter(|it| it.fault != Some(Fault::Foreign));
        let statuses: Vec<&Status> = members.filter_map(|member| member.status).collect();
        let last_index = statuses.iter().map(|it| it.last_index).max().unwrap_or(self.last_index);
        let growth = last_index.0.saturating_sub(self.round.last_index.0);
        let rate = growth as f64 * 1_000.0 / elapsed_ms;
        let is_busy = rate > FOLLOWED_RATE_MAX && !self.excerpts.is_empty();
        self.busy_rate = is_busy.then_some(rate);
        let mut positions: Vec<u64> = statuses.iter().flat_map(|it| positions(it)).collect();
        if positions != self.round.positions {
            let first = Index(last_index.0.saturating_sub(ENTRIES_BEFORE_END));
            for &&Status { node, .. } in &statuses {
                if !self.awaited.contains(&node) && send(node, Request::LogExcerpt { first }) {
                    self.awaited.insert(node);
                } else {
                    positions.clear();
                }
            }
        } else if let Some(first) = self.tail.wanted().filter(|_| self.awaited.is_empty())
            && let Some(node) = state.leader
            && send(node, Request::LogExcerpt { first })
        {
            self.awaited.insert(node);
            self.asked_for_earlier = Some(node);
        }
        self.round = Round { started_ms: now_ms, last_index, positions, received: BTreeMap::new() };
    }

    /// Takes a node's response, or `None` if it has failed or its connection has closed. Returns
    /// whether that has completed the round.
    pub fn add(&mut self, node: NodeId, excerpt: Option<LogExcerpt>) -> bool {
        let is_earlier = self.asked_for_earlier.take_if(|asked| *asked == node).is_some();
        match excerpt {
            Some(excerpt) if is_earlier => self.tail.prepend(&excerpt),
            Some(excerpt) => drop(self.round.received.insert(node, excerpt)),
            None => self.round.positions.clear(),
        }
        let is_complete = self.awaited.remove(&node) && self.awaited.is_empty();
        if is_complete {
            self.publish();
        }
        is_complete
    }

    fn publish(&mut self) {
        if !self.round.received.is_empty() {
            self.last_index = self.round.last_index;
            let last = |excerpt: &&LogExcerpt| {
                (
                    excerpt.entries.last().map(|entry| (entry.term, entry.index)),
                    excerpt.commit_index,
                )
            };
            if let Some(most_advanced) = self.round.received.values().max_by_key(last) {
                self.tail.extend(most_advanced);
            }
            self.excerpts.append(&mut self.round.received);
        }
    }
}

/// The numbers of a status that change whenever the node's excerpt does.
fn positions(status: &Status) -> impl Iterator<Item = u64> {
    let Status { last_index, durable_index, commit_index, applied_index, .. } = *status;
    let own = [last_index, durable_index, commit_index, applied_index, status.snapshot_index];
    let indexes = own.into_iter().chain(status.followers.iter().map(|it| it.match_index));
    [status.node.0, status.term.0].into_iter().chain(indexes.map(|index| index.0))
}
