//! Turns the core's events into the transcript on standard output, and into diagnostics.
//!
//! Scripts rely on the wording of transcript lines. Diagnostics are for people and may change.

use raft_kv_consensus::{Configuration, Event};
use raft_kv_disk::identity::Identity;
use raft_kv_protocol::id::{Incarnation, NodeId, Term};
use tracing::{error, info, warn};

/// The first two lines that a node prints.
pub(crate) fn banner(node: NodeId, addresses: &[String]) -> [String; 2] {
    [format!("Node {node} starting..."), format!("Cluster: [{}]", addresses.join(", "))]
}

/// The state needed to print each change of role, leader or membership exactly once.
#[derive(Debug)]
pub(crate) struct Transcript {
    node: NodeId,
    incarnation: Incarnation,
    /// This node's membership in the latest configuration.
    membership: Membership,
    /// The membership that the transcript last reflected.
    printed_membership: Membership,
    /// Stepping down is reported only if one of these two is set.
    is_leader: bool,
    is_candidate: bool,
    /// Whether the node is catching up. Configurations adopted meanwhile are outdated, and are left
    /// out of the transcript.
    is_behind: bool,
    /// The leader and term last printed, unless this node has campaigned since.
    printed_leader: Option<(NodeId, Term)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Membership {
    Voter,
    Learner,
    /// Removed, not yet added, or an unadmitted incarnation.
    NonMember,
}

impl Transcript {
    /// Creates the transcript of a node that starts with `configuration`.
    pub(crate) fn new(identity: &Identity, configuration: &Configuration) -> Self {
        let Identity { node, incarnation, .. } = *identity;
        let membership = Membership::of(node, incarnation, configuration);
        Self {
            node,
            incarnation,
            membership,
            printed_membership: membership,
            is_leader: false,
            is_candidate: false,
            is_behind: false,
            printed_leader: None,
        }
    }

    /// Treats the node as a voter until a configuration says otherwise.
    pub(crate) fn presume_voter(&mut self) {
        (self.membership, self.printed_membership) = (Membership::Voter, Membership::Voter);
    }

    /// The line for a node that knows no leader.
    pub(crate) fn waiting_line(&self) -> String {
        match self.membership {
            Membership::NonMember => "[LEARNER] Waiting to be added...".to_owned(),
            _ => format!("[{}] Waiting for leader...", self.role()),
        }
    }

    /// Processes one batch of events: calls `print` for each transcript line, and logs diagnostics.
    pub(crate) fn record(&mut self, events: &[Event], mut print: impl FnMut(String)) {
        for (index, event) in events.iter().enumerate() {
            if let Some(line) = self.record_event(event, &events[index + 1..]) {
                print(line);
            }
        }
        if let Some(line) = self.membership_line() {
            print(line.to_owned());
        }
    }

