//! The page's performance under load.
//!
//! `cargo xtask web --budget` prints timings next to their targets. Timings depend on the machine,
//! so they never fail a test. The memory limit and the behaviour under load are ordinary tests.

use crate::browser::Browser;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use raft_kv_sim::Options;
use raft_kv_sim::options::{FaultOptions, TargetedFaults, WorkloadOptions};
use raft_kv_sim::scenario;
use serde_json::json;
use std::fs;
use std::thread::{available_parallelism, sleep};
use std::time::Duration;

pub(crate) const FULL: &[Scenario] = scenarios![
    hundred_thousand_events_fit_into_64_mib,
    click_selects_one_of_many_messages,
    paused_messages_have_tails_and_tooltips
];

pub(crate) const TOOLS: &[Scenario] = scenarios![budget];

/// How many times each figure is measured. The median is reported.
const ROUNDS: usize = 5;

/// How long frames are measured in each round.
const FRAME_SAMPLE_TIME: Duration = Duration::from_secs(3);

/// The number of seeks in each round.
const SEEKS: u32 = 100;

/// How long the seed search runs in each round.
const SEARCH_SAMPLE_TIME: Duration = Duration::from_secs(2);

/// The step at which the busy cluster has 1,000 log entries and 150 messages in flight.
const BUSY_STEPS: u64 = 25_000;

/// The number of steps in a long run.
const LONG_STEPS: u64 = 100_000;

const MEMORY_MIB_MAX: f64 = 64.0;

/// A measured figure and its target.
struct Row {
    label: &'static str,
    unit: &'static str,
    target: Target,
    rounds: Vec<f64>,
}

enum Target {
    AtMost(f64),
    AtLeast(f64),
    None,
}

/// A link to a busy cluster after `steps` steps: 9 nodes with the playground's timing, logs of
/// 1,000 entries, and enough clients to keep 150 messages in flight.
fn busy_link(steps: u64) -> String {
    let playground = Options::playground(1, 9);
    let swarm = Options::swarm(1);
    let (secs, ms) = (Duration::from_secs, Duration::from_millis);
    let mut options = Options {
        // No fault is injected, since there are no commands. Setting this option avoids the
        // linearizability check that a run without faults performs after every response.
        faults: swarm.faults.map(|faults| FaultOptions {
            phase_duration: secs(1 << 20),
            targeted: TargetedFaults::default(),
            ..faults
        }),
        workload: swarm.workload.map(|workload| WorkloadOptions {
            clients: 64,
            keys: 5,
            value_bytes_max: 8,
            think_max: ms(10),
            timeout: secs(60),
            give_up_ppm: 0,
            read_ppm: 0,
            sessionless_ppm: 0,
            count_replicas_ppm: 0,
            store: None,
            ..workload
        }),
        ..playground
    };
    (options.limits.snapshot_log_entries, options.limits.log_keep_entries) = (100, 950);
    let scenario = scenario::Scenario { options, commands: Vec::new() };
    let mut sim = scenario.start();
    (0..steps).for_each(|_| assert!(sim.step(), "the run ended early"));
    format!("/#sandbox/v1.replay={scenario}.at={steps}-{:016x}", sim.trace_hash())
}

fn hundred_thousand_events_fit_into_64_mib(page: &Page) {
    page.open(&busy_link(LONG_STEPS));
    assert_eq!(page.browser.attribute("[data-events]", "data-events"), LONG_STEPS.to_string());
    let (wasm, heap) = memory_mib(&page.browser);
    assert!(wasm + heap <= MEMORY_MIB_MAX, "{wasm} MiB of wasm memory, {heap} MiB in the heap");
}

fn click_selects_one_of_many_messages(page: &Page) {
    let browser = &page.browser;
    page.open(&busy_link(BUSY_STEPS));
    // At the lowest speed, the message is still in place when the click arrives.
    browser.script(
        "const speed = document.querySelector('#speed'); speed.value = speed.min; \
         speed.dispatchEvent(new Event('input', { bubbles: true })); return ''",
    );
    page.activate("#play");
    browser.wait_for(".moving .batch polyline", TIMEOUT);
    let at = first_batch_message(browser);
    browser.press_at(at, "mouse");
    browser.wait_for(".message.selected", TIMEOUT);
    let selected = browser.point_of(".message.selected .hit-area", 0.5);
    assert!((selected.0 - at.0).hypot(selected.1 - at.1) < 16.0, "{selected:?} is not at {at:?}");
    assert_eq!(page.count(".moving"), 0, "selecting a message pauses the run");
}

