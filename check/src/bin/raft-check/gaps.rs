//! What the hunt cannot read from a lab, and the rules that it leaves out for that.

use raft_kv_check::Rule::{self, *};
use serde_json::{Value, json};

/// The parts that a run can do without, in the order in which they are given up. Without the
/// second, only the course's interface is left. `go/huntsim/layout.go` has the same names.
pub(crate) const PARTS: [&str; 2] = ["log", "messages"];

/// The rules that `GetState`, `Start` and `applyCh` are enough for.
const INTERFACE_RULES: [Rule; 5] =
    [TermGrows, ElectionSafety, Apply, StartIndex, StateMachineSafety];

const ELECTION_RULES: [Rule; 8] = [
    Persist,
    AdoptTerm,
    RejectStale,
    OneVote,
    VoteOnRequest,
    WinElection,
    YieldToLeader,
    ReadReply,
];

#[derive(Clone)]
pub(crate) struct Gap {
    /// One of `PARTS`, "snapshots", or a variable of Figure 2.
    pub part: String,
    /// The reason and the remedy, in full sentences.
    pub text: String,
}

impl Gap {
    /// Reads the probe's list.
    pub(crate) fn list(gaps: &Value) -> Vec<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let gaps = gaps.as_array().into_iter().flatten();
        gaps.map(|gap| Self { part: text(&gap["Part"]), text: text(&gap["Text"]) }).collect()
    }

    /// Whether the rule is left out, or checked only in part.
    fn affects(&self, rule: Rule) -> bool {
        match &*self.part {
            "messages" => !INTERFACE_RULES.contains(&rule),
            "log" => !INTERFACE_RULES.contains(&rule) && !ELECTION_RULES.contains(&rule),
            "snapshots" => [Snapshot, KeepSnapshot].contains(&rule),
            "votedFor" => [OneVote, VoteOnRequest, Persist].contains(&rule),
            "commitIndex" => {
                [FollowerCommit, CommitMajority, CommitOwnTerm, LeaderCompleteness].contains(&rule)
            }
            "matchIndex" => rule == MatchIndex,
            _ => false,
        }
    }
}

fn rules(gaps: &[Gap]) -> Vec<&'static str> {
    // The hunt never checks this one. It has the remark `no-timeout` instead.
    let checked = Rule::ALL.iter().filter(|rule| **rule != ResetTimer);
    let affected = checked.filter(|rule| gaps.iter().any(|gap| gap.affects(**rule)));
    let mut ids = Vec::from_iter(affected.map(|rule| rule.id()));
    if gaps.iter().any(|gap| gap.part == "nextIndex" || PARTS.contains(&&*gap.part)) {
        ids.push(raft_kv_check::Cause::NextIndexPastLog.id());
    }
    ids
}

/// A paragraph, which is empty if there are no gaps.
pub(crate) fn text(gaps: &[Gap]) -> String {
    if gaps.is_empty() {
        return String::new();
    }
    let reasons = String::from_iter(gaps.iter().map(|gap| format!("\n  {}", gap.text)));
    format!(
        "These rules are left out, or checked only in part: {}.{reasons}",
        rules(gaps).join(", ")
    )
}

pub(crate) fn json(gaps: &[Gap]) -> Value {
    json!({ "rules": rules(gaps), "reasons": Vec::from_iter(gaps.iter().map(|gap| &gap.text)) })
}
