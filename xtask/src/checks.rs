//! The two test tiers: `cargo xtask test` for every change, `cargo xtask verify` for long checks.

use crate::run::{self, Result, cargo};
use crate::steps::{Stage, Step, has_step, run_stages, run_steps};
use crate::web::Profile;
use crate::{
    chaos, compat, deny, explore, host_tests, injected, mutants, one_crate, shared_build, soak,
    store_bugs, tools, web,
};
use std::path::Path;
use std::process::Command;

pub(crate) const TEST_HELP: &str = "\
usage: cargo xtask test [STEP | CRATE]...

Without arguments, it runs what CI runs. Some steps of a paragraph overlap, and
after a failure no later paragraph begins.

  format     rustfmt

  tools      installs what the later steps need
  linters    Ruff, mypy, gofmt, go vet, ESLint, tsc and ShellCheck, on all files
             but those in tests/lint-exceptions.txt
  lints      builds the workspace, with clippy as its compiler
  page       builds the page and its tests

  tests      unit tests, golden scripts, simulated seeds, real processes, and
             the recorded costs that are cheap to count

  recipes    the commands of docs/recipes.md, with nginx, Python and Node.js
  hunt       `raft-check hunt` on labs in Go
  wasm       the page's own tests, with wasm-pack in headless Chromium

  journeys   the main end-to-end journeys of the page in headless Chromium

A tool that is not on PATH is installed into target/tools, with micromamba, npm or
pip. As root on Debian it also installs Chromium, nginx, curl, strace and iproute2;
elsewhere it names what is missing. A test that needs privileges it does not have
prints SKIPPED, or fails if the variable CI is set.

Given the name or the directory of a crate, it runs clippy and that crate's tests.
For the core and the simulator, it adds the golden scripts and files, and 10 seeds.

  cargo xtask test
  cargo xtask test format lints
  cargo xtask test store
";

pub(crate) const VERIFY_HELP: &str = "\
usage: cargo xtask verify [--list | STEP...]

Runs the long checks and stops at the first step that fails. Run it after a
change to the core. The workflow Verify runs it every night, and for a release.
A check that needs privileges it does not have prints SKIPPED, or fails if the
variable CI is set. --list prints the names of the steps as a JSON array.

  dependencies    their licences and sources, and advisories if those are in reach
  docs            rustdoc without warnings
  packages        `cargo package` builds each crate from its own files
  wasm-lints      clippy for wasm
  macos-lints     clippy for macOS; nothing is linked or run
  fuzz-targets    the fuzz targets compile
  sweeps          in full, the seeds, states and disk faults that `test` samples
  seeds           2 minutes of simulated seeds
  acts            every sequence of four acts of an operator
  explore         1 minute of the large explorations
  injected-bugs   the simulator and the page catch every injected bug
  store-bugs      the simulator catches every bug in tests/store-bugs
  traces          the checker and the hunt find planted bugs, and blame no correct Raft
  costs           instructions, allocations and bytes per request are as recorded
  chaos           1 minute of real nodes under real faults
  network         2 minutes of loss, delay, little bandwidth and resets
  overload        1 minute of hostile clients against nodes with little memory
  full-store      a full store on nodes with 1 GiB: backup, resync, restart
  upgrade         rolling upgrades from release 0.5, and to a build with one more cluster version
  browser         the released page: at most 2.3 MB gzipped; all end-to-end tests
  site            the documentation site builds, and has no broken link
  tutorial        its commands, and its programs while leaders are killed
  workflows       actionlint accepts the workflows for GitHub
  mutants         mutation tests of the quorum arithmetic
  compat          etcd's clients, Kubernetes and Patroni on real nodes

`cargo xtask help` lists the commands that run one of these checks for longer.

  cargo xtask verify
  cargo xtask verify chaos browser
";

const TEST: &[Stage<'_>] = &[
    &[&[Step { name: "format", run: || run::run(&mut cargo(["fmt", "--all", "--check"])) }]],
    &[
        &[
            Step { name: "tools", run: install_tools },
            Step { name: "linters", run: crate::lints::run },
        ],
        // Each build keeps all cores busy, and the page needs the bundler from the first.
        &[Step { name: "lints", run: build_with_lints }, Step { name: "page", run: build_page }],
    ],
    &[&[Step { name: "tests", run: || tools::fault_injection().and_then(|()| host_tests::run()) }]],
    &[
        &[
            Step { name: "recipes", run: crate::recipes::run },
            Step { name: "hunt", run: crate::traces::hunt },
        ],
        &[Step { name: "wasm", run: web::test_in_browser }],
    ],
    // Some of them measure time, so they get the machine for themselves.
    &[&[Step { name: "journeys", run: || web::end_to_end(Profile::Quick, &[]) }]],
];

