//! `cargo xtask mutants`: mutation testing of the core with cargo-mutants.

use crate::run::{self, Result, cargo, file_error};
use crate::tools;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask mutants [--again] [--sample N SEED] [--slice | PATH...]

Mutates consensus, and api, values, store, replica, client and wal in core. It runs
the golden scripts on each mutant. Survivors that tests/mutants.txt does not list
then face slower tests: unit tests, simulated seeds, and the tests of formats, crash
images and properties. Exits 1 if an unlisted mutant survives them all, or if less
than 85 % of all mutants are caught. Installs cargo-mutants into target/tools. The
logs are in target/mutants/mutants.out.

  cargo xtask mutants                   everything: many hours on two cores
  cargo xtask mutants core/log/src/wal  one module with its submodules, or one file
  cargo xtask mutants --sample 50 7     50 mutants, drawn at random with seed 7
  cargo xtask mutants --again           only earlier survivors and new mutants
  cargo xtask mutants --slice           the quorum arithmetic: two minutes
";

const CAUGHT_PERCENT_MIN: usize = 85;

/// The list of accepted survivors, with reasons.
const SURVIVORS: &str = "tests/mutants.txt";

/// The files that `--slice` mutates.
const SLICE: [&str; 1] = ["consensus/src/quorum.rs"];

/// A file in the output directory that accumulates, across `--again` runs, the mutants that do not
/// compile.
const UNVIABLE: &str = "unviable.txt";

/// The modules that are mutated by default, with their submodules.
const MODULES: [&str; 14] = [
    "core/protocol/src/api",
    "core/store/src/values",
    "core/store/src/store",
    "consensus/src",
    "core/replica/src/health",
    "core/replica/src/jobs",
    "core/replica/src/message",
    "core/replica/src/replica",
    "core/replica/src/requests",
    "core/replica/src/settings",
    "core/replica/src/state",
    "core/replica/src/storage",
    "core/protocol/src/client",
    "core/log/src/wal",
];

/// A set of tests to run against mutants.
struct Pass {
    profile: &'static str,
    packages: &'static [&'static str],
    targets: &'static [&'static str],
    /// Selects tests by their names, unless it is empty.
    filters: &'static [&'static str],
    features: &'static str,
    /// A run longer than this counts as a hang. It is many times the normal duration.
    timeout_s: u32,
}

/// Fastest first. The first pass runs on every mutant. Later passes take up to minutes per mutant,
/// so they run only on survivors that [`SURVIVORS`] does not list.
const PASSES: [Pass; 4] = [
    Pass {
        profile: "mutants",
        packages: &["raft-kv-core-tests"],
        targets: &["--tests"],
        filters: &["scripts::"],
        features: "",
        timeout_s: 60,
    },
    Pass {
        profile: "mutants",
        packages: &run::CORE_PACKAGES,
        targets: &["--lib"],
        filters: &[],
        features: "",
        timeout_s: 300,
    },
    Pass {
        profile: "dev",
        packages: &["raft-kv-core-tests"],
        targets: &["--tests"],
        filters: &["simulation::"],
        features: "raft-kv-core-tests/sim",
        timeout_s: 600,
    },
    Pass {
        profile: "dev",
        packages: &["raft-kv-core-tests", "raft-kv-image-tests"],
        targets: &["--tests"],
        filters: &[],
        features: "",
        timeout_s: 900,
    },
];

