//! Who could win an election: the voting rule (§5.4.1), asked of the logs as they are.

use crate::view::scene::Outlook;
use raft_core::id::NodeId;
use raft_core::raft::message::Body;
use raft_core::replica::{Envelope, PeerBody};
use raft_sim::{Flight, Node, Sim};

/// What a node could count on if it stood for election now, and all who run heard it and no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chance {
    /// Voters that can vote and whose logs are not newer than its own, itself among them.
    pub votes: usize,
    /// All voters.
    pub voters: usize,
    /// Whether that is enough.
    pub wins: bool,
}

/// The chance of a node; `None` if it is down.
pub fn chance(sim: &Sim, node: NodeId) -> Option<Chance> {
    count(sim, node, false)
}

/// Whether a node could win with the links as they are.
pub(super) fn could_win(sim: &Sim, node: NodeId) -> bool {
    count(sim, node, true).is_some_and(|chance| chance.wins)
}

/// Whether any node that runs leads or could win, each by the members that it knows.
pub(super) fn outlook(sim: &Sim) -> Outlook {
    if sim.nodes().any(|node| !node.is_paused() && (node.is_leader() || could_win(sim, node.id())))
    {
        Outlook::Open
    } else if sim.flights().any(|flight| brings_entries(sim, flight)) {
        Outlook::EntriesUnderWay
    } else {
        Outlook::Deadlocked
    }
}

/// Whether a message is going to bring entries to a node that is up.
fn brings_entries(sim: &Sim, flight: &Flight) -> bool {
    let Some(Envelope { from, to, body: PeerBody::Raft(message), .. }) = super::envelope(flight)
    else {
        return false;
    };
    let Body::AppendEntries { entries, .. } = &message.body else { return false };
    !(flight.lost || flight.held || sim.is_cut(*from, *to))
        && sim.nodes().any(|node| node.id() == *to && node.is_up())
        && !entries.is_empty()
}

fn count(sim: &Sim, node: NodeId, heeds_cuts: bool) -> Option<Chance> {
    let candidate = sim.nodes().find(|other| other.id() == node)?.replica()?.raft();
    let (members, last) = (candidate.configuration(), candidate.log().last());
    let grants = |voter: &Node| {
        let is_cut = heeds_cuts && (sim.is_cut(node, voter.id()) || sim.is_cut(voter.id(), node));
        let answers = !(voter.is_paused() || is_cut) || voter.id() == node;
        // A vote counts once it is on disk, its own too.
        answers
            && voter.slow_sync().is_none_or(|sync| sync < super::HUNG)
            && !members.is_unadmitted(voter.id(), voter.incarnation())
            && voter.replica().is_some_and(|replica| replica.raft().log().last() <= last)
    };
    let votes = |id: NodeId| sim.nodes().any(|voter| voter.id() == id && grants(voter));
    Some(Chance {
        votes: members.all_voters().filter(|voter| votes(*voter)).count(),
        voters: members.all_voters().count(),
        // One whose removal is not committed stands too (thesis §4.2.2).
        wins: (members.is_voter(node) || candidate.can_campaign()) && members.has_quorum(votes),
    })
}

impl std::fmt::Display for Chance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { votes, voters, .. } = self;
        write!(f, "{votes} of {voters} voters can vote and have no newer log")
    }
}
