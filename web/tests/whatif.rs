//! The what-if bugs. Most of these tests need `--cfg injected_bugs`; run them with
//! `cargo xtask verify injected-bugs`.

use raft_kv_protocol::time::Instant;
use raft_web::simulation::bugs;
use raft_web::simulation::demos::Demo;
use raft_web::simulation::recipe::Recipe;
use raft_web::simulation::run::Run;
use raft_web::view::builder::checks;
use std::sync::{Mutex, MutexGuard, PoisonError};

// The wasm build always has injected bugs, so the main test also runs in the browser.
#[cfg(target_arch = "wasm32")]
wasm_bindgen_test::wasm_bindgen_test_configure!(run_in_browser);

/// Serializes the tests. The active bug is global, and some tests rely on it between steps.
fn lock() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Plays a recipe for a simulated minute, or until it fails.
fn play(recipe: Recipe) -> Run {
    let mut run = Run::new(recipe);
    run.seek_time(Instant(60_000_000));
    run
}

#[test]
fn correct_code_passes_every_check_in_every_demo() {
    let _lock = lock();
    for bug in bugs::ALL {
        let run = play(Recipe { bug: None, ..Demo::of(bug).recipe });
        assert_eq!(run.sim().violation(), None, "{}", bug.name);
        assert_eq!(checks::banner(&run), None);
        // Two halves have no majority, so correct code must leave that request pending.
        assert_eq!(run.sim().pending_operation().is_some(), bug.name == "half", "{}", bug.name);
    }
}

#[cfg(injected_bugs)]
mod injected {
    use super::*;
    use raft_kv_consensus::Extensions;
    use raft_kv_consensus::internal::injected::{Bug, inject};
    use raft_kv_sim::scenario::{Failure, Scenario};
    use raft_kv_sim::{HarmKind, Property, linearizability};
    use raft_web::render;
    use raft_web::simulation::event::EventKind;
    use raft_web::simulation::link::Link;
    use raft_web::simulation::recipe::parse_command;
    use raft_web::simulation::search::{self, Search, Task};
    use raft_web::view::builder::checks::Status;
    use raft_web::view::options::ViewOptions;
    use raft_web::view::{builder, narration};
    use std::collections::BTreeSet;
    use std::hash::{DefaultHasher, Hasher};
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::time::Duration;

    /// The first violation and the harm in each demo.
    const EXPECTED: [(&str, Property, HarmKind); bugs::ALL.len()] = [
        ("half", Property::VoteRule, HarmKind::LostWrite),
        ("forgets-vote", Property::Monotonicity, HarmKind::LostWrite),
        ("votes-early", Property::DurablePromises, HarmKind::LostWrite),
        ("acknowledges-early", Property::DurablePromises, HarmKind::LostWrite),
        ("leader-does-not-wait", Property::DurableQuorum, HarmKind::LostWrite),
        ("counts-old-terms", Property::CommitRule, HarmKind::LostWrite),
        ("reads-early", Property::FreshReads, HarmKind::StaleRead),
        ("reads-locally", Property::FreshReads, HarmKind::StaleRead),
        ("applies-twice", Property::ExactlyOnce, HarmKind::AppliedTwice),
        ("two-changes", Property::Membership, HarmKind::LostWrite),
        ("votes-at-once", Property::Membership, HarmKind::Stall),
        ("one-step", Property::Membership, HarmKind::LostWrite),
    ];

    /// Templates for random commands. `N` is a node, `K` a key, and `M` a message.
    const RANDOM_COMMANDS: &str = "crash-N crashall restart-N restartall restartall healall \
        split-N split-N-N cut-N-N slow-N-N-3000000 fire-N fire-N clock-N-3000000 pause-N resumeall \
        wipe-N snapshot-N slowdisk-N-3000000 mend-N full-N room-N failsync-N add-N learn-N \
        promote-N remove-N replace-N-N transfer-N drop-M double-M delay-M-5000000 ask-N retry \
        set-K-N set-K-N set-K-N create-y-N get-x delete-x watch-x-N lock-A lock-B lock-A-fenced-N";

    fn demo(name: &str) -> Demo {
        Demo::of(bugs::named(name).unwrap())
    }

    fn violated(run: &Run) -> BTreeSet<Property> {
        let all = checks::checks(run).groups.into_iter().flat_map(|group| group.checks);
        all.filter(|check| check.status == Status::Violated).map(|check| check.property).collect()
    }

