//! Elections without a winner: refused votes, uncounted votes, unasked peers and split votes.

use super::findings::{Findings, Needs, Observation};
use super::{Action, Moment};
use crate::cause::Cause;
use crate::log::EntryId;
use crate::trace::{Body, Message, NodeId, Role, Trace};
use std::collections::{BTreeMap, BTreeSet};

/// This many split votes in a row are no longer bad luck.
const SPLIT_TERMS_MIN: usize = 6;

#[derive(Default)]
pub(super) struct Votes {
    voters: BTreeMap<NodeId, Voter>,
    /// By term and candidate.
    campaigns: BTreeMap<(u64, NodeId), Campaign>,
    terms_with_leader: BTreeSet<u64>,
}

#[derive(Default)]
struct Voter {
    /// The latest term in which it has voted, has heard from a leader, or has started.
    vote_term: u64,
    leader_term: u64,
    start_term: u64,
    /// The latest request of each candidate that it had no reason to refuse.
    grantable: BTreeMap<NodeId, Request>,
}

struct Request {
    step: usize,
    term: u64,
    last: EntryId,
    /// Whether the voter may still have had a leader, and so may ignore candidates (thesis §4.2.3).
    may_have_leader: bool,
}

#[derive(Default)]
struct Campaign {
    first_step: Option<usize>,
    asked: BTreeSet<NodeId>,
    answered: BTreeSet<NodeId>,
    /// The step at which each vote has arrived.
    granted: BTreeMap<NodeId, usize>,
    /// The step at which the candidate started its next election.
    given_up: Option<usize>,
    /// The step at which it received the request of another candidate of the same term.
    met_rival: Option<usize>,
}

impl Votes {
    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        self.observe_candidate(moment);
        let voter = self.voters.entry(moment.id).or_default();
        let status = moment.node.status;
        match moment.action {
            Action::FirstState | Action::State(_) => {
                if matches!(moment.action, Action::FirstState) {
                    voter.start_term = status.term;
                    voter.grantable.clear();
                }
                let is_own_term = matches!(status.role, Role::Candidate | Role::Leader);
                // It may have saved a vote, and crashed before any message has shown that.
                let may_have_voted = !moment.trace.given.vote && status.term == voter.start_term;
                if moment.node.vote.is_some() || is_own_term || may_have_voted {
                    voter.vote_term = voter.vote_term.max(status.term);
                }
                if status.role == Role::Leader {
                    voter.leader_term = voter.leader_term.max(status.term);
                    self.terms_with_leader.insert(status.term);
                }
            }
            Action::Receive(message) => voter.receive(moment, message),
            Action::Send(message) => voter.send(moment, message, findings),
            Action::Other(_) => {}
        }
    }

    fn observe_candidate(&mut self, moment: &Moment<'_>) {
        let status = moment.node.status;
        let is_candidate_in = |term| status.role == Role::Candidate && status.term == term;
        let mut update = |term, change: &dyn Fn(&mut Campaign)| {
            change(self.campaigns.entry((term, moment.id)).or_default());
        };
        match moment.action {
            Action::State(old) if old.role == Role::Candidate && is_candidate_in(old.term + 1) => {
                update(old.term, &|campaign| campaign.given_up = Some(moment.step));
            }
            Action::Send(message) if matches!(message.body, Body::RequestVote { .. }) => {
                update(message.term, &|campaign| {
                    campaign.first_step.get_or_insert(moment.step);
                    campaign.asked.insert(message.to);
                });
            }
            Action::Receive(message) if is_candidate_in(message.answered_term()) => {
                update(status.term, &|campaign| campaign.receive(moment, message));
            }
            _ => {}
        }
    }

    pub(super) fn finish(self, trace: &Trace, findings: &mut Findings<'_>) {
        if trace.given.membership {
            return;
        }
        let mut rivals = BTreeMap::<u64, Vec<usize>>::new();
        for (&(term, candidate), campaign) in &self.campaigns {
            if !self.terms_with_leader.contains(&term) {
                campaign.judge(trace, term, candidate, findings);
                rivals.entry(term).or_default().extend(campaign.met_rival);
            }
        }
        rivals.retain(|_, steps| steps.len() >= trace.majority());
        let split_terms = Vec::from_iter(rivals);
        for streak in split_terms.chunk_by(|a, b| a.0 + 1 == b.0) {
            if let [(first_term, first_steps), .., (last_term, last_steps)] = streak
                && streak.len() >= SPLIT_TERMS_MIN
            {
                let what = format!(
                    "The vote was split in each term from {first_term} to {last_term}. Most nodes \
                     were already candidates when another's request arrived, so their timers fire \
                     together."
                );
                let step = first_steps[0];
                let split = Observation { cause: Cause::SplitVotes, step, related: None, what };
                findings.add_until(last_steps[0], Needs::Times(1), split);
            }
        }
    }
}

