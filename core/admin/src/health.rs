//! Judges a cluster's health, for the page's banner, `raft-cli status` and `raft-cli doctor`.
//!
//! An [`Observer`] collects what the nodes report, and turns it into a [`ClusterState`].
//! [`Health::of`] runs all checks on that state. A member that does not report never counts as
//! healthy, even if its peers are in contact with it: only the member itself knows its disk.

mod availability;
mod checks;
mod observer;
mod recovery;
mod state;

pub use checks::ARCHIVE_AGE_MAX;
pub use observer::{Failure, NODES_MAX, Observer, REPORT_TIMEOUT};
pub use state::{ClusterState, Fault, Member};

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::UnixTime;
use serde::Serialize;
use std::cmp::Reverse;
use std::time::Duration;

/// The number of findings that a verdict spells out.
const DETAILS_MAX: usize = 3;

/// How urgently a finding needs an operator, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Nothing is wrong.
    Ok,
    /// Nothing is wrong, but the setup is not fit for production. It does not affect the verdict.
    Advice,
    /// The reports do not tell.
    Unknown,
    /// The cluster works, but needs attention.
    Warn,
    /// The cluster works, but is about to fail, or is too slow or unprotected.
    Fail,
    /// Writes fail, or the data is at risk.
    Critical,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The urgency.
    pub level: Level,
    /// The verdict's title, should this be the most urgent finding.
    title: String,
    /// What was found, as a clause in lower case.
    pub found: String,
    /// What to do, in the same form. Further sentences may follow the clause. `None` if the level
    /// is [`Level::Ok`].
    pub advice: Option<String>,
}

/// The verdict on a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Health {
    /// The level of the most urgent finding. Never [`Level::Advice`].
    pub level: Level,
    /// The verdict in a few words.
    pub title: String,
    /// The evidence and what to do, in sentences.
    pub detail: String,
    /// The name and the result of each check. `docs/reference/metrics.md` lists them.
    #[serde(skip)]
    pub checks: Vec<(&'static str, Finding)>,
}

impl Health {
    /// Adds the check of the observer's own certificate, which has this much time `left`.
    pub fn check_own_certificate(&mut self, left: Duration, is_due_for_renewal: bool) {
        let days = left.as_secs() / 86_400;
        let found = match days {
            0..2 => format!("this client's certificate expires in {} h", left.as_secs() / 3_600),
            _ => format!("this client's certificate expires in {days} days"),
        };
        let advice = "issue a new one with raft-cli certs client";
        let finding = match is_due_for_renewal {
            true => Level::Warn.because("A certificate expires soon", found, advice),
            false => Finding::ok(&found),
        };
        if finding.level > self.level {
            (self.level, self.title) = (finding.level, finding.title.clone());
            self.detail = format!("{} {}", finding.sentence(), self.detail);
        }
        self.checks.push(("client", finding));
    }

    /// Judges a cluster at the observer's wall-clock time `now`. Returns `None` if no member
    /// reports, which proves nothing about the cluster.
    pub fn of(state: &ClusterState, now: UnixTime) -> Option<Self> {
        if !state.is_observed() {
            return None;
        }
        let quorum = availability::quorum(state);
        // If there are two clusters, the other checks describe only one of them.
        let mut checks = Vec::from_iter(recovery::two_clusters(state).map(|two| ("clusters", two)));
        checks.extend([("quorum", quorum.clone()), ("nodes", availability::nodes(state))]);
        checks.extend(checks::run(state, now));

        let all = checks.iter().map(|(_, finding)| finding);
        let mut problems: Vec<&Finding> = all.filter(|it| it.level > Level::Advice).collect();
        problems.order_by(|finding| Reverse(finding.level));
        let (level, title) = problems
            .first()
            .map_or((Level::Ok, "Healthy"), |worst| (worst.level, worst.title.as_str()));
        // While there is a leader, the title says all that the check of the quorum has found.
        let is_available =
            state.leader.is_some() && quorum.level < Level::Critical && !state.may_be_stuck;
        problems.retain(|finding| **finding != quorum || !is_available);
        let mut sentences: Vec<String> =
            problems.iter().take(DETAILS_MAX).map(|finding| finding.sentence()).collect();
        if problems.len() > DETAILS_MAX {
            sentences.push("Further checks have findings.".to_owned());
        }
        if let Some(leader) = state.leader.filter(|_| is_available) {
            sentences
                .push(format!("Node {leader} is the leader of term {}.", state.reference.term));
        }
        if level == Level::Ok {
            sentences.push(format!("The cluster {}.", availability::tolerance(state)));
        }
        let (title, detail) = (title.to_owned(), sentences.join(" "));
        let quota =
            checks.iter().find(|(name, it)| *name == "quota" && it.level == Level::Critical);
        let obstacle = if is_available {
            quota.map(|(name, it)| (*name, it.level))
        } else {
            Some(("quorum", quorum.level))
        };
        // The verdict has named the obstacle, so this comes after it.
        if let Some((cause, level)) = obstacle
            && let Some((_, writes)) =
                checks.iter_mut().find(|(name, it)| *name == "writes" && it.level < level)
        {
            let found =
                if level == Level::Critical { "writes do not succeed" } else { "writes wait" };
            *writes = level.because("", found, &format!("see the check \"{cause}\""));
        }
        Some(Self { level, title, detail, checks })
    }

