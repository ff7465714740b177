//! Each menu item has the effect that it describes.

use crate::view::fixture::*;
use raft_kv_protocol::id::NodeId;
use raft_web::simulation::recipe::format_commands;
use raft_web::simulation::role::Role;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::view::scene::menu::Section;
use raft_web::view::scene::{Degradation, Machine, Membership};

fn commands(run: &Run, label: &str) -> String {
    format_commands(&item(run, None, label).commands)
}

#[track_caller]
fn until_membership(run: &mut Run, id: u64, membership: Membership) {
    until(run, |scene| scene.node(NodeId(id)).is_some_and(|node| node.membership == membership));
}

#[test]
fn toolbar_always_has_the_same_three_actions() {
    for (script, enabled) in [
        ("", [true, true, false]),
        ("split-1", [true, false, true]),
        ("crashall", [false, false, true]),
    ] {
        let items = scene(&five(script)).toolbar.items;
        assert!(items.iter().map(|item| &item.action).eq(["crash", "partition", "heal"]));
        assert!(items.iter().map(|item| item.enabled).eq(enabled), "{script}");
    }
    assert!(!item(&playground(1, 1), None, "Partition").enabled);
}

#[test]
fn crash_targets_the_leader_or_else_a_running_node() {
    assert_eq!(commands(&five(""), "Crash"), "crash-4");
    assert_eq!(commands(&five("crash-4 crash-1 pause-2"), "Crash"), "crash-3");
}

#[test]
fn partition_puts_the_leader_in_the_minority() {
    for nodes in 2..=9 {
        let mut run = playground(5, nodes);
        let leader = until(&mut run, has_converged).leader().unwrap().id;
        press(&mut run, None, "Partition");
        let scene = scene(&run);
        assert!(scene.sides.len() == 2 && scene.is_in_minority(leader), "{nodes} nodes");
        assert_eq!(scene.no_side_has_quorum(), nodes == 2);
        press(&mut run, None, "Heal");
        assert_eq!(until(&mut run, has_converged).sides, []);
    }
}

#[test]
fn partition_leaves_a_majority_of_running_voters_on_the_other_side() {
    assert_eq!(commands(&five(""), "Partition"), "split-4-5");
    assert_eq!(commands(&five("crash-2"), "Partition"), "split-2-4");
    let run = five("restart-6 restart-7 restart-8 restart-9 remove-5 5");
    assert_eq!(commands(&run, "Partition"), "split-4");
}

#[test]
fn node_menu_has_five_common_items() {
    let menu = scene_with(&five(""), node(1)).selection_menu;
    let common: Vec<_> = menu.section(Section::Common).map(|item| &item.label).collect();
    assert_eq!(common, ["Crash", "Isolate", "Pause node", "Time out now", "Send requests here"]);
}

#[test]
fn machine_faults_are_undone_by_the_menu_and_by_heal() {
    let healthy = Machine::HEALTHY;
    for (label, undo, machine) in [
        ("Pause node", "Resume node", Machine { paused: true, ..healthy }),
        ("Slow disk", "Slow disk", Machine { slow_disk: true, ..healthy }),
        ("Hung disk", "Hung disk", Machine { hung_disk: true, ..healthy }),
        ("Full disk", "Full disk", Machine { full_disk: true, ..healthy }),
        ("Slow clock", "Slow clock", Machine { clock_ppm: 100_000, ..healthy }),
        ("Fast clock", "Fast clock", Machine { clock_ppm: 4_000_000, ..healthy }),
    ] {
        let mut run = three("");
        press(&mut run, node(2), label);
        assert_eq!(scene(&run).nodes[1].machine, machine);
        assert_eq!(item(&run, node(2), undo).pressed, (label == undo).then_some(true));
        assert!(scene(&run).has_faults() && machine.labels().count() == 1, "{label}");
        for repair in [undo, "Heal"] {
            let mut run = run.fork();
            press(&mut run, node(2), repair);
            assert!(!scene(&run).has_faults(), "{label}, then {repair}");
        }
    }
}

