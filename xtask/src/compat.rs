//! `cargo xtask compat`: runs programs written for etcd on raft-kv. The checks are in
//! tests/long/compat.

use crate::run::{self, Result, cargo};
use crate::steps::{Step, run_steps};
use crate::{dist, tools};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask compat [--seeds N] [STEP]...

Runs programs written for etcd on three release-built nodes, and stops at the
first step that fails.

  differ       random requests get the same answers as from etcd; N seeds per
               area against a leader and against a follower (default 5)
  lag          the fields of responses relate as in etcd on a member that lags
  etcdctl      etcdctl's commands
  kubernetes   kube-apiserver and kube-controller-manager
  undo         ten deleted namespaces are brought back while Kubernetes'
               controllers run, one of them from the page in Chromium
  migration    kubeadm's etcd is replaced by raft-kv, and then by etcd again
  membership   kubeadm's and etcdctl's steps to add, move and remove members
  archive      continuous backup into MinIO under faults, 100 restores, and a
               revert and a restore under kube-apiserver
  go-storage   Kubernetes' own tests of its storage layer and watch cache
  go-etcd      etcd's own integration tests
  go-e2e       etcd's own end-to-end tests, which start the node as `etcd`
  patroni      two PostgreSQL servers under Patroni, also with a lagging member
  examples     the Python examples
  deploy       builds the artifacts of `cargo xtask dist`, installs and runs
               each, with the systemd units and the Compose file; needs root
  install      the archive, the Debian package and `cargo install --git` each run
               the README's transcript, and serve the page; needs root
  chart        the Helm chart and the image under a real kubelet; needs root
  kubeadm      the commands of docs/kubeadm.md under a real kubelet, with an
               upgrade of Kubernetes and a rollback; needs root
  monitoring   Prometheus, with the dashboard and alerts of deploy/monitoring,
               and with etcd's metrics

A program named by its variable or found on PATH is used first. Otherwise it is
installed if possible, or the step says what to install.

  ETCD, ETCDCTL, ETCDUTL    3.5.13 or later; unpacked into target/tools from
                            Debian unstable
  GO_PACKAGES               Go and the tests' sources, from Debian unstable
  DEBIAN_MIRROR,            where Debian unstable is, and the keys that sign it
  DEBIAN_KEYRING            (default: those of the system); the workflow Verify
                            names a snapshot that has the right versions
  KUBE_APISERVER,           installed into target/tools with micromamba
  KUBE_CONTROLLER_MANAGER,
  KUBE_SCHEDULER, KUBELET,
  KUBE_PROXY, COREDNS
  OLD_KUBERNETES            a directory with the server programs of the
                            previous minor version, likewise
  CONTAINER_PACKAGES        containerd, runc and the CNI plugins; unpacked
                            into target/tools from apt
  KUBECTL, KUBEADM, HELM,   kubectl, kubeadm, helm and docker-compose, likewise
  COMPOSE
  MINIO, AGE, AGE_KEYGEN,   minio, age, age-keygen and zstd, likewise
  ZSTD
  PROMETHEUS, PROMTOOL      unpacked into target/tools from apt
  PATRONI, PATRONICTL       installed with pip
  PG_BIN                    PostgreSQL's programs; installed with apt, as root
  PYTHON                    3.11 or later, to create a virtual environment

The virtual environment is target/tools/venv. For root it is
/var/cache/raft-kv-venv, because Patroni then runs as PG_USER (default nobody),
who must be able to read it.

  cargo xtask compat
  cargo xtask compat --seeds 200 differ    before a release
";

const DEFAULT_SEEDS: &str = "5";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let mut selected = arguments.to_vec();
    let mut seeds = DEFAULT_SEEDS;
    if let Some(at) = arguments.iter().position(|argument| *argument == "--seeds") {
        let is_valid = |text: &&str| text.parse::<u32>().is_ok_and(|count| count > 0);
        let given = arguments.get(at + 1).copied().filter(is_valid);
        seeds = given.ok_or("--seeds needs a positive number; see --help")?;
        selected.drain(at..at + 2);
    }
    let steps: [Step<&(dyn Fn() -> Result + Sync)>; 18] = [
        Step { name: "differ", run: &|| differ(seeds) },
        Step { name: "lag", run: &lag },
        Step { name: "etcdctl", run: &etcdctl },
        Step { name: "kubernetes", run: &kubernetes },
        Step { name: "undo", run: &undo },
        Step { name: "migration", run: &|| with_kubeadm("migration.py") },
        Step { name: "membership", run: &|| with_kubeadm("membership.py") },
        Step { name: "archive", run: &archive },
        Step { name: "go-storage", run: &|| go_suites("kubernetes/*") },
        Step { name: "go-etcd", run: &|| go_suites("etcd/*") },
        Step { name: "go-e2e", run: &go_e2e },
        Step { name: "patroni", run: &patroni },
        Step { name: "examples", run: &examples },
        Step { name: "deploy", run: &deploy },
        Step { name: "install", run: &|| with_artifacts(&tools::python()?, "installed.py", []) },
        Step { name: "chart", run: &chart },
        Step { name: "kubeadm", run: &kubeadm },
        Step { name: "monitoring", run: &monitoring },
    ];
    run_steps(&steps, &selected)
}

