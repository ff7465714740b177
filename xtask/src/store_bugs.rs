//! `cargo xtask store-bugs`: checks that the simulator catches bugs that other stores have shipped,
//! and bugs that are planted in our own storage.

use crate::run::{self, Result, cargo, file_error};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask store-bugs [--seeds COUNT] [BUG]...

Applies the patches in tests/store-bugs to a copy of the source, builds the
simulator once, enables the bugs one at a time, and prints which check caught
each, and in which seed. Exits 1 if neither COUNT seeds (default: 2000) nor
`raft-sim --acts 4` catch a bug, or if a patch no longer applies. A BUG is the
name of a patch, such as S08; without one, all are tried.
";

const PATCHES: &str = "tests/store-bugs";

const UNUSED_IN_WORKSPACE: &str = "\
[workspace.lints.cargo]
unused_workspace_dependencies = \"allow\"
unused_workspace_package_fields = \"allow\"
";

/// File contents by their path from the repository root.
type Files = BTreeMap<PathBuf, Vec<u8>>;

pub(crate) fn run(arguments: &[&str]) -> Result {
    let (seeds, bugs) = match arguments {
        ["--seeds", count, bugs @ ..] if count.parse::<u64>().is_ok() => (*count, bugs),
        bugs => ("2000", bugs),
    };
    if !bugs.iter().all(|bug| Path::new(&format!("{PATCHES}/{bug}.patch")).exists()) {
        return Err(run::bad_arguments(arguments));
    }
    let mut patches = Files::new();
    read(Path::new(PATCHES), &mut patches)?;
    let simulator = build(&patches)?;
    let mut missed = Vec::new();
    for (path, patch) in &patches {
        let bug = path.file_stem().unwrap_or_default().to_string_lossy();
        if bug == "switch" || !(bugs.is_empty() || bugs.contains(&&*bug)) {
            continue;
        }
        println!("{bug}  {}", as_text(patch)?.lines().next().unwrap_or_default());
        let Some((seed, failure)) = first_failure(&simulator, &bug, 0, seeds)? else {
            if let Some(finding) = failing_acts(&simulator, &bug)? {
                println!("     caught by the search of acts: {finding}");
            } else {
                println!("     NOT CAUGHT in {seeds} seeds, nor by the search of acts");
                missed.push(bug);
            }
            continue;
        };
        if let Some((_, failure)) = first_failure(&simulator, "", seed, "1")? {
            return Err(format!("seed {seed} fails without a bug too; fix that first: {failure}"));
        }
        let check = failure.split_once(" is violated").map_or("a panic", |(check, _)| check);
        println!("     caught by {check} in seed {seed}");
    }
    if missed.is_empty() {
        return Ok(());
    }
    Err(format!("the simulator missed {}; extend its workload or checks", missed.join(", ")))
}

/// Builds the simulator from a patched copy of the source, and returns its path.
fn build(patches: &Files) -> Result<PathBuf> {
    let mut files = Files::new();
    for path in ["Cargo.toml", "check", "consensus", "core", "native/text", "sim"] {
        read(Path::new(path), &mut files)?;
    }
    for (path, patch) in patches {
        apply(as_text(patch)?, &mut files)
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let file = files.entry("Cargo.toml".into()).or_default();
    let manifest = as_text(file)?;
    let (_, rest) = manifest
        .split_once("\n[workspace.package]")
        .ok_or("[workspace.package] no longer follows the members in Cargo.toml")?;
    let manifest =
        format!("[workspace]\nresolver = \"3\"\nmembers = [\"sim\"]\n[workspace.package]{rest}");
    // The copy leaves out most users of the workspace's dependencies and fields.
    *file = manifest.replacen("[workspace.lints.cargo]\n", UNUSED_IN_WORKSPACE, 1).into_bytes();
    read(Path::new("Cargo.lock"), &mut files)?;
    let copy = run::target_dir()?.join("store-bugs");
    for (path, bytes) in &files {
        let path = copy.join(path);
        // Unchanged files keep their modification times, so that cargo does not rebuild them.
        if fs::read(&path).ok().as_ref() != Some(bytes) {
            fs::create_dir_all(path.parent().unwrap_or(&copy)).map_err(file_error(&path))?;
            fs::write(&path, bytes).map_err(file_error(&path))?;
        }
    }
    let build = ["build", "--release", "--quiet", "--bin", "raft-sim", "--target-dir", "target"];
    run::run(cargo(build).current_dir(&copy))?;
    Ok(copy.join("target/release/raft-sim"))
}

/// Adds a file, or all files below a directory.
fn read(path: &Path, files: &mut Files) -> Result {
    if path.is_dir() {
        for entry in fs::read_dir(path).map_err(file_error(path))? {
            read(&entry.map_err(file_error(path))?.path(), files)?;
        }
    } else {
        files.insert(path.to_owned(), fs::read(path).map_err(file_error(path))?);
    }
    Ok(())
}

fn as_text(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|error| format!("a patch or its source is not UTF-8: {error}"))
}

/// Applies a patch in the format that tests/store-bugs/switch.patch describes.
fn apply(patch: &str, files: &mut Files) -> Result {
    for hunk in patch.split("\n@@ ").skip(1) {
        let path = hunk.lines().next().unwrap_or_default();
        let side = |sign| {
            hunk.lines().filter_map(|line| line.strip_prefix(sign)).collect::<Vec<_>>().join("\n")
        };
        let (old, new) = (side('-'), side('+'));
        let file = files.entry(path.into()).or_default();
        let text = as_text(file)?;
        if text.matches(&old).count() != 1 {
            return Err(format!("`{old}` does not occur exactly once in {path}; update the patch"));
        }
        *file = text.replace(&old, &new).into_bytes();
    }
    Ok(())
}

/// Runs `count` seeds with `bug` enabled. Returns the first one that fails, and its failure.
fn first_failure(
    simulator: &Path,
    bug: &str,
    first: u64,
    count: &str,
) -> Result<Option<(u64, String)>> {
    let mut command = Command::new(simulator);
    command.args(["--brief", "--seed-from", &first.to_string(), "--seeds", count]);
    let line = run::command_line(&command);
    let output = command.env("STORE_BUG", bug).output();
    let output = output.map_err(|error| run::spawn_error(&line, &error))?;
    if output.status.success() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let failure = text.strip_prefix("seed ").and_then(|rest| rest.split_once(": "));
    let failure = failure.and_then(|(seed, rest)| Some((seed.parse().ok()?, rest.to_owned())));
    failure.map(Some).ok_or_else(|| format!("`{line}` failed ({}): {text}", output.status))
}

/// Plays every sequence of four acts of an operator with `bug` enabled, and returns one that fails.
/// Some bugs need a sequence that few seeds draw.
fn failing_acts(simulator: &Path, bug: &str) -> Result<Option<String>> {
    let mut command = Command::new(simulator);
    command.args(["--acts", "4"]);
    let line = run::command_line(&command);
    let output = command.env("STORE_BUG", bug).output();
    let output = output.map_err(|error| run::spawn_error(&line, &error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().filter(|_| !output.status.success()).map(str::to_owned))
}