pub(crate) fn run(arguments: &[&str]) -> Result {
    let again = arguments.contains(&"--again");
    let rest = arguments.iter().filter(|word| **word != "--again");
    let rest: Vec<&str> = rest.map(|path| path.trim_end_matches('/')).collect();
    let (sample, rest) = match &rest[..] {
        ["--sample", count, seed, rest @ ..] => {
            let count = count.parse().ok().filter(|count: &usize| *count > 0);
            (Some((count.ok_or_else(|| run::bad_arguments(arguments))?, *seed)), rest)
        }
        rest => (None, rest),
    };
    let paths: &[&str] = match rest {
        [] => &MODULES,
        ["--slice"] => &SLICE,
        paths if paths.iter().all(|path| path.contains("/src") && Path::new(path).exists()) => {
            paths
        }
        _ => return Err(run::bad_arguments(arguments)),
    };
    tools::cargo_mutants()?;
    let mut viable = all(paths, &[])?;
    if viable.is_empty() {
        return Err(format!("nothing to mutate in {}; name another path", paths.join(", ")));
    }
    if let Some((count, seed)) = sample {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        viable.sort_by_cached_key(|mutant| hasher.hash_one((seed, mutant)));
        viable.truncate(count);
        // No name filters out the mutants that delete a field, so all of those are added.
        viable = all(paths, &viable)?;
    }
    let dir = run::target_dir()?.join("mutants");
    let (first, others) = PASSES.split_first().expect("PASSES is not empty");
    first.run_unmutated()?;
    first.run_on_mutants(&dir, again, paths, if sample.is_some() { &viable } else { &[] })?;
    note_unviable(&dir, again)?;
    let listed = listed()?;
    let mut survivors = missed(&dir)?;
    let was_tried =
        |line: &&String| sample.is_none() && paths.iter().any(|path| line.starts_with(path));
    for noticed in listed.difference(&survivors.values().cloned().collect()).filter(was_tried) {
        println!("caught, but still listed in {SURVIVORS}: {noticed}");
    }
    for tests in others {
        let unlisted = unlisted(&survivors, &listed);
        if unlisted.is_empty() {
            break;
        }
        tests.run_unmutated()?;
        tests.run_on_mutants(&dir, true, paths, &unlisted)?;
        let missed = missed(&dir)?;
        survivors.retain(|mutant, _| !unlisted.contains(mutant) || missed.contains_key(mutant));
    }
    let unviable: BTreeSet<String> = lines(&dir.join(UNVIABLE))?.into_iter().collect();
    viable.retain(|mutant| !unviable.contains(mutant));
    let percent = print_summary(paths, &viable, &survivors);
    let unlisted = unlisted(&survivors, &listed);
    for survivor in &unlisted {
        println!("survived: {}", survivors[survivor]);
    }
    match unlisted.len() {
        0 if percent >= CAUGHT_PERCENT_MIN || paths != MODULES => Ok(()),
        0 => Err(format!(
            "{percent} % of the mutants were caught; {CAUGHT_PERCENT_MIN} % are required"
        )),
        count => Err(format!(
            "{count} mutants survived that {SURVIVORS} does not list; add a test that catches \
             each, or list it there with the reason why no test can"
        )),
    }
}

impl Pass {
    /// Checks the baseline: a test that fails without mutation would appear to catch every mutant.
    fn run_unmutated(&self) -> Result {
        let mut command = cargo(["test", "--quiet", "--no-default-features", "--features"]);
        command.args([self.features, "--profile", self.profile]).args(self.targets);
        command.args(self.packages.iter().map(|package| format!("--package={package}")));
        run::run(command.arg("--").args(self.filters))
    }

    /// Runs the tests on all mutants or only on earlier survivors, restricted to `named` unless
    /// that is empty.
    fn run_on_mutants(
        &self,
        dir: &Path,
        survivors_only: bool,
        paths: &[&str],
        named: &[String],
    ) -> Result {
        let mut command = tools::tool("cargo", ["mutants", "--no-default-features", "--features"])?;
        command.env("RAFT_FULL_SWEEPS", "1");
        command.args([self.features, "--profile", self.profile, "--output"]).arg(dir);
        command.args(self.packages.iter().map(|package| format!("--test-package={package}")));
        command.args(self.targets.iter().map(|target| format!("--cargo-arg={target}")));
        command.arg(format!("--timeout={}", self.timeout_s));
        command.args(["--baseline=skip", "--colors=never", "--no-times"]);
        // A mutant may fail hundreds of tests, and printing their backtraces is slow.
        command.env("RUST_BACKTRACE", "0");
        // Incremental compilation cuts each of the many rebuilds from 8 s to 2.5 s.
        command.env("CARGO_INCREMENTAL", "1");
        // Jobs must not share a target directory, or one could run another's mutant.
        command.env_remove("CARGO_TARGET_DIR").env_remove("CARGO_BUILD_TARGET_DIR");
        if survivors_only {
            // Count timeouts as caught, so that `--iterate` skips them.
            let ended = lines(&list_path(dir, "timeout"))?.join("\n") + "\n";
            let path = list_path(dir, "caught");
            let mut caught =
                OpenOptions::new().append(true).open(&path).map_err(file_error(&path))?;
            caught.write_all(ended.as_bytes()).map_err(file_error(&path))?;
            command.arg("--iterate");
        }
        command.args(files(paths)).args(filters(named));
        // Each job starts with a full build, which does not pay off for a few mutants.
        if paths != SLICE {
            command.arg(format!("--jobs={}", jobs()));
        }
        // Cargo-mutants passes these to cargo, and cargo passes them to the test programs.
        run_cargo_mutants(command.args(["--", "--"]).args(self.filters))
    }
}