fn differ(seeds: &str) -> Result {
    let etcd = tools::etcd()?;
    let python = tools::python_with("tests/long/compat/requirements.txt")?;
    run::run(script(&python, "on_cluster.py")?.args(["differ", "--seeds", seeds]).env("ETCD", etcd))
}

fn lag() -> Result {
    let mut on_etcd = script(&tools::python()?, "lag.py")?;
    run::run(on_etcd.args(["--store", "etcd"]).env("ETCD", tools::etcd()?))?;
    consumer("lag.py", &[], [])
}

fn etcdctl() -> Result {
    let etcdctl = tools::etcdctl()?;
    run::run(script(&tools::python()?, "on_cluster.py")?.arg("etcdctl").env("ETCDCTL", etcdctl))
}

fn kubernetes() -> Result {
    let programs = [
        ("ETCDCTL", tools::etcdctl()?),
        ("OPENSSL", tools::openssl()?),
        ("KUBE_APISERVER", tools::kubernetes("KUBE_APISERVER", "kube-apiserver")?),
        (
            "KUBE_CONTROLLER_MANAGER",
            tools::kubernetes("KUBE_CONTROLLER_MANAGER", "kube-controller-manager")?,
        ),
    ];
    consumer("kubernetes.py", &["--tls"], programs)
}

fn undo() -> Result {
    tools::browser()?;
    let programs = [
        ("OPENSSL", tools::openssl()?),
        ("KUBE_APISERVER", tools::kubernetes("KUBE_APISERVER", "kube-apiserver")?),
        (
            "KUBE_CONTROLLER_MANAGER",
            tools::kubernetes("KUBE_CONTROLLER_MANAGER", "kube-controller-manager")?,
        ),
    ];
    consumer("undo.py", &[], programs)
}

/// Runs a script whose cluster kubeadm creates.
fn with_kubeadm(name: &str) -> Result {
    tools::fault_injection()?;
    let programs = [
        ("ETCD", tools::etcd()?),
        ("ETCDUTL", tools::etcdutl()?),
        ("KUBEADM", tools::kubernetes("KUBEADM", "kubeadm")?),
        ("ETCDCTL", tools::etcdctl()?),
        ("OPENSSL", tools::openssl()?),
        ("KUBE_APISERVER", tools::kubernetes("KUBE_APISERVER", "kube-apiserver")?),
    ];
    consumer(name, &[], programs)
}

fn archive() -> Result {
    tools::fault_injection()?;
    let programs = [
        ("MINIO", tools::minio()?),
        ("AGE", tools::age("AGE", "age")?),
        ("AGE_KEYGEN", tools::age("AGE_KEYGEN", "age-keygen")?),
        ("ZSTD", tools::zstd()?),
        ("OPENSSL", tools::openssl()?),
        ("KUBE_APISERVER", tools::kubernetes("KUBE_APISERVER", "kube-apiserver")?),
    ];
    consumer("archive.py", &[], programs)?;
    consumer("versioned_bucket.py", &[], [("MINIO", tools::minio()?)])
}

fn go_suites(pattern: &str) -> Result {
    consumer("go_suites.py", &[pattern], [("GO_PACKAGES", tools::go_packages()?)])
}

fn go_e2e() -> Result {
    tools::fault_injection()?;
    let programs = [
        ("GO_PACKAGES", tools::go_packages()?),
        ("ETCD", tools::etcd()?),
        ("ETCDCTL", tools::etcdctl()?),
        ("ETCDUTL", tools::etcdutl()?),
    ];
    consumer("go_suites.py", &["e2e/*"], programs)
}

fn patroni() -> Result {
    let program = |variable, name| match tools::find(variable, name)? {
        Some(found) => Ok(found),
        None => tools::python_with("tests/long/compat/requirements-patroni.txt")
            .map(|python| python.with_file_name(name)),
    };
    let programs = [
        ("ETCDCTL", tools::etcdctl()?),
        ("PG_BIN", tools::postgresql()?),
        ("PATRONI", program("PATRONI", "patroni")?),
        ("PATRONICTL", program("PATRONICTL", "patronictl")?),
    ];
    consumer("patroni.py", &[], programs.clone())?;
    consumer("patroni_lag.py", &[], programs)
}

