//! What an operator does to a cluster, and what befalls it: load, bad disks and links, a backup
//! that is restored.

use crate::forked;
use crate::raft;
use crate::sightings::{founded, healthy, ms, sighting};
use crate::view;
use raft_core::id::{Incarnation, Index, NodeId};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::{Event, RoleName};
use raft_core::telemetry::{MessageKind, SentMessage, StatusReport};
use raft_web::cluster::live::{Live, Quorum};
use raft_web::render;
use raft_web::view::build;
use std::time::Duration;

/// For two seconds these nodes are heard from. Node 2 leads term 4, and each is as `but` makes it.
fn heard(live: &mut Live, nodes: &[u64], but: impl Fn(&mut StatusReport)) {
    let from = live.end().0 / 1_000 + 50;
    for at in (from..from + 2_000).step_by(50) {
        for node in nodes {
            let mut seen = sighting(*node, 2, 4, 40);
            but(&mut seen);
            live.take_in(ms(at), seen).unwrap();
        }
    }
}

/// What stands in red above the stage.
fn alarm(live: &Live) -> Option<String> {
    let is_red = render::live::strip(live).iter().any(|chip| chip.print().contains("outage"));
    is_red.then(|| live.state().remove(0))
}

fn full(nodes: &[u64]) -> impl Fn(&mut StatusReport) {
    |seen| {
        if nodes.contains(&seen.status.node.0) {
            seen.status.disk = DiskHealth::Full;
            seen.events.push(Event::DiskFull { is_full: true });
        }
    }
}

#[test]
fn full_disks_are_shown_while_they_last_and_told_once() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], full(&[1]));
    assert_eq!(live.sentence(), "Node 2 leads term 4. Full disk: node 1.");
    assert_eq!(alarm(&live), None);
    heard(&mut live, &[1, 2, 3], full(&[1, 3]));
    assert_eq!(alarm(&live).as_deref(), Some("cannot write: 3 of 3 heard from"));
    assert!(live.sentence().ends_with(
        "node 1, node 3. Nothing can be written until a majority answers and has working disks."
    ));
    let scene = live.scene(&view(None));
    let marks: Vec<bool> = scene.nodes.iter().map(|node| node.machine.full_disk).collect();
    assert_eq!(marks, [true, false, true]);
    assert_eq!(scene.story.iter().filter(|told| told.says.contains("full disk")).count(), 2);

    let (run, says) = forked(&live);
    assert!(says.contains("node 3 has a full disk"), "{says}");
    let is_full = |id| raft(&run, id).expect("it runs").disk_is_full();
    assert_eq!([1, 2, 3].map(is_full), [true, false, true]);

    heard(&mut live, &[1, 2, 3], full(&[]));
    assert_eq!(alarm(&live), None);
    assert_eq!(live.sentence(), "Node 2 leads term 4. Its followers keep up.");
}

#[test]
fn hung_disks_are_named_and_hang_in_the_fork() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |seen| {
        seen.status.last_index = Index(41);
        match seen.status.node.0 {
            2 => seen.status.durable_index = Index(41),
            _ => seen.status.disk = DiskHealth::Hung,
        }
    });
    let said = live.sentence();
    assert!(said.starts_with("Node 2 leads term 4. Hung disk: node 1, node 3. Nothing"), "{said}");
    let scene = live.scene(&view(None));
    let marks: Vec<bool> = scene.nodes.iter().map(|node| node.machine.hung_disk).collect();
    assert_eq!(marks, [true, false, true]);
    assert_eq!(scene.story.iter().filter(|told| told.says.contains("hung disk")).count(), 2);

    let (mut run, says) = forked(&live);
    assert!(says.contains("node 3 has a hung disk") && !says.contains("No link"), "{says}");
    run.seek_time(run.sim().now() + Duration::from_secs(20));
    let nodes = [1, 2, 3].map(|id| raft(&run, id).expect("it runs"));
    assert_eq!(nodes.map(|node| node.disk_health() == DiskHealth::Hung), [true, false, true]);
    assert!(nodes[1].commit_index() < nodes[1].log().last_index());
}

