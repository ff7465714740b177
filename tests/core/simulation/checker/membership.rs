//! The checker detects unsafe membership changes, and quorums that count the wrong nodes.

use crate::simulation::checker::fixture::{Fixture, Node, configuration, entry, violated, voters};
use raft_kv_consensus::{Configuration, Goal, Member};
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_sim::checker::Property;

#[test]
fn using_an_outdated_configuration_is_detected() {
    let mut cluster = Fixture::new();
    let next = voters(&[1, 2, 3, 4]);
    let log = || vec![entry(5), configuration(5, &next)];
    let node = Node { entries: log(), ..Node::new(1, 5, &[]) };
    assert_eq!(violated(cluster.show(node.clone())), Property::Membership);
    let mut cluster = Fixture::new();
    cluster.configuration.clone_from(&next);
    cluster.show(node).unwrap();
}

#[test]
fn a_second_uncommitted_configuration_is_detected() {
    let mut cluster = Fixture::new();
    let (next, after) = (voters(&[1, 2]), voters(&[1]));
    cluster.commit(1, 5, &[5]).unwrap();
    let mut leader = Node { leads: true, commit: 1, ..Node::new(1, 5, &[5]) };
    leader.entries.push(configuration(5, &next));
    cluster.configuration = next;
    cluster.show(leader.clone()).unwrap();
    leader.entries.push(configuration(5, &after));
    cluster.configuration = after;
    assert_eq!(violated(cluster.show(leader)), Property::Membership);
}

#[test]
fn a_change_before_the_leaders_first_commit_is_detected() {
    let mut cluster = Fixture::new();
    let next = voters(&[1, 2, 3, 4]);
    cluster.elect(1, 5, &[5]).unwrap();
    let mut leader = Node { leads: true, ..Node::new(1, 5, &[5]) };
    leader.entries.push(configuration(5, &next));
    cluster.configuration = next;
    assert_eq!(violated(cluster.show(leader)), Property::Membership);
}

#[test]
fn a_change_without_overlapping_quorums_is_detected() {
    for (next, is_valid) in
        [(voters(&[1, 2]), true), (voters(&[1, 4]), false), (voters(&[3, 4, 5]), false)]
    {
        let mut cluster = Fixture::new();
        cluster.commit(1, 5, &[5]).unwrap();
        let mut leader = Node { leads: true, commit: 1, ..Node::new(1, 5, &[5]) };
        leader.entries.push(configuration(5, &next));
        cluster.configuration.clone_from(&next);
        let check = cluster.show(leader);
        assert_eq!(check.is_ok(), is_valid, "{next}");
        assert!(is_valid || violated(check) == Property::Membership);
    }
}

#[test]
fn promoting_a_lagging_learner_is_detected() {
    for has_caught_up in [false, true] {
        let mut cluster = Fixture::new();
        let mut with_learner = voters(&[1, 2]);
        with_learner.learners.insert(NodeId(3), Goal::Stay);
        let entries = vec![configuration(5, &with_learner)];
        cluster.elect(1, 5, &[]).unwrap();
        cluster.configuration = with_learner;
        for node in [1, 2, 3].into_iter().filter(|node| *node != 3 || has_caught_up) {
            cluster.write(node, 5, 1, entries.clone());
        }
        let mut leader = Node { leads: true, commit: 1, entries, ..Node::new(1, 5, &[]) };
        cluster.show(leader.clone()).unwrap();
        let next = voters(&[1, 2, 3]);
        leader.entries.push(configuration(5, &next));
        cluster.configuration = next;
        if has_caught_up {
            cluster.show(leader).unwrap();
        } else {
            assert_eq!(violated(cluster.show(leader)), Property::Membership);
        }
    }
}

#[test]
fn a_learner_does_not_count_towards_a_commit() {
    let mut cluster = Fixture::new();
    cluster.configuration.voters.remove(&NodeId(3));
    cluster.configuration.learners.insert(NodeId(3), Goal::Stay);
    cluster.bootstrap();
    cluster.elect(1, 2, &[2]).unwrap();
    cluster.sync(1, 2, &[2]);
    cluster.sync(3, 2, &[2]);
    let leader = Node { commit: 1, leads: true, ..Node::new(1, 2, &[2]) };
    assert_eq!(violated(cluster.show(leader.clone())), Property::DurableQuorum);
    cluster.sync(2, 2, &[2]);
    cluster.show(leader).unwrap();
}

