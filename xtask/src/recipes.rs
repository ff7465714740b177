//! Runs the commands and programs of docs/recipes.md on real nodes.

use crate::run::{self, Result, file_error};
use crate::tools;
use std::path::{self, PathBuf};
use std::process::Command;
use std::{env, fs};

const ETCD3_PACKAGE: &str = "etcd3@1.1.2";

pub(crate) fn run() -> Result {
    run::run(&mut run::build_binaries())?;
    tools::fault_injection()?;
    let modules = tools::npm_packages("etcd3", &[ETCD3_PACKAGE])?.join("node_modules");
    let python = tools::python_with("examples/python/requirements.txt")?;
    let programs = [run::target_dir()?.join("debug/raft-cli"), python.clone(), tools::nginx()?];
    let mut dirs = Vec::<PathBuf>::new();
    for program in &programs {
        dirs.extend(path::absolute(program).map_err(file_error(program))?.parent().map(Into::into));
    }
    dirs.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    let path = env::join_paths(dirs).map_err(|error| format!("cannot extend PATH ({error})"))?;
    let modules = fs::canonicalize(&modules).map_err(file_error(&modules))?;
    let mut command = Command::new(python);
    run::run(command.args(["-B", "tests/long/docs/recipes.py"]).arg(modules).env("PATH", path))
}
