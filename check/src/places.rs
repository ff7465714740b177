//! Chooses the place in the program that a finding names.
//!
//! One state may show writes from several places. A finding is about one variable, and names the
//! place that has written that one.

use crate::cause::Cause;
use crate::report::{Remark, Violation};
use crate::rule::Rule;
use crate::trace::{Body, Event, Trace, Variable};

/// The variables that can break a rule, the likeliest first.
fn suspects(rule: Rule) -> &'static [Variable] {
    use Variable::*;
    match rule {
        Rule::TermGrows | Rule::AdoptTerm => &[Term],
        Rule::Persist => &[Term, Vote, Log],
        Rule::OneVote | Rule::VoteOnRequest | Rule::UpToDate => &[Vote, Term],
        Rule::RejectStale => &[Log, Vote],
        Rule::WinElection | Rule::ElectionSafety | Rule::LeaderCompleteness => &[Role],
        Rule::ConsistencyCheck
        | Rule::Truncate
        | Rule::Append
        | Rule::Snapshot
        | Rule::LeaderAppendOnly
        | Rule::LogMatching => &[Log],
        Rule::FollowerCommit
        | Rule::CommitMajority
        | Rule::CommitOwnTerm
        | Rule::StateMachineSafety => &[Commit, Log],
        Rule::MatchIndex => &[MatchIndex],
        Rule::KeepSnapshot => &[SnapshotBytes],
        Rule::YieldToLeader
        | Rule::ResetTimer
        | Rule::ReadReply
        | Rule::RequestFields
        | Rule::Apply
        | Rule::StartIndex => &[],
    }
}

/// Gives the step of each finding its place, so that the report and the page show the same one. If
/// findings share a step, the first decides.
pub(crate) fn assign(trace: &mut Trace, violations: &mut [Violation], remarks: &[Remark]) {
    for remark in remarks.iter().rev() {
        match remark.cause {
            Cause::MatchTooHigh => point_at(trace, remark.step, &[Variable::MatchIndex]),
            Cause::NextIndexPastLog | Cause::NextIndexStuck => {
                point_at(trace, remark.step, &[Variable::NextIndex]);
            }
            _ => {}
        }
    }
    for violation in violations.iter_mut().rev() {
        // A request for votes only repeats what an earlier step has left in the log.
        let body = trace.message(violation.step).map(|message| &message.body);
        if violation.rule == Rule::RequestFields && matches!(body, Some(Body::RequestVote { .. })) {
            violation.cause = latest_change_of_log(trace, violation.step);
        }
        if let Some(cause) = violation.cause {
            point_at(trace, cause, &[Variable::Log]);
            point_at(trace, cause, suspects(violation.rule));
        }
        point_at(trace, violation.step, suspects(violation.rule));
    }
}

fn latest_change_of_log(trace: &Trace, before: usize) -> Option<usize> {
    trace.steps[..before].iter().rposition(|step| {
        let Event::State(state) = &step.event else { return false };
        let is_written = state.written.iter().any(|(variable, _)| *variable == Variable::Log);
        step.node == trace.steps[before].node && is_written
    })
}

fn point_at(trace: &mut Trace, step: usize, variables: &[Variable]) {
    let step = &mut trace.steps[step];
    let Event::State(state) = &step.event else { return };
    let place = |variable| state.written.iter().find(|(written, _)| written == variable);
    if let Some((_, source)) = variables.iter().find_map(place) {
        step.source = Some(*source);
    }
}