#[test]
fn cluster_that_is_restored_from_a_backup_has_the_members_of_the_backup() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 4], |seen| seen.status.configuration = founded([1, 2, 4].into_iter()));
    [1, 2, 4].into_iter().for_each(|id| live.lose(live.end(), NodeId(id)));
    healthy(&mut live, 2_100, 4_000, &[1, 2, 3], 3, 2);
    let members = |live: &Live| live.members().iter().map(|(id, _)| id.0).collect::<Vec<u64>>();
    assert_eq!((members(&live), live.quorum().heard), (vec![1, 2, 3], 3));
    healthy(&mut live, 4_000, 7_000, &[1, 3], 3, 2);
    assert!(live.quorum().holds, "{}", live.sentence());
    live.stay(ms(1_000));
    assert_eq!(live.scene(&view(None)).nodes.last().map(|node| node.id), Some(NodeId(4)));
}

#[test]
fn sentence_stands_still_under_load_until_a_follower_falls_behind() {
    let mut live = Live::default();
    let mut load = |at: u64, has: u64| {
        let mut leader = sighting(2, 2, 4, at);
        leader.status.followers[0].match_index = Index(has);
        for seen in [leader, sighting(1, 2, 4, has), sighting(3, 2, 4, at)] {
            live.take_in(ms(at), seen).unwrap();
        }
        live.sentence()
    };
    for at in (100..3_000).step_by(50) {
        let said = load(at, at - at % 150 / 2);
        assert!(at < 1_100 || said.ends_with("keep up."), "{at}: {said}");
    }
    let said = (3_000..=4_500).step_by(50).map(|at| load(at, 3_000)).last();
    assert!(said.is_some_and(|said| said.ends_with("Node 1 lacks 1500 committed entries.")));
}

#[test]
fn follower_that_only_its_leader_hears_is_not_said_to_keep_up_if_it_does_not() {
    for (has, words) in [(5, " Node 1 lacks 35 committed entries."), (0, "")] {
        let mut live = Live::default();
        heard(&mut live, &[2, 3], |seen| {
            seen.status.followers.iter_mut().take(1).for_each(|it| it.match_index = Index(has));
        });
        assert_eq!(
            live.sentence(),
            format!("Node 2 leads term 4.{words} This page does not reach node 1.")
        );
    }
}

#[test]
fn fork_at_the_moment_of_a_crash_has_the_node_down() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |_| {});
    live.lose(live.end(), NodeId(3));
    let (run, says) = forked(&live);
    assert!(raft(&run, 3).is_none() && says.contains("node 3 is down"), "{says}");
}

#[test]
fn follower_that_is_far_behind_begins_a_fork_as_a_follower_and_behind() {
    for behind in [&[1][..], &[1, 3]] {
        let mut live = Live::default();
        heard(&mut live, &[1, 2, 3], |seen| {
            if behind.contains(&seen.status.node.0) {
                *seen = sighting(seen.status.node.0, 2, 4, 20);
            }
            let late = seen.status.followers.iter_mut().filter(|it| behind.contains(&it.node.0));
            late.for_each(|it| it.match_index = Index(20));
        });
        let (run, says) = forked(&live);
        let nodes = build::scene(&run, &view(None)).nodes;
        assert_eq!(raft(&run, 1).map(|raft| raft.role_name()), Some(RoleName::Follower));
        let lacks = nodes[1].last.0 - nodes[0].last.0;
        assert!(
            lacks > 0 && says.contains(&format!("node 1 is behind by {lacks} ")),
            "{lacks}: {says}"
        );
    }
}

#[test]
fn fork_says_that_a_change_of_members_does_not_go_on() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |_| {});
    assert!(!forked(&live).1.contains("change of members"));
    heard(&mut live, &[1, 2, 3], |seen| {
        seen.status.configuration.outgoing = [NodeId(1), NodeId(2)].into_iter().collect();
    });
    assert!(forked(&live).1.contains("The change of members that is under way does not go on"));
}

#[test]
fn majority_that_is_wiped_is_not_taken_for_a_backup() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |seen| {
        seen.status.configuration.cluster_incarnation = Incarnation(2);
    });
    [1, 2, 3].into_iter().for_each(|id| live.lose(live.end(), NodeId(id)));
    heard(&mut live, &[1, 3], |seen| {
        *seen = sighting(seen.status.node.0, 2, 0, 0);
        seen.status.leader = None;
    });
    assert!(live.sentence().contains("node 1 answers without its data"), "{}", live.sentence());
}