#[test]
fn isolating_and_reconnecting_also_apply_to_nodes_that_start_later() {
    let mut run = five("");
    for (label, is_cut) in [("Isolate", true), ("Reconnect", false)] {
        press(&mut run, node(4), label);
        for peer in [1, 2, 3, 5, 6].map(NodeId) {
            assert_eq!(run.sim().is_cut(NodeId(4), peer), is_cut);
            assert_eq!(run.sim().is_cut(peer, NodeId(4)), is_cut);
        }
    }
}

#[test]
fn only_a_node_that_can_campaign_can_time_out() {
    let mut run = three("");
    press(&mut run, node(2), "Time out now");
    assert_eq!(scene(&run).nodes[1].role, Role::PreCandidate);
    assert!(!item(&run, node(1), "Time out now").enabled);
    let wiped = item(&five("crash-4 wipe-2 0.5 restart-2 3.4"), node(2), "Time out now");
    assert_eq!(
        (wiped.enabled, wiped.description),
        (false, "This node cannot start an election now")
    );
}

#[test]
fn leadership_is_transferred_and_a_snapshot_is_taken() {
    let mut run = three("");
    press(&mut run, node(2), "Make leader");
    until(&mut run, |scene| scene.nodes[1].role == Role::Leader);
    press(&mut run, node(2), "Take snapshot");
    assert_eq!(run.sim().counters().snapshots_taken, 1);
}

#[test]
fn nodes_are_added_and_removed_one_at_a_time_up_to_nine() {
    let mut run = three("");
    press(&mut run, None, "Add node 4");
    until_membership(&mut run, 4, Membership::Learner);
    until_membership(&mut run, 4, Membership::Voter);
    // The promotion is not committed yet.
    press(&mut run, node(4), "Remove");
    until(&mut run, |scene| scene.events.iter().any(|event| event.reason.contains("in progress")));
    play(&mut run, "2");
    press(&mut run, node(4), "Remove");
    until_membership(&mut run, 4, Membership::NonMember);
    play(&mut run, "2");
    press(&mut run, node(4), "Add as voter");
    until_membership(&mut run, 4, Membership::Voter);
    for id in 5..=9 {
        until(&mut run, has_converged);
        press(&mut run, None, &format!("Add node {id}"));
        until_membership(&mut run, id, Membership::Voter);
    }
    assert_eq!(scene(&run).cluster_menu.by_action("add-node"), None);
}

#[test]
fn learner_stays_a_learner_until_it_is_promoted() {
    let mut run = three("restart-4");
    press(&mut run, node(4), "Add as learner");
    play(&mut run, "10");
    assert_eq!(scene(&run).nodes[3].role_label(), "learner");
    press(&mut run, node(4), "Promote");
    until_membership(&mut run, 4, Membership::Voter);
}

#[test]
fn spare_replaces_a_voter_through_joint_consensus() {
    let mut run = three("");
    press(&mut run, None, "Start spare node 4");
    press(&mut run, node(2), "Replace with node 4");
    let joint = until(&mut run, |scene| scene.joint.is_some()).joint;
    assert_eq!(joint, Some([[1, 2, 3], [1, 3, 4]].map(|ids| ids.map(NodeId).to_vec())));
    until_membership(&mut run, 2, Membership::NonMember);
}

#[test]
fn wiped_node_rejoins_as_a_learner_and_regains_its_vote() {
    let mut run = five("");
    press(&mut run, node(1), "Wipe disk");
    press(&mut run, node(1), "Restart");
    until_membership(&mut run, 1, Membership::Learner);
    until_membership(&mut run, 1, Membership::Voter);
}

#[test]
fn link_faults_apply_to_each_direction_separately() {
    let none = Degradation::default();
    let slow = Degradation { delay_ms: 720, ..none };
    let lossy = Degradation { loss_percent: 50, ..none };
    for (label, expected) in [
        ("Cut", (true, true, none, none)),
        ("Cut 1→3", (true, false, none, none)),
        ("Cut 3→1", (false, true, none, none)),
        ("Slow 1→3", (false, false, slow, none)),
        ("Slow 3→1", (false, false, none, slow)),
        ("Lossy 1→3", (false, false, lossy, none)),
        ("Lossy 3→1", (false, false, none, lossy)),
    ] {
        let (mut run, selection) = (three(""), link(1, 3));
        press(&mut run, selection, label);
        let links = scene_with(&run, selection).links;
        let link = links.iter().find(|link| link.selected && link.has_faults()).expect(label);
        assert_eq!((link.cut_forward, link.cut_backward, link.forward, link.backward), expected);
        press(&mut run, selection, if label == "Cut" { "Reconnect" } else { label });
        assert!(!scene(&run).has_faults(), "{label}");
    }
}

