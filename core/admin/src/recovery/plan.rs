//! One way on: what it does and loses, the orders that it takes, and when it is done.

use crate::recovery::situation::{Node, Situation};
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::raft::{Hold, Member};
use raft_kv_protocol::recovery::Order;
use serde::Serialize;

/// A kind of way on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// The nodes that run become a cluster of their own.
    Survivors,
    /// The votes of unconfirmed or late nodes count.
    Vote,
    /// A cluster goes on in spite of the one that has held it.
    Resume,
    /// A node gives up its data, and gets that of a working cluster.
    Empty,
}

/// A way on that is open.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// Its kind.
    pub way: Way,
    /// The command that takes it.
    pub command: String,
    /// What it does, in sentences.
    pub effect: String,
    /// What it loses, in sentences.
    pub loss: String,
    /// The cluster that works afterwards.
    #[serde(skip)]
    pub cluster: ClusterId,
    /// A member to add to that cluster as a learner, and a node that can be asked for that.
    #[serde(skip)]
    pub addition: Option<(Member, Node)>,
    /// Each order may be given only once the one before it has been taken.
    #[serde(skip)]
    pub orders: Vec<(Node, Order)>,
}

impl Plan {
    /// What has yet to happen in a `later` situation, as a clause, or `None` if the plan is done.
    ///
    /// # Errors
    /// A message that says why the plan has failed.
    pub fn waits_for(&self, later: &Situation) -> Result<Option<String>, String> {
        // The last order makes the cluster that the others wait for.
        for (before, order) in self.orders.iter().rev() {
            let name = before.name();
            let now = later.nodes().iter().find(|node| node.asked_at == before.asked_at);
            let Some(Node { report: now, .. }) = now else {
                return Ok(Some(format!("{name} is restarting")));
            };
            let keeps_data = matches!(order, Order::Vote | Order::Resume);
            let is_changed = keeps_data || now.incarnation != before.report.incarnation;
            let must_vote = self.way == Way::Survivors;
            let admitted = now.configuration.incarnation_of(now.node);
            let awaited = match &now.failure {
                Some(failure) if now.failure != before.report.failure => {
                    return Err(format!("{name} {failure}"));
                }
                _ if !is_changed || now.cluster != self.cluster => "still has its old data",
                _ if !keeps_data && now.hold == Some(Hold::Refused) => {
                    return Err(format!(
                        "{name} has met a leader of the old cluster, and is held; run raft-cli \
                         recover again"
                    ));
                }
                _ if now.hold.is_some() => "is held",
                _ if !now.has_leader => "has no leader",
                _ if admitted != now.incarnation => "is catching up",
                _ if must_vote && !now.configuration.is_voter(now.node) => "is catching up",
                _ => continue,
            };
            return Ok(Some(format!("{name} {awaited} (its log ends at {})", now.last.index)));
        }
        Ok(None)
    }
}