fn examples() -> Result {
    // The examples leave the versions of their library's dependencies open.
    tools::python_with("tests/long/compat/requirements.txt")?;
    let python = tools::python_with("examples/python/requirements.txt")?;
    run::run(script(&python, "on_cluster.py")?.arg("examples"))
}

fn deploy() -> Result {
    let programs = [("COMPOSE", tools::compose()?), ("ETCDCTL", tools::etcdctl()?)];
    with_artifacts(&tools::python()?, "deploy.py", programs)
}

fn chart() -> Result {
    let programs = [
        ("HELM", tools::helm()?),
        ("OPENSSL", tools::openssl()?),
        ("KUBE_APISERVER", tools::kubernetes("KUBE_APISERVER", "kube-apiserver")?),
        (
            "KUBE_CONTROLLER_MANAGER",
            tools::kubernetes("KUBE_CONTROLLER_MANAGER", "kube-controller-manager")?,
        ),
        ("KUBE_SCHEDULER", tools::kubernetes("KUBE_SCHEDULER", "kube-scheduler")?),
        ("KUBE_PROXY", tools::kubernetes("KUBE_PROXY", "kube-proxy")?),
        ("KUBELET", tools::kubernetes("KUBELET", "kubelet")?),
        ("COREDNS", tools::coredns()?),
        ("CONTAINER_PACKAGES", tools::container_packages()?),
        ("KUBECTL", tools::kubectl()?),
        ("PROMTOOL", tools::prometheus("PROMTOOL", "promtool")?),
    ];
    tools::nftables()?;
    with_artifacts(&tools::python_with("tests/long/compat/requirements.txt")?, "chart.py", programs)
}

fn kubeadm() -> Result {
    tools::pgrep()?;
    let programs = [
        ("KUBEADM", tools::kubernetes("KUBEADM", "kubeadm")?),
        ("OLD_KUBERNETES", tools::old_kubernetes()?),
        ("KUBECTL", tools::kubectl()?),
        ("CONTAINER_PACKAGES", tools::container_packages()?),
        ("ETCD", tools::etcd()?),
        ("ETCDCTL", tools::etcdctl()?),
        ("ETCDUTL", tools::etcdutl()?),
    ];
    with_artifacts(&tools::python()?, "kubeadm_upgrade.py", programs)
}

/// Builds the release's artifacts, and runs a script that installs them.
fn with_artifacts<const N: usize>(
    python: &Path,
    name: &str,
    programs: [(&str, PathBuf); N],
) -> Result {
    tools::fault_injection()?;
    dist::run(&[])?;
    let mut command = script_on(python, name)?;
    command.args(["--store", "raft-kv"]).envs(programs).env("ARTIFACTS", dist::output_dir()?);
    command.env("MINIO", tools::minio()?);
    run::run(command.env("AGE_KEYGEN", tools::age("AGE_KEYGEN", "age-keygen")?))
}

fn monitoring() -> Result {
    tools::fault_injection()?;
    let programs = [
        ("PROMETHEUS", tools::prometheus("PROMETHEUS", "prometheus")?),
        ("PROMTOOL", tools::prometheus("PROMTOOL", "promtool")?),
    ];
    run::run(script(&tools::python()?, "monitoring.py")?.envs(programs))
}

/// Runs a script that starts its own cluster, and passes it `programs` as environment variables.
fn consumer<const N: usize>(name: &str, flags: &[&str], programs: [(&str, PathBuf); N]) -> Result {
    run::run(
        script(&tools::python()?, name)?.args(["--store", "raft-kv"]).args(flags).envs(programs),
    )
}

/// Builds the programs, and returns the command that runs a script of tests/long/compat on them.
fn script(python: &Path, name: &str) -> Result<Command> {
    // The check of undo uses the page.
    let mut build = cargo(["build", "--release", "--package", "raft-kv", "--bins"]);
    run::run(build.env_remove(run::WITHOUT_PAGE))?;
    script_on(python, name)
}

/// Returns the command that runs a script of tests/long/compat on the programs as they are.
fn script_on(python: &Path, name: &str) -> Result<Command> {
    let mut command = Command::new(python);
    // -B keeps bytecode files out of the source tree.
    command.arg("-B").arg(Path::new("tests/long/compat").join(name));
    command.env("RAFT_BIN", run::target_dir()?.join("release/raft-kv"));
    Ok(command)
}
