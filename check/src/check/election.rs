//! Terms, votes and the election timer (§5.1, §5.2, §5.4.1).

use super::durability::Promises;
use super::follower::Follower;
use super::{Breach, Change, Current, Verdict, broken};
use crate::log::EntryId;
use crate::rule::Rule;
use crate::trace::{Body, Message, NodeId, Role, Trace};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

/// How often a node may receive a message that makes it a follower, and then log a state as if it
/// had not. Once or twice can be another thread that got the lock first.
const IGNORED_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Election {
    /// The node's vote in each term, and the step that first showed it.
    votes: BTreeMap<u64, (NodeId, usize)>,
    /// The requests for its vote, by term and candidate.
    requests: BTreeMap<(u64, NodeId), Request>,
    /// The votes that it has received, by term and voter.
    grants: BTreeSet<(u64, NodeId)>,
    latest_grant: Option<usize>,
    higher_term: Option<HigherTerm>,
    /// How often it has ignored a higher term since it last adopted one.
    ignored_terms: u32,
    rival: Option<Rival>,
    /// The term in which it started, and the latest one in which it has heard from a leader.
    start_term: u64,
    leader_term: u64,
    timer: Timer,
    /// Whether a reset of the timer could not be attributed to one message.
    pub has_unclear_resets: bool,
}

struct Request {
    step: usize,
    last: Option<EntryId>,
    /// Whether the request was stale, and whether its log was up to date, when it arrived.
    was_stale: bool,
    was_up_to_date: bool,
}

/// The first message with a higher term that the node has not adopted yet.
struct HigherTerm {
    step: usize,
    term: u64,
    own_term: u64,
    own_role: Role,
    /// Whether such a message has arrived since the latest state.
    is_repeated: bool,
}

/// The first request that a candidate has received from the leader of its own term.
struct Rival {
    step: usize,
    term: u64,
    ignored: u32,
    /// Whether such a request has arrived since the latest state.
    is_repeated: bool,
}

/// What has happened since the latest state.
#[derive(Default)]
struct Timer {
    received: usize,
    /// A message that by itself is no reason to reset the timer.
    request: Option<usize>,
    /// A reset after that message, and no other.
    reset: Option<usize>,
}

impl Election {
    pub(super) fn crash(&mut self) {
        self.higher_term = None;
        self.rival = None;
        self.timer = Timer::default();
    }

    pub(super) fn receive(&mut self, now: &Current, step: usize, message: &Message) {
        let was_stale = now.finds_stale(message);
        // A node may drop a reply that it no longer waits for, and ignore candidates while it has a
        // leader (thesis §4.2.3).
        let awaits =
            |role| now.role == role && message.request_term.is_none_or(|it| it == now.term);
        let may_have_leader = now.role == Role::Leader
            || (now.role == Role::Follower && now.term <= self.start_term.max(self.leader_term));
        let (must_adopt, is_no_reason) = match message.body {
            Body::RequestVote { last } => {
                let was_up_to_date = last.is_none_or(|last| last >= now.log.last());
                let request = Request { step, last, was_stale, was_up_to_date };
                let known = self.requests.entry((message.term, message.from)).or_insert(request);
                // A restart can take the node back to an earlier term or a shorter log.
                known.was_stale &= was_stale;
                known.was_up_to_date |= was_up_to_date;
                (!may_have_leader, true)
            }
            Body::RequestVoteReply { granted } => {
                if granted {
                    self.grants.insert((message.answered_term(), message.from));
                    self.latest_grant = Some(step);
                }
                (awaits(Role::Candidate), false)
            }
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => (true, was_stale),
            Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply => {
                (awaits(Role::Leader), false)
            }
            _ => (false, false),
        };
        if must_adopt && message.term > now.term {
            let first = HigherTerm {
                step,
                term: message.term,
                own_term: now.term,
                own_role: now.role,
                is_repeated: true,
            };
            self.higher_term.get_or_insert(first).is_repeated = true;
        }
        if message.is_from_leader() {
            self.leader_term = self.leader_term.max(message.term);
            if now.role == Role::Candidate && now.term == message.term {
                let first = Rival { step, term: now.term, ignored: 0, is_repeated: true };
                self.rival.get_or_insert(first).is_repeated = true;
            }
        }
        self.timer.received += 1;
        if is_no_reason {
            self.timer.request.get_or_insert(step);
        }
    }

