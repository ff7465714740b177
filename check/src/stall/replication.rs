//! Follows entries from the leader's log to every commit index, and finds where they get stuck.

use super::findings::{Findings, Needs, Observation};
use super::waits::Waits;
use super::{Action, CALL_MS_MAX, Moment, Status};
use crate::cause::Cause;
use crate::log::EntryId;
use crate::trace::{Body, Event, Message, NodeId, Role};
use std::collections::BTreeMap;

/// This many refusals without a reason, and without a new entry between them, show a habit.
const REFUSALS_MIN: usize = 3;

#[derive(Default)]
pub(super) struct Replication {
    /// By follower and leader.
    inboxes: BTreeMap<(NodeId, NodeId), Inbox>,
    /// By leader and follower, in the leader's current term.
    progress: BTreeMap<(NodeId, NodeId), Progress>,
    /// A leader has to move a `nextIndex`, to send entries, and to commit one.
    next_index: Waits,
    unsent: Waits,
    commit: Waits,
    /// A leader has to announce its commit index, and a follower has to adopt it.
    announcement: Waits,
    adoption: Waits,
}

/// What a follower has received from one sender.
#[derive(Default)]
struct Inbox {
    latest_request: Option<usize>,
    /// How many requests it may refuse and has not refused yet. Replies need not be in order, so
    /// any refusal is put down to one of these.
    excuses: usize,
    /// How many requests have no reply yet, and the lowest `prevLogIndex` since none had to wait.
    waiting: usize,
    lowest_prev: u64,
    /// The refusals without an excuse since its log last changed, and the first of them.
    unexcused: usize,
    first_unexcused: Option<Observation>,
}

/// What a leader and one follower have exchanged in a term.
#[derive(Default)]
struct Progress {
    acknowledged: u64,
    /// The refusals that the follower has sent: in all, and by the request's `prevLogIndex`.
    refusals_sent: usize,
    refusals_by_index: BTreeMap<u64, usize>,
    refusals_received: usize,
    /// The snapshots that the leader has sent: in all, and of the latest one, with its last index.
    snapshots_sent: usize,
    latest_snapshot: (u64, usize),
    snapshot_replies: usize,
    /// The latest reply, if the leader has sent no request since.
    fresh_reply: Option<usize>,
    /// The step and the last index of the latest request that was not a heartbeat.
    latest_entries: Option<(usize, u64)>,
}

impl Progress {
    /// Whether the leader may still be waiting for the reply to a request with entries. Some send
    /// entries one call at a time, and only heartbeats meanwhile.
    fn may_await_entries(&self, moment: &Moment<'_>) -> bool {
        self.latest_entries.is_some_and(|(step, last_index)| {
            let waited_ms = moment.trace.elapsed_ms(step, moment.step);
            last_index > self.acknowledged && waited_ms.is_none_or(|ms| ms < CALL_MS_MAX)
        })
    }

    /// Whether the leader has certainly received a refusal of a request with this `prevLogIndex`.
    /// A leader rightly ignores the late refusals of its earlier requests.
    fn knows_of_refusal(&self, prev_index: u64) -> bool {
        let of_this = self.refusals_by_index.get(&prev_index).copied().unwrap_or(0);
        self.refusals_received > self.refusals_sent - of_this && of_this > 0
    }

    fn send_snapshot(&mut self, index: u64) {
        let earlier = if self.latest_snapshot.0 == index { self.latest_snapshot.1 } else { 0 };
        self.latest_snapshot = (index, earlier + 1);
        self.snapshots_sent += 1;
    }

    /// Whether the leader has certainly received a reply to its latest snapshot.
    fn knows_of_snapshot(&self) -> bool {
        self.snapshot_replies > self.snapshots_sent - self.latest_snapshot.1
    }
}

