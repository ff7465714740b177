//! Checks that a run is the same in the browser as in a native build, by comparing fingerprints.
//!
//! Both sides are computed at test time. Runs with injected bugs are not compared, because a normal
//! native build does not contain the bugs.

use crate::page::Page;
use crate::{Scenario, scenarios};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::{Command, Options, Sim};
use std::ops::Range;

pub(crate) const MAIN: &[Scenario] =
    scenarios![first_100_seeds_match_native_runs, playground_runs_match_native_runs];

pub(crate) const FULL: &[Scenario] = scenarios![next_900_seeds_match_native_runs];

/// The number of events after which the runs of a seed are compared.
const STEPS: u64 = 1_000;

/// The number of seeds that one script plays. It must finish within WebDriver's script timeout.
const BATCH: u64 = 10;

fn first_100_seeds_match_native_runs(page: &Page) {
    compare_seeds(page, 0..100);
}

fn next_900_seeds_match_native_runs(page: &Page) {
    compare_seeds(page, 100..1_000);
}

/// Compares randomized runs, whose options and faults are drawn from the seed.
fn compare_seeds(page: &Page, seeds: Range<u64>) {
    // The first seed entered below must differ from this one, so that it starts a new run.
    page.open(&format!("/#sandbox/v1.seed={}.run=swarm", seeds.end));
    // Browsers limit the rate of history updates.
    page.browser.script("history.pushState = history.replaceState = () => {}; return ''");
    for first in seeds.step_by(BATCH as usize) {
        let fingerprints = page.browser.script(&format!(
            "const field = document.querySelector('#seed'), go = document.createElement('button');
             document.querySelector('main').append(go);
             go.dataset.action = 'go:{STEPS}';
             return Array.from({{ length: {BATCH} }}, (_, index) => {{
               field.value = {first} + index;
               field.dispatchEvent(new Event('change', {{ bubbles: true }}));
               go.click();
               return document.querySelector('#clock').dataset.traceHash;
             }}).join(' ')"
        ));
        let mut in_browser = fingerprints.split(' ');
        for seed in first..first + BATCH {
            let mut sim = Sim::new(Options::swarm(seed));
            advance(&mut sim, STEPS);
            assert_eq!(in_browser.next(), Some(&*fingerprint(&sim)), "seed {seed}");
        }
    }
}

/// Compares runs with the playground's options, with and without commands from a user.
fn playground_runs_match_native_runs(page: &Page) {
    let write = |key: &'static str, value: &'static str| Command::Write {
        key: key.into(),
        value: value.into(),
    };
    // The time in microseconds, the command as a link spells it, and the command itself.
    let script = [
        (5_000_000, "crash-2", Command::Crash(NodeId(2))),
        (5_500_000, "set-x-1", write("x", "1")),
        (12_000_000, "restartall", Command::RestartAll),
        (13_000_000, "split-1-2", Command::Split([NodeId(1), NodeId(2)].into())),
        (18_000_000, "set-y-2", write("y", "2")),
        (24_000_000, "healall", Command::HealAll),
    ];
    for (seed, nodes, commands) in [(1, 1, &[][..]), (7, 3, &[]), (9, 9, &[]), (42, 5, &script)] {
        let mut sim = Sim::new(Options::playground(seed, nodes));
        let mut link = format!("/#sandbox/v1.seed={seed}.nodes={nodes}");
        for (index, (at, spelling, command)) in commands.iter().enumerate() {
            link += &format!("{}{at}-{spelling}", if index == 0 { ".do=" } else { "~" });
            sim.run_until(Instant(*at));
            sim.command(command.clone());
        }
        advance(&mut sim, 200 * nodes);
        // The page counts each command as a step.
        let steps = sim.counters().events + commands.len() as u64;
        page.open(&format!("{link}.at={steps}-{}", fingerprint(&sim)));
        assert_eq!(page.fingerprint(), fingerprint(&sim), "{link}");
    }
}

fn advance(sim: &mut Sim, steps: u64) {
    for _ in 0..steps {
        sim.step();
    }
}

fn fingerprint(sim: &Sim) -> String {
    format!("{:016x}", sim.trace_hash())
}