#[test]
fn a_learner_does_not_count_towards_an_election() {
    let mut cluster = Fixture::new();
    cluster.configuration.voters.remove(&NodeId(3));
    cluster.configuration.learners.insert(NodeId(3), Goal::Stay);
    cluster.bootstrap();
    cluster.vote(3, 1, 5).unwrap();
    cluster.sync(1, 5, &[1]);
    let leader = Node { leads: true, ..Node::new(1, 5, &[1]) };
    assert_eq!(violated(cluster.show(leader)), Property::VoteRule);
}

#[test]
fn an_unconfirmed_vote_counts_only_if_all_voters_agree() {
    let elect = |unconfirmed: &[u64]| {
        let mut cluster = Fixture::new();
        for voter in unconfirmed {
            cluster.vote_unconfirmed(*voter, 1, 5).unwrap();
        }
        cluster.write(1, 5, 1, Vec::new());
        cluster.show(Node { leads: true, ..Node::new(1, 5, &[1]) })
    };
    assert_eq!(violated(elect(&[2])), Property::VoteRule);
    elect(&[2, 3]).unwrap();
}

#[test]
fn the_vote_of_an_unconfirmed_sole_voter_counts_only_if_all_learners_agree() {
    let elect = |learners: &[u64]| {
        let mut cluster = Fixture::new();
        for id in [1, 3].map(NodeId) {
            cluster.configuration.voters.remove(&id);
            cluster.configuration.learners.insert(id, Goal::Stay);
        }
        cluster.bootstrap();
        cluster.vote_unconfirmed(2, 1, 5).unwrap();
        for learner in learners {
            cluster.vote(*learner, 1, 5).unwrap();
        }
        cluster.write(1, 5, 1, Vec::new());
        cluster.show(Node { leads: true, ..Node::new(1, 5, &[1]) })
    };
    assert_eq!(violated(elect(&[])), Property::VoteRule);
    elect(&[3]).unwrap();
}

#[test]
fn an_unadmitted_incarnation_does_not_count_towards_an_election() {
    let mut cluster = Fixture::new();
    for id in [1, 2, 3] {
        let member = cluster.configuration.members.get_mut(&NodeId(id)).expect("an initial member");
        // Nodes 2 and 3 run as incarnations 2 and 3, but the configuration admits incarnation 9.
        member.incarnation = Incarnation(if id == 1 { 1 } else { 9 });
    }
    cluster.bootstrap();
    assert_eq!(violated(cluster.elect(1, 5, &[1])), Property::VoteRule);
}

#[test]
fn a_vote_for_another_incarnation_does_not_count() {
    let mut cluster = Fixture::new();
    cluster.vote_for_incarnation(2, 1, Incarnation(9), 5).unwrap();
    cluster.vote_for_incarnation(3, 1, Incarnation(9), 5).unwrap();
    cluster.write(1, 5, 1, Vec::new());
    let leader = Node { leads: true, ..Node::new(1, 5, &[1]) };
    assert_eq!(violated(cluster.show(leader)), Property::VoteRule);
}

#[test]
fn a_joint_configuration_needs_both_majorities_to_commit() {
    let member = |id| Member {
        id: NodeId(id),
        address: format!("node-{id}:8000"),
        incarnation: Incarnation::UNKNOWN,
    };
    let joint = Configuration {
        outgoing: [1].map(NodeId).into(),
        members: (1..=3).map(|id| (NodeId(id), member(id))).collect(),
        ..voters(&[2])
    };
    for (disks, is_valid) in [([2, 3], false), ([1, 3], false), ([1, 2], true)] {
        let mut cluster = Fixture::new();
        cluster.configuration = joint.clone();
        cluster.bootstrap();
        cluster.elect(1, 2, &[2]).unwrap();
        disks.into_iter().for_each(|id| cluster.sync(id, 2, &[2]));
        let check = cluster.show(Node { commit: 1, leads: true, ..Node::new(1, 2, &[2]) });
        assert_eq!(check.is_ok(), is_valid, "{disks:?}");
        assert!(is_valid || violated(check) == Property::DurableQuorum);
    }
}
