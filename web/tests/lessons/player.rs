//! Navigation, tasks, questions and links.

use raft_kv_protocol::id::NodeId;
use raft_web::learn::player::{Phase, Player};
use raft_web::learn::progress::Progress;
use raft_web::learn::{catalog, narrator};

fn open(path: &str) -> Player {
    Player::from_path(path).expect(path)
}

fn play(player: &mut Player, frames: u32) {
    (0..frames).for_each(|frame| player.tick(f64::from(frame) * 17.0));
}

fn moment(player: &Player) -> (String, u64, u64) {
    (player.path(), player.run().sim().now().0, player.run().sim().trace_hash())
}

#[test]
fn step_stops_at_its_end_and_back_restores_that_moment() {
    let mut player = open("why-replicate/2");
    let start = moment(&player);
    play(&mut player, 10_000);
    assert_eq!((player.index(), player.phase()), (1, Phase::Finished));
    let end = moment(&player);
    assert_ne!(start, end);
    player.forward();
    player.back();
    assert_eq!(moment(&player), end);
    player.toggle();
    assert_eq!((moment(&player), player.phase()), (start, Phase::Playing));
}

#[test]
fn next_during_an_animation_completes_the_step() {
    let mut player = open("why-replicate/2");
    play(&mut player, 3);
    player.forward();
    assert_eq!(player.index(), 2);
    assert!(player.run().sim().history()[0].result.is_some());
}

#[test]
fn task_waits_for_the_right_node() {
    let mut player = open("why-replicate/3");
    let start = moment(&player);
    player.click_node(NodeId(2));
    play(&mut player, 100);
    assert_eq!(moment(&player), start);
    assert_eq!(narrator::announcement(&player), "That is node 2. Try node 1.");
    player.click_node(NodeId(1));
    assert!(player.run().sim().nodes().all(|node| !node.is_up()));
    assert_eq!(Some(player.text()), player.step().outcome);
}

#[test]
fn next_shows_the_right_answer_before_leaving_a_question() {
    for guess in [0, 99] {
        let mut player = open("elections/6");
        player.choose(guess);
        assert_eq!(narrator::announcement(&player).starts_with("Not quite."), guess == 0);
        player.forward();
        assert!(narrator::announcement(&open(&player.exact_path())).starts_with("Correct."));
        player.forward();
        assert_eq!(player.path(), "elections/7");
    }
}

#[test]
fn link_restores_a_moment_within_an_animation() {
    for path in ["why-replicate/3", "why-replicate/4"] {
        let mut player = open(path);
        player.start_task();
        play(&mut player, 70);
        let restored = open(&player.exact_path());
        assert_eq!((moment(&restored), restored.phase()), (moment(&player), Phase::Paused));
    }
}

#[test]
fn navigation_crosses_lessons_and_stops_at_both_ends() {
    let mut player = open("elections");
    player.back();
    assert_eq!(player.path(), "why-replicate/8");
    // The first press answers the step's question.
    assert!(player.forward() && player.forward());
    assert_eq!(player.path(), "elections/1");

    let mut player = open("why-replicate");
    player.back();
    assert_eq!(player.path(), "why-replicate/1");

    let last = catalog::lessons().last().unwrap();
    let mut player = Player::new(last, last.steps.len() - 1);
    assert!((0..3).any(|_| !player.forward()));
}

#[test]
fn malformed_paths_are_rejected_and_offsets_are_clamped() {
    for suffix in ["x", "/0", "/99", "/é", "/2/at", "/2/at=-1", "/2/moon=1", "/2/at=1/at=1/at=1"] {
        assert!(Player::from_path(&format!("why-replicate{suffix}")).is_none(), "{suffix}");
    }
    assert_eq!(open(&format!("why-replicate/2/at={}", u64::MAX)).phase(), Phase::Finished);
}

#[test]
fn step_ends_with_the_fields_of_its_message_and_the_reader_can_select_another() {
    let mut player = open("election-restriction/3");
    player.start_task();
    assert_eq!(player.message(), None);
    play(&mut player, 10_000);
    let fields = "term 2, candidateId 3, lastLogIndex 1, lastLogTerm 1";
    for to in [2, 1, 2] {
        let expected = format!("RequestVote from node 3 to node {to}, {fields}");
        assert_eq!(narrator::message_announcement(&player), expected);
        player.select_next_message();
    }
}

#[test]
fn only_a_lesson_whose_every_step_was_read_is_completed() {
    let (mut progress, mut player) = (Progress::default(), open("elections"));
    player.back();
    let skipped = player.lesson();
    while player.path() != "elections/3" {
        progress.forward(&mut player);
    }
    // The reader comes back another day.
    let mut progress = Progress::parse(&progress.to_string());
    while !player.is_last_step() {
        assert!(!progress.has_read(player.lesson()));
        progress.forward(&mut player);
    }
    assert!(progress.has_read(player.lesson()) && !progress.has_read(skipped));
}
