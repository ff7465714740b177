//! What the page says of a run is true, also after unusual things were done to it.
#![cfg(not(target_arch = "wasm32"))]

#[path = "words/damage.rs"]
mod damage;
#[path = "words/leaders.rs"]
mod leaders;
#[path = "words/messages.rs"]
mod messages;

use raft_core::id::{Index, NodeId};
use raft_core::time::Instant;
use raft_sim::{Flight, Packet};
use raft_web::render::{panels, stage};
use raft_web::simulation::run::Run;
use raft_web::simulation::search;
use raft_web::simulation::session::{self, Session};
use raft_web::view::build::{self, ViewOptions};
use raft_web::view::narration;
use raft_web::view::scene::inspector::{Fact, Selection};
use raft_web::view::scene::timeline::Window;
use raft_web::view::scene::{Node, PauseWhen};
use std::time::Duration;

const VIEW: ViewOptions =
    ViewOptions::of(Window { from: Instant(0), length: Duration::from_secs(9) });

/// The run of a link at a moment.
fn at(link: &str, at_us: u64) -> Run {
    let mut run = Run::new(Session::from_link(link).expect("a good link"));
    run.seek_time(Instant(at_us));
    run
}

/// Five nodes, of which node 4 leads and has committed two entries. Then these commands, and so
/// many seconds after each group of them.
fn after(deeds: &[(&str, u64)]) -> Run {
    let mut run = at("v1.seed=42.nodes=5.do=5283600-set-x-1", 8_216_936);
    for (letters, seconds) in deeds {
        let commands = session::read_commands(letters).expect("commands");
        commands.into_iter().for_each(|command| run.act(command));
        run.seek_time(run.sim().now() + Duration::from_secs(*seconds));
    }
    run
}

fn sentence(run: &Run) -> String {
    narration::sentence(&build::scene(run, &VIEW))
}

#[track_caller]
fn assert_begins(run: &Run, words: &str) {
    let said = sentence(run);
    assert!(said.starts_with(words), "{said}");
}

fn fact(run: &Run, picked: Selection, name: &str) -> Fact {
    let inside = build::inspector::inside(run, &ViewOptions { picked: Some(picked), ..VIEW });
    let fact = inside.expect("it is there").facts.into_iter().find(|fact| fact.name == name);
    fact.unwrap_or_else(|| panic!("nothing is said of “{name}”"))
}

fn node(id: u64) -> Selection {
    Selection::Node(NodeId(id))
}

#[test]
fn snapshot_is_seen_at_once_and_on_the_disk_of_a_node_that_is_down() {
    let run = after(&[("snapshot-4", 2)]);
    assert!(fact(&run, node(4), "snapshot").value.starts_with("up to entry 2"));
    let run = after(&[("snapshot-4", 2), ("crash-4", 0)]);
    assert_eq!(fact(&run, node(4), "snapshot").value, "up to entry 2");
    assert_eq!(fact(&run, node(4), "log on disk").value, "nothing after the snapshot");
}

/// Goes on step by step until the sentence has these words.
fn comes_to(run: &mut Run, words: &str) {
    for _ in 0..200 {
        if sentence(run).contains(words) {
            return;
        }
        run.seek(run.steps() + 1);
    }
    panic!("“{words}” is never said; at last: {}", sentence(run));
}

#[test]
fn snapshot_shortens_a_short_log_and_is_named_on_its_way() {
    let writes = ["set-x-1"; 6].join("~");
    let mut run = after(&[("crash-2", 0), (&writes, 9), ("snapshot-4", 2), ("restart-2", 0)]);
    comes_to(&mut run, "sends its snapshot");
    run.seek_time(run.sim().now() + Duration::from_secs(3));
    let logs = panels::logs(&build::scene(&run, &VIEW));
    assert_eq!(logs[1].print().matches("≤8").count(), 1);
    assert_eq!(logs[1].print().matches("cell folded commit").count(), 1, "its bar stands after it");
}

