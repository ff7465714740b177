//! External tools. A tool that is named by its variable, or is on `PATH`, is used as it is.
//! Otherwise it is installed from its one source, or the error says what to install.

use crate::debian::Release;
use crate::run::{self, Result, cargo, output};
use std::ffi::OsStr;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The page's compilation target.
pub(crate) const WASM: &str = "wasm32-unknown-unknown";
const WASM_PACK_PACKAGE: &str = "wasm-pack=0.14.0";
const CARGO_DEB_VERSION: &str = "3.8.0";
const CARGO_FUZZ_VERSION: &str = "0.13.2";
const CARGO_MUTANTS_VERSION: &str = "27.1.0";
const AXE_VERSION: &str = "4.14.2";
const SHELLCHECK_PACKAGE: &str = "shellcheck=0.11.0";
const GO_PACKAGE: &str = "go-nocgo=1.26.3";
/// The lab in check/tests/traces needs testing/synctest.
const GO_VERSION_MIN: [u32; 2] = [1, 25];
const JAVASCRIPT_LINTERS: [&str; 5] = [
    "eslint@10.17.0",
    "@eslint/js@10.0.1",
    "globals@17.16.0",
    "typescript@7.1.2",
    "@types/node@26.6.13",
];
const KUBERNETES_VERSION: &str = "1.34.3";
/// The version from which kubeadm upgrades a cluster.
const OLD_KUBERNETES_VERSION: &str = "1.33.4";
const AGE_PACKAGE: &str = "age=1.3.1";
const COMPOSE_PACKAGE: &str = "docker-compose=5.5.1";
const COREDNS_PACKAGE: &str = "coredns=1.8.4";
const HELM_PACKAGE: &str = "kubernetes-helm=4.2.0";
const MINIO_PACKAGE: &str = "minio-server=2025.01.20.14.49.07";
const ZSTD_PACKAGE: &str = "zstd=1.5.7";
/// Older versions answer some calls differently, and Kubernetes does not trust their watches.
const ETCD_VERSION_MIN: [u32; 3] = [3, 5, 13];

/// Returns a command that searches target/tools before the rest of `PATH`.
pub(crate) fn tool<const N: usize>(
    name: impl AsRef<OsStr>,
    arguments: [&str; N],
) -> Result<Command> {
    let mut command = Command::new(name);
    command.args(arguments).env("PATH", run::path_with(&[run::target_dir()?.join("tools/bin")])?);
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    Ok(command)
}

/// Checks that the toolchain has the standard library for `target`. In a clone, rustup has added
/// that of the page. An installation must not change the user's toolchain.
pub(crate) fn check_rust_target(target: &str) -> Result {
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let dir = output(rustc.args(["--print", "target-libdir", "--target", target]))
        .ok_or("`rustc` does not run; install rustup and try again")?;
    if Path::new(dir.trim()).exists() {
        return Ok(());
    }
    Err(format!("Rust's target {target} is missing; run `rustup target add {target}`"))
}

pub(crate) fn wasm_pack() -> Result<Command> {
    tool(from_conda("WASM_PACK", "wasm-pack", WASM_PACK_PACKAGE)?, [])
}

pub(crate) fn mdbook() -> Result<Command> {
    tool(from_conda("MDBOOK", "mdbook", "mdbook=0.5.2")?, [])
}

/// The checker of links.
pub(crate) fn lychee() -> Result<Command> {
    tool(from_conda("LYCHEE", "lychee", "lychee=0.23.0")?, [])
}

pub(crate) fn cargo_deb() -> Result {
    cargo_tool("cargo-deb", CARGO_DEB_VERSION)
}

/// Whether buildah, which builds container images, is there or could be installed.
pub(crate) fn has_buildah() -> Result<bool> {
    from_debian(&["buildah"], &["buildah"])
}

pub(crate) fn cargo_deny() -> Result<Command> {
    tool(from_conda("CARGO_DENY", "cargo-deny", "cargo-deny=0.19.0")?, [])
}

pub(crate) fn cargo_fuzz() -> Result {
    cargo_tool("cargo-fuzz", CARGO_FUZZ_VERSION)
}

