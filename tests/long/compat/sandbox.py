"""Namespaces and cgroups in which a real kubelet can run without changing the machine.

Their root is an unprivileged user outside, so the kernel refuses the kubelet's writes to global
sysctls. That user must be able to read Python, this repository and the programs.
Needs root and util-linux. The branches for cgroup v2 have not been run yet.
"""
import contextlib, os, shlex, shutil, signal, subprocess, sys, tempfile
from pathlib import Path
from stores import output, until

# The outside ID of the sandbox's root. It is above those that useradd hands out.
FIRST_ID = 1_000_000_000
MEMORY_BYTES_MAX = 6 << 30
CGROUPS = Path("/sys/fs/cgroup")


def hierarchies():
    """{controllers: this process's cgroup} under cgroup v1. It is empty under v2."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return {controllers: path.lstrip("/") for _, controllers, path in lines if controllers}


def mount_point(controllers):
    return CGROUPS / controllers.removeprefix("name=")


@contextlib.contextmanager
def delegated_cgroup(group):
    """A new cgroup, below which the sandbox may create others."""
    def remove():
        for path, _, _ in os.walk(group, topdown=False):
            os.rmdir(path)
        return True

    group.mkdir()
    try:
        for file in group.iterdir():
            if file.name in ("memory.limit_in_bytes", "memory.max"):
                file.write_text(str(MEMORY_BYTES_MAX))
            elif file.name in ("cpuset.cpus", "cpuset.mems") and hierarchies():
                file.write_text((group.parent / file.name).read_text())
            elif file.name in ("tasks", "cgroup.procs", "cgroup.subtree_control"):
                os.chown(file, FIRST_ID, FIRST_ID)
        os.chown(group, FIRST_ID, FIRST_ID)
        yield group
    finally:
        until(f"the processes of {group} to end", remove)


@contextlib.contextmanager
def user_namespace():
    """Yields the command that runs its arguments as root of a new user namespace."""
    with subprocess.Popen(["unshare", "--user", "cat"], stdin=subprocess.PIPE) as holder:
        proc = Path(f"/proc/{holder.pid}")
        until("the user namespace", lambda: not (proc / "ns/user").samefile("/proc/self/ns/user"))
        for name in "uid_map", "gid_map":
            (proc / name).write_text(f"0 {FIRST_ID} 65536")
        yield ["nsenter", f"--user={proc}/ns/user"]


def run_inside(argv):
    """Runs a command in new cgroups and namespaces, and returns its exit status."""
    with contextlib.ExitStack() as stack:
        as_root = stack.enter_context(user_namespace())
        for path in sys.executable, __file__:
            if subprocess.run([*as_root, "test", "-r", path]).returncode:
                sys.exit(f"other users cannot read {path}; move it out of the private directory")
        home = Path(tempfile.mkdtemp(prefix="sandbox-"))
        os.chown(home, FIRST_ID, FIRST_ID)
        if "--keep" not in argv:
            stack.callback(shutil.rmtree, home)
        # Under v2, only the top cgroup can have both processes and children with controllers.
        parents = [mount_point(it) / path for it, path in hierarchies().items()] or [CGROUPS]
        groups = [stack.enter_context(delegated_cgroup(it / home.name)) for it in parents]
        # runc would find the machine's cgroups in the mount table, even if they were covered.
        script = [*(f"echo 0 > {shlex.quote(str(group))}/cgroup.procs" for group in groups),
                  f"umount --recursive {CGROUPS}", 'exec "$@"']
        prepare = ["unshare", "--mount", "sh", "-ec", "\n".join(script), "sh"]
        unshare = ["unshare", "--mount", "--net", "--ipc", "--uts", "--cgroup"]
        proxies = "http_proxy", "https_proxy", "all_proxy", "no_proxy"
        env = {name: it for name, it in os.environ.items() if name.lower() not in proxies}
        env |= {"SANDBOX": "entering", "HOME": str(home), "TMPDIR": str(home)}
        child = subprocess.Popen([*prepare, *as_root, *unshare, *argv], env=env)
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, lambda *_: child.kill())
        return child.wait()


def mount_cgroups():
    output("mount", "-t", "tmpfs" if hierarchies() else "cgroup2", "none", CGROUPS)
    for controllers in hierarchies():
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        output("mount", "--mkdir", "-t", "cgroup", "-o", options, "none", mount_point(controllers))
    if not hierarchies():
        # The kubelet can enable controllers only in a cgroup without processes.
        (CGROUPS / "init").mkdir()
        (CGROUPS / "init/cgroup.procs").write_text("0")


def mount_directories():
    """Gives the sandbox its own version of each file and directory that a worker writes to."""
    output("mount", "-t", "sysfs", "none", "/sys")
    mount_cgroups()
    resolver = Path("/etc/resolv.conf").resolve()
    for target in map(Path, ["/run", "/var/lib", "/var/log"]):
        (Path.home() / target.name).mkdir()
        output("mount", "--bind", Path.home() / target.name, target)
    if resolver.exists():
        (Path.home() / "resolv.conf").touch()
        output("mount", "--bind", Path.home() / "resolv.conf", resolver)
    else:  # systemd-resolved keeps it in /run
        resolver.parent.mkdir(parents=True, exist_ok=True)


def enter():
    """Restarts this script in a sandbox. Nothing that it starts or mounts there outlives it."""
    argv, stage = [sys.executable, "-B", *sys.argv], os.environ.get("SANDBOX")
    if stage == "entering":
        mount_directories()
        output("ip", "link", "set", "lo", "up")
        # The shell stays as process 1, and reaps orphans.
        init = ["unshare", "--pid", "--mount-proc", "--kill-child",
                "sh", "-ec", 'mount --make-rshared /; "$@"; exit', "sh"]
        os.execvpe("unshare", init + argv, {**os.environ, "SANDBOX": "entered"})
    elif stage != "entered":
        sys.exit(run_inside(argv))