#[test]
fn frozen_nodes_make_no_majority_of_a_side() {
    let run = after(&[("pause-1~cut-1-4~cut-1-5~cut-2-4~cut-2-5~cut-3-4~cut-3-5", 20)]);
    assert_begins(&run, "No side has a majority");
    assert!(!stage::svg_string(&build::scene(&run, &VIEW)).contains("a majority: "));
}

#[test]
fn nobody_is_said_to_be_next_while_a_heartbeat_is_under_way() {
    let mut run = after(&[]);
    while !build::scene(&run, &VIEW).messages.iter().any(|message| message.answer.is_none()) {
        run.seek(run.steps() + 1);
    }
    run.act(raft_sim::Command::Crash(NodeId(4)));
    assert!(sentence(&run).contains("still on their way"), "{}", sentence(&run));
    comes_to(&mut run, "runs out first");
}

#[test]
fn two_sets_without_a_majority_of_one_are_said_to_decide_nothing() {
    let mut run = after(&[("restart-6~replace-1-6", 0)]);
    comes_to(&mut run, "both count now");
    session::read_commands("crash-2~crash-3~crash-5")
        .unwrap()
        .into_iter()
        .for_each(|it| run.act(it));
    assert_begins(&run, "No majority of the old");
}

#[test]
fn node_that_asks_in_vain_or_is_frozen_does_not_hide_a_write() {
    let mut run = after(&[("cut-1-4~cut-4-1", 8)]);
    assert!(sentence(&run).ends_with("who hears the leader says no."), "{}", sentence(&run));
    run = after(&[("cut-1-4~cut-4-1", 8), ("set-y-2", 0)]);
    comes_to(&mut run, "(y=2) to all");
    run = after(&[("pause-4", 8), ("set-y-2", 0)]);
    assert!(sentence(&run).contains("both believe"), "{}", sentence(&run));
    comes_to(&mut run, "(y=2) to all");
}

#[test]
fn hand_over_stalled_disk_and_slow_clock_are_reckoned_with() {
    comes_to(&mut after(&[("transfer-1", 0)]), "hands over");
    let run = after(&[("slowdisk-1-60000000~set-y-2", 9)]);
    assert_begins(&run, "Node 1 has a stalled disk");
    for slow in [1, 2, 3, 5] {
        let mut run = after(&[(&format!("clock-{slow}-100000~crash-4"), 0)]);
        comes_to(&mut run, "runs out first");
        assert!(!sentence(&run).contains(&format!("node {slow} ")), "{}", sentence(&run));
    }
}

#[test]
fn wiped_and_frozen_nodes_are_no_votes_to_count_on() {
    let run = after(&[("wipe-1~wipe-2~crash-4~restart-1~restart-2", 30)]);
    assert!(!build::has_leader(&run));
    assert!(fact(&run, node(5), "without a leader").value.starts_with("could not win: 2 of 5"));
    assert_begins(&run, "Only 2 of 5 nodes can vote");
    assert_eq!(stage::svg_string(&build::scene(&run, &VIEW)).matches(">lost its vote<").count(), 2);
    let run = after(&[("pause-1~pause-2~pause-3", 0)]);
    assert!(fact(&run, node(5), "without a leader").value.starts_with("could not win: 2 of 5"));
}

#[test]
fn since_leads_to_the_moment_at_which_it_became_so() {
    let since = |run: &Run, name| fact(run, node(4), name).since;
    let before = after(&[]);
    assert!(since(&before, "committed").is_some() && since(&before, "voted for").is_some());
    assert!(fact(&before, node(5), "voted for").since.is_some());
    // It hands over, and learns of the next commit as a follower.
    let run = after(&[("full-4", 4)]);
    assert_eq!(fact(&run, node(4), "committed").value, "up to entry 3");
    assert_ne!(since(&run, "committed"), since(&before, "committed"));
    assert_eq!(since(&run, "members"), since(&before, "members"));
    // To ask for pre-votes is not to vote.
    let run = after(&[("split-4", 9)]);
    assert!(fact(&run, node(4), "role").value.starts_with("pre-candidate"));
    assert_eq!(since(&run, "voted for"), since(&before, "voted for"));
    assert!(since(&after(&[("remove-1", 4)]), "members") > since(&before, "members"));
}