pub(crate) fn cargo_mutants() -> Result {
    cargo_tool("cargo-mutants", CARGO_MUTANTS_VERSION)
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

/// The accessibility checker axe-core, for web/e2e/axe.rs.
pub(crate) fn axe() -> Result<PathBuf> {
    npm_packages("axe", &[&format!("axe-core@{AXE_VERSION}")])
}

/// Returns a directory whose node_modules has ESLint and TypeScript.
pub(crate) fn javascript_linters() -> Result<PathBuf> {
    npm_packages("javascript-linters", &JAVASCRIPT_LINTERS)
}

/// Returns the directory `name` in target/tools, whose node_modules has these `packages`.
pub(crate) fn npm_packages(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let dir = run::target_dir()?.join("tools").join(name);
    let (stamp, wanted) = (dir.join("installed"), packages.join(" "));
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(dir);
    }
    if on_path(Path::new("npm")).is_none() {
        return Err("npm is missing; install Node.js 26 with npm and try again".to_owned());
    }
    println!("Installing {wanted} into {}", dir.display());
    fs::create_dir_all(&dir).map_err(run::file_error(&dir))?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--loglevel=error", "--no-audit", "--no-fund", "--ignore-scripts"]);
    run::run(npm.args(["--save-exact", "--prefix"]).arg(&dir).args(packages))?;
    fs::write(&stamp, wanted).map_err(run::file_error(&stamp))?;
    Ok(dir)
}

pub(crate) fn shellcheck() -> Result<PathBuf> {
    from_conda("SHELLCHECK", "shellcheck", SHELLCHECK_PACKAGE)
}

/// Returns the directory of a Go toolchain that is recent enough.
pub(crate) fn go_root() -> Result<PathBuf> {
    let root_of = |go: &Path| {
        let printed = output(Command::new(go).args(["env", "GOVERSION", "GOROOT"]))?;
        let (version, root) = printed.trim_end().split_once('\n')?;
        let numbers = version.strip_prefix("go")?.split('.').map_while(|it| it.parse().ok());
        (numbers.collect::<Vec<u32>>().as_slice() >= GO_VERSION_MIN.as_slice()).then(|| root.into())
    };
    let mut go = find("GO", "go")?;
    if env::var_os("GO").is_none() && go.as_deref().and_then(root_of).is_none() {
        go = install_from_conda("go", GO_PACKAGE)?.map(|bin| bin.join("go"));
    }
    let [major, minor] = GO_VERSION_MIN;
    go.as_deref().and_then(root_of).ok_or_else(|| {
        format!(
            "Go {major}.{minor} or later is needed; install micromamba, or install Go and put it \
             on PATH or name it in GO"
        )
    })
}

/// The programs that inject network partitions, small disks and failing fsyncs into real nodes,
/// and curl and Python for the runbook and the example of a trace. A test says what it lacks.
pub(crate) fn fault_injection() -> Result {
    let programs = ["curl", "ip", "mkfs.ext4", "python3", "strace"];
    from_debian(&programs, &["curl", "iproute2", "e2fsprogs", "python3", "strace"]).map(drop)
}

pub(crate) fn valgrind() -> Result {
    if from_debian(&["valgrind"], &["valgrind"])? {
        return Ok(());
    }
    Err("counting instructions needs valgrind; install it and try again".to_owned())
}

/// perf, which the benchmark uses to count fsyncs. The benchmark also runs without it.
pub(crate) fn perf() -> Result {
    from_debian(&["perf"], &["linux-perf"]).map(drop)
}

/// Installs `packages` if one of the `programs` is missing. Returns whether all are there.
fn from_debian(programs: &[&str], packages: &[&str]) -> Result<bool> {
    let are_present = || programs.iter().all(|name| on_path(Path::new(name)).is_some());
    if !are_present() {
        apt_install(packages)?;
    }
    Ok(are_present())
}

/// Returns the program that `variable` names, or else the program `name` on `PATH`, if any.
pub(crate) fn find(variable: &str, name: &str) -> Result<Option<PathBuf>> {
    let Some(chosen) = env::var_os(variable).map(PathBuf::from) else {
        return Ok(on_path(Path::new(name)));
    };
    let found = if chosen.is_file() { path::absolute(&chosen).ok() } else { on_path(&chosen) };
    let missing = || format!("{variable} names {chosen:?}, which is missing; correct or unset it");
    found.ok_or_else(missing).map(Some)
}

fn on_path(name: &Path) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(|path| path.is_file())
}

pub(crate) fn etcd() -> Result<PathBuf> {
    etcd_program("ETCD", "etcd", "--version", "etcd-server")
}