    pub(super) fn reset_timer(&mut self, step: usize) {
        if self.timer.received == 1 && self.timer.request.is_some() {
            self.timer.reset.get_or_insert(step);
        }
        self.has_unclear_resets |= self.timer.received > 1 && self.timer.request.is_some();
    }

    pub(super) fn send(
        &mut self,
        trace: &Trace,
        now: &Current,
        step: usize,
        message: &Message,
        follower: &Follower,
    ) -> Verdict {
        let term = message.answered_term();
        match message.body {
            Body::RequestVoteReply { granted: true } => {
                if term > now.term {
                    let what = format!("voted in term {term}, but stayed in term {}.", now.term);
                    return broken(Rule::AdoptTerm, None, what);
                }
                if trace.given.vote && term == now.term && now.vote.is_none() {
                    let what = format!("voted for node {}, but did not set votedFor.", message.to);
                    return broken(Rule::OneVote, None, what);
                }
                self.vote(trace, now, step, (term, message.to), follower)
            }
            Body::RequestVote { last } => {
                let own = now.log.last();
                if term > now.term {
                    let what = format!("requested votes for term {term} in term {}.", now.term);
                    return broken(Rule::RequestFields, None, what);
                }
                let is_current = trace.given.log && term == now.term && now.role == Role::Candidate;
                if let Some(last) = last.filter(|last| is_current && *last != own) {
                    let what =
                        format!("claimed that its log ends at {last}, but it ends at {own}.");
                    return broken(Rule::RequestFields, None, what);
                }
                self.vote(trace, now, step, (term, now.id), follower)
            }
            _ => Ok(()),
        }
    }

    /// Checks and records a vote, which a message or a state has shown.
    fn vote(
        &mut self,
        trace: &Trace,
        now: &Current,
        step: usize,
        (term, candidate): (u64, NodeId),
        follower: &Follower,
    ) -> Verdict {
        // Some implementations set votedFor to the leader. That election is already decided.
        if follower.leader_of(term) == Some(candidate) {
            return Ok(());
        }
        let earlier = self.votes.get(&term);
        if earlier.is_some_and(|(voted, _)| *voted == candidate) {
            return Ok(());
        }
        if candidate != now.id && trace.given.vote_requests {
            self.check_request(now, term, candidate)?;
        }
        if let Some(&(other, cause)) = earlier {
            let what = format!(
                "voted for node {candidate} in term {term}, after it had voted for \
                node {other} in the same term."
            );
            return broken(Rule::OneVote, Some(cause), what);
        }
        self.votes.insert(term, (candidate, step));
        Ok(())
    }

