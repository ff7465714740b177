//! Plays every challenge's solution, and runs that must not count as one.
#![cfg(not(target_arch = "wasm32"))]

use raft_kv_consensus::Extensions;
use raft_kv_protocol::time::Instant;
use raft_web::sandbox::challenge::{ALL, Attempt, Challenge, Verdict, file};
use raft_web::simulation::link::Link;
use raft_web::simulation::recipe::{Cluster, Recipe, Timing, parse_command};
use raft_web::simulation::run::Run;
use raft_web::simulation::{bugs, script};
use std::fs;
use std::time::Duration;

/// Without `--cfg injected_bugs`, this omits the challenges that inject a bug.
fn supported() -> impl Iterator<Item = &'static Challenge> {
    ALL.iter().filter(|challenge| challenge.start().recipe().is_supported())
}

fn solution(challenge: &Challenge) -> Run {
    let mut run = challenge.start();
    assert_eq!(script::execute(&challenge.solution, &mut run), Ok(()), "{}", challenge.name);
    run
}

/// Judges a recipe after a simulated minute, as the page does for a link to that moment.
fn verdict_of_link(challenge: &'static Challenge, recipe: Recipe) -> Verdict {
    let mut run = Run::new(recipe);
    run.seek_time(Instant(60_000_000));
    let (branches, _) = Link::parse(&Link::to_run(&run).to_string()).unwrap().restore();
    Attempt::new(challenge).judge(branches.run())
}

#[test]
fn every_file_is_listed_once_and_has_all_its_parts() {
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/challenges")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = file.strip_suffix(".challenge") else { continue };
        assert_eq!(ALL.iter().filter(|it| it.name == name).count(), 1, "{name}");
        let it = Challenge::named(name).unwrap();
        assert!(![it.title, it.summary, it.text, it.conclusion].contains(&""), "{name}");
        assert!(!it.goals.is_empty() && it.hints.len() >= 2, "{name}");
    }
}

#[test]
fn solution_is_judged_as_solved_from_its_step_on_and_again_from_its_link() {
    for challenge in supported() {
        let (name, mut attempt, mut run) =
            (challenge.name, Attempt::new(challenge), solution(challenge));
        let verdict = attempt.judge(&run);
        let Verdict::Solved(step) = verdict else { panic!("{name}: {verdict:?}") };
        assert_eq!(verdict_of_link(challenge, run.recipe().clone()), verdict, "{name}");
        assert!(run.recipe().bug.is_some() || run.sim().violation().is_none(), "{name}");
        run.seek(step - 1);
        assert!(matches!(attempt.judge(&run), Verdict::Open(_)), "{name}");
    }
}

#[test]
fn waiting_alone_solves_nothing() {
    for challenge in supported() {
        let (mut attempt, mut run) = (Attempt::new(challenge), challenge.start());
        let mut verdict = attempt.judge(&run);
        while verdict == Verdict::Open(0) {
            run.seek_time(run.sim().now() + Duration::from_secs(10));
            verdict = attempt.judge(&run);
        }
        assert_eq!(verdict, Verdict::TooLong, "{}", challenge.name);
    }
}

#[test]
fn link_with_other_settings_or_controls_is_not_judged() {
    let forgeries: [fn(&mut Recipe); 9] = [
        |recipe| recipe.seed += 1,
        |recipe| recipe.cluster = Cluster::Playground(9),
        |recipe| recipe.extensions = Extensions::default(),
        |recipe| recipe.timing = Timing { latency: 100, ..recipe.timing },
        |recipe| recipe.bug = bugs::named("counts-old-terms"),
        |recipe| recipe.lease = Some(10),
        |recipe| recipe.commands.insert(0, (Instant(0), parse_command("wipe-2").unwrap())),
        |recipe| recipe.commands.push((Instant(50_000_000), parse_command("transfer").unwrap())),
        |recipe| recipe.commands.push((Instant(50_000_000), parse_command("restart-9").unwrap())),
    ];
    for challenge in supported() {
        for (index, forge) in forgeries.iter().enumerate() {
            let mut recipe = solution(challenge).recipe().clone();
            forge(&mut recipe);
            let verdict = verdict_of_link(challenge, recipe);
            assert_eq!(verdict, Verdict::Invalid, "{}, forgery {index}", challenge.name);
        }
    }
}