impl Replication {
    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        match moment.action {
            Action::Other(Event::Start) => self.forget(moment.id),
            Action::State(old) => self.change(moment, old, findings),
            Action::Receive(message) if moment.node.state_step.is_some() => match message.body {
                Body::AppendEntries { prev, .. } => {
                    let inbox = self.inboxes.entry((moment.id, message.from)).or_default();
                    inbox.latest_request = Some(moment.step);
                    inbox.excuses += usize::from(may_refuse(moment, message.term, prev));
                    let prev = prev.unwrap_or_default().index;
                    inbox.lowest_prev =
                        if inbox.waiting == 0 { prev } else { inbox.lowest_prev.min(prev) };
                    inbox.waiting += 1;
                }
                Body::InstallSnapshot { .. } => {
                    let inbox = self.inboxes.entry((moment.id, message.from)).or_default();
                    inbox.latest_request = None;
                    inbox.excuses += usize::from(message.term < moment.node.status.term);
                }
                Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply => {
                    self.receive_reply(moment, message, findings);
                }
                _ => {}
            },
            Action::Send(message) => match message.body {
                Body::AppendEntriesReply { success: true, .. } => {
                    self.accept(moment, message, findings);
                }
                Body::AppendEntriesReply { .. } => self.refuse(moment, message, findings),
                _ if message.is_from_leader() && moment.node.leads(message.term) => {
                    self.send_request(moment, message, findings);
                }
                _ => {}
            },
            _ => {}
        }
    }

    pub(super) fn finish(self, findings: &mut Findings<'_>) {
        for waits in [self.next_index, self.unsent, self.commit, self.announcement, self.adoption] {
            waits.finish(findings);
        }
    }

    /// Forgets what a node owed in its previous term or before its restart.
    fn forget(&mut self, node: NodeId) {
        self.progress.retain(|(leader, _), _| *leader != node);
        self.next_index.end_all(node);
        self.unsent.end_all(node);
        self.commit.end_all(node);
        self.announcement.end_all(node);
        self.adoption.end_all(node);
    }

    fn change(&mut self, moment: &Moment<'_>, old: Status, findings: &mut Findings<'_>) {
        let status = moment.node.status;
        if (status.term, status.role) != (old.term, old.role) {
            self.forget(moment.id);
        }
        if status.commit > old.commit {
            self.commit.end_all(moment.id);
            self.adoption.end_all(moment.id);
        }
        if status.last_index != old.last_index {
            for (_, inbox) in self.inboxes.range_mut((moment.id, 0)..=(moment.id, NodeId::MAX)) {
                inbox.unexcused = 0;
                inbox.first_unexcused = None;
            }
        }
        // Some implementations raise such a value only when they use it.
        let Some(state) = moment.node.state(moment.trace) else { return };
        for &(peer, _) in state.next_index.iter().filter(|(_, index)| *index == 0) {
            let progress = self.progress.get(&(moment.id, peer));
            if let Some(reply) = progress.and_then(|progress| progress.fresh_reply) {
                let what = format!(
                    "Node {} has nextIndex 0 for node {peer}, but the first entry has index 1.",
                    moment.id
                );
                let cause = Cause::NextIndexStuck;
                let zero = Observation { cause, step: moment.step, related: Some(reply), what };
                findings.add(Needs::FailedTest, zero);
            }
        }
    }

    /// A follower replies with success.
    fn accept(&mut self, moment: &Moment<'_>, reply: &Message, findings: &mut Findings<'_>) {
        let inbox = self.inboxes.entry((moment.id, reply.to)).or_default();
        inbox.waiting = inbox.waiting.saturating_sub(1);
        let request = inbox.latest_request.and_then(|step| moment.trace.message(step));
        let Status { term, commit, .. } = moment.node.status;
        let Some(request) = request.filter(|request| request.term == term) else { return };
        let Body::AppendEntries { prev: Some(prev), .. } = request.body else { return };
        let is_due = moment.trace.given.commit
            && (commit + 1..=request.last_index()).contains(&request.commit)
            && request.commit > moment.node.log.base().index
            && moment.node.log.holds(prev)
            // A follower may answer a late request without looking at it.
            && prev.index >= commit;
        if is_due {
            let related = inbox.latest_request;
            self.adoption.round(moment, reply.to, commit, findings, |step| {
                let what = format!(
                    "Node {} accepts requests with leaderCommit {}, but its commitIndex stays at \
                     {commit}.",
                    moment.id, request.commit
                );
                Observation { cause: Cause::CommitNotShared, step, related, what }
            });
        }
    }

    /// A follower replies without success.
    fn refuse(&mut self, moment: &Moment<'_>, reply: &Message, findings: &mut Findings<'_>) {
        let inbox = self.inboxes.entry((moment.id, reply.to)).or_default();
        inbox.waiting = inbox.waiting.saturating_sub(1);
        let request = inbox.latest_request.and_then(|step| moment.trace.message(step));
        let prev = request.and_then(|request| match request.body {
            Body::AppendEntries { prev, .. } => prev,
            _ => None,
        });
        if moment.nodes.get(&reply.to).is_some_and(|leader| leader.leads(reply.answered_term())) {
            let progress = self.progress.entry((reply.to, moment.id)).or_default();
            progress.refusals_sent += 1;
            if let Some(prev) = prev {
                *progress.refusals_by_index.entry(prev.index).or_default() += 1;
            }
        }
        if inbox.excuses > 0 {
            inbox.excuses -= 1;
            return;
        }
        // The node may have changed while the request was waiting for the lock.
        let Some((request, prev)) = request.zip(prev) else { return };
        // The reply may also be to an earlier request, which has become late in a queue.
        let is_late = inbox.lowest_prev < moment.node.status.commit;
        if is_late || reply.term > request.term || may_refuse(moment, request.term, Some(prev)) {
            return;
        }
        inbox.unexcused += 1;
        let related = inbox.latest_request;
        let first = inbox.first_unexcused.get_or_insert_with(|| {
            let reason = match prev.index {
                0 => "prevLogIndex is 0, which matches every log".to_owned(),
                _ => format!("its log has {prev}, which the request names as the previous one"),
            };
            let what = format!(
                "Node {} refused AppendEntries from its leader, node {}, although {reason}.",
                moment.id, reply.to
            );
            Observation { cause: Cause::AppendRefused, step: moment.step, related, what }
        });
        if inbox.unexcused >= REFUSALS_MIN {
            findings.add_until(moment.step, Needs::Times(1), first.clone());
        }
    }

    fn receive_reply(&mut self, moment: &Moment<'_>, reply: &Message, findings: &mut Findings<'_>) {
        let Status { term, commit, .. } = moment.node.status;
        if !moment.node.leads(reply.answered_term()) || reply.term > term {
            return;
        }
        let progress = self.progress.entry((moment.id, reply.from)).or_default();
        progress.fresh_reply = Some(moment.step);
        let index = match reply.body {
            Body::AppendEntriesReply { success: true, match_index: Some(index) } => index,
            Body::AppendEntriesReply { success: false, .. } => {
                progress.refusals_received += 1;
                return;
            }
            Body::InstallSnapshotReply => {
                progress.snapshot_replies += 1;
                return;
            }
            _ => return,
        };
        let is_repeated = index == progress.acknowledged;
        progress.acknowledged = progress.acknowledged.max(index);
        let given = moment.trace.given;
        if !is_repeated || index <= commit || !given.commit || !given.log || given.membership {
            return;
        }
        let stored = |peer: &NodeId| match self.progress.get(&(moment.id, *peer)) {
            _ if *peer == moment.id => moment.node.status.last_index,
            Some(progress) => progress.acknowledged,
            None => 0,
        };
        let mut stored = Vec::from_iter(moment.trace.nodes.iter().map(stored));
        stored.sort();
        let on_majority = stored[stored.len() - moment.trace.majority()];
        if on_majority <= commit || moment.node.log.term_at(on_majority) != Some(term) {
            return;
        }
        self.commit.round(moment, reply.from, commit, findings, |step| {
            let replicas = stored.iter().filter(|index| **index >= on_majority).count();
            let mut what = format!(
                "Node {}, the leader of term {term}, does not commit entry {on_majority} of its \
                 own term, although it has been told that {replicas} of {} nodes store it.",
                moment.id,
                stored.len()
            );
            let state = moment.node.state(moment.trace);
            let own =
                state.and_then(|state| state.match_index.iter().find(|of| of.0 == reply.from));
            if let Some((peer, own)) = own.filter(|(_, own)| *own < index) {
                what += &format!(" Its matchIndex for node {peer} is {own} instead of {index}.");
            }
            Observation { cause: Cause::NotCommitted, step, related: None, what }
        });
    }

    fn send_request(
        &mut self,
        moment: &Moment<'_>,
        request: &Message,
        findings: &mut Findings<'_>,
    ) {
        let leader = moment.id;
        let peer = request.to;
        let Status { commit, last_index, .. } = moment.node.status;
        let progress = self.progress.entry((leader, peer)).or_default();
        if !request.is_heartbeat() {
            progress.latest_entries = Some((moment.step, request.last_index()));
            self.unsent.end(leader, peer);
        }
        let (index, is_snapshot) = match request.body {
            Body::AppendEntries { prev: Some(prev), .. } => (prev.index, false),
            Body::InstallSnapshot { last } => {
                progress.send_snapshot(last.index);
                (last.index, true)
            }
            _ => return,
        };
        if !is_snapshot && request.commit >= commit.min(request.last_index()) {
            self.announcement.end(leader, peer);
        }
        self.next_index.end_unless_about(leader, peer, index);
        // Only a request that follows a reply shows what the leader has made of that reply.
        let Some(reply) = progress.fresh_reply.take() else { return };
        let observe = |cause, step, what| Observation { cause, step, related: Some(reply), what };
        if !is_snapshot && request.commit < commit.min(request.last_index()) {
            self.announcement.round(moment, peer, request.commit, findings, |step| {
                let what = format!(
                    "Node {leader} keeps sending leaderCommit {} to node {peer}, although its \
                     commitIndex is {commit}.",
                    request.commit
                );
                observe(Cause::CommitNotShared, step, what)
            });
        }
        let answer = moment.trace.message(reply).map(|reply| &reply.body);
        let was_refused = matches!(answer, Some(Body::AppendEntriesReply { success: false, .. }));
        let has_snapshot = |peer: &super::Node| peer.log.base().index >= index;
        let stuck = if is_snapshot {
            let is_installed = answer == Some(&Body::InstallSnapshotReply)
                && progress.knows_of_snapshot()
                && moment.nodes.get(&peer).is_some_and(has_snapshot);
            is_installed.then_some("sending the snapshot that it already has, up to entry")
        } else if was_refused {
            let is_known = progress.knows_of_refusal(index);
            is_known.then_some("repeating a request that it refuses, with prevLogIndex")
        } else {
            let is_repeated = index < progress.acknowledged && !request.is_heartbeat();
            is_repeated.then_some("sending entries that it has acknowledged, with prevLogIndex")
        };
        if let Some(habit) = stuck {
            self.next_index.round(moment, peer, index, findings, |step| {
                let what = format!(
                    "Node {leader} does not move nextIndex for node {peer}. It keeps {habit} \
                     {index}."
                );
                observe(Cause::NextIndexStuck, step, what)
            });
            return;
        }
        if !was_refused {
            self.next_index.end(leader, peer);
        }
        let acknowledged = progress.acknowledged;
        // A leader may send only heartbeats while it prepares a snapshot.
        let sendable = moment.node.log.base().index..last_index;
        let is_behind = index == acknowledged && sendable.contains(&acknowledged);
        if request.is_heartbeat()
            && !was_refused
            && is_behind
            && !progress.may_await_entries(moment)
        {
            self.unsent.round(moment, peer, acknowledged, findings, |step| {
                let what = format!(
                    "Node {leader} sends node {peer} only heartbeats, although that node lacks \
                     entry {}.",
                    acknowledged + 1
                );
                observe(Cause::NextIndexStuck, step, what)
            });
        }
    }
}

/// Whether a follower has a reason to refuse AppendEntries. Apart from those of Figure 2, it may
/// refuse the request that makes it a follower, and a late one about entries that it has committed.
fn may_refuse(moment: &Moment<'_>, term: u64, prev: Option<EntryId>) -> bool {
    let node = moment.node;
    let is_settled = node.status.term == term && node.status.role == Role::Follower;
    let is_match = prev.is_some_and(|prev| {
        prev.index >= node.status.commit && node.log.term_at(prev.index) == Some(prev.term)
    });
    !(is_settled && is_match && moment.trace.given.log)
}
