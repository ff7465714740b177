//! The two test tiers: `cargo xtask test` for every change, `cargo xtask verify` for long checks.

use crate::run::{self, Result, cargo};
use crate::steps::{Step, run_steps};
use crate::web::Profile;
use crate::{
    chaos, compat, deny, explore, host_tests, injected, mutants, soak, store_bugs, tools, web,
};
use std::process::Command;

pub(crate) const QUICK_HELP: &str = "\
usage: cargo xtask quick [STEP]...

Runs the checks that find most mistakes soonest. They build only consensus, the
core and the simulator, in the same way as `cargo xtask test` does.

  unit       the unit tests of consensus and the core
  scripts    the golden scripts, and the golden files of the formats
  seeds      20 simulated seeds
";

pub(crate) const TEST_HELP: &str = "\
usage: cargo xtask test [STEP]...

Runs what CI runs and stops at the first step that fails.

  format     rustfmt
  linters    Ruff, mypy, gofmt, go vet, ESLint, tsc and ShellCheck, on all files
             but those in tests/lint-exceptions.txt
  tests      unit tests, golden scripts, simulated seeds, real processes, and
             the recorded costs that are cheap to count
  recipes    the commands of docs/recipes.md, with nginx, Python and Node.js
  hunt       `raft-check hunt` on labs in Go
  lints      clippy
  journeys   the main end-to-end journeys of the page in headless Chromium
  wasm       the page's own tests, with wasm-pack in headless Chromium

Each step installs what it needs; only the last two need wasm or a browser. The
wasm target comes from rustup. The linters, wasm-bindgen, wasm-pack and axe-core
go into target/tools. As root on Debian it also installs Chromium, nginx, npm,
curl, strace and iproute2; elsewhere it names what is missing. A test that needs
privileges it does not have prints SKIPPED, or fails if the variable CI is set.

  cargo xtask test
  cargo xtask test format lints
";

pub(crate) const VERIFY_HELP: &str = "\
usage: cargo xtask verify [--list | STEP...]

Runs the long checks and stops at the first step that fails. Run it after a
change to the core. The workflow Verify runs it every night, and for a release.
A check that needs privileges it does not have prints SKIPPED, or fails if the
variable CI is set. --list prints the names of the steps as a JSON array.

  licences        licences, duplicates and sources of the dependencies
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
  upgrade         rolling upgrades from release 0.4, and to a build with one more cluster version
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

const QUICK: &[Step] = &[
    Step { name: "unit", run: unit_tests },
    Step { name: "scripts", run: golden_tests },
    Step { name: "seeds", run: few_seeds },
];

const TEST: &[Step] = &[
    Step { name: "format", run: || run::run(&mut cargo(["fmt", "--all", "--check"])) },
    Step { name: "linters", run: crate::lints::run },
    Step { name: "tests", run: host_tests },
    Step { name: "recipes", run: crate::recipes::run },
    Step { name: "hunt", run: crate::traces::hunt },
    Step { name: "lints", run: lints },
    Step { name: "journeys", run: || web::end_to_end(Profile::Quick, &[]) },
    Step { name: "wasm", run: wasm_pack_test },
];

const VERIFY: &[Step] = &[
    Step { name: "licences", run: deny::without_advisories },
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

pub(crate) fn quick(arguments: &[&str]) -> Result {
    run_steps(QUICK, arguments)
}

pub(crate) fn test(arguments: &[&str]) -> Result {
    if arguments.is_empty() {
        println!("On two cores, the first run takes about 15 minutes after the demo.");
        println!("`cargo xtask quick` is for the time between two edits.");
    }
    run_steps(TEST, arguments)
}

pub(crate) fn verify(arguments: &[&str]) -> Result {
    if arguments == ["--list"] {
        println!("{}", serde_json::Value::from_iter(VERIFY.iter().map(|step| step.name)));
        return Ok(());
    }
    run_steps(VERIFY, arguments)
}

fn unit_tests() -> Result {
    let packages = run::CORE_PACKAGES.map(|name| format!("--package={name}"));
    run::run(cargo(["test", "--lib"]).args(packages).args(["--", "--quiet"]))
}

fn golden_tests() -> Result {
    // The default features would build the node.
    let mut command = cargo(["test", "--package=raft-kv-tests", "--no-default-features"]);
    run::run(command.args(["--test=scripts", "--test=formats", "--", "--quiet"]))
}

fn all_acts() -> Result {
    run::run(&mut cargo(["run", "--release", "--package=raft-kv-sim", "--", "--acts", "4"]))
}

fn few_seeds() -> Result {
    run::run(&mut cargo(["run", "--package=raft-kv-sim", "--", "--seeds", "20"]))
}

fn host_tests() -> Result {
    run::both(tools::fault_injection, || run::run(cargo_test().arg("--no-run")))?;
    host_tests::run()
}

fn lints() -> Result {
    run::run(&mut clippy(&["--workspace"]))
}

fn clippy(selection: &[&str]) -> Command {
    let mut command = cargo(["clippy", "--all-targets"]);
    command.args(selection).args(["--", "-D", "warnings"]);
    command
}

/// Covers the browser tests and the injected bugs, which the host does not compile.
fn wasm_lints() -> Result {
    tools::rust_target(tools::WASM)?;
    run::run(&mut clippy(&["--package", "raft-kv-web", "--target", tools::WASM]))
}

/// Type-checking needs none of the dependencies' C code, so `true` stands in for its compiler. The
/// benchmark is left out, because it measures the nodes through interfaces that only Linux has.
fn macos_lints() -> Result {
    const MACOS: &str = "aarch64-apple-darwin";
    tools::rust_target(MACOS)?;
    let stand_ins = ["CC", "CXX", "AR"].map(|tool| (format!("{tool}_{MACOS}"), "true"));
    let selection = ["--workspace", "--exclude=raft-kv-bench", "--target", MACOS];
    run::run(clippy(&selection).envs(stand_ins))
}

/// Always selects the whole workspace, so that features unify the same way and nothing is rebuilt.
fn cargo_test() -> Command {
    cargo(["test", "--workspace"])
}

fn released_page() -> Result {
    web::end_to_end(Profile::Dist, &[])?;
    web::end_to_end(Profile::Dist, &["--ignored", "full::"])
}

fn wasm_pack_test() -> Result {
    tools::rust_target(tools::WASM)?;
    tools::browser()?;
    tools::wasm_bindgen()?;
    // `no-install` keeps wasm-pack from downloading other versions of the tools we installed.
    let arguments = ["test", "--mode", "no-install", "--headless", "--chrome", "web"];
    run::run(tools::wasm_pack()?.args(arguments).args(["--profile", Profile::Quick.name()]))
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
    let tests = ["explore", "formats", "images", "properties", "simulation", "view"];
    let tests = tests.map(|name| format!("--test={name}"));
    run::run(cargo_test().args(tests).env("RAFT_FULL_SWEEPS", "1"))
}

fn full_store() -> Result {
    run::run(&mut run::build_binaries())?;
    run::run(cargo_test().args(["--test", "processes", "--", "--ignored", "full_store::"]))
}
