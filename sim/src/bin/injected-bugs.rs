//! Injects the bugs of `raft_kv_consensus::internal::injected` one at a time and reports how many
//! seeds the simulator needs to catch each. This measures how much confidence a passing batch
//! deserves.

#![cfg_attr(
    injected_bugs,
    expect(clippy::disallowed_types, reason = "measures wall-clock time and uses all cores")
)]

use std::process::ExitCode;

const HELP: &str = "\
Injects bugs known from other Raft implementations, one at a time, and runs seeds until the
simulator catches each.

  --seeds COUNT   try at most this many seeds per bug (default: 100000)
  --only NUMBER   inject only this bug, such as B01; may be repeated
  --at-least N    succeed if at least N bugs are caught (default: all of them)
  --help          print this help

Exit code: 0 if enough bugs were caught, 1 if not, 2 for a usage error.
";

#[cfg(not(injected_bugs))]
fn main() -> ExitCode {
    print!("{HELP}");
    eprintln!("error: this build has no injected bugs; run `cargo xtask injected-bugs`");
    ExitCode::from(2)
}

#[cfg(injected_bugs)]
fn main() -> ExitCode {
    match table::parse(std::env::args().skip(1)) {
        Ok(None) => {
            print!("{HELP}");
            ExitCode::SUCCESS
        }
        Ok(Some(args)) => table::print(&args),
        Err(message) => {
            eprintln!("error: {message}; see --help");
            ExitCode::from(2)
        }
    }
}

#[cfg(injected_bugs)]
mod table {
    use raft_kv_consensus::internal::injected::{self, Bug, CATALOG, Injection};
    use raft_kv_sim::{Options, Sim};
    use std::cell::RefCell;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::process::ExitCode;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Instant;

    pub(crate) struct Args {
        seeds: u64,
        only: Vec<String>,
        at_least: Option<usize>,
    }

    pub(crate) fn parse(
        mut arguments: impl Iterator<Item = String>,
    ) -> Result<Option<Args>, String> {
        let mut args = Args { seeds: 100_000, only: Vec::new(), at_least: None };
        while let Some(argument) = arguments.next() {
            let mut next =
                || arguments.next().ok_or_else(|| format!("{argument} requires a value"));
            let number =
                |text: String| text.parse().map_err(|_| format!("'{text}' is not a number"));
            match argument.as_str() {
                "--seeds" => args.seeds = number(next()?)?,
                "--at-least" => args.at_least = Some(number(next()?)? as usize),
                "--only" => args.only.push(next()?),
                "--help" | "-h" => return Ok(None),
                unknown => return Err(format!("unknown argument '{unknown}'")),
            }
        }
        let is_known = |number: &String| CATALOG.iter().any(|origin| origin.number == number);
        match args.only.iter().find(|number| !is_known(number)) {
            Some(number) => Err(format!("unknown bug {number}")),
            None => Ok(Some(args)),
        }
    }

    thread_local! {
        /// The message of this thread's last panic.
        static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    }

    /// Prints a Markdown table with one row per bug, as results come in, and then a summary.
    pub(crate) fn print(args: &Args) -> ExitCode {
        // A failed assertion in a node counts as catching the bug, so record it without printing.
        std::panic::set_hook(Box::new(|info| {
            let message = info.payload_as_str().unwrap_or("panic without a message");
            LAST_PANIC.with_borrow_mut(|last_panic| message.clone_into(last_panic));
        }));
        println!(
            "| bug | origin | name | caught by | seeds | seconds |\n|---|---|---|---|---|---|"
        );
        let (mut needed, mut missed) = (Vec::new(), 0);
        for row in CATALOG {
            if !args.only.is_empty() && !args.only.iter().any(|number| number == row.number) {
                continue;
            }
            let (number, origin) = (row.number, row.origin);
            match row.injection {
                Injection::NotInjected { bug, reason } => {
                    println!("| {number} | {origin} | {bug}; not injected: {reason} | | | |");
                }
                Injection::Injected(bug) => {
                    let started = Instant::now();
                    let caught = seeds_until_caught(bug, args.seeds);
                    let elapsed = started.elapsed().as_secs_f64();
                    let (check, seeds) = match &caught {
                        Some((seed, check)) => (check.as_str(), (seed + 1).to_string()),
                        None => ("**nothing**", format!("over {}", args.seeds)),
                    };
                    println!(
                        "| {number} | {origin} | {bug:?} | {check} | {seeds} | {elapsed:.1} |"
                    );
                    match caught {
                        Some((seed, _)) => needed.push(seed + 1),
                        None => missed += 1,
                    }
                }
            }
        }
        needed.sort_unstable();
        let median = needed.get(needed.len() / 2).copied().unwrap_or_default();
        let caught = needed.len();
        println!("\n{caught} caught, {missed} missed; median {median} seeds");
        let enough = args.at_least.map_or(missed == 0, |least| caught >= least);
        ExitCode::from(u8::from(!enough))
    }

    /// The lowest seed that exposes `bug`, and the check that catches it.
    fn seeds_until_caught(bug: Bug, seeds: u64) -> Option<(u64, String)> {
        injected::inject(Some(bug));
        let next = AtomicU64::new(0);
        let first: Mutex<Option<(u64, String)>> = Mutex::new(None);
        let workers = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| {
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        let mut known = first.lock().expect("the lock is not poisoned");
                        if seed >= seeds || known.as_ref().is_some_and(|(least, _)| seed > *least) {
                            return;
                        }
                        drop(known);
                        if let Some(check) = failed_check(seed) {
                            known = first.lock().expect("the lock is not poisoned");
                            if known.as_ref().is_none_or(|(least, _)| seed < *least) {
                                *known = Some((seed, check));
                            }
                        }
                    }
                });
            }
        });
        first.into_inner().expect("the lock is not poisoned")
    }

    fn failed_check(seed: u64) -> Option<String> {
        let run = || {
            let mut sim = Sim::new(Options::swarm(seed));
            while sim.step() {}
            sim.violation().map(|violation| violation.property.to_string())
        };
        catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| {
            let last_panic = LAST_PANIC.take();
            let invariant = last_panic.split(['\n', ':']).next().unwrap_or_default();
            Some(format!("node assertion: {invariant}"))
        })
    }
}