const VERIFY: &[Step] = &[
    Step { name: "dependencies", run: || deny::run(&[]) },
    Step { name: "docs", run: docs },
    Step { name: "packages", run: || crate::package::run(&[]) },
    Step { name: "wasm-lints", run: wasm_lints },
    Step { name: "macos-lints", run: macos_lints },
    Step { name: "fuzz-targets", run: check_fuzz_targets },
    Step { name: "sweeps", run: full_sweeps },
    Step { name: "seeds", run: || soak::run(&["--minutes", "2"]) },
    Step { name: "acts", run: all_acts },
    Step { name: "explore", run: || explore::run(&["--minutes", "1"]) },
    Step { name: "injected-bugs", run: || injected::run(&[]).and_then(|()| injected::in_page()) },
    Step { name: "store-bugs", run: || store_bugs::run(&[]) },
    Step { name: "traces", run: crate::traces::run },
    Step { name: "costs", run: || crate::costs::run(&[]) },
    Step { name: "chaos", run: || chaos::run(&["--minutes", "1", "--seed", "1"]) },
    Step { name: "network", run: || chaos::run(&["--network", "--minutes", "2", "--seed", "1"]) },
    Step { name: "overload", run: || chaos::run(&["--overload", "--minutes", "1", "--seed", "1"]) },
    Step { name: "full-store", run: full_store },
    Step { name: "upgrade", run: crate::upgrade::run },
    Step { name: "browser", run: released_page },
    Step { name: "site", run: || crate::site::run(&[]) },
    Step { name: "tutorial", run: crate::tutorial::run },
    Step { name: "workflows", run: crate::release::lint_workflows },
    Step { name: "mutants", run: || mutants::run(&["--slice"]) },
    Step { name: "compat", run: || compat::run(&[]) },
];

pub(crate) fn test(arguments: &[&str]) -> Result {
    if arguments.is_empty() {
        println!("On two cores, the first run takes about 30 minutes.");
        println!("`cargo xtask test CRATE` is for the time between two edits.");
        return run_stages(TEST, &[]);
    }
    let (steps, crates): (Vec<&str>, Vec<&str>) =
        arguments.iter().partition(|name| has_step(TEST, name));
    for name in crates {
        one_crate::check(name)?;
    }
    if steps.is_empty() { Ok(()) } else { run_stages(TEST, &steps) }
}

pub(crate) fn verify(arguments: &[&str]) -> Result {
    if arguments == ["--list"] {
        println!("{}", serde_json::Value::from_iter(VERIFY.iter().map(|step| step.name)));
        return Ok(());
    }
    run_steps(VERIFY, arguments)
}

fn install_tools() -> Result {
    tools::fault_injection()?;
    tools::browser()?;
    tools::axe()?;
    tools::wasm_pack()?;
    crate::recipes::install_tools().map(drop)
}

fn build_with_lints() -> Result {
    run::run(&mut shared_build::everything())?;
    run::run(&mut shared_build::with_clippy(cargo(["build", "--workspace", "--test=e2e"])))
}

/// Also embeds the page in the binaries, which must not change once the tests run them.
fn build_page() -> Result {
    web::compile(Profile::Quick)?;
    web::compile_tests()?;
    run::run(shared_build::everything().arg("--quiet"))?;
    web::bundle(Profile::Quick, Path::new(web::DIST))?;
    run::run(&mut shared_build::everything())
}

fn all_acts() -> Result {
    run::run(&mut cargo(["run", "--release", "--package=raft-kv-sim", "--", "--acts", "4"]))
}

fn clippy(selection: &[&str]) -> Command {
    let mut command = cargo(["clippy", "--all-targets"]);
    command.args(selection).args(["--", "-D", "warnings"]);
    command
}

/// Covers the browser tests and the injected bugs, which the host does not compile.
fn wasm_lints() -> Result {
    tools::check_rust_target(tools::WASM)?;
    run::run(&mut clippy(&["--package", "raft-kv-web", "--target", tools::WASM]))
}

/// Type-checking needs none of the dependencies' C code, so `true` stands in for its compiler. The
/// benchmark is left out, because it measures the nodes through interfaces that only Linux has.
fn macos_lints() -> Result {
    const MACOS: &str = "aarch64-apple-darwin";
    if tools::check_rust_target(MACOS).is_err() {
        run::run(Command::new("rustup").args(["target", "add", MACOS]))?;
    }
    let stand_ins = ["CC", "CXX", "AR"].map(|tool| (format!("{tool}_{MACOS}"), "true"));
    let selection = ["--workspace", "--exclude=raft-kv-bench", "--target", MACOS];
    run::run(clippy(&selection).envs(stand_ins))
}

fn released_page() -> Result {
    web::end_to_end(Profile::Dist, &[])?;
    web::end_to_end(Profile::Dist, &["--ignored", "full::"])
}

fn docs() -> Result {
    run::run(cargo(["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// The fuzz targets are a separate workspace. Type-checking them does not need libFuzzer, so its
/// C++ build is skipped.
fn check_fuzz_targets() -> Result {
    run::run(
        cargo(["check", "--quiet", "--locked", "--manifest-path", "fuzz/Cargo.toml"])
            .arg("--target-dir")
            .arg(run::target_dir()?)
            .env("CUSTOM_LIBFUZZER_PATH", "none/none"),
    )
}

fn full_sweeps() -> Result {
    run::run(&mut shared_build::binaries())?;
    for name in ["core", "images", "long", "web"] {
        run::run(shared_build::test(name).env("RAFT_FULL_SWEEPS", "1"))?;
    }
    run::run(shared_build::test("node").arg("properties::").env("RAFT_FULL_SWEEPS", "1"))
}

fn full_store() -> Result {
    run::run(&mut shared_build::binaries())?;
    run::run(shared_build::test("node").args(["--ignored", "full_store::"]))
}