    /// Returns the transcript line for `event`, if any. `later` is the rest of its batch.
    fn record_event(&mut self, event: &Event, later: &[Event]) -> Option<String> {
        let role = self.role();
        match event {
            Event::ElectionStarted { term } => {
                (self.is_leader, self.is_candidate, self.printed_leader) = (false, true, None);
                Some(format!("[CANDIDATE] Starting election for term {term}"))
            }
            Event::BecameLeader { term } => {
                (self.is_leader, self.is_behind, self.printed_leader) = (true, false, None);
                Some(format!("[LEADER] Elected! Term: {term}"))
            }
            Event::BecameFollower { term, reason } if self.is_leader || self.is_candidate => {
                (self.is_leader, self.is_candidate) = (false, false);
                info!(%term, "stepping down: {reason}");
                // Skip the line if a more specific one follows, about a leader or the membership.
                let has_leader = later.iter().any(|next| matches!(next, Event::LeaderKnown { .. }));
                let has_new_membership = self.membership != self.printed_membership;
                (!has_leader && !has_new_membership).then(|| self.waiting_line())
            }
            // After a failed pre-vote, a follower rediscovers the same leader.
            Event::LeaderKnown { leader, term, behind: 0 }
                if self.printed_leader == Some((*leader, *term)) =>
            {
                None
            }
            Event::LeaderKnown { leader, term, behind } => {
                (self.printed_leader, self.is_behind) = (Some((*leader, *term)), *behind > 0);
                Some(match behind {
                    0 => format!("[{role}] Leader is node {leader}"),
                    _ => format!("[{role}] Catching up... ({behind} log entries)"),
                })
            }
            Event::CaughtUp { leader } => {
                self.is_behind = false;
                Some(format!("[{role}] Caught up! Leader is node {leader}"))
            }
            Event::TransferStarted { to } => {
                Some(format!("[LEADER] Transferring leadership to node {to}..."))
            }
            Event::TransferTimedOut { to } => {
                Some(format!("[LEADER] Leadership transfer to node {to} timed out"))
            }
            Event::DiskFull { is_full: true } => {
                Some(format!("[{role}] Disk full: read-only until space is freed"))
            }
            Event::DiskFull { is_full: false } => {
                Some(format!("[{role}] Disk space available: accepting writes"))
            }
            Event::ConfigurationAdopted { index, configuration } => {
                self.membership = Membership::of(self.node, self.incarnation, configuration);
                info!(%index, "new configuration: {configuration}");
                None
            }
            Event::NotAdmitted { by } => {
                self.membership = Membership::NonMember;
                warn!("node {by} reports that this node or its data directory is not admitted");
                None
            }
            Event::MemberLost { node } => {
                warn!("node {node} lost its data; it will vote again once it has caught up");
                None
            }
            Event::ForeignLeader { node } => {
                warn!(
                    "ignoring node {node}: it leads another cluster with the same ID; see \
                     raft-cli recover"
                );
                None
            }
            Event::StateDiffers { node, index } => {
                error!(
                    "node {node} has another state than this node after entry {index}; the one \
                     that differs from the majority stops, and without a majority all keep \
                     serving; see raft-cli status"
                );
                None
            }
            Event::Diverged { index } => {
                (self.is_leader, self.is_candidate) = (false, false);
                error!("this node's state after entry {index} differs from the majority's");
                Some(format!("[{}] Held: state differs from the majority", self.role()))
            }
            Event::HoldsLostWrites { leader, commit } => {
                (self.is_leader, self.is_candidate) = (false, false);
                error!(
                    "leader {leader} lacks entries up to {commit} that are committed on this node, \
                     so the majority has lost writes"
                );
                Some(format!("[{}] Held: has writes that the majority has lost", self.role()))
            }
            Event::Confirmed => {
                info!("this node is confirmed, and its vote counts again");
                None
            }
            Event::QuorumLost { lost } => {
                let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
                let (nodes, their) =
                    if lost.len() == 1 { ("node", "its") } else { ("nodes", "their") };
                error!(
                    "quorum lost: {nodes} {} lost {their} data, so no leader can be elected; \
                     restore one of their data directories, or stop this node and make a new \
                     cluster from it with raft-kv export and raft-kv restore",
                    lost.join(" and ")
                );
                None
            }
            _ => None,
        }
    }

    /// Returns the line for a membership change, once the node has caught up.
    fn membership_line(&mut self) -> Option<&'static str> {
        // A removed leader keeps leading until its removal is committed.
        if self.is_behind || self.is_leader || self.membership == self.printed_membership {
            return None;
        }
        let previous = std::mem::replace(&mut self.printed_membership, self.membership);
        match (previous, self.membership) {
            (_, Membership::Voter) => Some("[FOLLOWER] Promoted to voter"),
            (Membership::Voter, Membership::Learner) => Some("[LEARNER] Demoted until caught up"),
            (_, Membership::Learner) => None,
            (_, Membership::NonMember) => Some("[LEARNER] Not a member. Waiting to be added..."),
        }
    }

    fn role(&self) -> &'static str {
        match self.membership {
            _ if self.is_leader => "LEADER",
            Membership::Voter => "FOLLOWER",
            Membership::Learner | Membership::NonMember => "LEARNER",
        }
    }
}

