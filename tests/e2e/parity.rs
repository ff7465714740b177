//! The page as it is handed out plays as the simulator does here. The module of `wasm-pack test` is another: this one is compiled
//! with options of its own, and rewritten afterwards (`xtask/src/web.rs`).

use crate::page::Page;
use crate::{Scene, scenes};
use raft_sim::{Options, Sim};

pub(crate) const SCENES: &[Scene] = scenes![thousand_seeds_have_the_fingerprints_of_native_runs];

const SEEDS: u64 = 1_000;
const STEPS: u64 = 1_000;

/// So many seeds are played by one script: a driver waits only so long for it.
const AT_ONCE: u64 = 50;

fn thousand_seeds_have_the_fingerprints_of_native_runs(page: &Page) {
    page.open("/#v1.seed=0.run=swarm");
    // A browser takes only so many addresses in a second.
    page.browser.script("history.pushState = history.replaceState = () => {}; return ''");
    for first in (0..SEEDS).step_by(AT_ONCE as usize) {
        let played = page.browser.script(&format!(
            "const field = document.querySelector('#seed'), go = document.createElement('button');
             document.querySelector('main').append(go);
             go.dataset.act = 'go:{STEPS}';
             return Array.from({{ length: {AT_ONCE} }}, (_, place) => {{
               field.value = {first} + place;
               field.dispatchEvent(new Event('change', {{ bubbles: true }}));
               go.click();
               return document.body.dataset.traceHash;
             }}).join(' ')"
        ));
        let mut played = played.split(' ');
        for seed in first..first + AT_ONCE {
            assert_eq!(played.next(), Some(&*native(seed)), "seed {seed}");
        }
    }
}

fn native(seed: u64) -> String {
    let mut sim = Sim::new(Options::swarm(seed));
    (0..STEPS).for_each(|_| _ = sim.step());
    format!("{:016x}", sim.trace_hash())
}