#[test]
fn groups_are_isolated_and_reconnected_independently() {
    let mut run = five("");
    press(&mut run, group(&[1, 3]), "Isolate");
    assert!(item(&run, group(&[2, 4, 5]), "Reconnect").enabled);
    press(&mut run, group(&[2, 5]), "Isolate");
    assert!(scene(&run).sides.iter().map(|side| side.nodes.len()).eq([1, 2, 2]));
    press(&mut run, group(&[2, 5]), "Reconnect");
    let cut = scene(&run).links.into_iter().filter(|link| link.has_faults());
    assert!(cut.map(|link| (link.pair.0.0, link.pair.1.0)).eq([(1, 4), (3, 4)]));
}

#[test]
fn group_is_crashed_and_restarted_together() {
    let mut run = five("");
    for (label, up) in [("Crash", 3), ("Restart", 5)] {
        press(&mut run, group(&[1, 3]), label);
        assert_eq!(scene(&run).count_voters(&|node| node.role.is_up()), up);
    }
}

#[test]
fn network_loss_and_delay_cycle_through_their_levels() {
    for (name, levels) in [
        ("Message loss", ["10 %", "30 %", "60 %"]),
        ("Network delay", ["180 ms", "720 ms", "1620 ms"]),
    ] {
        let mut run = three("");
        press(&mut run, None, name);
        for label in levels.map(|level| format!("{name}: {level}")) {
            assert_eq!(item(&run, None, &label).pressed, Some(true));
            let mut healed = run.fork();
            press(&mut healed, None, "Heal");
            assert_eq!(scene(&healed).network, Degradation::default());
            press(&mut run, None, &label);
        }
        assert!(!scene(&run).has_faults());
    }
}

#[test]
fn message_actions_take_effect_at_its_current_position() {
    let mut run = three("ask-2 set-x-1");
    let sent = until(&mut run, |scene| scene.requests[0].status.starts_with("Forwarding"));
    let id = sent.messages.iter().map(|message| message.id).max().unwrap();
    play(&mut run, "0.07");
    let original = scene(&run).messages.into_iter().find(|message| message.id == id).unwrap();
    let selection = Selection::Message(id);
    let after = |label| {
        let mut run = run.fork();
        press(&mut run, selection, label);
        run
    };
    let message = |run: &Run| {
        let message =
            scene_with(run, selection).messages.into_iter().find(|message| message.selected);
        message.inspect(|message| assert!(message.position.distance(original.position) < 1.0))
    };
    assert!(message(&after("Drop")).unwrap().lost);
    assert!(!item(&after("Drop"), selection, "Drop").enabled);
    assert!(message(&after("Delay")).unwrap().delayed);
    assert_eq!(scene(&after("Duplicate")).messages.len(), scene(&run).messages.len() + 1);
    assert_eq!(message(&after("Deliver now")), None);

    let mut held = after("Hold");
    play(&mut held, "1");
    assert!(message(&held).unwrap().held && scene(&held).has_faults());
    press(&mut held, selection, "Release");
    assert!(!message(&held).unwrap().held);
}

#[test]
fn held_message_survives_a_cut_and_is_released_by_heal() {
    let mut run = five("");
    let id = loop {
        let sim = run.sim();
        let almost_delivered =
            sim.flights().find(|flight| flight.progress_ppm_at(sim.now()) > 800_000);
        match almost_delivered {
            Some(flight) => break flight.id,
            None => assert!(run.step()),
        }
    };
    play(&mut run, &format!("hold-{id} split-4"));
    assert!(scene(&run).messages.iter().any(|message| message.id == id && !message.lost));
    assert_eq!(commands(&run, "Heal"), format!("healall~release-{id}"));
}