    fn check_request(&self, now: &Current, term: u64, candidate: NodeId) -> Verdict {
        let own = now.log.last();
        let Some(request) = self.requests.get(&(term, candidate)) else {
            let mut earlier = self.requests.range(..(term, 0)).rev().take(64);
            let earlier = earlier.find(|((_, from), _)| *from == candidate).map(|(_, it)| it);
            let rule = match earlier {
                Some(Request { was_stale: true, .. }) => Rule::RejectStale,
                _ => Rule::VoteOnRequest,
            };
            let what = format!(
                "has voted for node {candidate} in term {term}, but has received no \
                RequestVote of that term from it."
            );
            return broken(rule, earlier.map(|it| it.step), what);
        };
        if request.was_stale {
            let what = format!("granted a vote for term {term}, although it was in a later term.");
            return broken(Rule::RejectStale, Some(request.step), what);
        }
        match request.last {
            Some(last) if !request.was_up_to_date && last < own => {
                let what = format!(
                    "voted for node {candidate}, whose log ends at {last}. Its own \
                    log ends at {own}, and is more up to date."
                );
                broken(Rule::UpToDate, Some(request.step), what)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_vote(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        follower: &Follower,
        promises: &Promises,
    ) -> Verdict {
        let term = now.term;
        if change.is_first {
            // A vote that no other node has seen may be lost in a crash.
            self.votes.split_off(&term);
            self.votes.extend(promises.vote());
            if let Some(vote) = now.vote {
                self.votes.insert(term, (vote, change.step));
            }
            self.start_term = term;
            return Ok(());
        }
        match (change.old_vote.filter(|_| term == change.old_term), now.vote) {
            (Some(old), None) => {
                let what = format!(
                    "cleared its vote for node {old} while it stayed in term {term}, \
                    so it could vote a second time."
                );
                broken(Rule::OneVote, self.votes.get(&term).map(|(_, step)| *step), what)
            }
            (old, Some(new)) if old != Some(new) => {
                self.vote(trace, now, change.step, (term, new), follower).map_err(|mut breach| {
                    if breach.rule == Rule::VoteOnRequest && change.old_vote == Some(new) {
                        breach.what = format!(
                            "kept its vote for node {new} from term {} in term {term}.",
                            change.old_term
                        );
                    }
                    breach
                })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_adoption(&mut self, now: &Current, change: &Change<'_>) -> Verdict {
        // A node that raises its term for an election of its own has adopted nothing.
        let has_adopted = now.term > change.old_term && now.role == Role::Follower;
        self.higher_term.take_if(|higher| has_adopted || now.term >= higher.term);
        if has_adopted || change.is_first {
            self.ignored_terms = 0;
        }
        let Some(higher) = &mut self.higher_term else { return Ok(()) };
        self.ignored_terms += u32::from(mem::take(&mut higher.is_repeated));
        if self.ignored_terms <= IGNORED_MAX {
            return Ok(());
        }
        let what = format!(
            "received term {} as a {} in term {}, and did not adopt it.",
            higher.term,
            higher.own_role.name(),
            higher.own_term
        );
        Err(Breach { rule: Rule::AdoptTerm, what, cause: None, step: Some(higher.step) })
    }

    /// A candidate that accepts a request is found by its reply. This finds one that refuses.
    pub(super) fn check_yield(&mut self, now: &Current) -> Verdict {
        self.rival.take_if(|rival| now.role != Role::Candidate || now.term != rival.term);
        let Some(rival) = &mut self.rival else { return Ok(()) };
        rival.ignored += u32::from(mem::take(&mut rival.is_repeated));
        if rival.ignored <= IGNORED_MAX {
            return Ok(());
        }
        let what = format!("heard from the leader of term {}, but remained a candidate.", now.term);
        Err(Breach { rule: Rule::YieldToLeader, what, cause: None, step: Some(rival.step) })
    }

    pub(super) fn check_timer(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        let timer = mem::take(&mut self.timer);
        if change.is_first { Ok(()) } else { check_reset(trace, now, change, &timer) }
    }

    pub(super) fn check_victory(
        &self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        let was_leader = (change.old_role, change.old_term) == (Role::Leader, now.term);
        if change.is_first || now.role != Role::Leader || was_leader {
            return Ok(());
        }
        let (term, nodes) = (now.term, trace.nodes.len());
        let others = self.grants.range((term, 0)..=(term, NodeId::MAX)).filter(|it| it.1 != now.id);
        let votes = others.count() + usize::from(now.vote.is_none_or(|vote| vote == now.id));
        if votes > nodes / 2 || trace.given.membership || !trace.given.vote_replies {
            return Ok(());
        }
        if change.old_role == Role::Leader {
            let what =
                format!("moved from term {} to {term}, but remained leader.", change.old_term);
            return broken(Rule::AdoptTerm, None, what);
        }
        let what = format!(
            "became leader of term {term} with {votes} of {nodes} votes in that \
            term, including its own."
        );
        broken(Rule::WinElection, self.latest_grant, what)
    }
}

pub(super) fn check_term(now: &Current, change: &Change<'_>) -> Verdict {
    if change.is_first || now.term >= change.old_term {
        return Ok(());
    }
    let what = format!("went back from term {} to term {}.", change.old_term, now.term);
    broken(Rule::TermGrows, None, what)
}

fn check_reset(trace: &Trace, now: &Current, change: &Change<'_>, timer: &Timer) -> Verdict {
    let request = timer.request.and_then(|step| trace.message(step));
    let (Some(request), Some(_)) = (request, timer.reset) else { return Ok(()) };
    let is_vote = matches!(request.body, Body::RequestVote { .. });
    let has_voted = !trace.given.vote || (now.term, now.vote) == (request.term, Some(request.from));
    let has_timed_out = match now.role {
        Role::Follower => false,
        Role::Candidate => (change.old_role, change.old_term) != (now.role, now.term),
        Role::PreCandidate | Role::Leader => true,
    };
    // A leader that steps down has to start its timer.
    if (is_vote && has_voted) || has_timed_out || change.old_role == Role::Leader {
        return Ok(());
    }
    let (rule, reason) = match is_vote {
        true => (Rule::ResetTimer, "refused its vote to"),
        false => (Rule::RejectStale, "was in a later term than"),
    };
    let what = format!("reset its election timer, although it {reason} node {}.", request.from);
    Err(Breach { rule, what, cause: timer.request, step: timer.reset })
}