impl Voter {
    fn receive(&mut self, moment: &Moment<'_>, message: &Message) {
        if message.is_from_leader() {
            self.leader_term = self.leader_term.max(message.term);
        }
        let Body::RequestVote { last } = message.body else { return };
        let node = moment.node;
        let term = node.status.term;
        // Without a log in the states, only a cluster that has no entries yet can be judged.
        let last = last.unwrap_or_default();
        let is_comparable = moment.trace.given.log || last.index == 0 && self.leader_term == 0;
        self.grantable.remove(&message.from);
        if node.state_step.is_some()
            && message.term >= term
            && is_comparable
            && last >= node.log.last()
        {
            let may_have_leader = node.status.role != Role::Candidate
                && term > 0
                && term <= self.leader_term.max(self.start_term);
            let request = Request { step: moment.step, term: message.term, last, may_have_leader };
            self.grantable.insert(message.from, request);
        }
    }

    fn send(&mut self, moment: &Moment<'_>, reply: &Message, findings: &mut Findings<'_>) {
        let Body::RequestVoteReply { granted } = reply.body else { return };
        if granted {
            self.vote_term = self.vote_term.max(reply.answered_term());
            return;
        }
        let Some(request) = self.grantable.remove(&reply.to) else { return };
        let own = moment.node.log.last();
        let term = reply.term.max(moment.node.status.term);
        // Without `votedFor`, a vote shows only in its reply, which this one may have overtaken.
        let may_have_voted = !moment.trace.given.vote
            && self.grantable.values().any(|rival| rival.term == request.term);
        // The refusal may also answer an older request, or something may have happened meanwhile.
        let is_excused = reply.request_term.is_some_and(|answered| answered != request.term)
            || term > request.term
            || self.vote_term >= request.term
            || may_have_voted
            || self.leader_term >= request.term
            || request.last < own
            || (term < request.term && request.may_have_leader);
        if is_excused {
            return;
        }
        let comparison = if request.last != own {
            let theirs = request.last;
            format!("the candidate's log ends at {theirs}, which is more up to date than {own}")
        } else if own.index == 0 {
            "both logs are empty".to_owned()
        } else {
            format!("both logs end at {own}")
        };
        let what = format!(
            "Node {} refused its vote to node {} in term {}, although it had not voted, and \
             {comparison}.",
            moment.id, reply.to, request.term
        );
        let related = Some(request.step);
        let refusal = Observation { cause: Cause::VoteRefused, step: moment.step, related, what };
        findings.add(Needs::Times(3), refusal);
    }
}

impl Campaign {
    fn receive(&mut self, moment: &Moment<'_>, message: &Message) {
        match message.body {
            Body::RequestVote { .. } => _ = self.met_rival.get_or_insert(moment.step),
            Body::RequestVoteReply { granted } => {
                self.answered.insert(message.from);
                if granted {
                    self.granted.entry(message.from).or_insert(moment.step);
                }
            }
            _ => {}
        }
    }

    /// Looks for the candidate's own part in the failure of its election.
    fn judge(&self, trace: &Trace, term: u64, candidate: NodeId, findings: &mut Findings<'_>) {
        let Some(given_up) = self.given_up else { return };
        let mut votes = Vec::from_iter(self.granted.values().copied());
        // A candidate that asks itself with an RPC can lose that vote like any other.
        if !self.asked.contains(&candidate) && !self.granted.contains_key(&candidate) {
            votes.push(0);
        }
        votes.sort_unstable();
        let won = votes.get(trace.majority() - 1).copied().filter(|_| !self.granted.is_empty());
        // The timer may have fired while the last reply was waiting for the lock.
        let is_race = |won| trace.elapsed_ms(won, given_up).is_some_and(|ms| ms < 20.0);
        if let Some(won) = won.filter(|won| !is_race(*won)) {
            let what = format!(
                "Node {candidate} had {} of {} votes in term {term}, including its own, but did \
                 not become leader. It started another election at {}.",
                votes.len(),
                trace.nodes.len(),
                trace.line(given_up)
            );
            let uncounted =
                Observation { cause: Cause::VotesNotCounted, step: won, related: None, what };
            // Without a clock, nothing tells that race from a mistake but its repetition.
            let is_timed = trace.elapsed_ms(won, given_up).is_some();
            let needs = if is_timed { Needs::Times(3) } else { Needs::TimesInAnyCase(3) };
            findings.add(needs, uncounted);
        }
        let is_unasked = |peer: &&NodeId| **peer != candidate && !self.asked.contains(peer);
        if let Some(unasked) = trace.nodes.iter().find(is_unasked)
            && let Some(silent) = self.asked.difference(&self.answered).next()
            && let Some(step) = self.first_step
        {
            let what = format!(
                "Node {candidate} never asked node {unasked} for its vote in term {term}. It had \
                 asked node {silent}, which did not answer."
            );
            let waiting = Observation { cause: Cause::WaitsForPeer, step, related: None, what };
            findings.add(Needs::Times(3), waiting);
        }
    }
}
