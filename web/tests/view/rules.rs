//! The rules of Figure 2 that are marked as applied.

use crate::view::fixture::*;
use crate::view::random::RandomUser;
use raft_kv_protocol::id::NodeId;
use raft_kv_testbed::sweep;
use raft_web::simulation::rule::Rule::{self, *};
use raft_web::simulation::rule::SECTIONS;
use raft_web::simulation::run::Run;
use raft_web::view::builder::rules::rules;
use std::collections::BTreeSet;

/// Three nodes without extensions. Node 1 leads term 1.
fn paper() -> Run {
    open("seed=42.nodes=3.prevote=0.checkquorum=0.do=0-fire-1", 3_000_000)
}

/// The rules that a node applies during `script`, each at its first use, without heartbeats.
fn applied(script: &str, node: u64) -> Vec<Rule> {
    let mut run = paper();
    let start = run.steps();
    play(&mut run, script);
    let mut rules = Vec::new();
    for it in run.record().rules_until(run.steps()).iter().filter(|it| it.step > start) {
        if it.node == NodeId(node) && it.rule != SendHeartbeat && !rules.contains(&it.rule) {
            rules.push(it.rule);
        }
    }
    rules
}

#[test]
fn write_follows_the_rules_of_the_leader_and_of_the_receiver() {
    let script = "ask-1 set-x-1 2";
    let leader = [AppendCommand, SendEntries, Pipeline, RecordMatch, Commit, Apply];
    assert_eq!(applied(script, 1), leader);
    assert_eq!(applied(script, 2), [AppendEntries, FollowCommit, Apply]);
    assert_eq!(applied("5", 1), []);
}

#[test]
fn election_follows_the_rules_of_the_candidate_and_of_the_voter() {
    let script = "crash-1 0.3 fire-2 0.7";
    assert_eq!(applied(script, 2)[..4], [FollowerTimeout, StartElection, WinElection, AppendNoop]);
    assert_eq!(applied(script, 3)[..2], [AdoptTerm, GrantVote]);
}

#[test]
fn returning_leader_is_rejected_and_repaired() {
    let script = "ask-1 split-1 set-x-1 0.3 fire-2 2 healall 2";
    let rules = applied(script, 1);
    assert!(rules.contains(&AdoptTerm) && !rules.contains(&Commit), "{rules:?}");
    assert!(rules.windows(2).any(|pair| pair == [Truncate, AppendEntries]), "{rules:?}");
    assert!(applied(script, 3).contains(&RejectStaleLeader));
}

#[test]
fn differences_from_figure_2_are_marked_when_they_occur() {
    assert_eq!(applied("ask-2 set-x-1 2", 2)[0], Forward);
    let rules = applied("crash-3 ask-1 set-x-1 2 restart-3 2", 1);
    assert!(rules.windows(2).any(|pair| pair == [BackOff, Probe]), "{rules:?}");
}

#[test]
fn only_the_papers_raft_loses_its_commit_index_in_a_crash() {
    for (protocol, commit) in [(".prevote=0.checkquorum=0", 0), ("", 2)] {
        let mut run = open(&format!("seed=42.nodes=3{protocol}.do=0-fire-1"), 3_000_000);
        play(&mut run, "set-x-1 2 set-x-2 2 crash-1 crash-2 crash-3 restart-1");
        let replica = run.sim().nodes().find_map(|node| node.replica()).unwrap();
        assert_eq!(replica.raft().log().last_index().0, 3);
        assert_eq!(replica.raft().commit_index().0, commit, "{protocol}");
        assert_eq!(rules(&run, None).latest == Some((NodeId(1), RestoreCommit)), commit > 0);
    }
}

#[test]
fn mark_names_the_node_and_fades_and_a_selection_filters_it() {
    let marked = |run: &Run, selection| {
        let all = rules(run, selection).sections.into_iter().flat_map(|(_, rules)| rules);
        all.filter(|it| it.nodes.contains(&NodeId(2))).map(|it| it.rule).collect::<Vec<_>>()
    };
    let mut run = paper();
    play(&mut run, "split-2 fire-2");
    assert_eq!(marked(&run, None), [FollowerTimeout, StartElection]);
    assert_eq!(marked(&run, Some(node(3))), []);
    play(&mut run, "1");
    assert_eq!(marked(&run, None), []);
    assert_eq!(rules(&run, Some(node(2))).latest, Some((NodeId(2), FollowerTimeout)));
}

#[test]
fn main_rule_of_a_vote_is_the_vote_and_not_the_new_term() {
    let mut run = paper();
    play(&mut run, "crash-1 0.3 fire-2");
    let latest = |run: &Run| rules(run, Some(node(3))).latest.map(|(_, rule)| rule);
    let before = latest(&run);
    while latest(&run) == before {
        run.seek(run.steps() + 1);
    }
    assert_eq!(latest(&run), Some(GrantVote));
}

#[test]
fn every_rule_occurs_only_where_it_is_listed_and_a_fork_records_the_same() {
    let mut seen = BTreeSet::new();
    for seed in 0..sweep::size(6, 40) {
        let (mut user, mut run) = (RandomUser(seed), varied_playground(seed, 3 + seed % 3));
        for _ in 0..40 {
            user.wait(&mut run);
            user.act(&mut run);
            run = run.fork();
        }
        let listed: Vec<_> = rules(&run, None).sections.into_iter().flat_map(|it| it.1).collect();
        let applied = run.record().rules_until(run.steps());
        for it in applied {
            assert!(listed.iter().any(|listed| listed.rule == it.rule), "seed {seed}: {it:?}");
            seen.insert(it.rule);
        }
        let mut replay = Run::new(run.recipe().clone());
        replay.seek(run.steps());
        assert!(replay.record().rules_until(run.steps()) == applied, "seed {seed}");
    }
    let all = BTreeSet::from_iter(SECTIONS.iter().flat_map(|(_, rules)| *rules).copied());
    assert!(seen.len() >= sweep::size(all.len() * 2 / 3, all.len()), "{seen:?}");
}