pub(crate) fn etcdctl() -> Result<PathBuf> {
    etcd_program("ETCDCTL", "etcdctl", "version", "etcd-client")
}

pub(crate) fn etcdutl() -> Result<PathBuf> {
    etcd_program("ETCDUTL", "etcdutl", "version", "etcd-server")
}

/// Finds a recent enough program of etcd, or unpacks it from Debian unstable.
fn etcd_program(variable: &str, name: &str, version_flag: &str, package: &str) -> Result<PathBuf> {
    let is_usable = |program: &PathBuf| {
        output(Command::new(program).arg(version_flag)).is_some_and(|text| is_recent_etcd(&text))
    };
    let minimum = ETCD_VERSION_MIN.map(|number| number.to_string()).join(".");
    let advice = format!(
        "{name} {minimum} or later is needed; install a release of etcd 3.5 (or {package} of \
         Debian 13 or later), and put it on PATH or name it in {variable}"
    );
    if let Some(found) = find(variable, name)?.filter(is_usable) {
        return Ok(found);
    }
    if env::var_os(variable).is_some() {
        return Err(advice);
    }
    let dir = run::target_dir()?.join("tools").join(package);
    let unpacked = dir.join("usr/bin").join(name);
    if !is_usable(&unpacked) {
        Release::unstable()
            .and_then(|it| it.unpack(&[package], &dir))
            .map_err(|error| format!("{error}; {advice}"))?;
    }
    Some(unpacked).filter(is_usable).ok_or(advice)
}

/// Whether the first `version: X.Y.Z` in `text` is at least [`ETCD_VERSION_MIN`].
fn is_recent_etcd(text: &str) -> bool {
    let text = text.to_lowercase();
    let version = text.split_once("version: ").map_or("", |(_, version)| version);
    let numbers = version.split(['.', '-', '+', '\n']).map_while(|number| number.parse().ok());
    numbers.collect::<Vec<u32>>().as_slice() >= ETCD_VERSION_MIN.as_slice()
}

/// Returns a directory with Go, and with the sources of etcd, of Kubernetes' API server and of
/// their dependencies. Debian's packages include the tests and their certificates.
pub(crate) fn go_packages() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("GO_PACKAGES") {
        return Ok(dir.into());
    }
    let dir = run::target_dir()?.join("tools/go-packages");
    if !dir.exists() {
        let release = Release::unstable()?;
        let wanted = ["golang-go", "golang-etcd-server-dev", "golang-k8s-apiserver-dev"];
        let mut packages = release.with_dependencies(&wanted)?;
        packages.retain(|name| name.starts_with("golang-"));
        release.unpack(&packages, &dir)?;
    }
    Ok(dir)
}

/// Returns a directory with the files of containerd, runc and the CNI plugins.
pub(crate) fn container_packages() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("CONTAINER_PACKAGES") {
        return Ok(dir.into());
    }
    let dir = run::target_dir()?.join("tools/container-packages");
    if !dir.exists() {
        Release::SYSTEM.unpack(&["containerd", "runc", "containernetworking-plugins"], &dir)?;
    }
    Ok(dir)
}

/// nft, with which kube-proxy routes to a Service.
pub(crate) fn nftables() -> Result {
    from_debian(&["nft"], &["nftables"]).map(drop)
}

/// pgrep, with which docs/kubeadm.md waits for a static pod to stop.
pub(crate) fn pgrep() -> Result {
    from_debian(&["pgrep"], &["procps"]).map(drop)
}

/// Finds a program of Prometheus, or unpacks its Debian package into target/tools.
pub(crate) fn prometheus(variable: &str, name: &str) -> Result<PathBuf> {
    if let Some(found) = find(variable, name)? {
        return Ok(found);
    }
    let advice = format!("install Prometheus, and put {name} on PATH or name it in {variable}");
    // Before Debian 13, promtool has no package of its own.
    for package in ["prometheus", name] {
        let dir = run::target_dir()?.join("tools").join(package);
        if !dir.join("usr").exists() {
            Release::SYSTEM
                .unpack(&[package], &dir)
                .map_err(|error| format!("{error}; {advice}"))?;
        }
        let unpacked = dir.join("usr/bin").join(name);
        if unpacked.exists() {
            return Ok(unpacked);
        }
    }
    Err(format!("{name} is missing; {advice}"))
}

