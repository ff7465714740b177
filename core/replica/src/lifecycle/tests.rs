//! The simulator's `disasters` run whole clusters. These tests have one node, and say what it
//! hears.

use super::*;
use crate::{Input, Standing, Stop};
use raft_kv_consensus::{Configuration, Hold, Member};
use raft_kv_protocol::announcement::{Announcement, Intent, Succession};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, NodeId, Process};
use raft_kv_protocol::recovery::{Contact, Order, Successor};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The cluster that the flags lead to, and two restores at its addresses.
const ORIGINAL: ClusterId = ClusterId(1 << 32);
const RESTORED: ClusterId = ClusterId(1 << 32 | 1);
const RIVAL: ClusterId = ClusterId(1 << 32 | 2);

/// The incarnation of the original cluster.
const SOURCE: Incarnation = Incarnation(10);

fn address(node: u64) -> String {
    format!("db{node}:1")
}

fn flags() -> Flags {
    let initial_members = (1..=3).map(address).collect();
    let (node, address, new_cluster) = (NodeId(1), address(1), ORIGINAL);
    Flags { node, address, initial_members, new_cluster, ..Flags::default() }
}

fn succession(intent: Intent, source: Incarnation) -> Option<Succession> {
    Some(Succession { intent, source, source_cluster: ORIGINAL, source_addresses: Vec::new() })
}

/// Node 2 of the original cluster, which has a leader.
fn source() -> Announcement {
    Announcement {
        cluster: ORIGINAL,
        incarnation: SOURCE,
        node: NodeId(2),
        address: address(2),
        has_data: true,
        has_leader: true,
        members: flags().initial_members,
        ..Announcement::default()
    }
}

fn replacement(cluster: ClusterId, incarnation: u64) -> Announcement {
    let succession = succession(Intent::Replacement, SOURCE);
    Announcement { cluster, incarnation: Incarnation(incarnation), succession, ..source() }
}

fn said(other: Announcement) -> Answer {
    Answer::Announced { called: Some(other.address.clone()), announcement: other.into() }
}

/// Node 1, with a driver that stores what it is told to.
struct Node {
    flags: Flags,
    directory: Directory,
    standing: Standing,
    running: Running,
}

impl Node {
    fn new(directory: Directory, standing: Standing) -> Self {
        let running = Running::new(flags(), directory.clone(), Decision::Resume);
        let mut node = Self { flags: flags(), directory, standing, running };
        node.start(None, &[]);
        node
    }

    fn empty() -> Self {
        Self::new(Directory { cluster: ORIGINAL, ..Directory::default() }, Standing::default())
    }

    fn with_data(cluster: ClusterId, incarnation: Incarnation, from: Option<Succession>) -> Self {
        let members = Vec::from_iter((1..=3).map(|id| Member::new(NodeId(id), address(id))));
        let configuration =
            Configuration { cluster_incarnation: incarnation, ..Configuration::initial(&members) };
        let standing = Standing {
            configuration,
            has_formed: incarnation != Incarnation::UNKNOWN,
            has_data: true,
            last: EntryId::new(2, 9),
            ..Standing::default()
        };
        Self::new(Directory { cluster, succession: from, ..Directory::default() }, standing)
    }

    fn original() -> Self {
        Self::with_data(ORIGINAL, SOURCE, None)
    }

    fn unformed(intent: Intent) -> Self {
        Self::with_data(RESTORED, Incarnation::UNKNOWN, succession(intent, SOURCE))
    }

    fn begin(&self, after: Option<&Restart>) -> Start {
        let (flags, directory) = (self.flags.clone(), self.directory.clone());
        Start::new(flags, directory, self.standing.clone(), after, (&Timing::default(), Instant(0)))
    }

    /// Starts again, and gets these `answers` at the first question.
    fn start(&mut self, after: Option<&Restart>, answers: &[Answer]) -> Decision {
        let (mut start, mut answers) = (self.begin(after), answers.to_vec());
        let opening = loop {
            match start.poll(Instant(0)) {
                Next::Ask { .. } => start.on_answers(std::mem::take(&mut answers)),
                Next::Run(opening) => break *opening,
                Next::Exit(refusal) => return Decision::Stop(refusal),
            }
        };
        self.standing.holds = opening.record.holds;
        (self.directory.starts, self.directory.record) = (opening.starts, opening.record);
        self.running = opening.running;
        opening.decision
    }

