//! Finds a leader whose `nextIndex` or `matchIndex` is too high to be true, but harms no entry.

use super::findings::{Findings, Needs, Observation};
use super::{Action, Moment};
use crate::cause::Cause;
use crate::trace::{NodeId, State};
use std::collections::BTreeMap;

/// By leader and follower.
#[derive(Default)]
pub(super) struct Indexes(BTreeMap<(NodeId, NodeId), Link>);

/// What a leader has had for one follower in its latest term.
#[derive(Default)]
struct Link {
    term: u64,
    sent: u64,
    match_index: Option<u64>,
    next_index: u64,
    latest_reply: Option<usize>,
}

impl Indexes {
    pub(super) fn observe(&mut self, moment: &Moment<'_>, findings: &mut Findings<'_>) {
        if !moment.trace.given.log {
            return;
        }
        match moment.action {
            Action::Send(request) if moment.node.leads(request.term) => {
                let link = self.link(moment, request.to);
                link.sent = link.sent.max(request.last_index());
            }
            Action::Receive(reply) if moment.node.leads(reply.answered_term()) => {
                self.link(moment, reply.from).latest_reply = Some(moment.step);
            }
            Action::FirstState | Action::State(_) => {
                if let Some(state) = moment.node.state(moment.trace) {
                    self.check_next(moment, state, findings);
                    self.check_match(moment, state, findings);
                }
            }
            _ => {}
        }
    }

    fn link(&mut self, moment: &Moment<'_>, peer: NodeId) -> &mut Link {
        let (link, term) = (self.0.entry((moment.id, peer)).or_default(), moment.node.status.term);
        if link.term != term {
            *link = Link { term, ..Link::default() };
        }
        link
    }

    fn check_next(&mut self, moment: &Moment<'_>, state: &State, findings: &mut Findings<'_>) {
        let (id, last) = (moment.id, moment.node.status.last_index);
        for &(peer, index) in state.next_index.iter().filter(|(peer, _)| *peer != id) {
            let link = self.link(moment, peer);
            if index > last + 1 && index != link.next_index {
                let what = format!(
                    "Node {id} has nextIndex {index} for node {peer}, but its log ends at {last}."
                );
                let (cause, related) = (Cause::NextIndexPastLog, link.latest_reply);
                findings
                    .add(Needs::Times(1), Observation { cause, step: moment.step, related, what });
            }
            link.next_index = index;
        }
    }

    /// Above the commit index, the same value breaks a rule.
    fn check_match(&mut self, moment: &Moment<'_>, state: &State, findings: &mut Findings<'_>) {
        let id = moment.id;
        for &(peer, index) in state.match_index.iter().filter(|(peer, _)| *peer != id) {
            let link = self.link(moment, peer);
            let has_risen = link.match_index.replace(index).is_some_and(|old| index > old);
            let follower = moment.nodes.get(&peer).filter(|it| it.state_step.is_some());
            let Some(stored) = follower.map(|it| it.status.last_index) else { continue };
            let is_false = index > link.sent.max(stored) && moment.trace.given.sends;
            if has_risen && is_false && index <= moment.node.status.commit {
                let what = format!(
                    "Node {id} raised matchIndex for node {peer} to {index}, but has sent that \
                     node nothing beyond entry {}, and its log ends at {stored}.",
                    link.sent
                );
                let (cause, related) = (Cause::MatchTooHigh, link.latest_reply);
                findings
                    .add(Needs::Times(1), Observation { cause, step: moment.step, related, what });
            }
        }
    }
}