    fn headline(run: &Run) -> String {
        narration::headline(&builder::scene(run, &ViewOptions::DEFAULT))
    }

    #[cfg_attr(target_arch = "wasm32", wasm_bindgen_test::wasm_bindgen_test)]
    #[cfg_attr(not(target_arch = "wasm32"), test)]
    fn every_demo_ends_with_harm_to_the_client_within_20_seconds() {
        let _lock = lock();
        for (name, property, kind) in EXPECTED {
            let Demo { recipe, start, speed, .. } = demo(name);
            let mut run = play(recipe);
            let sim = run.sim();
            assert_eq!(sim.harm().map(|harm| harm.kind), Some(kind), "{name}");
            assert_eq!(violated(&run), [property, kind.property()].into(), "{name}");
            let is_linearizable = linearizability::check(sim.history().iter()).is_ok();
            assert_eq!(is_linearizable, kind == HarmKind::Stall, "{name}");
            assert!((sim.now() - start).as_secs_f64() / speed <= 20.0, "{name}");
            let events = run.record().events().iter();
            let failures: Vec<_> = events.filter(|it| it.kind == EventKind::CheckFailed).collect();
            assert_eq!(failures.len(), 2, "{name}");
            assert!(failures.iter().all(|event| event.reason.len() < 250), "{name}");
            assert!(!run.has_future() && !run.step(), "{name}");
        }
    }

    #[test]
    fn seeking_shows_the_checks_as_they_were() {
        let _lock = lock();
        for (name, property, _) in EXPECTED {
            let mut run = play(demo(name).recipe);
            let (end, harm) = (run.steps(), run.sim().harm().cloned());
            let failure = checks::checks(&run).failure.unwrap();
            assert!(!failure.is_ahead && !failure.suspects.is_empty(), "{name}");
            assert!(run.record().state_at(failure.violation.at).ends_with("violated"), "{name}");
            run.seek(failure.step - 1);
            assert!(checks::checks(&run).failure.unwrap().is_ahead, "{name}");
            assert_eq!(violated(&run), [].into(), "{name}");
            run.seek(failure.step);
            assert_eq!(violated(&run), [property].into(), "{name}");
            run.seek(end);
            assert_eq!(run.sim().harm(), harm.as_ref(), "{name}");
        }
    }

    #[test]
    fn banner_shows_the_bug_then_the_violation_then_the_harm() {
        let _lock = lock();
        let Demo { recipe, summary, .. } = demo("reads-locally");
        let mut run = Run::new(recipe);
        let mut banners = Vec::new();
        while run.step() {
            banners.push(render::checks::banner(checks::banner(&run).as_ref())[0].print());
        }
        banners.dedup();
        let [bug, violation, harm] = &banners[..] else { panic!("{banners:?}") };
        assert!(bug.contains(summary) && !bug.contains("violated"), "{bug}");
        assert!(violation.contains("Fresh Reads violated."), "{violation}");
        assert!(harm.contains("Linearizability violated: stale read."), "{harm}");
        assert!(harm.contains("The client read x = 1 after x = 2 was acknowledged."), "{harm}");
        assert_eq!(builder::scene(&run, &ViewOptions::DEFAULT).requests[0].succeeded, Some(false));
    }

    #[test]
    fn both_sides_show_a_quorum_after_an_unsafe_membership_change() {
        let _lock = lock();
        for (name, voters) in [("one-step", [3, 3]), ("two-changes", [5, 3])] {
            let sides = builder::scene(&play(demo(name).recipe), &ViewOptions::DEFAULT).sides;
            let found: Vec<_> =
                sides.iter().map(|it| (it.has_quorum, it.own_voter_count)).collect();
            assert_eq!(found, voters.map(|count| (true, Some(count))), "{name}");
        }
    }

    #[test]
    fn stall_that_also_affects_correct_code_is_not_harm() {
        let _lock = lock();
        let mut recipe = demo("votes-at-once").recipe;
        let (end, _) = *recipe.commands.last().unwrap();
        recipe.commands.push((end, parse_command("crash-2").unwrap()));
        let run = play(recipe);
        assert!(run.sim().violation().is_some() && run.sim().pending_operation().is_some());
        assert_eq!(run.sim().harm(), None);
    }

