//! `cargo xtask web`: builds the page as static files in web/dist.

use crate::run::{self, Result, cargo, file_error};
use crate::shared_build::{self, with_clippy};
use crate::tools;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask web [--dist | --into DIR | --budget | --screenshots | --serve [PORT]]

Builds the page into web/dist: static files, each with a gzipped copy. Any web
server can serve them, and later debug builds embed them. raft-kv.html beside them
is the whole page as one file, which a browser opens without a server.

  cargo xtask web                 build quickly
  cargo xtask web --dist          build it as released, at most 2.3 MB gzipped
  cargo xtask web --into DIR      the same elsewhere, as a release build of raft-kv does
  cargo xtask web --serve         build quickly, serve at http://localhost:8080/
  cargo xtask web --serve 9000    the same on another port
  cargo xtask web --budget        measure the released page's speed and memory
  cargo xtask web --screenshots   make the README's pictures and animation,
                                  and a picture of each state in target/pictures
";

pub(crate) const DIST: &str = "web/dist";

/// The whole page as one file in [`DIST`].
pub(crate) const SINGLE_FILE: &str = "raft-kv.html";

/// The limit on the gzipped size of all files that a browser loads from a server.
const GZIPPED_BYTES_MAX: u64 = 2_300_000;

const BUNDLER: &str = "raft-kv-bundler";

const DEFAULT_PORT: u16 = 8080;

/// What a build of the page is optimized for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Profile {
    /// Build time.
    Quick,
    /// Download size.
    Dist,
}

impl Profile {
    /// The name in Cargo.toml.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Quick => "web",
            Self::Dist => "web-dist",
        }
    }
}

pub(crate) fn run(arguments: &[&str]) -> Result {
    match arguments {
        [] => build(Profile::Quick),
        ["--dist"] => build(Profile::Dist),
        ["--into", dir] => build_for_install(Path::new(dir)),
        ["--budget"] => end_to_end(Profile::Dist, &["--ignored", "budget"]),
        ["--screenshots"] => screenshots(),
        ["--serve"] => serve(DEFAULT_PORT),
        ["--serve", port] => {
            serve(port.parse().map_err(|_| format!("`{port}` is not a port number"))?)
        }
        other => Err(run::bad_arguments(other)),
    }
}

/// Builds the page into web/dist. With [`Profile::Dist`], fails if the page is too large.
pub(crate) fn build(profile: Profile) -> Result {
    build_with(profile, shared_build::program(BUNDLER))
}

/// The same, with the command that builds the bundler.
fn build_with(profile: Profile, mut build_bundler: Command) -> Result {
    run::both(|| compile(profile), || run::run(&mut build_bundler))?;
    bundle(profile, Path::new(DIST))?;
    if profile == Profile::Dist && gzipped_bytes(Path::new(DIST))? > GZIPPED_BYTES_MAX {
        let limit = GZIPPED_BYTES_MAX / 1000;
        return Err(format!("the page exceeds its limit of {limit} KB gzipped"));
    }
    Ok(())
}

/// Builds the released page for `native/build.rs`, with no other packages than it needs.
fn build_for_install(dir: &Path) -> Result {
    // Without the target, nothing else is worth waiting for.
    tools::check_rust_target(tools::WASM)?;
    let bundler = |command| cargo([command, "--locked", "--quiet", "--package", BUNDLER]);
    run::both(|| compile(Profile::Dist), || run::run(&mut bundler("build")))?;
    // That script names the host as the target, so only cargo knows where the program is.
    run::run(bundler("run").arg("--").arg(module(Profile::Dist)?).arg(dir).arg("--release"))
}

/// Compiles the page's module.
pub(crate) fn compile(profile: Profile) -> Result {
    tools::check_rust_target(tools::WASM)?;
    let mut command = match profile {
        Profile::Quick => cargo(["build"]),
        // Link-time optimization applies only if `cdylib` is the sole crate type.
        Profile::Dist => cargo(["rustc", "--crate-type", "cdylib"]),
    };
    command.args(["--locked", "--package", "raft-kv-web", "--lib", "--target", tools::WASM]);
    run::run(command.args(["--profile", profile.name()]))
}

/// Turns the module into the files of the page. The bundler must have been built.
pub(crate) fn bundle(profile: Profile, dir: &Path) -> Result {
    let mut bundler = Command::new(run::target_dir()?.join("debug").join(BUNDLER));
    bundler.arg(module(profile)?).arg(dir);
    if profile == Profile::Dist {
        bundler.arg("--release");
    }
    run::run(&mut bundler)
}

fn module(profile: Profile) -> Result<PathBuf> {
    Ok(run::target_dir()?.join(tools::WASM).join(profile.name()).join("raft_web.wasm"))
}

fn gzipped_bytes(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir).map_err(file_error(dir))? {
        let path = entry.map_err(file_error(dir))?.path();
        if path.extension().is_some_and(|extension| extension == "gz") {
            bytes += path.metadata().map_err(file_error(&path))?.len();
        }
    }
    Ok(bytes)
}

/// Builds the page and runs web/e2e with these test harness arguments.
pub(crate) fn end_to_end(profile: Profile, arguments: &[&str]) -> Result {
    let install = || tools::browser().and_then(|()| tools::axe().map(drop));
    run::both(install, || build_with(profile, with_clippy(shared_build::program(BUNDLER))))?;
    // The binaries embed the page.
    run::run(&mut shared_build::binaries())?;
    run::run(shared_build::test("e2e").args(arguments))
}

/// Compiles the page's own tests, as [`test_in_browser`] needs them.
pub(crate) fn compile_tests() -> Result {
    let mut command = cargo(["build", "--tests", "--package=raft-kv-web", "--target", tools::WASM]);
    run::run(command.args(["--profile", Profile::Quick.name()]))
}

/// Runs the page's own tests with wasm-pack.
pub(crate) fn test_in_browser() -> Result {
    tools::check_rust_target(tools::WASM)?;
    tools::browser()?;
    let mut runner = with_clippy(shared_build::program("wasm-bindgen"));
    run::run(runner.arg("--bin=wasm-bindgen-test-runner"))?;
    // `no-install` makes it use those two programs, instead of downloading its own.
    let mut command = tools::wasm_pack()?;
    command.args(["test", "--mode", "no-install", "--headless", "--chrome", "web"]);
    command.env("PATH", run::path_with(&[run::target_dir()?.join("debug")])?);
    run::run(command.args(["--profile", Profile::Quick.name()]))
}

fn screenshots() -> Result {
    end_to_end(Profile::Quick, &["--ignored", "pictures"])?;
    let others = run::target_dir()?.join("pictures");
    println!("Wrote docs/images and {}", others.display());
    Ok(())
}

fn serve(port: u16) -> Result {
    build(Profile::Quick)?;
    run::run(&mut cargo(["run", "--package", "raft-kv-site", "--", &format!("localhost:{port}")]))
}