#[test]
fn what_is_so_since_a_moment_was_so_then_in_any_trouble() {
    let wanted = search::named("check-fails").expect("its runs have all kinds of trouble");
    let mut compared = 0;
    for seed in 0..8 {
        let mut run = Run::new(search::in_trouble(seed, 5, wanted));
        for (seconds, id) in (5..60).step_by(4).zip((1..=5).cycle()) {
            run.seek_time(Instant(seconds * 1_000_000));
            let inside =
                build::inspector::inside(&run, &ViewOptions { picked: Some(node(id)), ..VIEW });
            // A role comes with words on the machine, which change by themselves.
            let facts = inside.expect("a node").facts.into_iter().filter(|it| it.name != "role");
            for (now, (step, _)) in facts.filter_map(|fact| fact.since.map(|since| (fact, since))) {
                run.seek(step);
                let then = fact(&run, node(id), now.name);
                assert_eq!(then.value, now.value, "seed {seed}, node {id} at {seconds} s");
                compared += 1;
            }
        }
    }
    assert!(compared > 50, "{compared}");
}

#[test]
fn members_stay_what_they_were_when_the_last_who_knows_them_is_down() {
    let removals = ["remove-1", "remove-2", "remove-3", "remove-5"].map(|remove| (remove, 4));
    let run = after(&[&removals[..], &[("crash-4", 1)]].concat());
    let voters: Vec<NodeId> = build::scene(&run, &VIEW).voters().map(|node| node.id).collect();
    assert_eq!(voters, [NodeId(4)]);
    assert_begins(&run, "No voter is up.");
}

#[test]
fn members_do_not_change_by_what_only_a_crashed_leader_knows() {
    let run = after(&[("cut-4-1~cut-4-2~cut-4-3~cut-4-5~remove-1", 1), ("crash-4", 0)]);
    assert_eq!(build::scene(&run, &VIEW).voters().count(), 5);
}

#[test]
fn message_is_not_promised_to_a_node_that_it_cannot_reach() {
    let arrives = |deed| {
        let run = after(&[(deed, 0)]);
        let to_leader = raft_sim::Endpoint::Node(NodeId(4));
        let flight = run.sim().flights().find(|flight| flight.to == to_leader).expect("an answer");
        fact(&run, Selection::Message(flight.id), "arrives").value
    };
    assert!(arrives("crash-1").ends_with(" ms"));
    assert_eq!(arrives("split-4"), "never, unless its link is healed first");
    assert_eq!(arrives("crash-4"), "never, unless node 4 is started first");
}

#[test]
fn sentence_says_what_keeps_nodes_from_going_on() {
    assert_begins(
        &after(&[("pause-1~pause-2~pause-3~pause-4~pause-5", 1)]),
        "Every voter is frozen or down.",
    );
    assert_begins(&after(&[("full-2~set-x-2", 5)]), "Node 2 has a full disk");
    for deed in ["full-1~full-2~full-3", "full-1~full-2~full-3~full-4~full-5"] {
        assert_begins(
            &after(&[(&format!("{deed}~set-x-2"), 5)]),
            "Disks in reach that take writes: ",
        );
    }
    assert_begins(&after(&[("wipe-2~restart-2", 1)]), "Node 2 has lost its disk");
    let lossy = sentence(&after(&[("lose-1000000", 1)]));
    assert!(lossy.contains("100 % of all messages are lost"), "{lossy}");
    assert_begins(&after(&[("restart-6~crash-1~crash-2~crash-3", 0)]), "Only 2 of 5 voters are up");
    let alone = sentence(&Run::new(Session::from_link("v1.nodes=1").expect("a good link")));
    assert!(alone.ends_with("it is its own majority."), "{alone}");
}

#[test]
fn trouble_that_ends_is_not_told_as_one_of_nothing() {
    let run = after(&[("lossy-1-2-0~slow-1-2-0~slow-0", 0)]);
    let yours = run.record().events().iter().filter(|told| told.by == "you");
    let says: Vec<&str> = yours.map(|told| &*told.says).collect();
    let ends = ["lose no more of 1->2", "delay 1->2 no more", "delay all messages no more"];
    assert!(says.ends_with(&ends), "{says:?}");
}

