//! `cargo xtask dist`: builds the release archive for this machine's platform.

use crate::run::{self, Result, cargo, file_error};
use crate::{tools, web};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask dist

Builds target/archive/raft-kv-VERSION-PLATFORM.tar.gz for this machine's
platform, fully optimized, and SHA256SUMS next to it. The archive holds:

  bin/           raft-kv, with the page inside, and raft-cli
  completions/   for bash, zsh and fish
  deploy/        systemd, Docker and Kubernetes files, and monitoring
  docs/          the documentation
  licenses/      the licences of the libraries in the binaries
  SHA256SUMS     the checksums of all other files

Needs git, tar, strip, and sha256sum or shasum.
";

const BINARIES: [&str; 2] = ["raft-kv", "raft-cli"];

/// Copied as they are. The documents show the two pictures.
const CONTENTS: [&str; 10] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "LICENSE",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "SECURITY.md",
    "deploy",
    "docs",
];

const CHECKSUMS: &str = "SHA256SUMS";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.is_empty() {
        return Err(run::bad_arguments(arguments));
    }
    let platform = stdout(Command::new("rustc").args(["--print", "host-tuple"]))?.trim().to_owned();
    // raft-kv embeds the page, so the page comes first.
    web::build(web::Profile::Dist)?;
    run::run(&mut cargo([
        "build",
        "--profile=dist",
        "--locked",
        "--package",
        "raft-native",
        "--bins",
    ]))?;

    let target = run::target_dir()?;
    let name = format!("raft-kv-{}-{platform}", env!("CARGO_PKG_VERSION"));
    let (dist, archive) = (target.join("archive"), format!("{name}.tar.gz"));
    let root = dist.join(&name);
    if dist.exists() {
        fs::remove_dir_all(&dist).map_err(file_error(&dist))?;
    }
    for binary in BINARIES {
        let path = root.join("bin").join(binary);
        copy(&target.join("dist").join(binary), &path)?;
        // This removes the debug information but keeps the symbols, which backtraces need.
        run::run(Command::new("strip").arg("-S").arg(&path))?;
        write_completions(&path, binary, &root.join("completions"))?;
    }
    // Only tracked files are copied, because an operator may have created keys in deploy/.
    for file in stdout(Command::new("git").args(["ls-files", "--"]).args(CONTENTS))?.lines() {
        copy(Path::new(file), &root.join(file))?;
    }
    copy_licences(&platform, &root.join("licenses"))?;
    write_checksums(&root)?;

    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf", &archive, &name]);
    run::run(tar.current_dir(&dist))?;
    fs::remove_dir_all(&root).map_err(file_error(&root))?;
    write_checksums(&dist)?;
    println!("Wrote {} and {}", dist.join(archive).display(), dist.join(CHECKSUMS).display());
    Ok(())
}

/// Writes each completion script under the file name that its shell looks for.
fn write_completions(program: &Path, name: &str, dir: &Path) -> Result {
    let shells =
        [("bash", name.to_owned()), ("zsh", format!("_{name}")), ("fish", format!("{name}.fish"))];
    for (shell, file) in shells {
        let script = stdout(Command::new(program).args(["completions", shell]).env_clear())?;
        write(&dir.join(shell).join(file), &script)?;
    }
    Ok(())
}

/// Copies the licence files of the libraries in the binaries and the page, and lists the libraries.
fn copy_licences(platform: &str, dir: &Path) -> Result {
    let mut index = BTreeSet::new();
    for (package, platform) in [("raft-native", platform), ("raft-web", tools::WASM)] {
        let mut tree = cargo(["tree", "--locked", "--package", package, "--target", platform]);
        tree.args(["--edges", "normal,no-proc-macro", "--prefix", "none", "--format", "{p} {l}"]);
        let tree = stdout(&mut tree)?;
        let mut metadata = cargo(["metadata", "--locked", "--format-version", "1"]);
        let sources = source_directories(&stdout(metadata.args(["--filter-platform", platform]))?);
        // A line is `NAME vVERSION LICENCE`. The workspace's own packages also have a path.
        for line in tree.lines().filter(|line| !line.is_empty() && !line.contains(" (/")) {
            let line = line.trim_end_matches(" (*)");
            let library = line.split(' ').take(2).collect::<Vec<_>>().join(" ").replace(" v", "-");
            let source = sources.iter().find(|source| source.ends_with(&library));
            let source = source.ok_or_else(|| format!("cannot find the source of {library}"))?;
            for file in files(source)?.iter().filter(|file| is_licence(file)) {
                copy(file, &dir.join(&library).join(file.strip_prefix(source).unwrap_or(file)))?;
            }
            index.insert(format!("{line}\n"));
        }
    }
    write(&dir.join("INDEX"), &index.into_iter().collect::<String>())
}

/// The directories of the packages in the output of `cargo metadata`.
fn source_directories(metadata: &str) -> Vec<PathBuf> {
    let manifests = metadata.split(r#""manifest_path":""#).skip(1);
    manifests.filter_map(|rest| Some(Path::new(rest.split('"').next()?).parent()?.into())).collect()
}

fn is_licence(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_uppercase();
    ["LICENSE", "LICENCE", "COPYING", "NOTICE"].iter().any(|prefix| name.starts_with(prefix))
}

/// Writes the checksums of all files below `dir`, in the format of `sha256sum --check`.
fn write_checksums(dir: &Path) -> Result {
    let has_sha256sum = run::output(Command::new("sha256sum").arg("--version")).is_some();
    let mut command = Command::new(if has_sha256sum { "sha256sum" } else { "shasum" });
    if !has_sha256sum {
        command.args(["--algorithm", "256"]);
    }
    command.args(files(dir)?.iter().filter_map(|file| file.strip_prefix(dir).ok()));
    write(&dir.join(CHECKSUMS), &stdout(command.current_dir(dir))?)
}

/// The file at `path`, or all files below it in sorted order.
fn files(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(file_error(path))? {
        found.extend(files(&entry.map_err(file_error(path))?.path())?);
    }
    found.sort();
    Ok(found)
}

fn stdout(command: &mut Command) -> Result<String> {
    let line = run::command_line(command);
    run::output(command).ok_or_else(|| format!("`{line}` failed; run it to see why"))
}

fn copy(from: &Path, to: &Path) -> Result {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(file_error(from))
}

fn write(path: &Path, text: &str) -> Result {
    create_parent(path)?;
    fs::write(path, text).map_err(file_error(path))
}

fn create_parent(path: &Path) -> Result {
    path.parent().map_or(Ok(()), |dir| fs::create_dir_all(dir).map_err(file_error(dir)))
}