fn paused_messages_have_tails_and_tooltips(page: &Page) {
    let browser = &page.browser;
    page.open(&busy_link(BUSY_STEPS));
    let all = "[...document.querySelectorAll('.batch')]";
    let tails = format!("{all}.map((it) => it.firstChild.getAttribute('d').split('M').length - 1)");
    let shapes = browser.numbers(&format!("{all}.map((it) => it.lastChild.points.length - 2)"));
    assert!(shapes.iter().sum::<f64>() > 100.0, "{shapes:?}");
    assert_eq!(browser.numbers(&tails), shapes);
    browser.press_at(first_batch_message(browser), "mouse");
    let tooltip = browser.attribute("#stage", "title");
    assert!(tooltip.contains(" to "), "{tooltip}");
    browser.wait_for(".message.selected", TIMEOUT);
    browser.keys("d");
    assert_eq!(page.count(".message.lost"), 1);
}

/// The viewport position of the first message in a `.batch`. With many messages in flight, the page
/// draws them as points of a few shared polylines.
fn first_batch_message(browser: &Browser) -> (f64, f64) {
    let at = browser.numbers(
        "((line) => { \
             const at = line.points[1].matrixTransform(line.getScreenCTM()); return [at.x, at.y]; \
         })(document.querySelector('.batch polyline'))",
    );
    (at[0], at[1])
}

fn budget(page: &Page) {
    let browser = &page.browser;
    browser.set_viewport((1280, 800));
    let mut rows = Vec::new();
    let starts = (0..ROUNDS).map(|_| {
        page.open("/");
        browser.number("performance.getEntriesByName('drawn')[0].startTime")
    });
    rows.push(Row::new("load: time to first render", "ms", Target::None, starts));
    rows.extend(measure_frames(page));
    rows.extend(measure_seeks(page));
    rows.push(measure_seed_search(page));

    let version = browser.devtools("Browser.getVersion", json!({}));
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!(
        "\n{}, {} processors, load {}; median of {ROUNDS} rounds (minimum to maximum)",
        version["product"].as_str().unwrap_or("an unknown browser"),
        available_parallelism().map_or(0, usize::from),
        load.split(' ').next().unwrap_or_default(),
    );
    rows.iter().for_each(Row::print);
}

/// Measures frame times for the busy cluster at its default speed.
fn measure_frames(page: &Page) -> Vec<Row> {
    let browser = &page.browser;
    page.open(&busy_link(BUSY_STEPS));
    browser.script(
        "const ask = requestAnimationFrame.bind(window), channel = new MessageChannel(); \
         window.spent = { script: [], frame: [], tick: [] }; \
         let began = 0; \
         channel.port1.onmessage = () => spent.frame.push(performance.now() - began); \
         window.requestAnimationFrame = (draw) => ask((tick) => { \
             began = performance.now(); \
             draw(tick); \
             spent.tick.push(tick); \
             spent.script.push(performance.now() - began); \
             channel.port2.postMessage(0); \
         }); \
         return ''",
    );
    page.activate("#play");
    let (mut script, mut frame, mut late) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        browser.script("for (const times of Object.values(spent)) times.length = 0; return ''");
        sleep(FRAME_SAMPLE_TIME);
        script.push(p95(browser.numbers("spent.script")));
        frame.push(p95(browser.numbers("spent.frame")));
        let ticks = browser.numbers("spent.tick");
        let steps: Vec<f64> = ticks.windows(2).map(|ticks| ticks[1] - ticks[0]).collect();
        let late_count = steps.iter().filter(|step| **step > 1_500.0 / 60.0).count();
        late.push(100.0 * late_count as f64 / steps.len() as f64);
    }
    page.activate("#play");
    vec![
        Row::new("frame: script, p95", "ms", Target::AtMost(4.0), script),
        Row::new("frame: script, style, layout and paint, p95", "ms", Target::AtMost(16.7), frame),
        Row::new("frames that miss 60 fps", "%", Target::AtMost(5.0), late),
    ]
}