#[test]
fn disk_of_a_node_that_has_crashed_still_has_the_entry() {
    let waits = ("slowdisk-2-9000000~slowdisk-3-9000000~slowdisk-5-9000000~set-x-2", 2);
    for run in [after(&[waits]), after(&[waits, ("crash-1", 0)])] {
        let answer = &build::scene(&run, &VIEW).requests[0].answer;
        assert!(answer.starts_with("entry 3 is on 2 of 5 disks"), "{answer}");
        assert!(sentence(&run).contains("It is on 2 of 5 disks"), "{}", sentence(&run));
    }
}

#[test]
fn good_disk_that_is_cut_off_takes_no_writes() {
    assert_begins(
        &after(&[("full-1~full-2~split-3~set-x-2", 5)]),
        "Disks in reach that take writes: 2 of 5",
    );
}

#[test]
fn client_that_asks_again_says_what_it_was_answered() {
    let mut run = after(&[("full-1~full-2~full-4~set-x-2", 5)]);
    let answer = |run: &Run| build::scene(run, &VIEW).requests[0].answer.clone();
    let mut answers = (0..500).map(|_| {
        run.step();
        answer(&run)
    });
    assert!(answers.any(|answer| answer.starts_with("“disk full”: asks again soon")));
}

#[test]
fn log_shows_how_far_a_snapshot_reaches_whose_entries_are_kept() {
    let marked = |run: &Run| {
        let rows = panels::logs(&build::scene(run, &VIEW))[1].print();
        rows.matches("applied snapshot").count()
    };
    assert_eq!((marked(&after(&[])), marked(&after(&[("snapshot-4", 2)]))), (0, 1));
}

#[test]
fn change_that_never_gets_to_the_leader_is_told() {
    let is_told = |deeds| {
        let story = build::scene(&after(&[(deeds, 1)]), &VIEW).story;
        story.iter().any(|told| told.says.starts_with("never gets"))
    };
    assert!(is_told("restart-6~add-6~crash-4") && !is_told("restart-6~add-6"));
}

#[test]
fn message_that_is_held_outlives_a_cut_and_is_let_go_by_a_repair() {
    let mut run = after(&[("set-x-2", 0)]);
    let far = |run: &Run| {
        let is_far = |flight: &&Flight| flight.progress_ppm_at(run.sim().now()) > 800_000;
        let is_peer = |flight: &&Flight| matches!(flight.packet, Packet::Peer(_));
        run.sim().flights().filter(is_peer).find(is_far).map(|flight| flight.id)
    };
    while far(&run).is_none() {
        run.step();
    }
    let id = far(&run).expect("one is far");
    let commands = session::read_commands(&format!("hold-{id}~split-4")).expect("commands");
    commands.into_iter().for_each(|command| run.act(command));
    let scene = build::scene(&run, &VIEW);
    assert!(scene.messages.iter().any(|message| message.id == id && !message.lost));
    let repair = &scene.tries.by_act("repair").expect("it is always there").commands;
    assert_eq!(session::print_commands(repair), format!("healall~release-{id}"));
}

#[test]
fn split_in_two_leaves_the_leader_without_a_majority_of_those_who_vote() {
    let run = after(&[("restart-6~restart-7~restart-8~restart-9~remove-5", 5)]);
    let split = build::scene(&run, &VIEW).tries.by_act("split").expect("it is there").clone();
    assert_eq!(session::print_commands(&split.commands), "split-4");
}

#[test]
fn pause_at_a_fault_lets_writes_and_repairs_pass() {
    let link = "v1.seed=42.nodes=5.do=6000000-set-x-1~7000000-healall~8000000-crash-1";
    let mut run = Run::new(Session::from_link(link).expect("a good link"));
    assert!(run.advance(Instant(9_000_000), u64::MAX, Some(PauseWhen::Fault)));
    assert_eq!(run.sim().now(), Instant(8_000_000));
}

