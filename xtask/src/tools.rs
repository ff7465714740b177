//! External tools. Each function looks for its tool and installs it only if it is missing.

use crate::run::{self, Result, cargo, output};
use std::env;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The page's compilation target.
pub(crate) const WASM: &str = "wasm32-unknown-unknown";
const WASM_PACK_VERSION: &str = "0.15.1";
const CARGO_DENY_VERSION: &str = "0.20.2";
const CARGO_FUZZ_VERSION: &str = "0.13.2";
const CARGO_MUTANTS_VERSION: &str = "27.1.0";
const AXE_VERSION: &str = "4.14.1";

/// Returns a command that searches target/tools before the rest of `PATH`.
pub(crate) fn tool<const N: usize>(name: &str, arguments: [&str; N]) -> Result<Command> {
    let mut command = Command::new(name);
    command.args(arguments).env("PATH", search_path()?);
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    Ok(command)
}

pub(crate) fn wasm_target() -> Result {
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))
        .ok_or("`rustc` is not installed; install rustup and try again")?;
    if Path::new(sysroot.trim()).join("lib/rustlib").join(WASM).exists() {
        return Ok(());
    }
    run::run(Command::new("rustup").args(["target", "add", WASM]))
}

/// Generates the page's JavaScript bindings. Its version must equal that of the library.
pub(crate) fn wasm_bindgen() -> Result {
    let version = wasm_bindgen_version()?;
    // No --locked, because its published lock file names a yanked version. The default feature,
    // TLS, takes minutes to build and is not needed for a local browser.
    cargo_tool("wasm-bindgen", "wasm-bindgen-cli", &version, &["--no-default-features"])
}

pub(crate) fn wasm_pack() -> Result {
    cargo_tool("wasm-pack", "wasm-pack", WASM_PACK_VERSION, &["--locked"])
}

pub(crate) fn cargo_deny() -> Result {
    cargo_tool("cargo-deny", "cargo-deny", CARGO_DENY_VERSION, &["--locked"])
}

pub(crate) fn cargo_fuzz() -> Result {
    cargo_tool("cargo-fuzz", "cargo-fuzz", CARGO_FUZZ_VERSION, &["--locked"])
}

pub(crate) fn cargo_mutants() -> Result {
    cargo_tool("cargo-mutants", "cargo-mutants", CARGO_MUTANTS_VERSION, &["--locked"])
}

/// The nightly toolchain, which only the fuzzer needs, for coverage instrumentation.
pub(crate) fn nightly() -> Result {
    if output(Command::new("rustup").args(["run", "nightly", "rustc", "--version"])).is_some() {
        return Ok(());
    }
    let install = ["toolchain", "install", "nightly", "--profile", "minimal"];
    run::run(Command::new("rustup").args(install))
}

/// Chromium and chromedriver.
pub(crate) fn browser() -> Result {
    if has_browser() {
        return Ok(());
    }
    apt_install(&["chromium", "chromium-driver"])?;
    if has_browser() {
        return Ok(());
    }
    Err("the browser tests need Chromium and chromedriver; install both (on Debian: \
         apt-get install chromium chromium-driver) and try again"
        .to_owned())
}

/// The accessibility checker axe-core, unpacked from its npm package to target/tools/axe.min.js.
pub(crate) fn axe() -> Result {
    let dir = run::target_dir()?.join("tools");
    let script = dir.join("axe.min.js");
    let banner = format!("/*! axe v{AXE_VERSION}\n");
    let is_present = || fs::read_to_string(&script).is_ok_and(|text| text.starts_with(&banner));
    if is_present() {
        return Ok(());
    }
    if output(Command::new("npm").arg("--version")).is_none() {
        apt_install(&["npm"])?;
    }
    fs::create_dir_all(&dir)
        .map_err(|error| format!("cannot create {} ({error})", dir.display()))?;
    let package = format!("axe-core@{AXE_VERSION}");
    run::run(Command::new("npm").args(["pack", "--silent", &package]).current_dir(&dir))?;
    let packed = format!("axe-core-{AXE_VERSION}.tgz");
    let unpack = ["-xzf", &packed, "--strip-components=1", "package/axe.min.js"];
    run::run(Command::new("tar").args(unpack).current_dir(&dir))?;
    if is_present() {
        Ok(())
    } else {
        Err(format!("{} is not axe {AXE_VERSION}", script.display()))
    }
}

/// The programs that inject network partitions, small disks and failing fsyncs into real nodes.
pub(crate) fn fault_injection() -> Result {
    let runs = |name: &&str| output(Command::new(name).arg("-V")).is_some();
    if ["ip", "mkfs.ext4", "strace"].iter().all(runs) {
        Ok(())
    } else {
        apt_install(&["iproute2", "e2fsprogs", "strace"])
    }
}

pub(crate) fn valgrind() -> Result {
    let runs = || output(Command::new("valgrind").arg("--version")).is_some();
    if !runs() {
        apt_install(&["valgrind"])?;
    }
    if runs() {
        Ok(())
    } else {
        Err("counting instructions needs valgrind; install it (on Debian: apt-get install \
                              valgrind) and try again"
            .to_owned())
    }
}

