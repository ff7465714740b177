//! `cargo xtask verify upgrade`: a rolling upgrade from this build to one that has one more cluster
//! version, as the next release that adds a command will.

use crate::dist;
use crate::run::{self, Result, cargo};
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

/// The file that defines the highest cluster version, and the start of that definition.
const VERSION_FILE: &str = "core/protocol/src/api/command.rs";
const DEFINITION: &str = "pub const CLUSTER_VERSION_MAX: u32 = ";

pub(crate) fn run() -> Result {
    let next_build = build()?;
    run::run(&mut run::build_binaries())?;
    let mut test = cargo(["test", "--workspace", "--test=processes", "--", "--ignored"]);
    run::run(test.arg("versions::").env("RAFT_NEXT_BUILD", next_build))
}

/// Builds the node from a copy of the source with a higher version, and returns its absolute path.
fn build() -> Result<PathBuf> {
    let copy = run::target_dir()?.join("next-version");
    let copy = path::absolute(copy).map_err(|error| error.to_string())?;
    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    for file in dist::stdout(&mut list)?.lines() {
        // Git still lists a file whose deletion is not staged.
        let Ok(mut bytes) = fs::read(file) else { continue };
        if file == VERSION_FILE {
            bytes = raise_version(&String::from_utf8_lossy(&bytes))?.into_bytes();
        }
        write_if_changed(&copy.join(file), &bytes)?;
    }
    let mut build = cargo(["build", "--package=raft-kv", "--bin=raft-kv", "--target-dir=target"]);
    run::run(build.current_dir(&copy))?;
    Ok(copy.join("target/debug/raft-kv"))
}

fn raise_version(source: &str) -> Result<String> {
    let (before, after) = source
        .split_once(DEFINITION)
        .ok_or_else(|| format!("{VERSION_FILE} no longer defines CLUSTER_VERSION_MAX"))?;
    Ok(format!("{before}{DEFINITION}1 + {after}"))
}

/// An unchanged file keeps its modification time, so that cargo does not rebuild it.
fn write_if_changed(path: &Path, bytes: &[u8]) -> Result {
    if fs::read(path).is_ok_and(|present| present == bytes) {
        return Ok(());
    }
    dist::create_parent(path)?;
    fs::write(path, bytes).map_err(run::file_error(path))
}
