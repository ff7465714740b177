//! `cargo xtask costs`: checks the counted costs against their record. The program itself is in
//! bench/costs.

use crate::run::{self, Result, cargo};
use crate::{dist, shared_build, tools};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask costs [--record] [--node FILE] [GROUP]...

Counts what requests cost, and compares the counts with
bench/costs/recorded.txt. Fails if one has risen by its margin, and also if one
has fallen that much, because the old record would hide a later rise. The machine
need not be idle.

  storage        allocations, and bytes written, read, compressed and
                 decompressed, for updates of pods and of random values, a
                 compaction and cold gets; `cargo xtask test` checks these too
  full-storage   the same on a node 16 times as large, with 200,000 idle keys
  core           the core's instructions for a put, a get and those updates
  node           a real node's instructions for a put and a get over gRPC
  load           the driver's share of a busy leader's CPU, the flushes for
                 renewals and the thread switches for watches, against ceilings

Without a group, it measures all. The last three need a release build and Linux.
`core` and `node` also need x86-64, and valgrind, which it installs if it runs as
root on Debian. They leave profiles for callgrind_annotate in target/costs.

  --record       writes the new counts to the file instead of failing
  --node FILE    measures this release build of raft-kv instead of building one

  cargo xtask costs
  cargo xtask costs --record storage
";

const GROUPS: [&str; 5] = ["storage", "full-storage", "core", "node", "load"];

pub(crate) fn run(arguments: &[&str]) -> Result {
    let target = run::target_dir()?;
    let mut options = Vec::<OsString>::new();
    let mut groups = Vec::new();
    let mut node = None;
    let mut rest = arguments;
    while !rest.is_empty() {
        rest = match rest {
            ["--record", rest @ ..] => {
                options.push("--record".into());
                rest
            }
            ["--node", file, rest @ ..] => {
                node = Some(PathBuf::from(file));
                rest
            }
            [group, rest @ ..] if GROUPS.contains(group) => {
                groups.push(*group);
                rest
            }
            _ => return Err(run::bad_arguments(rest)),
        };
    }
    if groups.is_empty() {
        groups.extend(GROUPS);
    }

    run::run(&mut shared_build::with_clippy(shared_build::program("raft-costs")))?;
    if groups.contains(&"core") {
        tools::valgrind()?;
        run::run(&mut cargo(["build", "--release", "--package", "raft-kv-core-bench"]))?;
        options.extend(["--core".into(), target.join("release/raft-kv-core-bench").into()]);
    }
    if groups.contains(&"node") || groups.contains(&"load") {
        tools::valgrind()?;
        let node = node.map_or_else(|| dist::build_for_measuring("raft-kv"), Ok)?;
        options.extend(["--node".into(), node.into()]);
    }
    options.extend(["--profiles".into(), target.join("costs").into()]);
    let measure = |profile: &str, groups: &[&str]| {
        run::run(Command::new(target.join(profile).join("raft-costs")).args(&options).args(groups))
    };
    let (load, others): (Vec<&str>, Vec<&str>) = groups.iter().partition(|it| **it == "load");
    if !others.is_empty() {
        measure("debug", &others)?;
    }
    if !load.is_empty() {
        // The clients of a debug build are too slow to keep a leader busy.
        run::run(&mut cargo(["build", "--release", "--package", "raft-kv-costs"]))?;
        // It starts its clusters with the programs that are beside it.
        dist::BINARIES
            .into_iter()
            .try_for_each(|name| dist::build_for_measuring(name).map(drop))?;
        measure("release", &load)?;
    }
    Ok(())
}
