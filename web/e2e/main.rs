//! End-to-end tests of the built page, served over HTTP and driven in a real browser.
//!
//! The tests come in two tiers:
//!
//! - `cargo test --workspace --test e2e` runs the main user journeys, in about a minute.
//! - Adding `-- --ignored full::` runs all other scenarios: accessibility, keyboard use, small
//!   screens, every lesson, and so on.
//!
//! Both need `web/dist` (`cargo xtask web`), node binaries that embed that page
//! (`cargo build -p raft-kv`), Chromium, `chromedriver` and axe-core.
//!
//! Browsers are reused, because starting one takes longer than most scenarios. Each scenario gets a
//! fresh page, and fails if it leaves any message on the browser's console. A failed scenario saves
//! a screenshot in `target/e2e`.

mod accessibility;
mod axe;
mod browser;
mod budget;
mod challenges;
mod cluster;
mod embedding;
mod exports;
mod imports;
mod keyboard;
mod keys;
mod learn;
mod page;
mod parity;
mod sandbox;
mod screenshots;
mod seed_search;
mod single_file;
mod states;
mod traces;

use libtest_mimic::{Arguments, Trial};
use page::Page;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError, RwLock};

/// A test function and its name.
type Scenario = (&'static str, fn(&Page));

/// Builds a list of scenarios, each named after its function.
macro_rules! scenarios {
    ($($function:ident),* $(,)?) => { &[$((stringify!($function), $function)),*] };
}
use scenarios;

/// Decides when a scenario runs.
#[derive(Clone, Copy, PartialEq)]
enum Tier {
    /// Runs by default.
    Main,
    /// Runs with `--ignored full::`.
    Full,
    /// A tool rather than a test, which `cargo xtask web` runs by name.
    Tool,
}

/// Decides whether other scenarios may run at the same time.
#[derive(Clone, Copy)]
enum Scheduling {
    Parallel,
    /// For scenarios that assert on elapsed time.
    Exclusive,
}

/// Parallel scenarios hold this lock for reading, and exclusive ones for writing.
static MACHINE: RwLock<()> = RwLock::new(());

/// The browsers that no scenario is using. There is at most one for each test thread.
static IDLE_PAGES: Mutex<Vec<Page>> = Mutex::new(Vec::new());

fn main() -> ExitCode {
    use Scheduling::{Exclusive, Parallel};
    // Within a tier, long scenarios come first, so that both threads finish at about the same time.
    let groups = [
        (Tier::Main, Parallel, learn::MAIN),
        (Tier::Main, Parallel, parity::MAIN),
        (Tier::Main, Parallel, sandbox::MAIN),
        (Tier::Main, Parallel, challenges::MAIN),
        (Tier::Main, Parallel, single_file::MAIN),
        (Tier::Main, Parallel, traces::MAIN),
        (Tier::Main, Parallel, accessibility::MAIN),
        (Tier::Main, Exclusive, cluster::MAIN),
        (Tier::Full, Parallel, imports::FULL),
        (Tier::Main, Parallel, keys::MAIN),
        (Tier::Full, Parallel, accessibility::FULL),
        (Tier::Full, Parallel, learn::FULL),
        (Tier::Full, Parallel, parity::FULL),
        (Tier::Full, Parallel, sandbox::FULL),
        (Tier::Full, Parallel, keyboard::FULL),
        (Tier::Full, Parallel, embedding::FULL),
        (Tier::Full, Parallel, exports::FULL),
        (Tier::Full, Parallel, budget::FULL),
        (Tier::Full, Exclusive, seed_search::FULL),
        (Tier::Tool, Exclusive, screenshots::TOOLS),
        (Tier::Tool, Exclusive, budget::TOOLS),
        (Tier::Tool, Exclusive, traces::TOOLS),
    ];
    let trials = groups.into_iter().flat_map(|(tier, scheduling, scenarios)| {
        scenarios.iter().map(move |scenario| trial(tier, scheduling, *scenario))
    });
    let arguments = Arguments::from_args();
    let test_threads = arguments.test_threads.or(Some(2));
    let conclusion = libtest_mimic::run(&Arguments { test_threads, ..arguments }, trials.collect());
    // Statics are never dropped, so the browsers must be closed explicitly.
    IDLE_PAGES.lock().unwrap_or_else(PoisonError::into_inner).clear();
    conclusion.exit_code()
}

fn trial(tier: Tier, scheduling: Scheduling, scenario: Scenario) -> Trial {
    let prefix = if tier == Tier::Full { "full::" } else { "" };
    let trial = Trial::test(format!("{prefix}{}", scenario.0), move || {
        match scheduling {
            Scheduling::Parallel => {
                let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
                run(scenario);
            }
            Scheduling::Exclusive => {
                let _exclusive = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
                run(scenario);
            }
        }
        Ok(())
    });
    trial.with_ignored_flag(tier != Tier::Main)
}

/// Runs a scenario in an idle browser, and starts a browser if none is idle.
fn run((name, function): Scenario) {
    let idle_pages = || IDLE_PAGES.lock().unwrap_or_else(PoisonError::into_inner);
    let idle = idle_pages().pop();
    let page = idle.unwrap_or_else(Page::start);
    page.reset();
    let result = catch_unwind(AssertUnwindSafe(|| {
        function(&page);
        let console = page.browser.console();
        assert!(console.is_empty(), "the browser's console is not empty: {console:#?}");
    }));
    if result.is_err() {
        page.browser.screenshot(&page::target_dir().join(format!("e2e/{name}.png")));
    }
    idle_pages().push(page);
    if let Err(panic) = result {
        resume_unwind(panic);
    }
}
