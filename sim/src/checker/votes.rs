//! The votes that the nodes have sent, and whether they suffice to elect a leader.

use crate::checker::membership;
use raft_kv_consensus::{Body, Configuration, VoteRejection};
use raft_kv_protocol::id::{Incarnation, NodeId, Term};
use std::collections::BTreeMap;

/// A node in one of its incarnations.
pub(super) type Identity = (NodeId, Incarnation);

#[derive(Clone, Copy, Debug)]
struct Vote {
    candidate: NodeId,
    voter_incarnation: Incarnation,
    is_confirmed: bool,
}

/// The granted votes, by term, voter and the candidate's incarnation.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes(BTreeMap<(Term, NodeId, Incarnation), Vote>);

impl Votes {
    /// Records the message that `voter` sends to `candidate`, if it grants a vote.
    pub(super) fn record(&mut self, voter: Identity, candidate: NodeId, body: &Body) {
        if let Body::RequestVoteReply {
            election_term,
            pre_vote: false,
            incarnation,
            rejection: rejection @ (None | Some(VoteRejection::Unconfirmed)),
        } = *body
        {
            let (voter, voter_incarnation) = voter;
            let vote = Vote { candidate, voter_incarnation, is_confirmed: rejection.is_none() };
            self.0.insert((election_term, voter, incarnation), vote);
        }
    }

    /// Whether `candidate` has won `term`. It needs a quorum of confirmed votes, or the votes of
    /// all voters. If there is only one voter, the second case needs the votes of all members.
    pub(super) fn elect(
        &self,
        (candidate, incarnation): Identity,
        term: Term,
        has_own_vote: bool,
        configuration: &Configuration,
    ) -> bool {
        let has_voted = |voter: NodeId, needs_confirmed: bool| {
            if voter == candidate {
                return has_own_vote;
            }
            self.0.get(&(term, voter, incarnation)).is_some_and(|vote| {
                vote.candidate == candidate
                    && (vote.is_confirmed || !needs_confirmed)
                    && !configuration.is_unadmitted(voter, vote.voter_incarnation)
            })
        };
        let is_unanimous = || {
            let has_granted = |voter: NodeId| has_voted(voter, false);
            configuration.all_voters().all(has_granted)
                && (configuration.all_voters().count() > 1
                    || configuration.members.keys().copied().all(has_granted))
        };
        membership::has_quorum(configuration, |voter| has_voted(voter, true)) || is_unanimous()
    }
}