/// Lists the mutants in `paths` by their cargo-mutants names, restricted to `named` unless that is
/// empty.
fn all(paths: &[&str], named: &[String]) -> Result<Vec<String>> {
    let mut command = tools::tool("cargo", ["mutants", "--list", "--colors=never"])?;
    let listed = run::output(command.args(files(paths)).args(filters(named)));
    let listed = listed.ok_or("`cargo mutants --list` failed; run it to see why")?;
    Ok(listed.lines().map(str::to_owned).collect())
}

/// Turns paths into `--file` arguments. A module path covers the module's file and directory.
fn files(paths: &[&str]) -> Vec<String> {
    let patterns = paths.iter().flat_map(|path| {
        if path.ends_with(".rs") {
            vec![format!("--file={path}")]
        } else {
            vec![format!("--file={path}.rs"), format!("--file={path}/**")]
        }
    });
    patterns.collect()
}

/// Records the mutants that do not compile, which later passes no longer report.
fn note_unviable(dir: &Path, again: bool) -> Result {
    let path = dir.join(UNVIABLE);
    let mut unviable = lines(&list_path(dir, "unviable"))?;
    if again {
        unviable.extend(lines(&path)?);
    }
    fs::write(&path, unviable.join("\n") + "\n").map_err(file_error(&path))
}

fn jobs() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Runs cargo-mutants. Its exit codes 2 (survivors) and 3 (timeouts) are expected.
fn run_cargo_mutants(command: &mut Command) -> Result {
    let line = run::command_line(command);
    let status = command.status().map_err(|error| run::spawn_error(&line, &error))?;
    match status.code() {
        Some(0 | 2 | 3) => Ok(()),
        _ => Err(format!("`{line}` failed ({status}); see its output above")),
    }
}

/// Prints the counts per path and returns the overall percentage caught.
fn print_summary(paths: &[&str], viable: &[String], survivors: &BTreeMap<String, String>) -> usize {
    let line = |name: &str, dir: &str| {
        let is_present = |mutant: &&String| mutant.starts_with(dir);
        let all = viable.iter().filter(is_present).count();
        let missed = survivors.keys().filter(is_present).count();
        let permille = (all - missed) * 1000 / all.max(1);
        let percent = format!("{}.{} %", permille / 10, permille % 10);
        println!("{name}: {all} mutants, {} caught, {missed} survived: {percent}", all - missed);
        permille / 10
    };
    for path in paths {
        line(path, path);
    }
    line("total", "")
}

/// Maps each survivor of the last pass from its cargo-mutants name to its [`list_entry`].
fn missed(dir: &Path) -> Result<BTreeMap<String, String>> {
    let missed = lines(&list_path(dir, "missed"))?;
    missed.into_iter().map(|mutant| Ok((mutant.clone(), list_entry(&mutant)?))).collect()
}

fn unlisted(survivors: &BTreeMap<String, String>, listed: &BTreeSet<String>) -> Vec<String> {
    let unlisted = survivors.iter().filter(|(_, list_entry)| !listed.contains(*list_entry));
    unlisted.map(|(mutant, _)| mutant.clone()).collect()
}

fn filters(named: &[String]) -> impl Iterator<Item = String> {
    named.iter().map(|mutant| format!("--re=^{}$", escape_regex(mutant)))
}

fn escape_regex(text: &str) -> String {
    let is_special = |c: char| r"\.+*?()|[]{}^$".contains(c);
    text.chars().flat_map(|c| is_special(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Reads the entries of [`SURVIVORS`].
fn listed() -> Result<BTreeSet<String>> {
    let path = Path::new(SURVIVORS);
    let text = fs::read_to_string(path).map_err(file_error(path))?;
    let entries = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(entries.map(str::to_owned).collect())
}

/// Formats a mutant as [`SURVIVORS`] lists it. The entry quotes the line of code instead of its
/// number, so that edits elsewhere in the file do not invalidate it.
fn list_entry(mutant: &str) -> Result<String> {
    let mut parts = mutant.splitn(4, ':');
    let (Some(path), Some(number), Some(_column), Some(change)) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(format!("unexpected mutant name `{mutant}`"));
    };
    let number: usize = number.parse().map_err(|_| format!("no line number in `{mutant}`"))?;
    let text = fs::read_to_string(path).map_err(file_error(Path::new(path)))?;
    let code = text.lines().nth(number - 1).unwrap_or_default().trim();
    Ok(format!("{path} | {code} | {}", change.trim()))
}

fn lines(path: &Path) -> Result<Vec<String>> {
    let text = fs::read_to_string(path).map_err(file_error(path))?;
    Ok(text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

fn list_path(dir: &Path, list: &str) -> std::path::PathBuf {
    dir.join("mutants.out").join(list).with_extension("txt")
}
