//! Says what has happened.

use crate::health::{capitalize, list_nodes};
use crate::recovery::situation::{Group, Node, Situation};
use raft_kv_protocol::raft::Hold;

impl Situation {
    /// What is wrong, in sentences. Empty if one cluster works, and none of its nodes is held.
    pub fn findings(&self) -> Vec<String> {
        let (groups, mut findings) = (self.groups(), Vec::new());
        for (position, group) in groups.iter().enumerate() {
            if group.working().is_none() && !group.0.iter().all(|node| node.is_stopped()) {
                findings.push(without_leader(group));
            }
            self.add_holds(group, &mut findings);
            for other in groups[..position].iter().filter(|other| other.competes_with(group)) {
                if let (Some(one), Some(other)) = (other.working(), group.working()) {
                    findings.push(format!(
                        "Two clusters accept writes: that of {}, which is at {}, and that of {}, \
                         which is at {}.",
                        one.name(),
                        self.describe(one.report.last_write),
                        other.name(),
                        self.describe(other.report.last_write)
                    ));
                }
            }
        }
        for node in self.nodes() {
            if node.report.hold.is_some()
                && self.source_for(node).is_ok()
                && let Err(obstacle) = self.empty(node)
            {
                findings.push(format!("{}.", capitalize(&obstacle)));
            }
            if node.report.has_quarantined_data && !node.report.has_leader {
                findings.push(format!(
                    "The corrupt-* files of {} may have later writes than any running node. To \
                     rescue them, stop it and run raft-kv export --salvage.",
                    node.name()
                ));
            }
        }
        findings
    }

    /// One sentence for each reason that holds any node of `group`.
    fn add_holds(&self, group: &Group<'_>, findings: &mut Vec<String>) {
        let mut holds = Vec::from_iter(group.0.iter().filter_map(|node| node.report.hold));
        holds.sort();
        holds.dedup();
        for hold in holds {
            let held = || group.0.iter().filter(|node| node.report.hold == Some(hold));
            let names = Vec::from_iter(held().map(|node| node.name())).join(" and ");
            let other = held().find_map(|node| node.report.other.as_ref());
            let is_by_other = matches!(hold, Hold::Replaced | Hold::Refused);
            let other = other.filter(|other| is_by_other && !other.addresses.is_empty());
            let other = other.map_or(String::new(), |other| {
                format!(
                    " The other cluster is {} at {}, and was then at {}.",
                    other.cluster,
                    other.addresses.join(", ").escape_debug(),
                    self.describe(other.last_write)
                )
            });
            let subject = if held().count() == 1 { "is held," } else { "are held, each" };
            findings.push(format!(
                "{} {subject} because {}.{other}",
                capitalize(&names),
                hold.reason()
            ));
        }
    }
}

fn without_leader(group: &Group<'_>) -> String {
    let cluster = group.newest().report.cluster;
    if !group.has_data() {
        return format!(
            "No node of cluster {cluster} that answers has data. Start the nodes that have it; if \
             none has, restore a backup."
        );
    }
    let voters = group.configuration().all_voters().count();
    let is_voter = |node: &&&Node| group.configuration().is_voter(node.report.node);
    let intact = group.0.iter().filter(is_voter).filter(|node| group.is_intact(node)).count();
    let mut text = format!(
        "Cluster {cluster} has no leader, and {intact} of its {voters} voters can take part in an \
         election."
    );
    let emptied = group.0.iter().filter(is_voter).filter(|node| !group.is_admitted(node));
    if let Some(nodes) = list_nodes(emptied.map(|node| node.report.node)) {
        text += &format!(" The data that {nodes} had is gone.");
    }
    if group.has_quorum(|node| group.is_intact(node)) {
        text += " That is a majority, so wait for the election, or check the network between them.";
    } else if let Some(nodes) = list_nodes(group.silent_voters()) {
        text += &format!(" If you can start {nodes} again, do that first: it loses nothing.");
    }
    text
}
