//! `cargo xtask package`: packages the crates for a registry.

use crate::run::{self, Result, cargo};
use crate::{dist, web};
use std::path::Path;

pub(crate) const HELP: &str = "\
usage: cargo xtask package

Builds the page as released, and copies it to native/page, so that the crate
raft-kv carries it. Then runs `cargo package` for all crates that may be
published, which builds each from its own files. The crates are in
target/package. `cargo publish --workspace --allow-dirty` would upload the same.
";

/// Where the crate of the binaries has its page. `native/build.rs` names it too.
const PAGE: &str = "native/page";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.is_empty() {
        return Err(run::bad_arguments(arguments));
    }
    web::build(web::Profile::Dist)?;
    dist::recreate(Path::new(PAGE))?;
    dist::copy_all(Path::new(web::DIST), Path::new(PAGE))?;
    let metadata = run::workspace_metadata()?;
    let members = metadata["packages"].as_array().into_iter().flatten();
    let published = members.filter(|package| package["publish"].is_null());
    let names = published.filter_map(|package| package["name"].as_str());
    let selection = names.map(|name| format!("--package={name}"));
    // Git ignores the page, which cargo takes for an uncommitted change.
    run::run(cargo(["package", "--locked", "--allow-dirty"]).args(selection))
}
