//! The inspector's facts about nodes, groups, links and entries.

use crate::view::fixture::*;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;
use raft_kv_testbed::sweep;
use raft_web::simulation::run::Run;
use raft_web::simulation::search;
use raft_web::simulation::selection::Selection;

fn entry(index: u64) -> Selection {
    Selection::Entry(Index(index))
}

#[test]
fn node_shows_its_state() {
    for (script, name, value) in [
        ("", "State machine", "x = 1"),
        ("", "Session", ": write 1 applied at entry 2"),
        ("", "Follower", "node 1: matchIndex 2, nextIndex 3"),
        ("clock-4-100000", "Clock", "10 % of true speed"),
        ("snapshot-4 2", "Snapshot", "up to entry 2"),
        ("snapshot-4 2 crash-4", "Snapshot", "up to entry 2"),
        ("snapshot-4 2 crash-4", "Log on disk", "nothing after the snapshot"),
    ] {
        assert_contains(&fact(&five(script), node(4), name).value, value);
    }
}

#[test]
fn wiped_paused_and_hung_nodes_cannot_vote() {
    let forecast = |script| fact(&five(script), node(5), "Next election").value;
    assert_contains(&forecast(""), "up to date enough to win");
    for script in [
        "wipe-1 wipe-2 crash-4 restart-1 restart-2 30",
        "pause-1 pause-2 pause-3",
        "slowdisk-1-60000000 slowdisk-2-60000000 crash-4",
    ] {
        assert_contains(&forecast(script), "cannot win: only 2 of 5");
    }
}

#[test]
fn read_lease_counts_down() {
    let link = "seed=42.nodes=5.lease=10.do=9000000-isolateleader";
    let lease = |time_us| {
        let run = open(link, time_us);
        fact(&run, Selection::Node(scene(&run).leader().unwrap().id), "Read lease").value
    };
    let remaining_ms =
        |time_us| lease(time_us).split_once(" ms").unwrap().0.parse::<u64>().unwrap();
    assert_eq!(remaining_ms(9_300_000) - remaining_ms(9_600_000), 300);
    assert_contains(&lease(10_700_000), "none");
}

#[test]
fn facts_are_dated_from_their_last_change() {
    let since = |script, name| fact(&five(script), node(4), name).since;
    assert!(since("", "Commit index").is_some() && since("", "Voted for").is_some());
    assert!(fact(&five(""), node(5), "Voted for").since.is_some());
    // With a full disk, node 4 transfers leadership and learns of the next commit as a follower.
    assert_ne!(since("full-4 4", "Commit index"), since("", "Commit index"));
    assert_eq!(since("full-4 4", "Members"), since("", "Members"));
    assert!(since("remove-1 4", "Members") > since("", "Members"));
    // A pre-candidate has not voted again.
    assert_contains(&fact(&five("split-4 9"), node(4), "Role").value, "pre-candidate");
    assert_eq!(since("split-4 9", "Voted for"), since("", "Voted for"));
}

#[test]
fn dated_facts_already_held_at_their_date_under_random_faults() {
    let target = search::target("check-fails").expect("a target with every kind of fault");
    let mut compared = 0;
    for seed in 0..sweep::size(2, 8) {
        let mut run = Run::new(search::random_recipe(seed, 5, target));
        for (seconds, id) in (5..60).step_by(4).zip((1..=5).cycle()) {
            run.seek_time(Instant(seconds * 1_000_000));
            for current in inspect(&run, node(id)).facts {
                // The role's text includes the membership, which changes independently.
                let Some((step, _)) = current.since.filter(|_| current.name != "Role") else {
                    continue;
                };
                run.seek(step);
                let earlier = fact(&run, node(id), current.name);
                assert_eq!(earlier.value, current.value, "seed {seed}, node {id} at {seconds} s");
                compared += 1;
            }
        }
    }
    assert!(compared > sweep::size(10, 50), "{compared}");
}

#[test]
fn group_shows_whether_it_is_a_majority() {
    let mut run = three("");
    assert_eq!(fact(&run, group(&[2]), "Voters").value, "1 of 3: no majority");
    assert_eq!(fact(&run, group(&[2]), "Leader").value, "node 1, outside the group");
    assert_eq!(fact(&three("crash-2"), group(&[1, 2]), "Voters").value, "2 of 3: a majority");
    play(&mut run, "restart-4 replace-1-4");
    until(&mut run, |scene| scene.joint.is_some());
    let voters = fact(&run, group(&[2, 4]), "Voters").value;
    assert_eq!(voters, "1 of 3 old, 2 of 3 new: no majority of both");
}

#[test]
fn link_lists_only_the_partitions_that_separate_its_ends() {
    let run = three("split-3 1 rejoin-3 0.1 split-1-2 1");
    assert_eq!([link(1, 2), link(1, 3)].map(|link| inspect(&run, link).events.len()), [0, 3]);
}

#[test]
fn entry_lists_the_nodes_that_store_it_and_that_know_of_its_commit() {
    let facts = inspect(&three("set-x-1 3 crash-3"), entry(2)).facts;
    let facts: Vec<_> = facts.iter().map(|fact| (fact.name, &*fact.value)).collect();
    let expected = [
        ("On disk", "x=1 from term 1: nodes 1, 2, 3"),
        ("Committed", "yes"),
        ("Commit known to", "nodes 1, 2"),
        ("Took effect", "yes"),
    ];
    assert_eq!(facts, expected);
}

#[test]
fn conditional_write_shows_its_condition_and_its_effect() {
    let run = five("create-x-2 3 swap-x-1-3 3");
    assert_contains(&fact(&run, entry(3), "On disk").value, "?x=2 from term 1, only if absent:");
    assert_contains(&fact(&run, entry(4), "On disk").value, "?x=3 from term 1, only if");
    let effects = [3, 4].map(|index| fact(&run, entry(index), "Took effect").value);
    assert_eq!(effects, ["no; it changed no key", "yes"]);
}

#[test]
fn effect_is_shown_only_for_an_applied_write() {
    let has_effect = |run: &Run, index| {
        inspect(run, entry(index)).facts.iter().any(|fact| fact.name == "Took effect")
    };
    let mut run = five("set-x-2");
    while scene(&run).leader().unwrap().applied < Index(3) {
        assert!(!has_effect(&run, 3));
        assert_eq!(fact(&run, entry(3), "Committed").value, "not yet");
        run.step();
    }
    assert!(has_effect(&run, 3) && !has_effect(&run, 1));
}

#[test]
fn retry_is_distinguished_from_an_identical_write() {
    let link = "seed=42.nodes=5.do=4000000-set-x-2~6000000-set-x-2~6420000-crash-4";
    let run = open(link, 17_000_000);
    assert_contains(&fact(&run, entry(3), "On disk").value, "x=2 from term 1: ");
    assert_contains(&fact(&run, entry(5), "On disk").value, "x=2 from term 2, a retry of entry 3");
    assert_eq!(fact(&run, entry(5), "Took effect").value, "no; it changed no key");
}

#[test]
fn committed_entry_is_identified_among_conflicting_ones() {
    let conflict = "only the entry from term 2";
    for (script, value) in [("", conflict), ("crashall", conflict), ("healall 5", "yes")] {
        let run = five(&format!("split-4 ask-4 set-y-2 12 {script}"));
        assert_eq!(fact(&run, entry(3), "Committed").value, value);
    }
}
