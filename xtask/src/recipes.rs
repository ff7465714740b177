//! Runs the commands and programs of docs/recipes.md on real nodes.

use crate::run::{self, Result, file_error};
use crate::{shared_build, tools};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const ETCD3_PACKAGE: &str = "etcd3@1.1.2";

/// What the recipes need besides our programs.
pub(crate) struct Tools {
    python: PathBuf,
    nginx: PathBuf,
    node_modules: PathBuf,
}

pub(crate) fn install_tools() -> Result<Tools> {
    tools::fault_injection()?;
    let modules = tools::npm_packages("etcd3", &[ETCD3_PACKAGE])?.join("node_modules");
    Ok(Tools {
        python: tools::python_with("examples/python/requirements.txt")?,
        nginx: tools::nginx()?,
        node_modules: fs::canonicalize(&modules).map_err(file_error(&modules))?,
    })
}

pub(crate) fn run() -> Result {
    run::run(&mut shared_build::binaries())?;
    let Tools { python, nginx, node_modules } = install_tools()?;
    let dirs =
        [run::target_dir()?.join("debug"), python.with_file_name(""), nginx.with_file_name("")];
    let mut command = Command::new(python);
    command.args(["-B", "tests/long/docs/recipes.py"]).arg(node_modules);
    run::run(command.env("PATH", run::path_with(&dirs)?))
}