    fn poll(&mut self) -> Option<Restart> {
        self.standing.hold = self.hold();
        for action in self.running.poll(&self.standing, Vec::new()) {
            match action {
                Action::Step(input) => match *input {
                    Input::Hold(hold) => self.standing.holds.set(hold, true),
                    Input::Lift(hold) => self.standing.holds.set(hold, false),
                    other => panic!("{other:?}"),
                },
                Action::Store(record) => self.directory.record = *record,
                Action::Restart(restart) => return Some(restart),
                Action::StoreSuccession(_) | Action::Wait(_) => {}
                Action::Exit(refusal) => panic!("{refusal:?}"),
            }
        }
        None
    }

    fn hear(&mut self, other: Announcement) -> Option<Restart> {
        let called = other.address.clone();
        self.running.fence.receive(&self.standing, other, Some(&called));
        self.poll()
    }

    fn report(&mut self, event: Event) -> Option<Restart> {
        self.running.report(event);
        self.poll()
    }

    fn order(&mut self, order: Order) -> Result<Option<Restart>, String> {
        self.standing.hold = self.hold();
        self.running.order(&self.standing, order).map(|()| self.poll())
    }

    fn resume(&mut self, answers: &[Answer]) {
        assert_eq!(self.order(Order::Resume), Ok(Some(Restart::Stated)));
        self.start(Some(&Restart::Stated), answers);
    }

    fn hold(&self) -> Option<Hold> {
        self.standing.holds.iter().last()
    }
}

#[test]
fn only_a_formed_and_working_replacement_of_this_very_cluster_holds_it() {
    let stated = || replacement(RESTORED, 20);
    let with = |succession| Announcement { succession, ..stated() };
    for (other, expected) in [
        (stated(), Some(Hold::Replaced)),
        (Announcement { has_leader: false, ..stated() }, None),
        (replacement(RESTORED, 0), None),
        (with(None), None),
        (with(succession(Intent::Copy, SOURCE)), None),
        (with(succession(Intent::Replacement, Incarnation(11))), None),
    ] {
        let (mut running, mut starting) = (Node::original(), Node::original());
        assert_eq!(running.hear(other.clone()), None);
        assert_eq!(starting.start(None, &[said(other.clone())]), Decision::Resume);
        assert_eq!([running.hold(), starting.hold()], [expected; 2], "{other:?}");
        running.start(None, &[]);
        assert_eq!(running.hold(), expected, "{other:?}");
    }
}

#[test]
fn taking_back_one_fence_disarms_no_other_and_fences_the_replacement() {
    let mut node = Node::original();
    for other in [replacement(RESTORED, 20), replacement(RIVAL, 30), replacement(RESTORED, 40)] {
        node.hear(other.clone());
        assert_eq!(node.hold(), Some(Hold::Replaced));
        node.resume(&[said(other), said(replacement(RESTORED, 20))]);
        assert_eq!(node.hold(), None);
    }
    node.standing.has_leader = true;
    let response = node.running.fence.response(&node.standing, &replacement(RESTORED, 20));
    let mut other =
        Node::with_data(RESTORED, Incarnation(20), succession(Intent::Replacement, SOURCE));
    other.hear(Announcement { address: address(2), ..response });
    assert_eq!(other.hold(), Some(Hold::Refused));
    assert!(other.order(Order::Resume).is_err());
}

#[test]
fn refused_replacement_stays_refused_until_it_is_stated_again() {
    for obstacle in [source(), replacement(RIVAL, 30)] {
        let mut node = Node::unformed(Intent::Replacement);
        node.start(None, &[said(obstacle.clone())]);
        node.start(None, &[]);
        node.hear(Announcement { has_leader: false, ..obstacle.clone() });
        assert_eq!(node.hold(), Some(Hold::Refused));
        node.resume(&[said(obstacle.clone())]);
        assert_eq!(node.hold(), Some(Hold::Refused));
        node.resume(&[]);
        assert_eq!(node.hold(), None);

        let mut copy = Node::unformed(Intent::Copy);
        copy.hear(obstacle);
        assert_eq!(copy.hold(), None);
    }
}

#[test]
fn refusal_ends_once_the_replacement_has_formed_or_has_a_majority_of_the_addresses() {
    let fellow = |at, incarnation| Announcement {
        address: address(at),
        has_leader: false,
        ..replacement(RESTORED, incarnation)
    };
    for (other, expected) in
        [(fellow(7, 0), Some(Hold::Refused)), (fellow(7, 20), None), (fellow(3, 0), None)]
    {
        let mut node = Node::unformed(Intent::Replacement);
        node.hear(source());
        node.start(None, &[]);
        node.hear(other);
        assert_eq!((node.hold(), node.directory.record.hold_by_other()), (expected, expected));
    }
}