/// Finds a server program of Kubernetes, or installs them into target/tools with micromamba.
pub(crate) fn kubernetes(variable: &str, name: &str) -> Result<PathBuf> {
    from_conda(variable, name, &format!("kubernetes-server={KUBERNETES_VERSION}"))
}

/// Returns a directory with the server programs of the previous minor version of Kubernetes.
pub(crate) fn old_kubernetes() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("OLD_KUBERNETES") {
        return Ok(dir.into());
    }
    let package = format!("kubernetes-server={OLD_KUBERNETES_VERSION}");
    install_from_conda("kubeadm", &package)?.ok_or_else(|| {
        format!(
            "Kubernetes {OLD_KUBERNETES_VERSION} is missing; install micromamba, or name a \
             directory with its server programs in OLD_KUBERNETES"
        )
    })
}

pub(crate) fn kubectl() -> Result<PathBuf> {
    from_conda("KUBECTL", "kubectl", &format!("kubernetes-client={KUBERNETES_VERSION}"))
}

pub(crate) fn helm() -> Result<PathBuf> {
    from_conda("HELM", "helm", HELM_PACKAGE)
}

pub(crate) fn coredns() -> Result<PathBuf> {
    from_conda("COREDNS", "coredns", COREDNS_PACKAGE)
}

pub(crate) fn compose() -> Result<PathBuf> {
    from_conda("COMPOSE", "docker-compose", COMPOSE_PACKAGE)
}

pub(crate) fn zstd() -> Result<PathBuf> {
    from_conda("ZSTD", "zstd", ZSTD_PACKAGE)
}

/// An S3 server.
pub(crate) fn minio() -> Result<PathBuf> {
    from_conda("MINIO", "minio", MINIO_PACKAGE)
}

/// Finds a program of the encryption tool age, or installs them into target/tools with micromamba.
pub(crate) fn age(variable: &str, name: &str) -> Result<PathBuf> {
    from_conda(variable, name, AGE_PACKAGE)
}

pub(crate) fn nginx() -> Result<PathBuf> {
    // Only root has this directory on its PATH.
    let debians = PathBuf::from("/usr/sbin/nginx");
    if let Some(found) = find("NGINX", "nginx")? {
        return Ok(found);
    }
    if !debians.exists() {
        apt_install(&["nginx-light"])?;
    }
    if debians.exists() {
        return Ok(debians);
    }
    Err("nginx is missing; install it, and put it on PATH or name it in NGINX".to_owned())
}

/// Finds a program, or installs it into target/tools from a `package` of conda-forge.
pub(crate) fn from_conda(variable: &str, name: &str, package: &str) -> Result<PathBuf> {
    if let Some(found) = find(variable, name)? {
        return Ok(found);
    }
    install_from_conda(name, package)?.map(|bin| bin.join(name)).ok_or_else(|| {
        format!(
            "{name} is missing; install micromamba, or install {package} and put {name} on PATH or \
             name it in {variable}"
        )
    })
}

/// Returns the directory in target/tools that has the program `name` of a `package` of conda-forge.
/// Installs the package if necessary, and returns `None` if there is no micromamba for that.
fn install_from_conda(name: &str, package: &str) -> Result<Option<PathBuf>> {
    let dir = run::target_dir()?.join("tools").join(package.replace('=', "-"));
    let dir = path::absolute(&dir).map_err(run::file_error(&dir))?;
    let installed = dir.join("bin").join(name);
    if !installed.exists() && on_path(Path::new("micromamba")).is_some() {
        println!("Installing {package} into {}", dir.display());
        run::run(
            Command::new("micromamba")
                .args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"])
                .arg(&dir)
                .arg(package),
        )?;
    }
    Ok(installed.exists().then(|| dir.join("bin")))
}

pub(crate) fn openssl() -> Result<PathBuf> {
    if find("OPENSSL", "openssl")?.is_none() {
        apt_install(&["openssl"])?;
    }
    Ok(find("OPENSSL", "openssl")?.ok_or("openssl is missing; install it and try again")?)
}

