//! Builds the tutorial's programs, and runs them and its commands on real nodes.

use crate::run::{self, Result, file_error};
use crate::{shared_build, tools};
use std::path;
use std::process::Command;

pub(crate) fn run() -> Result {
    run::run(shared_build::binaries().arg("--example=tutorial"))?;
    let debug = run::target_dir()?.join("debug");
    let packages = tools::go_packages()?;
    let packages = path::absolute(&packages).map_err(file_error(&packages))?;
    let programs = ["tutorial-go", "tutorial"].map(|name| debug.join("examples").join(name));
    // The flags and the cache are those of tests/long/compat/go_suites.py, which builds the client
    // too.
    run::run(
        Command::new(packages.join("usr/bin/go"))
            .args(["build", "-trimpath", "-gcflags=all=-l -dwarf=false", "-o"])
            .arg(&programs[0])
            .arg("examples/tutorial/tutorial.go")
            .env_remove("GOROOT")
            .envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0")])
            .env("GOPATH", packages.join("usr/share/gocode"))
            .env("GOCACHE", packages.join("build/cache")),
    )?;
    let mut python = Command::new(tools::python_with("examples/python/requirements.txt")?);
    python.args(["-B", "tests/long/docs/tutorial.py"]).args(programs);
    python.env("ETCDCTL", tools::etcdctl()?);
    run::run(python.env("RAFT_BIN", debug.join("raft-kv")))
}
