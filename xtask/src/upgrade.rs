//! `cargo xtask verify upgrade`: rolling upgrades between real builds. One leads from release 0.5
//! to this build, and one from this build to one that has one more cluster version, as the next
//! release that adds a command will.

use crate::run::{self, Result, cargo};
use crate::{dist, shared_build};
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

/// The file that defines the highest cluster version, and the start of that definition.
const VERSION_FILE: &str = "core/protocol/src/api/command.rs";
const DEFINITION: &str = "pub const CLUSTER_VERSION_MAX: u32 = ";

/// The commit of release 0.5.
const RELEASE_COMMIT: &str = "a8a0add4";

pub(crate) fn run() -> Result {
    let (released, next) = (build_release()?, build_next()?);
    run::run(&mut shared_build::binaries())?;
    let mut test = shared_build::test("node");
    test.env("RAFT_RELEASED_BUILD", released).env("RAFT_NEXT_BUILD", next);
    run::run(test.args(["--ignored", "versions::"]))
}

/// The absolute path of a directory for a copy of the source.
fn copy_dir(name: &str) -> Result<PathBuf> {
    path::absolute(run::target_dir()?.join(name)).map_err(|error| error.to_string())
}

/// Builds the node in a `copy` of the source, and returns its path.
fn build(copy: &Path) -> Result<PathBuf> {
    let mut build = cargo(["build", "--package=raft-kv", "--bin=raft-kv", "--target-dir=target"]);
    run::run(build.current_dir(copy))?;
    Ok(copy.join("target/debug/raft-kv"))
}

/// Builds the node of release 0.5. The files get the time of its commit, so cargo builds them once.
fn build_release() -> Result<PathBuf> {
    let copy = copy_dir("release-0.5")?;
    let archive = copy.join("source.tar");
    dist::create_parent(&archive)?;
    run::run(Command::new("git").args(["archive", RELEASE_COMMIT, "--output"]).arg(&archive))
        .map_err(|error| format!("{error}; in a shallow clone, run `git fetch --unshallow`"))?;
    run::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&copy))?;
    build(&copy)
}

/// Builds the node from a copy of the source with a higher version.
fn build_next() -> Result<PathBuf> {
    let copy = copy_dir("next-version")?;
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
    build(&copy)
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