/// Returns the directory of PostgreSQL's server programs.
pub(crate) fn postgresql() -> Result<PathBuf> {
    let locate = || {
        let dir = env::var_os("PG_BIN").map(PathBuf::from);
        // The `initdb` on the PATH may be a link that has none of the other programs beside it.
        let initdb = on_path(Path::new("initdb")).and_then(|path| path.canonicalize().ok());
        let dir = dir.or_else(|| Some(initdb?.parent()?.to_owned()));
        // Debian keeps the server programs off the PATH.
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let has_server = |dir: &PathBuf| dir.join("initdb").exists();
        let newest = versions.map(|version| version.path().join("bin")).filter(has_server).max();
        dir.or(newest).filter(has_server)
    };
    if locate().is_none() && env::var_os("PG_BIN").is_none() {
        apt_install(&["postgresql"])?;
    }
    let advice = "PostgreSQL's initdb is missing; install PostgreSQL (on Debian: apt-get install \
                  postgresql), or name its bin directory in PG_BIN";
    Ok(locate().ok_or(advice)?)
}

/// Returns a Python of version 3.11 or later. The system's comes before the one on `PATH`, which
/// may be in a home directory that other users cannot read.
pub(crate) fn python() -> Result<PathBuf> {
    let is_recent = |python: &PathBuf| {
        let check = "import sys; sys.exit(sys.version_info < (3, 11))";
        output(Command::new(python).args(["-c", check])).is_some()
    };
    let system = env::var_os("PYTHON").is_none().then(|| PathBuf::from("/usr/bin/python3"));
    let found = system.into_iter().chain(find("PYTHON", "python3")?).find(is_recent);
    Ok(found.ok_or("Python 3.11 or later is needed; put python3 on PATH or name it in PYTHON")?)
}

/// Installs a file of requirements into our virtual environment, and returns its Python.
pub(crate) fn python_with(requirements: &str) -> Result<PathBuf> {
    // Root runs PostgreSQL and Patroni as another user, who may not be able to read target/.
    let dir = if is_root() {
        PathBuf::from("/var/cache/raft-kv-venv")
    } else {
        run::target_dir()?.join("tools/venv")
    };
    let installed = dir.join("bin/python");
    if output(Command::new(&installed).args(["-c", "import pip"])).is_none() {
        let python = python()?;
        if output(Command::new(&python).args(["-c", "import ensurepip"])).is_none() {
            apt_install(&["python3-venv"])?;
        }
        run::run(Command::new(python).args(["-m", "venv", "--clear"]).arg(&dir))?;
    }
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"];
    run::run(Command::new(&installed).args(install).arg(requirements))?;
    Ok(installed)
}

fn is_root() -> bool {
    output(Command::new("id").arg("-u")).as_deref().map(str::trim) == Some("0")
}

/// Installs Debian packages if apt-get exists and we are root. Otherwise does nothing.
fn apt_install(packages: &[&str]) -> Result {
    if !is_root() || output(Command::new("apt-get").arg("--version")).is_none() {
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
fn cargo_tool(program: &str, version: &str) -> Result {
    let has = || -> Result<bool> {
        let mut command = tool(program, [])?;
        if program == "cargo-mutants" {
            // Cargo passes a subcommand its own name first, and this one requires that.
            command.arg("mutants");
        }
        let printed = output(command.arg("--version"));
        let found = printed.as_deref().and_then(|printed| printed.split_whitespace().nth(1));
        Ok(found.is_some_and(|found| found.trim_start_matches('v') == version))
    };
    if has()? {
        return Ok(());
    }
    let dir = run::target_dir()?.join("tools");
    println!("Installing {program} {version} into {} (once)", dir.display());
    run::run(
        cargo(["install", "--quiet", "--force", "--locked", "--version", version, "--root"])
            .arg(&dir)
            .arg(program)
            // A shared build directory compiles common dependencies once.
            .env("CARGO_TARGET_DIR", dir.join("build"))
            // These tools run for seconds, so optimizing them costs more time than it saves.
            .envs([
                ("CARGO_PROFILE_RELEASE_LTO", "off"),
                ("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "16"),
                ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0"),
            ]),
    )?;
    if has()? { Ok(()) } else { Err(format!("`{program}` was installed but does not run")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_versions_are_compared_as_numbers() {
        for text in ["etcd Version: 3.5.13\n", "etcdctl version: 3.6.0\n", "Version: 3.5.16-4\n"] {
            assert!(is_recent_etcd(text), "{text}");
        }
        for text in ["etcd Version: 3.5.9\nGo Version: 9.9.9\n", "Version: 3.4.23-4+b4\n", ""] {
            assert!(!is_recent_etcd(text), "{text}");
        }
    }
}