/// perf, which the benchmark uses to count fsyncs. The benchmark also runs without it.
pub(crate) fn perf() -> Result {
    match output(Command::new("perf").arg("--version")) {
        Some(_) => Ok(()),
        None => apt_install(&["linux-perf"]),
    }
}

/// Returns the etcd binary: the one in `ETCD`, the one on `PATH`, or Debian's. The Debian package
/// is unpacked into target/tools, because installing it would start a service.
pub(crate) fn etcd() -> Result<PathBuf> {
    let runs = |program: &Path| output(Command::new(program).arg("--version")).is_some();
    if let Some(chosen) = env::var_os("ETCD") {
        return Ok(chosen.into());
    }
    let dir = run::target_dir()?.join("tools/etcd");
    let unpacked = dir.join("usr/bin/etcd");
    if let Some(found) = [Path::new("etcd"), &unpacked].into_iter().find(|program| runs(program)) {
        return Ok(found.to_owned());
    }
    fs::create_dir_all(&dir)
        .map_err(|error| format!("cannot create {} ({error})", dir.display()))?;
    let download =
        run::run(Command::new("apt-get").args(["download", "etcd-server"]).current_dir(&dir));
    download.map_err(|error| format!("{error}; or set ETCD to an etcd binary"))?;
    let entries = fs::read_dir(&dir).map_err(|error| format!("cannot read {dir:?} ({error})"))?;
    let package = entries
        .flatten()
        .map(|entry| entry.path())
        .find(|path| path.extension().is_some_and(|e| e == "deb"));
    let package = package.ok_or("apt-get downloaded no package")?;
    run::run(Command::new("dpkg").arg("--extract").arg(package).arg(&dir))?;
    if runs(&unpacked) {
        Ok(unpacked)
    } else {
        Err("no etcd found; set ETCD to an etcd binary".to_owned())
    }
}

/// Installs Debian packages if apt-get exists and we are root. Otherwise does nothing.
fn apt_install(packages: &[&str]) -> Result {
    if output(Command::new("id").arg("-u")).as_deref().map(str::trim) != Some("0")
        || output(Command::new("apt-get").arg("--version")).is_none()
    {
        return Ok(());
    }
    println!("Installing {} with apt-get", packages.join(", "));
    run::run(Command::new("apt-get").args(["update", "-q"]))?;
    run::run(
        Command::new("apt-get")
            .args(["install", "-q", "-y"])
            .args(packages)
            .env("DEBIAN_FRONTEND", "noninteractive"),
    )
}

fn has_browser() -> bool {
    let runs = |name: &str| output(Command::new(name).arg("--version")).is_some();
    runs("chromedriver")
        && ["chromium", "chromium-browser", "google-chrome"].iter().any(|name| runs(name))
}

/// Builds exactly this version of a tool into target/tools, unless it is installed already.
fn cargo_tool(program: &str, package: &str, version: &str, options: &[&str]) -> Result {
    let has = || -> Result<bool> {
        let mut command = tool(program, [])?;
        if program == "cargo-mutants" {
            // Cargo passes a subcommand its own name first, and this one requires that.
            command.arg("mutants");
        }
        let printed = output(command.arg("--version"));
        Ok(printed.is_some_and(|printed| printed.split_whitespace().nth(1) == Some(version)))
    };
    if has()? {
        return Ok(());
    }
    let dir = run::target_dir()?.join("tools");
    println!("Installing {program} {version} into {} (once; a few minutes)", dir.display());
    run::run(
        cargo(["install", "--quiet", "--force", "--version", version, "--root"])
            .arg(&dir)
            .args(options)
            .arg(package)
            // A shared build directory compiles common dependencies once.
            .env("CARGO_TARGET_DIR", dir.join("build"))
            // Without a lock file, avoid dependency versions that need a newer compiler.
            .env("CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS", "fallback")
            // These tools run for seconds, so optimizing them costs more time than it saves.
            // The exception is wasm-bindgen, which processes megabytes of code.
            .envs([
                ("CARGO_PROFILE_RELEASE_LTO", "off"),
                ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16"),
                (
                    "CARGO_PROFILE_RELEASE_OPT_LEVEL",
                    if program == "wasm-bindgen" { "1" } else { "0" },
                ),
            ]),
    )?;
    if has()? { Ok(()) } else { Err(format!("`{program}` was installed but does not run")) }
}

/// Reads the wasm-bindgen version that Cargo.toml pins.
fn wasm_bindgen_version() -> Result<String> {
    let manifest = fs::read_to_string("Cargo.toml")
        .map_err(|error| format!("cannot read Cargo.toml: {error}"))?;
    let pin = manifest.lines().find_map(|line| line.strip_prefix("wasm-bindgen = \"="));
    let version = pin.and_then(|pin| pin.strip_suffix('"'));
    version
        .map(str::to_owned)
        .ok_or_else(|| "Cargo.toml pins no version of wasm-bindgen (`= \"=...\"`)".to_owned())
}

fn search_path() -> Result<OsString> {
    let here = env::current_dir().map_err(|error| format!("no current directory: {error}"))?;
    let tools = here.join(run::target_dir()?).join("tools/bin");
    let path = env::var_os("PATH").unwrap_or_default();
    env::join_paths(std::iter::once(tools).chain(env::split_paths(&path)))
        .map_err(|error| format!("the PATH cannot be extended: {error}"))
}