#[test]
fn backup_is_followed_also_into_the_same_term_and_by_a_bare_majority() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3, 4, 5], |seen| seen.status.configuration = founded(1..=5));
    (1..=5).for_each(|id| live.lose(live.end(), NodeId(id)));
    healthy(&mut live, 2_100, 5_000, &[1, 3], 3, 4);
    assert_eq!(live.quorum(), Quorum { heard: 2, voters: 3, holds: true });
    live.lose(live.end(), NodeId(3));
    assert_eq!(live.quorum().voters, 3, "nor do the others come back without a leader");
}

#[test]
fn leader_that_this_page_has_lost_leads_on_if_it_is_answered() {
    for (is_answered, words) in
        [(true, "Node 2 leads term 4, as others say."), (false, "Quorum lost")]
    {
        let mut live = Live::default();
        heard(&mut live, &[1, 2, 3], |_| {});
        [2, 3].into_iter().for_each(|id| live.lose(live.end(), NodeId(id)));
        let answer = SentMessage { to: NodeId(2), kind: MessageKind::AppendAccepted };
        heard(&mut live, &[1], |seen| seen.sent.extend(is_answered.then_some(answer)));
        assert!(live.sentence().starts_with(words), "{}", live.sentence());
        assert_eq!(raft(&forked(&live).0, 2).is_some(), is_answered);
        assert_eq!(alarm(&live).is_none(), is_answered);
    }
}

#[test]
fn followers_that_store_nothing_are_not_said_to_keep_up() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |seen| {
        seen.status.last_index = Index(42);
        if seen.status.node.0 == 2 {
            seen.status.durable_index = Index(42);
        }
    });
    let words =
        "Node 2 leads term 4 and commits nothing. Entry 41 waits to be stored by node 1, node 3.";
    assert_eq!(live.sentence(), words);
    assert!(forked(&live).1.contains("No link is cut here"));
    assert_eq!(alarm(&live).as_deref(), Some("cannot write: 3 of 3 heard from"));
}

#[test]
fn election_that_does_not_end_is_an_outage() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |_| {});
    live.lose(live.end(), NodeId(2));
    let mut said = Vec::new();
    for _ in 0..3 {
        heard(&mut live, &[1, 3], |seen| {
            (seen.status.role, seen.status.leader) = (RoleName::PreCandidate, None);
        });
        said.push(live.sentence());
    }
    assert!(said[1].starts_with("Nobody leads. Node 3 asks"), "{said:?}");
    assert!(said[2].starts_with("Nobody gets elected, though a majority answers"), "{said:?}");
    assert!(said[2].ends_with("Nothing can be written. Not heard from: node 2."), "{said:?}");
    assert_eq!(alarm(&live).as_deref(), Some("cannot write: 2 of 3 heard from"));
    live.stay(ms(4_000));
    assert_eq!(alarm(&live), None, "an election takes its time");
}

#[test]
fn node_that_its_leader_does_not_hear_hides_no_full_disk() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |seen| {
        full(&[3])(seen);
        seen.status.followers.iter_mut().take(1).for_each(|it| it.last_contact_ms = Some(5_000));
    });
    let said = live.sentence();
    assert!(said.starts_with("Node 1 answers here, but its leader does not hear"), "{said}");
    assert!(said.contains("Full disk: node 3. Nothing can be written"), "{said}");
}

#[test]
fn candidate_that_nobody_hears_of_does_not_hide_the_leader() {
    let mut live = Live::default();
    heard(&mut live, &[1, 2, 3], |seen| {
        if seen.status.node.0 == 3 {
            (seen.status.role, seen.status.leader) = (RoleName::Candidate, None);
            seen.status.term.0 += 1;
        }
    });
    assert!(live.sentence().starts_with("Node 2 leads term 4."), "{}", live.sentence());
}

#[test]
fn node_that_its_leader_does_not_hear_is_no_outage_and_hides_none() {
    for (last, words) in
        [(40, "Node 1 answers here"), (42, "Node 2 leads term 4 and commits nothing")]
    {
        let mut live = Live::default();
        heard(&mut live, &[1, 2, 3], |seen| {
            seen.status.last_index = Index(last);
            seen.status
                .followers
                .iter_mut()
                .take(1)
                .for_each(|it| it.last_contact_ms = Some(5_000));
        });
        assert!(live.sentence().starts_with(words), "{}", live.sentence());
        assert_eq!(alarm(&live).is_some(), last > 40);
    }
}
