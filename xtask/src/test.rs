//! `cargo xtask test`: everything CI runs.

use crate::run::{self, Result, cargo};
use crate::{chaos, deny, injected, instructions, mutants, tools, web};
use std::time::{Duration, Instant};

pub(crate) const HELP: &str = "\
usage: cargo xtask test

Runs everything CI runs, in order, and stops at the first step that fails:
formatting, the dependencies' licences, the page, lints, documentation, the
tests of every crate (simulated seeds, real processes and the page included),
real faults, seeded bugs and mutants (a slice of each), what a request costs the
core, and the page's own tests in a browser.
Fetches what it needs: the wasm target and the standard library's source through
rustup; wasm-bindgen, wasm-pack, cargo-deny and cargo-mutants into target/tools,
and axe-core through npm; Chromium, strace, iproute2 and valgrind (and npm, if there is
none) through apt-get where that may be used. What it cannot fetch it names. A test that
the machine does not allow says SKIPPED. At the end it says how long each step took.

  cargo xtask test
";

/// A part of the whole, with a heading and a duration of its own.
struct Step {
    name: &'static str,
    run: fn() -> Result,
}

/// What is done, in order: the quick answers first, the page before the binaries that carry it.
const STEPS: &[Step] = &[
    Step { name: "tools", run: tools },
    Step { name: "format", run: format },
    Step { name: "dependencies", run: deny::without_advisories },
    Step { name: "page", run: web::build },
    Step { name: "page size", run: web::size },
    Step { name: "lints", run: lints },
    Step { name: "documentation", run: documentation },
    Step { name: "binaries", run: binaries },
    Step { name: "tests", run: tests },
    Step { name: "real faults", run: chaos::slice },
    Step { name: "seeded bugs", run: || injected::run(&["--slice"]) },
    Step { name: "mutants", run: || mutants::run(&["--slice"]) },
    Step { name: "instructions", run: || instructions::run(&[]) },
    Step { name: "page in a browser", run: browser },
];

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.is_empty() {
        return Err(run::senseless(arguments));
    }
    let mut times = Vec::new();
    for (number, Step { name, run }) in (1..).zip(STEPS) {
        println!("\n=== {number}/{} {name}", STEPS.len());
        let start = Instant::now();
        let done = run();
        times.push((*name, start.elapsed()));
        if let Err(error) = done {
            summary(&times);
            return Err(format!("step {number} of {}, {name}: {error}", STEPS.len()));
        }
    }
    summary(&times);
    println!("All {} steps passed.", STEPS.len());
    Ok(())
}

fn summary(times: &[(&str, Duration)]) {
    println!("\n=== summary");
    for (name, time) in times {
        println!("{:>7.1} s  {name}", time.as_secs_f64());
    }
    let total: Duration = times.iter().map(|(_, time)| time).sum();
    println!("{:>7.1} s  in all", total.as_secs_f64());
}

fn tools() -> Result {
    tools::wasm_target()?;
    tools::wasm_bindgen()?;
    tools::wasm_pack()?;
    tools::cargo_deny()?;
    tools::cargo_mutants()?;
    tools::axe()?;
    tools::faults()?;
    tools::browser()?;
    if instructions::IS_KNOWN_HERE { tools::valgrind() } else { Ok(()) }
}

fn format() -> Result {
    run::run(&mut cargo(["fmt", "--all", "--check"]))
}

fn lints() -> Result {
    run::run(cargo(["clippy", "--workspace", "--all-targets"]).args(["--", "-D", "warnings"]))?;
    // The page again, as it is really built.
    run::run(
        cargo(["clippy", "--package", "raft-web", "--all-targets", "--target", tools::WASM])
            .args(["--", "-D", "warnings"]),
    )?;
    // The fuzz targets are a workspace of their own. To be looked at they need no fuzzer, which is C++.
    let fuzz = ["check", "--quiet", "--locked", "--manifest-path", "fuzz/Cargo.toml"];
    run::run(
        cargo(fuzz)
            .arg("--target-dir")
            .arg(run::target_dir()?)
            .env("CUSTOM_LIBFUZZER_PATH", "none/none"),
    )
}

fn documentation() -> Result {
    run::run(cargo(["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// The tests that start real processes find them in the target directory.
fn binaries() -> Result {
    run::run(&mut cargo(["build", "--workspace", "--bins"]))
}

fn tests() -> Result {
    run::run(&mut cargo(["test", "--workspace", "--no-fail-fast"]))
}

fn browser() -> Result {
    run::run(&mut tools::tool(
        "wasm-pack",
        // Nothing may be downloaded here: the tools are of the versions that step 1 chose.
        ["test", "--mode", "no-install", "--headless", "--chrome", "web"],
    )?)
}
