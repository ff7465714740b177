//! The events list, and the recipe options that affect it.

use crate::simulation::support::played;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use raft_web::simulation::branches::Branches;
use raft_web::simulation::link::Link;
use raft_web::simulation::recipe::Recipe;
use raft_web::simulation::run::Run;

/// The recorded commands, each with its actor.
fn commands(run: &Run) -> Vec<String> {
    let events = run.record().events().iter().filter(|event| event.command().is_some());
    events.map(|event| format!("{}: {}", event.actor, event.text)).collect()
}

#[test]
fn setup_commands_are_not_attributed_to_the_user() {
    let run = played("v1.setup=2.do=1-cut-2-1~1-cut-1-2~2-crash-3", 1);
    assert_eq!(commands(&run), ["setup: cut the link between 1 and 2", "you: crash node 3"]);
}

#[test]
fn marked_setup_applies_to_the_record_and_to_links() {
    let mut run = played("v1.do=1-crash-3", 1);
    run.mark_setup();
    run.issue(Command::HealAll);
    assert_eq!(commands(&run), ["setup: crash node 3", "you: heal all links"]);
    assert_eq!(commands(Link::to_run(&run).restore().0.run()), commands(&run));
}

#[test]
fn branch_that_starts_during_the_setup_belongs_to_the_user() {
    let recipe = Recipe::from_link("v1.setup=2.do=10-crash-1~30-crash-2").unwrap();
    let mut original = Branches::new(recipe);
    original.run_mut().seek_time(Instant(40));
    original.run_mut().seek_time(Instant(20));
    original.issue(Command::HealAll);
    let (restored, _) = Link::parse(&Link::to_moment(&original).to_string()).unwrap().restore();
    for branches in [original, restored] {
        let [first, second] = branches.all() else { panic!("expected 2 branches") };
        assert_eq!(commands(first.run()), ["setup: crash node 1", "setup: crash node 2"]);
        assert_eq!(commands(second.run()), ["setup: crash node 1", "you: heal all links"]);
    }
}

#[test]
fn test_run_distinguishes_planned_faults_from_the_users() {
    let run = played("v1.seed=1.run=swarm.do=1-healall", 5);
    let (planned, others): (Vec<_>, Vec<_>) =
        commands(&run).into_iter().partition(|text| text.starts_with("simulator: "));
    assert!(!planned.is_empty());
    assert_eq!(others, ["you: heal all links"]);
}

#[test]
fn election_without_pre_vote_starts_with_a_candidate() {
    for (link, has_pre_votes) in [("v1.nodes=3.prevote=0", false), ("v1.nodes=3", true)] {
        let run = played(link, 20);
        let mentions = |text| run.record().events().iter().any(|event| event.text.contains(text));
        assert_eq!(mentions("pre-vote"), has_pre_votes, "{link}");
        assert!(mentions("becomes leader"), "{link}");
        assert_eq!((run.recipe().bug, run.sim().violation()), (None, None));
    }
}
