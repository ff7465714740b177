//! `cargo xtask test CRATE`: the checks for the time between two edits.

use crate::run::{self, Result, cargo};
use crate::shared_build::{self, with_clippy};
use serde_json::Value;
use std::path::Path;

/// Lints and tests the crate with this name or in this directory.
pub(crate) fn check(name: &str) -> Result {
    let metadata = run::workspace_metadata()?;
    let packages = metadata["packages"].as_array().map(Vec::as_slice).unwrap_or_default();
    let Some(package) = packages.iter().find(|package| is_meant(package, name)) else {
        let names = packages.iter().map(|it| name_of(it).trim_start_matches("raft-kv-"));
        return Err(format!(
            "`{name}` is neither a step nor a crate; `cargo xtask help test` lists the steps, and \
             the crates are {}",
            Vec::from_iter(names).join(", ")
        ));
    };
    let name = name_of(package);
    let mut dependencies = package["dependencies"].as_array().into_iter().flatten();
    if dependencies.any(|dependency| dependency["name"] == "raft-kv-launcher") {
        run::run(shared_build::binaries().arg("--examples"))?;
    }
    run::run(&mut with_clippy(cargo(["test", "--package", name, "--", "--quiet"])))?;
    if run::CORE_PACKAGES.contains(&name) || name == "raft-kv-sim" {
        let scripts = ["test", "--package=raft-kv-core-tests", "--", "--quiet", "scripts::"];
        run::run(with_clippy(cargo(scripts)).arg("formats::"))?;
        run::run(&mut with_clippy(cargo(["run", "--package=raft-kv-sim", "--", "--seeds", "10"])))?;
    }
    Ok(())
}

fn name_of(package: &Value) -> &str {
    package["name"].as_str().unwrap_or_default()
}

/// Whether `name` is the package's name, with or without its prefix, or its directory.
fn is_meant(package: &Value, name: &str) -> bool {
    let manifest = Path::new(name).join("Cargo.toml").canonicalize().unwrap_or_default();
    name_of(package) == name
        || name_of(package).strip_prefix("raft-kv-") == Some(name)
        || package["manifest_path"].as_str().map(Path::new) == Some(&manifest)
}