#[test]
fn command_during_the_setup_is_not_judged() {
    let challenge = Challenge::named("choose-the-leader").unwrap();
    let mut recipe = challenge.start().recipe().clone();
    recipe.commands.push((Instant(1), parse_command("fire-3").unwrap()));
    assert_eq!(verdict_of_link(challenge, recipe), Verdict::Invalid);
}

#[test]
fn another_branch_is_judged_afresh() {
    let challenge = Challenge::named("split-vote").unwrap();
    let mut attempt = Attempt::new(challenge);
    assert!(matches!(attempt.judge(&solution(challenge)), Verdict::Solved(_)));
    // With two candidates, the third node decides the election.
    let mut run = challenge.start();
    ["fire-1", "fire-2"].into_iter().for_each(|it| run.issue(parse_command(it).unwrap()));
    run.seek_time(Instant(20_000_000));
    assert_eq!(attempt.judge(&run), Verdict::Open(0));
}

const HOMEWORK: &str = "title: Elect node 2
recipe: seed=2.nodes=3.prevote=0.checkquorum=0
setup: fire-1, until converged
allow: timeouts
goal: Node 2 leads. | leader 2
";

#[test]
fn file_keeps_its_name_without_its_solution_but_not_with_other_goals() {
    let name = |text: &str| file::open(text).unwrap().name;
    let own = format!("# Week 3\n{HOMEWORK}solution: fire-2, until elected\n");
    assert_eq!(name(&own), name(&HOMEWORK.replace('\n', "\r\n")));
    assert_ne!(name(HOMEWORK), name(&HOMEWORK.replace("leader 2", "leader 1")));
    assert_eq!(Challenge::named(name(HOMEWORK)).unwrap().title, "Elect node 2");
}

#[test]
fn only_a_file_that_takes_any_seed_judges_another_seed() {
    let [fixed, any] = ["", "seed: any"].map(|it| file::open(&format!("{HOMEWORK}{it}")).unwrap());
    let mut run = Attempt::with_seed(any, 77).start().clone();
    assert_eq!(run.recipe().seed, 77);
    run.issue(parse_command("fire-2").unwrap());
    run.seek_time(Instant(10_000_000));
    assert!(matches!(Attempt::with_seed(any, 77).judge(&run), Verdict::Solved(_)));
    assert_eq!(Attempt::with_seed(fixed, 77).judge(&run), Verdict::Invalid);
}

#[test]
fn faulty_or_hostile_file_is_refused_with_the_cause() {
    for (line, cause) in [
        ("allow: everything".to_owned(), "cannot parse line 6: allow: everything"),
        ("recipe: run=swarm".to_owned(), "must have `nodes`"),
        ("setup: until leader 3".to_owned(), "setup, `until leader 3`: the condition never holds"),
        ("setup: wait 4000000000".to_owned(), "it is too long"),
        (format!("setup: {}wait 1", "wait 100000, ".repeat(70)), "exceeds 10000 events"),
        ("solution: fire-3, until elected".to_owned(), "misses a goal"),
        ("solution: crash-1".to_owned(), "a control that `allow` lacks"),
        (format!("goal: Deep | {}pending", "not ".repeat(3_000)), "line 6 is longer"),
        (format!("goal: Wide | {}pending", "elected and ".repeat(12)), "cannot parse line 6"),
        ("#\n".repeat(9_000), "larger than 16 KiB"),
    ] {
        let error = file::open(&format!("{HOMEWORK}{line}")).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert!(file::open("title: No goal").unwrap_err().contains("`goal` line"));
}