#[test]
fn pause_at_a_vote_that_nobody_won_says_so() {
    let link = "v1.seed=42.nodes=3.do=13947000-cut-2-1~13947000-cut-3-1";
    let mut run = Run::new(Session::from_link(link).expect("a good link"));
    assert!(run.advance(Instant(60_000_000), u64::MAX, Some(PauseWhen::NoWinner)));
    assert!(sentence(&run).ends_with("nobody won the election of term 2."), "{}", sentence(&run));
}

#[test]
fn message_that_is_held_as_it_leaves_covers_no_node() {
    let link = "v1.seed=42.nodes=3.do=4503613-set-x-1~4670052-hold-23";
    let run = at(link, 10_000_000);
    let scene = build::scene(&run, &VIEW);
    let held = scene.messages.iter().find(|message| message.held).expect("it is held").at;
    let far = |node: &Node| node.at.distance(held);
    assert!(scene.nodes.iter().all(|node| far(node) > 1.5 * scene.layout.radius));
}

#[test]
fn messages_that_stand_still_on_one_line_are_apart() {
    let mut run = after(&[("set-x-2~set-y-3", 0)]);
    let mut shared = 0;
    for _ in 0..60 {
        run.step();
        let messages = build::scene(&run, &ViewOptions { still: true, ..VIEW }).messages;
        for (one, next) in messages.iter().flat_map(|one| messages.iter().map(move |m| (one, m))) {
            if one.heading == next.heading && (1..11).contains(&next.id.wrapping_sub(one.id)) {
                assert_ne!(one.at, next.at);
                shared += 1;
            }
        }
    }
    assert!(shared > 0);
}

#[test]
fn what_the_stage_shows_of_a_node_is_in_its_name_and_in_the_table() {
    let scene = build::scene(&after(&[("split-1-2~pause-1", 0)]), &VIEW);
    let words = "frozen, cut off from 3, 4, 5";
    assert!(stage::svg_string(&scene).contains(&format!("Node 1, follower, term 1, {words}<")));
    assert!(format!("{:?}", panels::table(&scene)).contains(words));
}

#[test]
fn cut_in_one_direction_is_told_with_its_direction() {
    let stage = stage::svg_string(&build::scene(&after(&[("cut-2-1", 0)]), &VIEW));
    assert!(stage.contains("Node 1, follower, term 1, does not hear 2<"), "{stage}");
    assert!(stage.contains(", does not reach 1<") && !stage.contains("cut off from"), "{stage}");
}

#[test]
fn long_request_is_shortened_on_the_stage() {
    let run = after(&[(&format!("set-{}-1", "k".repeat(60)), 0)]);
    let picture = stage::svg_string(&build::scene(&run, &VIEW));
    assert!(picture.contains("kkk…") && !picture.contains(&"k".repeat(30)));
}

#[test]
fn log_shows_for_a_second_where_entries_were_discarded() {
    let mut run = after(&[("split-4~ask-4~set-x-2", 5), ("healall", 0)]);
    let marked = |run: &Run| {
        let rows = panels::logs(&build::scene(run, &VIEW))[1].print();
        rows.contains("was discarded")
    };
    let end = run.sim().now() + Duration::from_secs(5);
    while !marked(&run) {
        assert!(run.step() && run.sim().now() < end, "node 4 has an entry that no other has");
    }
    let scene = build::scene(&run, &VIEW);
    assert!(scene.discarded(NodeId(4)).contains(&Index(3)));
    assert!(!scene.discarded(NodeId(4)).contains(&Index(2)));
    assert!(!scene.discarded(NodeId(1)).contains(&Index(3)));
    run.seek_time(run.sim().now() + Duration::from_secs(1));
    assert!(!marked(&run));
}

#[test]
fn node_that_will_not_stand_has_no_ring() {
    let scene = build::scene(&after(&[("restart-6~remove-1", 5)]), &VIEW);
    let without = scene.nodes.iter().filter(|node| node.timer.is_none()).map(|node| node.id.0);
    assert_eq!(without.collect::<Vec<u64>>(), [1, 6]);
}