#[test]
fn empty_node_remembers_data_across_init_until_its_owner_says_that_it_is_gone() {
    let mut node = Node::empty();
    node.hear(source());
    node.flags.bootstrap = Bootstrap::Permitted;
    assert_eq!(node.start(None, &[]), Decision::Wait(Awaited::Data(vec![address(2)])));
    assert_eq!(node.report(Event::Permitted), None);
    let restart = node.hear(Announcement { has_data: false, ..source() });
    assert_eq!(node.start(restart.as_ref(), &[]), Decision::Create);
    assert_eq!(node.directory.record, Record::default());
}

#[test]
fn late_member_votes_on_order_although_the_others_have_data() {
    let mut node = Node::empty();
    node.hear(source());
    assert_eq!(node.order(Order::Vote), Ok(Some(Restart::Vote)));
    assert_eq!(node.start(Some(&Restart::Vote), &[said(source())]), Decision::Create);
}

#[test]
fn start_repeats_its_question_only_while_the_obstacle_can_pass() {
    let taken = Answer::Refused(Error::NodeTaken { node: NodeId(1) });
    let mismatch = Answer::Refused(Error::ClusterMismatch { have: ClusterId(7), want: ORIGINAL });
    for (answer, runs_as_etcd, seconds, asks_again) in [
        (&taken, false, 0, true),
        (&taken, false, 60, false),
        (&mismatch, false, 0, false),
        (&mismatch, true, 60, true),
    ] {
        let mut node = Node::empty();
        node.flags.runs_as_etcd = runs_as_etcd;
        let mut start = node.begin(None);
        start.on_answers(vec![answer.clone()]);
        let next = start.poll(Instant(0) + Duration::from_secs(seconds));
        assert_eq!(matches!(next, Next::Ask { .. }), asks_again, "{answer:?} at {seconds} s");
        assert_eq!(matches!(next, Next::Exit(_)), !asks_again);
    }
}

#[test]
fn old_copy_raises_its_count_and_a_stranger_cannot_take_its_vote() {
    let mut node = Node::original();
    node.start(None, &[Answer::Refused(Error::OlderCopy { node: NodeId(1) })]);
    assert_eq!(node.hold(), Some(Hold::Unconfirmed));
    assert_eq!(node.directory.starts, 2 + Process::STALE_STARTS);

    for (peer, is_sole_voter, is_doubted) in [(2, false, true), (9, false, false), (9, true, true)]
    {
        let mut node = Node::original();
        node.standing.configuration.voters.retain(|voter| voter.0 == 1 || !is_sole_voter);
        let restart = node.report(Event::OlderCopy(NodeId(peer)));
        assert_eq!(restart, Some(Restart::OlderCopy { is_doubted }));
        node.start(restart.as_ref(), &[]);
        assert_eq!(node.hold().is_some(), is_doubted);
    }
}

#[test]
fn survivor_gives_up_its_data_only_for_a_working_successor_that_has_all_of_it() {
    let successor = Successor { cluster: RESTORED, last: EntryId::new(2, 9) };
    let emptied = Some(Restart::Empty(Contact { cluster: RESTORED, address: address(2) }));
    for (other, last, expected) in [
        (replacement(RESTORED, 20), 9, emptied),
        (replacement(RESTORED, 20), 10, None),
        (replacement(RESTORED, 0), 9, None),
        (replacement(RIVAL, 20), 9, None),
    ] {
        let mut node = Node::original();
        assert_eq!(node.order(Order::Follow(successor)), Ok(None));
        node.start(None, &[]);
        node.standing.last = EntryId::new(2, last);
        assert_eq!(node.hear(other), expected);
    }
}

#[test]
fn outvoted_node_starts_over_unless_a_weightier_hold_protects_its_data() {
    for (hold, starts_over) in [(Hold::LostWrites, true), (Hold::Diverged, false)] {
        let mut node = Node::original();
        node.running.fence.on_linked(NodeId(2), &address(2));
        node.standing.holds.set(hold, true);
        let restart = node.report(Event::Stop(Stop::Outvoted(NodeId(2))));
        assert_eq!(matches!(restart, Some(Restart::Empty(_))), starts_over);
        assert!(node.directory.record.holds.contains(hold));
    }
}
