//! Embeds the web page in the binaries. No library embeds it, so a new page rebuilds only them.
//!
//! A release build, such as that of `cargo install --git`, builds the page from its sources. Any
//! other build takes web/dist as it is, or else a placeholder.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

const PLACEHOLDER: &str = "\
<!doctype html>
<html lang=\"en\">
<meta charset=\"utf-8\">
<title>raft-kv</title>
<p>This program was built without its page. Run <code>cargo xtask web</code> in the
repository, and build the program again.</p>
</html>
";

/// If this variable is set, a release build gets the placeholder too. Its name does not start with
/// `RAFT_KV_`, because a node refuses such a variable unless it names a flag.
const WITHOUT_PAGE: &str = "BUILD_RAFT_KV_WITHOUT_PAGE";

/// What the page is built from. A test in tests/tidy compares this with its dependencies.
const SOURCES: &str = "Cargo.toml Cargo.lock .cargo check consensus core docs examples/traces \
                       native/text sim web xtask";

fn main() -> ExitCode {
    let Err(error) = embed() else { return ExitCode::SUCCESS };
    error.to_string().lines().for_each(|line| println!("cargo::error={line}"));
    ExitCode::FAILURE
}

fn embed() -> io::Result<()> {
    let (package, out) = (path_in("CARGO_MANIFEST_DIR")?, path_in("OUT_DIR")?);
    let dir = find_or_build_page(&package, &out)?;
    let files = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files = files.collect::<io::Result<Vec<_>>>()?;
    // raft-kv.html is a copy of all the other files, for use without a server.
    files.retain(|file| file.is_file() && !file.ends_with("raft-kv.html"));
    files.sort();
    let lines = files.iter().map(|file| {
        let name = file.file_name().unwrap_or_default();
        format!("    ({name:?}, include_bytes!({file:?})),\n")
    });
    let table = lines.collect::<String>();
    fs::write(out.join("page.rs"), format!("static PAGE: &[(&str, &[u8])] = &[\n{table}];\n"))
}

/// Returns the directory with the files to embed.
fn find_or_build_page(package: &Path, out: &Path) -> io::Result<PathBuf> {
    let root = package.join("..");
    if !root.join("xtask").exists() {
        // The package for a registry has a copy of the page instead of its sources.
        let copy = package.join("page");
        return if copy.join("index.html").exists() { Ok(copy) } else { Err(no_sources()) };
    }
    let dir = out.join("page");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rerun-if-env-changed={WITHOUT_PAGE}");
        if env::var_os(WITHOUT_PAGE).is_none() {
            for source in SOURCES.split(' ') {
                println!("cargo::rerun-if-changed={}", root.join(source).display());
            }
            build_page(&root, &out.join("target"), &dir)?;
            return Ok(dir);
        }
    } else if root.join("web/dist/index.html").exists() {
        println!("cargo::rerun-if-changed={}", root.join("web/dist").display());
        return Ok(root.join("web/dist"));
    } else {
        // Cargo would rerun the script on every build for a path that does not exist.
        println!("cargo::rerun-if-changed={}", root.join("web").display());
    }
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir(&dir)?;
    fs::write(dir.join("index.html"), PLACEHOLDER)?;
    Ok(dir)
}

/// Builds the page of the workspace at `root` into `dir`, with its tools in `target`.
fn build_page(root: &Path, target: &Path, dir: &Path) -> io::Result<()> {
    let mut cargo = Command::new(path_in("CARGO")?);
    cargo.args(["run", "--locked", "--quiet", "--package=xtask", "--", "web", "--into"]).arg(dir);
    // The settings of the outer build, and `build.target` in cargo's files, are for another target.
    cargo.env("CARGO_BUILD_TARGET", path_in("HOST")?);
    cargo.env_remove("CARGO_ENCODED_RUSTFLAGS").env_remove("RUSTC_WORKSPACE_WRAPPER");
    // The outer build holds the lock of its own directory, wherever that is.
    cargo.env("CARGO_BUILD_BUILD_DIR", target).env("CARGO_INCREMENTAL", "0");
    let output = cargo.current_dir(root).env("CARGO_TARGET_DIR", target).output()?;
    if output.status.success() {
        return Ok(());
    }
    let log = String::from_utf8_lossy(&output.stderr);
    eprintln!("{log}");
    let reason = log.lines().rfind(|line| line.starts_with("error")).unwrap_or("see below");
    Err(io::Error::other(format!(
        "cannot build the web page: {}\nto build raft-kv without it, set {WITHOUT_PAGE}=1",
        reason.trim_start_matches("error: ")
    )))
}

fn no_sources() -> io::Error {
    io::Error::other(
        "this package has neither the web page nor its sources; install raft-kv from its Git \
         repository, or package it with `cargo xtask package`",
    )
}

fn path_in(variable: &str) -> io::Result<PathBuf> {
    let value = env::var_os(variable).map(PathBuf::from);
    value.ok_or_else(|| io::Error::other(format!("{variable} is not set; build this with cargo")))
}