impl Membership {
    fn of(node: NodeId, incarnation: Incarnation, configuration: &Configuration) -> Self {
        if configuration.is_unadmitted(node, incarnation) {
            Self::NonMember
        } else if configuration.is_voter(node) {
            Self::Voter
        } else if configuration.learners.contains_key(&node) {
            Self::Learner
        } else {
            Self::NonMember
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Change, Goal, Member, StepDownReason};
    use raft_kv_disk::identity::Origin;
    use raft_kv_protocol::id::{ClusterId, Index};

    fn member(id: u64, incarnation: u64) -> Member {
        Member {
            id: NodeId(id),
            address: format!("db:{id}"),
            incarnation: Incarnation(incarnation),
        }
    }

    fn three() -> Configuration {
        Configuration::initial(&[member(1, 1), member(2, 2), member(3, 3)])
    }

    fn adopted(configuration: Configuration) -> Event {
        Event::ConfigurationAdopted { index: Index(9), configuration: Box::new(configuration) }
    }

    /// The transcript of node 1 of 3 for these batches of events.
    fn transcript(batches: &[&[Event]]) -> Vec<String> {
        transcript_of(1, &three(), batches)
    }

    /// The transcript of node `id`, which starts with the configuration `initial`.
    fn transcript_of(id: u64, initial: &Configuration, batches: &[&[Event]]) -> Vec<String> {
        let cluster = ClusterId(1);
        let origin = Origin::Joined;
        let node = NodeId(id);
        let incarnation = Incarnation(id);
        let identity =
            Identity { cluster, node, incarnation, salt: 7, starts: 1, segment: 0, origin };
        let mut transcript = Transcript::new(&identity, initial);
        let mut lines = Vec::new();
        for events in batches {
            transcript.record(events, |line| lines.push(line));
        }
        lines
    }

    fn leader_known(leader: u64, behind: u64) -> Event {
        Event::LeaderKnown { leader: NodeId(leader), term: Term(2), behind }
    }

    fn became_follower() -> Event {
        Event::BecameFollower {
            term: Term(2),
            reason: StepDownReason::LaterTerm { from: NodeId(2) },
        }
    }

    #[test]
    fn won_election_prints_two_lines_and_pre_vote_none() {
        let term = Term(1);
        let events = [
            Event::PreVoteStarted { election_term: term },
            Event::ElectionStarted { term },
            Event::BecameLeader { term },
        ];
        let expected = ["[CANDIDATE] Starting election for term 1", "[LEADER] Elected! Term: 1"];
        assert_eq!(transcript(&[&events]), expected);
    }

    #[test]
    fn lagging_follower_names_the_leader_once_caught_up() {
        let events: [&[Event]; 3] = [
            &[leader_known(1, 0)],
            &[leader_known(2, 100)],
            &[Event::CaughtUp { leader: NodeId(2) }],
        ];
        let expected = [
            "[FOLLOWER] Leader is node 1",
            "[FOLLOWER] Catching up... (100 log entries)",
            "[FOLLOWER] Caught up! Leader is node 2",
        ];
        assert_eq!(transcript(&events), expected);
    }

    #[test]
    fn stepping_down_prints_waiting_unless_a_leader_is_known() {
        let elected = Event::BecameLeader { term: Term(1) };
        let lines = transcript(&[
            std::slice::from_ref(&elected),
            &[became_follower()],
            &[leader_known(2, 0)],
        ]);
        assert_eq!(lines[1..], ["[FOLLOWER] Waiting for leader...", "[FOLLOWER] Leader is node 2"]);
        let lines = transcript(&[&[elected], &[became_follower(), leader_known(2, 0)]]);
        assert_eq!(lines[1..], ["[FOLLOWER] Leader is node 2"]);
    }

    #[test]
    fn same_leader_is_printed_again_only_after_a_campaign() {
        let lines = transcript(&[&[leader_known(2, 0)], &[leader_known(2, 0)]]);
        assert_eq!(lines, ["[FOLLOWER] Leader is node 2"]);
        let campaigns = Event::ElectionStarted { term: Term(2) };
        let lines = transcript(&[&[leader_known(2, 0)], &[campaigns], &[leader_known(2, 0)]]);
        assert_eq!(lines.len(), 3);
    }

    #[test]
    fn joining_node_is_a_learner_until_promoted() {
        let add = Change::Add { member: member(4, 4), goal: Goal::Vote };
        let as_learner = three().after(&add, 9).unwrap();
        let as_voter = as_learner.after(&Change::Promote(NodeId(4)), 9).unwrap();
        let removed = as_voter.after(&Change::Remove(NodeId(4)), 9).unwrap();
        let lines = transcript_of(
            4,
            &Configuration::default(),
            &[
                &[leader_known(1, 52)],
                // Configurations from before the node was added.
                &[adopted(three()), adopted(as_learner)],
                &[Event::CaughtUp { leader: NodeId(1) }],
                &[adopted(as_voter), leader_known(2, 0)],
                &[adopted(removed)],
            ],
        );
        let expected = [
            "[LEARNER] Catching up... (52 log entries)",
            "[LEARNER] Caught up! Leader is node 1",
            "[FOLLOWER] Leader is node 2",
            "[FOLLOWER] Promoted to voter",
            "[LEARNER] Not a member. Waiting to be added...",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn new_incarnation_does_not_inherit_the_vote_of_the_old_one() {
        let old = Configuration::initial(&[member(1, 11), member(2, 2), member(3, 3)]);
        let unknown = Configuration::initial(&[member(1, 0), member(2, 0), member(3, 0)]);
        let as_learner = old.with_readmitted(NodeId(1), Incarnation(1));
        let lines = transcript_of(
            1,
            &Configuration::default(),
            &[
                &[leader_known(2, 9), adopted(unknown)],
                &[adopted(old), adopted(as_learner)],
                &[Event::CaughtUp { leader: NodeId(2) }],
                &[adopted(three())],
            ],
        );
        let expected = [
            "[LEARNER] Catching up... (9 log entries)",
            "[LEARNER] Caught up! Leader is node 2",
            "[FOLLOWER] Promoted to voter",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn follower_entering_a_later_term_prints_nothing() {
        assert!(transcript(&[&[became_follower()], &[became_follower()]]).is_empty());
    }
}