/// Measures seeks to random steps of a long run of the busy cluster, and then its memory use.
fn measure_seeks(page: &Page) -> Vec<Row> {
    let browser = &page.browser;
    page.open(&busy_link(LONG_STEPS));
    let (mut script, mut frame) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let both = browser.script_async(&format!(
            "const done = arguments[0], script = [], frame = [], channel = new MessageChannel(); \
             const go = document.createElement('button'); \
             document.querySelector('main').appendChild(go).hidden = true; \
             let place = {round}, left = {SEEKS}; \
             const next = () => {{ \
                 if (left-- === 0) {{ \
                     go.remove(); done(JSON.stringify([script, frame])); return; \
                 }} \
                 place = place * 48271 % 2147483647; \
                 go.dataset.action = `go:${{place % {LONG_STEPS}}}`; \
                 const began = performance.now(); \
                 go.click(); \
                 const ours = performance.now() - began; \
                 script.push(ours); \
                 requestAnimationFrame(() => {{ \
                     const drawing = performance.now(); \
                     channel.port1.onmessage = () => {{ \
                         frame.push(ours + performance.now() - drawing); next(); \
                     }}; \
                     channel.port2.postMessage(0); \
                 }}); \
             }}; \
             next()"
        ));
        let both: [Vec<f64>; 2] = serde_json::from_str(&both).expect("two lists of numbers");
        let [script_times, all] = both;
        script.push(p95(script_times));
        frame.push(p95(all));
    }
    let (wasm, heap) = memory_mib(browser);
    vec![
        Row::new("seek in 100,000 events: script, p95", "ms", Target::AtMost(50.0), script),
        Row::new("seek: with style, layout and paint, p95", "ms", Target::AtMost(50.0), frame),
        Row::new("memory after seeks: wasm", "MiB", Target::AtMost(MEMORY_MIB_MAX), [wasm]),
        Row::new("memory after seeks: JavaScript and DOM", "MiB", Target::None, [heap]),
    ]
}

/// Measures the throughput of the seed search.
fn measure_seed_search(page: &Page) -> Row {
    let browser = &page.browser;
    page.open("/#sandbox/v1.seed=2.nodes=5");
    browser.wait_for("#play[data-playing=true]", TIMEOUT);
    page.activate("#play");
    browser.script("document.querySelector('#search-target').value = 'check-fails'; return ''");
    let rounds = (0..ROUNDS).map(|_| {
        page.activate("#search");
        sleep(SEARCH_SAMPLE_TIME);
        let status = browser.text("#search-status");
        page.activate("#search");
        let events = status.split(" seeds and ").nth(1).and_then(|rest| rest.split(' ').next());
        let events = events.map(|events| events.replace(',', "")).unwrap_or_default();
        events.parse::<f64>().unwrap_or_else(|_| panic!("no rate in: {status}"))
    });
    let rounds: Vec<f64> = rounds.collect();
    Row::new("seed search in one worker", "events/s", Target::AtLeast(300_000.0), rounds)
}

/// Returns the size of the wasm memory, which never shrinks, and the size of the JavaScript and DOM
/// heaps after a garbage collection, in MiB.
fn memory_mib(browser: &Browser) -> (f64, f64) {
    let wasm = browser.script_async(
        "const done = arguments[0]; \
         wasm_bindgen().then((wasm) => done(String(wasm.memory.buffer.byteLength)))",
    );
    browser.devtools("HeapProfiler.collectGarbage", json!({}));
    let heap = browser.devtools("Runtime.getHeapUsage", json!({}));
    let bytes = |name: &str| heap[name].as_f64().unwrap_or_else(|| panic!("no {name} in {heap}"));
    let wasm: f64 = wasm.parse().expect("a number");
    let mib = f64::from(1 << 20);
    (wasm / mib, (bytes("usedSize") + bytes("embedderHeapUsedSize")) / mib)
}

impl Browser {
    fn number(&self, expression: &str) -> f64 {
        self.script(&format!("return String({expression})")).parse().expect("a number")
    }

    fn numbers(&self, expression: &str) -> Vec<f64> {
        let list = self.script(&format!("return JSON.stringify({expression})"));
        serde_json::from_str(&list).unwrap_or_else(|_| panic!("{expression} returned {list}"))
    }
}

impl Row {
    fn new(
        label: &'static str,
        unit: &'static str,
        target: Target,
        rounds: impl IntoIterator<Item = f64>,
    ) -> Self {
        let mut rounds: Vec<f64> = rounds.into_iter().collect();
        rounds.sort_by(f64::total_cmp);
        Self { label, unit, target, rounds }
    }

    fn print(&self) {
        let Self { label, unit, target, rounds } = self;
        let digits = if rounds[0] < 1_000.0 { 1 } else { 0 };
        let median = rounds[rounds.len() / 2];
        let (target, verdict) = match target {
            Target::AtMost(max) => {
                (format!("<= {max}"), if median <= *max { "ok" } else { "over" })
            }
            Target::AtLeast(min) => {
                (format!(">= {min}"), if median >= *min { "ok" } else { "under" })
            }
            Target::None => ("-".to_owned(), "-"),
        };
        let range = match &**rounds {
            [min, .., max] => format!("({min:.digits$} to {max:.digits$})"),
            _ => String::new(),
        };
        println!("{label:<44} {target:>9} {median:>8.digits$} {unit:<8} {verdict:<5} {range}");
    }
}

fn p95(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() * 95 / 100).copied().expect("there is at least one sample")
}