    /// Whether the cluster is known to fail writes now.
    pub fn fails_writes(&self) -> bool {
        self.checks.iter().any(|(name, it)| *name == "writes" && it.level == Level::Critical)
    }

    /// The verdict if the addresses that an observer was given lead to these `clusters`.
    pub fn of_two_clusters(clusters: &str) -> Self {
        let found = format!("the addresses lead to more than one cluster: {clusters}");
        let finding = recovery::competing(Level::Critical, found);
        let title = finding.title.clone();
        let detail = finding.sentence();
        Self { level: finding.level, title, detail, checks: vec![("clusters", finding)] }
    }

    /// A verdict about the observer's connection rather than the cluster.
    pub fn unknown(title: &str, detail: &str) -> Self {
        let (title, detail) = (title.to_owned(), detail.to_owned());
        Self { level: Level::Unknown, title, detail, checks: Vec::new() }
    }
}

impl Finding {
    /// What was found and what to do, in sentences.
    pub fn sentence(&self) -> String {
        let advice = self.advice.as_ref().map_or(String::new(), |advice| format!("; {advice}"));
        capitalize(&format!("{}{advice}.", self.found))
    }

    fn ok(found: impl Into<String>) -> Self {
        Self { level: Level::Ok, title: String::new(), found: found.into(), advice: None }
    }
}

impl Level {
    fn because(self, title: &str, found: impl Into<String>, advice: &str) -> Finding {
        let (title, advice) = (title.to_owned(), Some(advice.to_owned()));
        Finding { level: self, title, found: found.into(), advice }
    }
}

/// Merges the problems of the highest level into one finding. Without any, the check passes with
/// `summary`.
fn worst(problems: impl IntoIterator<Item = Finding>, summary: impl Into<String>) -> Finding {
    let merge = |mut all: Finding, next: Finding| {
        if next.level > all.level {
            return next;
        }
        if next.level == all.level {
            all.found = format!("{}, and {}", all.found, next.found);
            if let (Some(advice), Some(more)) = (&mut all.advice, next.advice)
                && !advice.contains(&more)
            {
                *advice = format!("{advice}; {more}");
            }
        }
        all
    };
    problems.into_iter().reduce(merge).unwrap_or_else(|| Finding::ok(summary))
}

/// `node 1`, or `nodes 1, 2 and 3`. `None` if there are no nodes.
pub fn list_nodes(nodes: impl IntoIterator<Item = NodeId>) -> Option<String> {
    let mut nodes: Vec<String> = nodes.into_iter().map(|id| id.to_string()).collect();
    let last = nodes.pop()?;
    Some(if nodes.is_empty() {
        format!("node {last}")
    } else {
        format!("nodes {} and {last}", nodes.join(", "))
    })
}

/// Turns a clause into the start of a sentence.
pub fn capitalize(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().map(|it| it.to_ascii_uppercase()).into_iter().chain(characters).collect()
}

#[cfg(test)]
mod tests;
