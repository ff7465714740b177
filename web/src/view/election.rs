//! Predicts elections by applying the election restriction (§5.4.1) to the current logs.

use raft_kv_protocol::id::NodeId;
use raft_kv_sim::{Node, Sim};
use std::fmt;
use std::time::Duration;

/// A disk whose fsync takes this long counts as hung, because no election waits for it.
pub const HUNG_SYNC: Duration = Duration::from_secs(60);

/// The result that a node could expect if it campaigned now, with no leader and no rival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The voters, including the node, that can vote and whose logs are no more up to date.
    pub votes: usize,
    /// The total number of voters.
    pub voters: usize,
    /// Whether the node would win.
    pub wins: bool,
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} voters could vote for it", self.votes, self.voters)
    }
}

/// A node's forecast if no link were cut. `None` if the node is down.
pub fn forecast(sim: &Sim, node: NodeId) -> Option<Forecast> {
    count_votes(sim, node, &|_| true)
}

/// Whether a node could win over the links that are intact.
pub(super) fn could_win(sim: &Sim, node: NodeId) -> bool {
    let is_connected = |voter| !sim.is_cut(node, voter) && !sim.is_cut(voter, node);
    count_votes(sim, node, &is_connected).is_some_and(|forecast| forecast.wins)
}

fn count_votes(sim: &Sim, node: NodeId, is_connected: &dyn Fn(NodeId) -> bool) -> Option<Forecast> {
    let candidate = sim.nodes().find(|other| other.id() == node)?.replica()?.raft();
    let (members, last) = (candidate.configuration(), candidate.log().last());
    let would_grant = |voter: &Node| {
        let replies = voter.id() == node || (!voter.is_paused() && is_connected(voter.id()));
        // A vote counts only once it is durable, even the candidate's own.
        replies
            && voter.slow_sync().is_none_or(|sync| sync < HUNG_SYNC)
            && !members.is_unadmitted(voter.id(), voter.incarnation())
            && voter.replica().is_some_and(|replica| replica.raft().log().last() <= last)
    };
    let votes = |id: NodeId| sim.nodes().any(|voter| voter.id() == id && would_grant(voter));
    Some(Forecast {
        votes: members.all_voters().filter(|voter| votes(*voter)).count(),
        voters: members.all_voters().count(),
        // A node still campaigns while its removal is uncommitted (thesis §4.2.2).
        wins: (members.is_voter(node) || candidate.inspect().can_campaign())
            && members.has_quorum(votes),
    })
}