#[test]
fn pre_votes_are_not_called_votes() {
    let stage = stage::svg_string(&build::scene(&after(&[("split-1", 5)]), &VIEW));
    assert!(stage.contains(">1 of 3 pre-votes<"), "{stage}");
}

#[test]
fn ring_that_is_not_there_is_not_spoken_of() {
    let mut scene = build::scene(&after(&[("cut-4-1", 0)]), &VIEW);
    assert!(narration::sentence(&scene).contains("When its ring runs out"));
    // As one that has not heard that it has a vote.
    scene.nodes[0].timer = None;
    assert_eq!(narration::sentence(&scene), "No heartbeat of leader 4 reaches node 1.");
}

#[test]
fn leader_shows_its_lease_running_out_by_its_own_clock() {
    let lease = |deeds: &str, at_ms: u64| {
        let run = at(&format!("v1.seed=42.nodes=5.lease=10.do={deeds}"), at_ms * 1_000);
        let leader = build::scene(&run, &VIEW).leader().expect("one leads").id;
        fact(&run, Selection::Node(leader), "lease").value
    };
    let left_ms = |words: String| words.split_once(" ms left").and_then(|it| it.0.parse().ok());
    let cut = "9000000-isolateleader";
    let (before, after): (Option<u64>, _) =
        (left_ms(lease(cut, 9_300)), left_ms(lease(cut, 9_600)));
    assert!(after.is_some() && after < before, "{before:?}, then {after:?}");
    assert!(lease(cut, 10_700).starts_with("none now"));
}

#[test]
fn write_with_a_condition_does_not_look_like_one_that_took_effect() {
    let run = after(&[("create-x-2", 3), ("swap-x-1-3", 3)]);
    let held = |index| fact(&run, Selection::Entry(Index(index)), "on disk").value;
    assert_eq!(held(2), "x=1 of term 1: node 1, 2, 3, 4, 5");
    assert_eq!(held(3), "?x=2 of term 1, to take effect only if absent: node 1, 2, 3, 4, 5");
    assert_eq!(held(4), "?x=3 of term 1, to take effect only if it is 1: node 1, 2, 3, 4, 5");
    let took_effect = |index| fact(&run, Selection::Entry(Index(index)), "took effect").value;
    assert_eq!([2, 3, 4].map(took_effect), ["yes", "no: it changed no key", "yes"]);
}

#[test]
fn nothing_is_said_of_the_effect_of_a_write_until_it_is_applied() {
    let mut run = after(&[("set-x-2", 0)]);
    let took_effect = |run: &Run, index| {
        let view = ViewOptions { picked: Some(Selection::Entry(Index(index))), ..VIEW };
        let facts = build::inspector::inside(run, &view).expect("it is there").facts;
        facts.into_iter().find(|fact| fact.name == "took effect").map(|fact| fact.value)
    };
    while build::scene(&run, &VIEW).leader().expect("a leader").applied < Index(3) {
        assert_eq!(took_effect(&run, 3), None);
        run.step();
    }
    assert_eq!(took_effect(&run, 3).as_deref(), Some("yes"));
    assert_eq!(took_effect(&run, 1), None, "the first entry is no write");
}

#[test]
fn write_that_is_sent_again_is_told_from_one_that_says_the_same() {
    let link = "v1.seed=42.nodes=5.do=4000000-set-x-2~6000000-set-x-2~6420000-crash-4";
    let run = at(link, 17_000_000);
    let held = |index| fact(&run, Selection::Entry(Index(index)), "on disk").value;
    assert!(held(3).starts_with("x=2 of term 1: "), "{}", held(3));
    assert_eq!(held(5), "x=2 of term 2, which repeats the write in entry 3: node 1, 2, 3, 5");
    assert_eq!(
        fact(&run, Selection::Entry(Index(5)), "took effect").value,
        "no: it changed no key"
    );
}

#[test]
fn no_line_ends_within_a_write_or_before_a_number() {
    let tied = narration::unbroken("Node 2 has x = 1 and loses 50 %");
    assert_eq!(tied.replace('\u{a0}', "_"), "Node_2 has x_=_1 and loses_50_%");
}
