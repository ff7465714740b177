//! Finds out whose fault it is when a follower starts an election although its leader is alive.
//!
//! There are three explanations. The network has lost the leader's heartbeats, which is nobody's
//! fault. The leader has sent none. Or they have arrived, and the follower has timed out anyway.

use super::findings::{Findings, Needs, Observation};
use super::{Action, Moment};
use crate::cause::Cause;
use crate::describe::duration;
use crate::trace::{Body, Event, Message, NodeId, Role, Trace};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

/// This many requests in a row show a habit.
const STREAK_MIN: usize = 3;

/// Requests that are closer together than this belong to one round.
const ROUND_MS_MIN: f64 = 5.0;

/// How long a call can block before it fails.
const CALL_MS_MAX: f64 = 10_000.0;

/// A leader is silent after two of its usual intervals, but always within these bounds.
const SILENCE_MS_MIN: f64 = 50.0;
const SILENCE_MS_MAX: f64 = 250.0;

pub(super) struct Heartbeats {
    /// Whether any leader sends periodic heartbeats, and their median interval.
    is_periodic: bool,
    interval_ms: Option<f64>,
    has_requests: bool,
    leaders: BTreeMap<NodeId, Leader>,
    followers: BTreeMap<NodeId, Follower>,
    /// The terms for which a cause has been observed. All followers may time out together.
    observed: BTreeSet<(u64, Cause)>,
}

/// A node in the latest term that it has led.
#[derive(Default)]
struct Leader {
    term: u64,
    elected: usize,
    links: BTreeMap<NodeId, Link>,
    /// What counts as observed once the leader proves to be alive. A test may kill a node without
    /// a `crash` line.
    suspicions: Vec<(Needs, Observation)>,
}

/// The requests of a leader to one peer.
#[derive(Default)]
struct Link {
    latest_send: Option<usize>,
    latest_reply: Option<usize>,
    /// A step for each request without a reply, also from earlier terms. The latest is last.
    open_calls: Vec<usize>,
    /// How many have been sent since the latest reply, and since the peer last received one.
    unanswered: usize,
    undelivered: usize,
    /// How many of the latest were heartbeats.
    heartbeats: usize,
    has_other_messages: bool,
}

impl Link {
    /// Whether the leader may still be waiting for one of this peer's replies.
    fn may_wait(&self, trace: &Trace, now: usize) -> bool {
        let is_recent =
            |call: &usize| trace.elapsed_ms(*call, now).is_none_or(|ms| ms < CALL_MS_MAX);
        self.unanswered > 0 || self.open_calls.last().is_some_and(is_recent)
    }
}

/// What a node has received from the leader of `term`.
#[derive(Default)]
struct Follower {
    term: u64,
    leader: NodeId,
    /// The steps of the latest requests, the oldest first.
    receipts: Vec<usize>,
    receipts_since_reset: usize,
    /// Whether it has reset its timer since its latest state.
    has_reset: bool,
    /// Whether the latest message was of an unknown type, which may have asked for an election.
    may_be_told: bool,
}