    /// Issues random commands from a random point in the second half of a demo.
    fn play_randomly(name: &str, seed: u64) -> Run {
        let mut hasher = DefaultHasher::new();
        let mut below = |limit: usize| {
            hasher.write_u64(seed);
            hasher.finish() as usize % limit
        };
        let extensions = if seed % 3 == 2 { Extensions::NONE } else { Extensions::default() };
        let mut run = play(Recipe { extensions, ..demo(name).recipe });
        run.seek(run.steps() - below(run.steps() as usize / 2) as u64);
        let mut run = run.fork();
        let templates: Vec<_> = RANDOM_COMMANDS.split(' ').filter(|_| below(3) > 0).collect();
        for _ in 0..100 {
            let pause = Duration::from_millis([0, 50, 300, 1_500][below(4)]);
            run.advance(run.sim().now() + pause, u64::MAX, None);
            headline(&run);
            if run.sim().has_failed() {
                break;
            }
            let parts = templates[below(templates.len())].split('-').map(|part| match part {
                "N" => (1 + below(run.sim().options().nodes as usize + 1)).to_string(),
                "K" => below(50).to_string(),
                "M" => run.sim().flights().last().map_or(0, |flight| flight.id).to_string(),
                literal => literal.to_owned(),
            });
            let command = parse_command(&parts.collect::<Vec<_>>().join("-")).unwrap();
            run.issue(command);
        }
        run
    }

    /// A panic would abort the page. `WHATIF_SEEDS` sets the number of runs per bug.
    #[test]
    fn random_commands_after_a_violation_never_panic() {
        let _lock = lock();
        let seeds = std::env::var("WHATIF_SEEDS").map_or(40, |seeds| seeds.parse().unwrap());
        let mut fatal = BTreeSet::new();
        for bug in bugs::ALL {
            for seed in 0..seeds {
                let run = catch_unwind(|| play_randomly(bug.name, seed));
                let run = run.unwrap_or_else(|_| panic!("{} panics with seed {seed}", bug.name));
                if let Some(HarmKind::Fatal(property)) = run.sim().harm().map(|harm| harm.kind) {
                    fatal.insert(property);
                }
            }
        }
        let asserted = [Property::ElectionSafety, Property::LeaderCompleteness].into();
        assert!(fatal.is_superset(&asserted), "an assertion was never reached: {fatal:?}");
    }

    #[test]
    fn search_finds_a_violation_that_correct_code_avoids() {
        let _lock = lock();
        let target = search::target("check-fails").unwrap();
        for bug in bugs::ALL {
            let mut search = Search::new(Task { target, nodes: 5, seed: 1, bug: Some(bug) });
            // A browser tries this many seeds in a few seconds.
            let found = (0..1_000).find_map(|_| search.try_next_seed()).expect(bug.name);
            let (branches, warning) = Link::parse(&found.link().to_string()).unwrap().restore();
            assert_eq!(warning, None, "{}", bug.name);
            assert!(branches.run().sim().violation().is_some(), "{}", bug.name);
            let mut correct = Run::new(Recipe { bug: None, ..found.recipe });
            correct.seek(2 * found.moment.steps);
            assert_eq!(correct.sim().violation(), None, "{}", bug.name);
        }
    }

    #[test]
    fn headline_counts_a_majority_as_the_buggy_code_does() {
        let _lock = lock();
        let recipe = Recipe::from_link("v1.seed=42.nodes=4.do=0-crash-3~0-crash-4").unwrap();
        for (bug, expected) in [(None, "2 of 4"), (bugs::named("half"), "term 1")] {
            let text = headline(&play(Recipe { bug, ..recipe.clone() }));
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn link_to_a_panic_opens_one_event_earlier() {
        let _lock = lock();
        inject(Some(Bug::LateMessageTruncates));
        let panics =
            |scenario: &Scenario| matches!(scenario.play().failure, Some(Failure::Panic(_)));
        let scenario = (0..100).map(Scenario::from_seed).find(panics).expect("a node panics");
        let moment = Link::parse(&scenario.link()).unwrap().moment.unwrap();
        let mut sim = scenario.start();
        (0..moment.steps).for_each(|_| assert!(sim.step()));
        assert_eq!(sim.trace_hash(), moment.fingerprint);
        assert!(catch_unwind(AssertUnwindSafe(|| sim.step())).is_err());
    }
}
