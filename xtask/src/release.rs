//! `cargo xtask release`: drafts a release on GitHub from the artifacts of all platforms.

use crate::dist::{self, VERSION};
use crate::project::Project;
use crate::run::{self, Result, file_error};
use crate::tools;
use std::fs;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask release [--check] TAG

Drafts a release on GitHub with the files in target/archive, their checksums and
this version's section of the changelog. Needs `gh`, and a tag that is pushed.

With --check, it only verifies that TAG is vVERSION, that the changelog starts
with that version, and that Cargo.toml names the repository and the contacts.
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let (tag, only_checks) = match *arguments {
        ["--check", tag] => (tag, true),
        [tag] => (tag, false),
        _ => return Err(run::bad_arguments(arguments)),
    };
    let Project { repository: Some(repository), maintainer: Some(_), security_contact: Some(_) } =
        Project::read()?
    else {
        return Err("fill in `repository` and the contacts in Cargo.toml".to_owned());
    };
    if tag != format!("v{VERSION}") {
        return Err(format!("the tag is {tag}, but Cargo.toml has the version {VERSION}"));
    }
    let changelog = dist::read("CHANGELOG.md".as_ref())?;
    let newest = changelog.split("\n## ").nth(1).and_then(|section| section.split_once('\n'));
    let Some((VERSION, notes)) = newest else {
        return Err(format!("the first section of CHANGELOG.md must be `## {VERSION}`"));
    };
    if only_checks {
        return Ok(());
    }
    // Each platform's file covers only its own artifacts.
    let dir = dist::output_dir()?;
    fs::remove_file(dir.join(dist::CHECKSUMS)).map_err(file_error(&dir))?;
    dist::write_checksums(&dir)?;
    let mut gh = Command::new("gh");
    gh.args(["release", "create", tag, "--draft", "--verify-tag", "--repo", &repository]);
    run::run(gh.args(["--title", tag, "--notes", notes]).args(dist::files(&dir)?))
}

/// Checks the workflows for GitHub.
pub(crate) fn lint_workflows() -> Result {
    let actionlint = tools::from_conda("ACTIONLINT", "actionlint", "actionlint=1.7.12")?;
    run::run(Command::new(actionlint).args(dist::files(".github/workflows".as_ref())?))
}