impl Heartbeats {
    pub(super) fn new(trace: &Trace) -> Self {
        let mut streaks = BTreeMap::<(NodeId, NodeId), (u64, usize, usize)>::new();
        let mut intervals_ms = Vec::new();
        let mut is_periodic = false;
        for (position, step) in trace.steps.iter().enumerate() {
            let Event::Send { message, .. } = step.event else { continue };
            let message = &trace.messages[message];
            let link = (message.from, message.to);
            if !message.is_heartbeat() {
                if message.is_from_leader() {
                    streaks.remove(&link);
                }
                continue;
            }
            let mut length = 1;
            if let Some(&(term, previous, previous_length)) = streaks.get(&link)
                && term == message.term
            {
                let interval_ms = trace.elapsed_ms(previous, position);
                if interval_ms.is_some_and(|ms| ms < ROUND_MS_MIN) {
                    continue;
                }
                intervals_ms.extend(interval_ms);
                length += previous_length;
            }
            is_periodic |= length >= STREAK_MIN;
            streaks.insert(link, (message.term, position, length));
        }
        intervals_ms.sort_by(f64::total_cmp);
        Self {
            is_periodic,
            interval_ms: intervals_ms.get(intervals_ms.len() / 2).copied().filter(|_| is_periodic),
            has_requests: trace.messages.iter().any(Message::is_from_leader),
            leaders: BTreeMap::new(),
            followers: BTreeMap::new(),
            observed: BTreeSet::new(),
        }
    }

    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        let status = moment.node.status;
        match moment.action {
            Action::Other(Event::Start | Event::Crash) => {
                self.leaders.remove(&moment.id);
                self.followers.remove(&moment.id);
            }
            Action::Other(Event::Timer) => {
                self.followers.entry(moment.id).or_default().has_reset = true;
            }
            Action::State(old)
                if old.role == Role::Follower
                    && matches!(status.role, Role::Candidate | Role::PreCandidate) =>
            {
                let follower = self.followers.remove(&moment.id).unwrap_or_default();
                if !follower.may_be_told {
                    self.judge_election(moment, old.term, &follower, findings);
                }
            }
            Action::FirstState | Action::State(_) => {
                let follower = self.followers.entry(moment.id).or_default();
                if mem::take(&mut follower.has_reset) {
                    follower.receipts_since_reset = 0;
                }
                if status.role == Role::Leader {
                    self.leader(moment, status.term);
                }
            }
            Action::Send(message) if message.is_from_leader() => {
                let Some(leader) = self.leader(moment, message.term) else { return };
                let link = leader.links.entry(message.to).or_default();
                link.latest_send = Some(moment.step);
                link.open_calls.push(moment.step);
                link.unanswered += 1;
                link.undelivered += 1;
                link.heartbeats = if message.is_heartbeat() { link.heartbeats + 1 } else { 0 };
            }
            // A message of the leader's own design may be its heartbeat.
            Action::Send(Message { body: Body::Other { .. }, to, .. }) => {
                if let Some(leader) = self.leaders.get_mut(&moment.id) {
                    leader.links.entry(*to).or_default().has_other_messages = true;
                }
            }
            Action::Receive(message) => self.receive(moment, message, findings),
            _ => {}
        }
    }

    /// The node's record as the leader of `term`, unless it has led a later one.
    fn leader(&mut self, moment: &Moment<'_>, term: u64) -> Option<&mut Leader> {
        let leader = self.leaders.entry(moment.id).or_default();
        if term > leader.term {
            for link in leader.links.values_mut() {
                *link = Link { open_calls: mem::take(&mut link.open_calls), ..Link::default() };
            }
            leader.term = term;
            leader.elected = moment.step;
            leader.suspicions.clear();
        }
        (term == leader.term).then_some(leader)
    }

    fn receive(&mut self, moment: &Moment<'_>, message: &Message, findings: &mut Findings<'_>) {
        if let Some(leader) = self.leaders.get_mut(&moment.id) {
            for (needs, observation) in leader.suspicions.drain(..) {
                if self.observed.insert((leader.term, observation.cause)) {
                    findings.add(needs, observation);
                }
            }
            let is_reply = matches!(
                message.body,
                Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply
            );
            if let Some(link) = leader.links.get_mut(&message.from).filter(|_| is_reply) {
                link.open_calls.pop();
                link.latest_reply = Some(moment.step);
                if message.answered_term() == leader.term {
                    link.unanswered = 0;
                }
            }
        }
        let follower = self.followers.entry(moment.id).or_default();
        follower.may_be_told = matches!(message.body, Body::Other { .. });
        if !message.is_from_leader() || message.term < moment.node.status.term.max(follower.term) {
            return;
        }
        if message.term > follower.term {
            *follower =
                Follower { term: message.term, leader: message.from, ..Follower::default() };
        }
        if follower.receipts.len() == STREAK_MIN {
            follower.receipts.remove(0);
        }
        follower.receipts.push(moment.step);
        follower.receipts_since_reset += 1;
        let leader = self.leaders.get_mut(&message.from).filter(|led| led.term == message.term);
        if let Some(link) = leader.and_then(|leader| leader.links.get_mut(&moment.id)) {
            link.undelivered = 0;
        }
    }

    /// A follower in `term` has started an election.
    fn judge_election(
        &mut self,
        moment: &Moment<'_>,
        term: u64,
        follower: &Follower,
        findings: &mut Findings<'_>,
    ) {
        if follower.term == term
            && let Some((needs, observation)) = self.ignored_heartbeats(moment, follower)
        {
            if self.observed.insert((term, observation.cause)) {
                findings.add(needs, observation);
            }
            return;
        }
        let leader = moment.nodes.iter().find(|(_, node)| node.leads(term)).map(|(id, _)| *id);
        if let Some(id) =
            leader.filter(|_| moment.trace.given.real_order && moment.trace.given.sends)
            && let Some(leader) = self.leaders.get(&id).filter(|leader| leader.term == term)
            && let Some(suspicion) = self.silent_leader(moment, id, leader, follower)
            && let Some(leader) = self.leaders.get_mut(&id)
        {
            leader.suspicions.push(suspicion);
        }
    }

    /// Whether the follower's own lines show that it should not have timed out.
    fn ignored_heartbeats(
        &self,
        moment: &Moment<'_>,
        follower: &Follower,
    ) -> Option<(Needs, Observation)> {
        let trace = moment.trace;
        let &[first, second, latest] = &follower.receipts[..] else { return None };
        let gap_ms = trace.elapsed_ms(latest, moment.step);
        let is_recent = gap_ms.zip(self.interval_ms).map(|(gap, interval)| gap <= interval * 1.1);
        let after = gap_ms.map(|ms| format!(" {} after a heartbeat", duration(ms)));
        let opening =
            format!("Node {} started an election{}", moment.id, after.unwrap_or_default());
        let leader = follower.leader;
        let observe = |needs, what| {
            let cause = Cause::NeedlessElection;
            Some((needs, Observation { cause, step: moment.step, related: Some(latest), what }))
        };
        // If requests have been lost since, the election is justified whatever the timer did.
        let link = self.leaders.get(&leader).and_then(|leader| leader.links.get(&moment.id));
        let is_reached = trace.given.real_order && link.is_some_and(|link| link.undelivered <= 1);
        if trace.given.timer
            && follower.receipts_since_reset >= STREAK_MIN
            && is_recent.unwrap_or(is_reached)
        {
            let what = format!(
                "{opening}. It had received {} AppendEntries from its leader, node {leader}, \
                 without resetting its election timer.",
                follower.receipts_since_reset
            );
            return observe(Needs::Times(1), what);
        }
        // After a long gap, the timer may fire just as the next heartbeat arrives.
        let interval_ms = self.interval_ms?;
        let is_regular =
            |from, to| trace.elapsed_ms(from, to).is_some_and(|ms| ms <= interval_ms * 1.5);
        let is_steady = is_regular(first, second)
            && is_regular(second, latest)
            && trace.elapsed_ms(first, latest)? >= interval_ms;
        if !is_steady || is_recent != Some(true) {
            return None;
        }
        let what = format!(
            "{opening}, although its leader, node {leader}, had reached it about every {}.",
            duration(interval_ms)
        );
        observe(Needs::Times(2), what)
    }

    /// Whether the leader has sent the follower nothing, although nothing kept it from doing so.
    fn silent_leader(
        &self,
        moment: &Moment<'_>,
        id: NodeId,
        leader: &Leader,
        follower: &Follower,
    ) -> Option<(Needs, Observation)> {
        let trace = moment.trace;
        let unused = Link::default();
        let link = leader.links.get(&moment.id).unwrap_or(&unused);
        // A leader may wait for a peer's own reply before it sends that peer more.
        if link.may_wait(trace, moment.step) || link.undelivered > 0 || link.has_other_messages {
            return None;
        }
        let since = link.latest_send.unwrap_or(leader.elected);
        let gap_ms = trace.elapsed_ms(since, moment.step);
        let limit_ms =
            (2.0 * self.interval_ms.unwrap_or(0.0)).clamp(SILENCE_MS_MIN, SILENCE_MS_MAX);
        // Without a clock, only a request that has reset the timer shows that a timeout has passed.
        let is_long = link.latest_send.is_some() || !self.has_requests;
        let is_old = |step| trace.elapsed_ms(step, moment.step).map(|ms| ms >= limit_ms);
        if !is_old(since).unwrap_or(is_long) || link.latest_reply.and_then(is_old) == Some(false) {
            return None;
        }
        let is_awaited = |link: &Link| {
            let is_old = link.latest_send.and_then(is_old);
            link.unanswered > 0 && is_old.unwrap_or(link.unanswered < STREAK_MIN)
        };
        let awaited = leader.links.iter().find(|(_, link)| is_awaited(link));
        let is_reset = trace.given.timer && follower.receipts_since_reset < STREAK_MIN;
        if gap_ms.is_none() && awaited.is_none() && !is_reset && link.heartbeats >= STREAK_MIN {
            let what = format!(
                "Node {} started an election, although it had received {} heartbeats in a row from \
                 its leader, node {id}, and none had been lost. Either they do not reset its \
                 timer, or the leader sends them too rarely.",
                moment.id, link.heartbeats
            );
            let related = follower.receipts.last().copied();
            let cause = Cause::NeedlessElection;
            return Some((
                Needs::Times(2),
                Observation { cause, step: moment.step, related, what },
            ));
        }
        let mut what = format!(
            "Node {id}, the leader of term {}, sent node {} nothing{} after {}, so that node \
             started an election at {}.",
            leader.term,
            moment.id,
            gap_ms.map(|ms| format!(" for {}", duration(ms))).unwrap_or_default(),
            link.latest_send.map_or("it was elected".to_owned(), |send| trace.line(send)),
            trace.line(moment.step)
        );
        let (cause, needs, step) = match awaited {
            Some((peer, link)) if self.is_periodic => {
                let request = link.latest_send.unwrap_or(since);
                what += &format!(
                    " Its request to node {peer} at {} had no reply yet.",
                    trace.line(request)
                );
                (Cause::WaitsForPeer, Needs::Times(3), request)
            }
            // The whole machine may have paused.
            _ if self.is_periodic => (Cause::NoHeartbeats, Needs::FailedTest, since),
            _ => {
                what += " No leader in this trace sends regular heartbeats.";
                if let Some((peer, _)) = awaited {
                    what += &format!(" This one may also be waiting for a reply from node {peer}.");
                }
                (Cause::NoHeartbeats, Needs::Times(2), since)
            }
        };
        Some((needs, Observation { cause, step, related: None, what }))
    }
}
