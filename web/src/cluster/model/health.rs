//! The verdict on a cluster's health, with advice for the operator.

use super::format;
use super::state::{ClusterState, Fault};
use raft_core::id::NodeId;
use raft_core::raft::membership::Goal;
use raft_core::request::{StateCheckResult, Status};

/// After this many timeouts without progress, an election or a commit counts as stuck.
const STALL_TIMEOUTS: u32 = 4;

/// The fraction of the quota above which the page warns, as `raft-cli doctor` does.
const QUOTA_WARNING: f64 = 0.8;

/// How to describe each fault after "Node 1 is", with its remedy.
const FAULTS: [(Fault, &str); 6] = [
    (Fault::Unreachable, "unreachable."),
    (Fault::CutOff, "running but cut off from the leader: check the network."),
    (Fault::NoData, "running without this cluster’s data, and cannot vote until readmitted."),
    (Fault::DiskFull, "out of disk space: free some."),
    (Fault::DiskHung, "waiting for a hung disk: check the device."),
    (Fault::Diverged, "stopped with diverged state: see the node’s log."),
];

/// How urgently the cluster needs an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The page cannot tell.
    Unknown,
    /// Everything works.
    Good,
    /// The cluster works, or is about to, but needs attention.
    Warning,
    /// Writes fail, or data is at risk.
    Danger,
}

/// The content of the health banner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The urgency.
    pub level: Level,
    /// The verdict in a few words.
    pub title: String,
    /// The evidence and what to do, in sentences.
    pub detail: String,
}

impl Health {
    /// A verdict about the page's connection rather than the cluster.
    pub fn unknown(title: &str, detail: &str) -> Self {
        Self { level: Level::Unknown, title: title.to_owned(), detail: detail.to_owned() }
    }

    /// The verdict while the first reports arrive.
    pub fn connecting() -> Self {
        Self::unknown("Connecting…", "Waiting for the nodes to report.")
    }

    /// Judges a cluster. Returns `None` if no member reports, which proves nothing about it.
    pub fn of(state: &ClusterState) -> Option<Self> {
        if !state.is_observed() {
            return None;
        }
        if state.is_connecting && state.leader.is_none() {
            return Some(Self::connecting());
        }
        let alarm = alarm(state.reference);
        let mut sentences = member_faults(state);
        let (mut level, mut title, summary) = availability(state, !sentences.is_empty());
        sentences.push(summary);
        if let Some((alarm_level, alarm_title, advice)) = alarm {
            sentences.push(advice.to_owned());
            if level == Level::Good || (level, alarm_level) == (Level::Warning, Level::Danger) {
                (level, title) = (alarm_level, alarm_title.to_owned());
            }
        }
        Some(Self { level, title, detail: sentences.join(" ") })
    }
}

/// Whether the cluster can commit, and how close it is to failing: a level, a title and a summary.
fn availability(state: &ClusterState, has_faults: bool) -> (Level, String, String) {
    let is_stuck = state.stalled_for / STALL_TIMEOUTS >= state.timeout;
    let verdict = |level, title: &str, summary: &str| (level, title.to_owned(), summary.to_owned());
    match (state.leader, state.spare_voters()) {
        // A page that reaches only a minority must not mistake an election for a lost quorum.
        (leader, None) if leader.is_some() || state.stalled_for >= state.timeout => {
            verdict(Level::Danger, "No quorum", &quorum_advice(state))
        }
        (None, _) if is_stuck => verdict(
            Level::Danger,
            "No leader: elections are failing",
            "A majority is running, but writes fail. Check the network between the nodes, and \
             their disks.",
        ),
        (None, _) | (_, None) => {
            verdict(Level::Warning, "No leader", "Writes wait until a leader is elected.")
        }
        (Some(leader), _) if is_stuck => verdict(
            Level::Danger,
            "Writes are stalled",
            &format!("Node {leader} is the leader but commits nothing. Check the nodes’ disks."),
        ),
        (Some(leader), Some(spare)) => {
            let summary = format!("Node {leader} is the leader of term {}.", state.reference.term);
            let tolerance = match (spare, has_faults) {
                (0, true) => "cannot lose another node".to_owned(),
                (0, false) => "needs 3 voters to survive a failure".to_owned(),
                (_, true) => format!("can lose {}", format::count(spare, "more node")),
                (_, false) => format!("can lose {}", format::count(spare, "node")),
            };
            if has_faults {
                (Level::Warning, format!("Degraded: {tolerance}"), summary)
            } else {
                verdict(Level::Good, "Healthy", &format!("{summary} The cluster {tolerance}."))
            }
        }
    }
}

fn quorum_advice(state: &ClusterState) -> String {
    let has = |fault| state.members.iter().any(|member| member.fault == Some(fault));
    let mut advice = "Writes fail until a majority of the voters works again.".to_owned();
    if has(Fault::Unreachable) {
        advice += " Start stopped nodes with their data directories, and nothing is lost. If they \
                   are running, open their pages: this side may be cut off or removed.";
    }
    if has(Fault::Unreachable) || has(Fault::NoData) {
        advice += " If their data is gone, see “Lost quorum” in docs/operations.md.";
    }
    advice
}

/// One sentence for each kind of fault that any member has.
fn member_faults(state: &ClusterState) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut add = |nodes: Vec<NodeId>, text: &str| {
        sentences.extend(format::nodes_are(&nodes).map(|subject| format!("{subject} {text}")));
    };
    let with = |fault| state.members.iter().filter(move |it| it.fault == fault).map(|it| it.id);
    for (fault, text) in FAULTS {
        add(with(Some(fault)).collect(), text);
    }
    let learners = &state.reference.configuration.learners;
    let joining = with(None).filter(|id| learners.get(id).is_some_and(|goal| *goal != Goal::Stay));
    add(joining.collect(), "catching up, and cannot vote yet.");
    sentences
}

/// The most urgent alarm of the store: a level, a title and advice.
fn alarm(status: &Status) -> Option<(Level, &'static str, &'static str)> {
    let store = status.store;
    if status.state_check.result == StateCheckResult::NoMajority {
        let advice = "No majority agrees on the data. Stop the writers and run raft-cli doctor.";
        Some((Level::Danger, "Alarm: the nodes’ data differs", advice))
    } else if !status.alarms.is_empty() {
        let advice = "An administrator has raised an alarm. End it with raft-cli alarm disarm.";
        Some((Level::Danger, "Alarm: writes are stopped", advice))
    } else if store.is_full() {
        let advice = "Writes that add data fail. Delete keys, or raise --quota on every node.";
        Some((Level::Danger, "Alarm: the quota is reached", advice))
    } else if store.used_bytes as f64 > store.quota_bytes? as f64 * QUOTA_WARNING {
        let advice = "Over 80 % of the quota is used. Delete keys, or raise --quota on every node.";
        Some((Level::Warning, "The store is nearly full", advice))
    } else {
        None
    }
}
