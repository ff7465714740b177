#!/usr/bin/env python3
"""The release's artifacts are installed and run, with the systemd units and the Compose file of deploy/.

Programs: COMPOSE (docker-compose), ETCDCTL, MINIO and AGE_KEYGEN, or on PATH; dpkg, systemd-analyze,
systemd-sysusers and strace. See also stores.py and containers.py. No systemd and no container engine runs.
"""
import json, os, re, shlex, shutil, socket, sys, threading
from pathlib import Path
from archive import BUCKET, Minio, create_identity
from containers import BRIDGE, SECONDS, Container, Image, Network, artifact, assert_no_cluster, directory, isolate, unpack
from stores import fetch, main, output, program, same, skipped, until

DEPLOY, IDS = Path(__file__).resolve().parents[3] / "deploy", (1, 2, 3)
UNIT, ARCHIVER_UNIT = DEPLOY / "systemd/raft-kv.service", DEPLOY / "systemd/raft-kv-archiver.service"

# The highest exposure that `systemd-analyze security` may report, in tenths.
EXPOSURE_MAX = 15


def unit_values(key, unit=UNIT):
    return re.findall(rf"^{key}=(.*)$", unit.read_text(), re.M)


def system_calls(name):
    """Expands a name of systemd's system call filter."""
    if not name.startswith("@"):
        return {name}
    lines = [line.strip() for line in output("systemd-analyze", "syscall-filter", name).splitlines()[1:]]
    return set().union(*(system_calls(line) for line in lines if line and not line.startswith("#")))


def traced(file, command):
    """Makes the command write the names of its system calls to a file when it ends."""
    return ["strace", "-D", "-f", "-c", "-U", "name", "-o", file, *command]


def allowed_calls(file, unit):
    """The system calls in that file, after a check against the unit's filter."""
    until("strace's summary", lambda: "total" in file.read_text())
    used = set(re.findall(r"^\w+$", file.read_text(), re.M)) - {"syscall", "total"}
    allowed, denied = (set().union(*map(system_calls, it.lstrip("~").split())) for it in unit_values("SystemCallFilter", unit))
    same(used - (allowed - denied), set())
    return used


class Deploy:
    def __init__(self, run, _store):
        self.run, self.network, self.image = run, Network(run), Image(run)
        self.release, self.tree = unpack("raft-kv-*-linux-*.tar.gz", run.dir), directory(run.dir / "tree")
        self.cli = self.release / "bin/raft-cli"
        self.minio, self.recipient = Minio(run, BRIDGE), create_identity(run.dir / "identity")

    def archived(self, url, key):
        """The values that a key has had, according to an archive."""
        changes = output(self.cli, "--json", "history", key, "--from", url, "--identity", self.run.dir / "identity",
                         env=self.minio.env)
        return [json.loads(line)["value"] for line in changes.splitlines()]

    def check_checksums_cover_every_artifact(self):
        folder = artifact("SHA256SUMS").parent
        same(len(output("sha256sum", "--check", "SHA256SUMS", cwd=folder).splitlines()), len(os.listdir(folder)) - 1)

    def check_checker_accepts_the_example_beside_it(self):
        checker, trace = unpack("raft-check-*.tar.gz", self.run.dir), self.run.dir / "trace.jsonl"
        trace.write_text(output(sys.executable, "-B", checker / "examples/traces/figure2.py", "--seconds", "2"))
        assert output(checker / "raft-check", trace).startswith("OK")

    def check_archive_runs_without_any_library_and_serves_the_page_of_the_page_archive(self):
        node = Container(self.network, "bare", "900:900", {}, [
            (self.release / "bin", "/bin", True), (directory(self.run.dir / "bare-data", "900:900"), "/data", False)])
        self.network.names["bare"] = node.ip
        node.start("/bin/raft-kv", "--insecure", "--listen=bare:8001", "--data-dir=/data")
        node.exec("/bin/raft-cli", "--cluster=bare:8001", "--timeout=60", "set", "name", "Alice")
        page, port = unpack("*-page.tar.gz", self.run.dir), self.run.port()
        self.run.spawn("page", sys.executable, "-m", "http.server", "--directory", page, port)
        names = [file.name for file in page.iterdir() if file.suffix != ".gz"]
        assert any(name.endswith(".wasm") for name in names), names
        for name in names:
            embedded = fetch(f"http://{node.ip}:8001/{name}")[1]
            embedded = embedded.replace(b" data-served-by-node", b"", 1) if name == "index.html" else embedded
            same(until(name, lambda: fetch(f"http://127.0.0.1:{port}/{name}")), (200, embedded))
        assert (page / "boot.js").read_bytes() in artifact("*.html").read_bytes()
        assert artifact("*.html").read_bytes()[-4096:] not in (self.release / "bin/raft-kv").read_bytes()
        node.stop()

    def dpkg(self, *args):
        return output("dpkg", f"--root={self.tree}", "--force-script-chrootless", *args, timeout=SECONDS)

    def check_package_installs_units_accounts_manual_pages_and_completions(self):
        for path in "etc", "var/lib/dpkg":
            (self.tree / path).mkdir(parents=True)
        self.dpkg("--install", artifact("*.deb"))
        for unit in UNIT, ARCHIVER_UNIT:
            same((self.tree / "usr/lib/systemd/system" / unit.name).read_text(), unit.read_text())
            assert re.search(f"^{unit_values('User', unit)[0]}:", (self.tree / "etc/passwd").read_text(), re.M)
        same((self.tree / "etc/raft-kv-archiver/environment").stat().st_mode & 0o777, 0o600)
        assert "no\\-bootstrap" in output("zcat", self.tree / "usr/share/man/man1/raft-kv.1.gz")
        assert "cannot be undone" in output("zcat", self.tree / "usr/share/man/man1/raft-cli-upgrade-finalize.1.gz")
        complete = 'source "$0"; COMP_WORDS=(raft-cli upg); COMP_CWORD=1; $(complete -p raft-cli | grep -o "_raft[^ ]*") raft-cli upg raft-cli; echo $COMPREPLY'
        same(output("bash", "-c", complete, self.tree / "usr/share/bash-completion/completions/raft-cli"), "upgrade")

    def check_systemd_accepts_the_units(self):
        script, levels = 'mount --bind "$0" /usr/local/bin && exec systemd-analyze verify "$1" 2>&1', []
        for unit in UNIT, ARCHIVER_UNIT:
            same(output("unshare", "--mount", "sh", "-c", script, self.tree / "usr/bin", unit), "")
            report = output("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", unit)
            levels.append(re.search(r"exposure level.*: (\S+ \w+)", report)[1])
        return " and ".join(levels)

    def machine(self, name, user, env, mounts):
        """A container with this machine's programs, and those of the package."""
        system = [(path, path, True) for path in ("/usr", "/bin", "/lib", "/lib64", "/etc/ssl") if os.path.exists(path)]
        return Container(self.network, name, user, {"PATH": "/usr/local/bin:/usr/bin:/bin", **env},
                         [*system, (self.tree / "usr/bin", "/usr/local/bin", True), *mounts])

    def start_archiver_unit(self):
        certs = self.run.dir / "archiver-certs"
        output(self.cli, "certs", "client", self.run.dir / "db-certs", "root", "--out", certs)
        output("chown", "-R", "901:901", certs)
        example = re.findall(r"^(\w+)=(.*)$", (self.tree / "etc/raft-kv-archiver/environment").read_text(), re.M)
        env = {**dict(it.split("=", 1) for it in unit_values("Environment", ARCHIVER_UNIT)), **dict(example),
               **self.minio.env, "ARCHIVE_URL": f"s3://{BUCKET}/systemd", "ARCHIVE_RECIPIENT": self.recipient}
        mounts = [(certs, "/etc/raft-kv-archiver/certs", True),
                  (directory(self.run.dir / "private-tmp", mode=0o1777), "/var/tmp", False)]
        command = [re.sub(r"\$\{(\w+)\}", lambda match: env[match[1]], it)
                   for it in shlex.split(unit_values("ExecStart", ARCHIVER_UNIT)[0])]
        return self.machine("archiver", "901:901", env, mounts).start(*traced("/var/tmp/calls", command))

    def check_units_run_with_the_example_settings_and_within_their_system_call_filters(self):
        output(self.cli, "certs", "init", self.run.dir / "db-certs", "db1", "db2", "db3")
        sockets, received, nodes = directory(self.run.dir / "notify"), [], []
        systemd = self.run.cleanup.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(str(sockets / "socket"))
        (sockets / "socket").chmod(0o777)
        threading.Thread(target=lambda: received.extend(iter(lambda: systemd.recv(4096), b"")), daemon=True).start()
        for id in IDS:
            etc = directory(self.run.dir / f"etc-{id}")
            (etc / "raft-kv.toml").write_text((self.tree / "etc/raft-kv/raft-kv.toml").read_text().replace("id = 1", f"id = {id}"))
            shutil.copytree(self.run.dir / "db-certs", etc / "certs")
            output("chown", "-R", "900:900", etc / "certs")
            mounts = [(etc, "/etc/raft-kv", True), (sockets, "/run/systemd", True),
                      (directory(self.run.dir / f"state-{id}", "900:900", 0o700), "/var/lib/raft-kv", False)]
            env = {"NOTIFY_SOCKET": "/run/systemd/socket", "WATCHDOG_USEC": 60_000_000} if id == 1 else {}
            nodes.append(self.machine(f"db{id}", "900:900", env, mounts))
            self.network.names[f"db{id}"] = nodes[-1].ip
        command = shlex.split(unit_values("ExecStart")[0])

        def notified(text):
            until(text, lambda: text.encode() in b"".join(received), SECONDS)
        nodes[0].start(*traced("/var/lib/raft-kv/calls", command))
        notified("READY=1")
        for node in nodes[1:]:
            node.start(*command)
        cli = ["raft-cli", "--cluster=db1:8001,db2:8001,db3:8001", "--certs-dir=/etc/raft-kv/certs", "--timeout=60"]
        nodes[0].exec(*cli, "init")
        notified("STATUS=ready")
        output(*shlex.split(unit_values("ExecReload")[0].replace("$MAINPID", str(nodes[0].process.pid))))
        nodes[0].exec(*cli, "set", "a", "b")
        archiver = self.start_archiver_unit()
        until("the write in the archive", lambda: self.archived(archiver.env["ARCHIVE_URL"], "a") == ["b"], SECONDS)
        nodes[2].exec(*cli, "backup", "/var/lib/raft-kv/backup")
        archiver.stop()
        for node in nodes:
            node.process.terminate()
            node.process.wait()
        # The runbook stops all nodes, and restores as the node's user, who cannot write to /var/lib.
        nodes[2].exec("raft-kv", "restore", "/var/lib/raft-kv/backup", "--config=/etc/raft-kv/raft-kv.toml", "--replace")
        for node in nodes:
            node.stop()
        notified("STOPPING=1")
        by_node = allowed_calls(self.run.dir / "state-1/calls", UNIT)
        by_archiver = allowed_calls(self.run.dir / "private-tmp/calls", ARCHIVER_UNIT)
        assert "fdatasync" in by_node and "connect" in by_archiver, (by_node, by_archiver)
        return f"{len(by_node)} and {len(by_archiver)} different system calls"

    def check_package_is_upgraded_and_removed_without_touching_the_settings(self):
        settings = self.tree / "etc/raft-kv/raft-kv.toml"
        settings.write_text("id = 7\n")
        assert "one machine at a time" in self.dpkg("--install", artifact("*.deb"))
        self.dpkg("--remove", "raft-kv")
        same((settings.read_text(), (self.tree / "usr/bin/raft-kv").exists()), ("id = 7\n", False))

    def docker_run(self, name, env, volumes):
        """A container of the image. volumes has (name, path in the container, whether it is read-only)."""
        mounts = [(self.image.volume(self.run.dir / f"volume-{source}", target), target, is_read_only)
                  for source, target, is_read_only in volumes]
        container = Container(self.network, name, self.image.config["User"], {**self.image.env, **env},
                              self.image.mounts + mounts, self.image.config["WorkingDir"])
        self.network.names[name] = container.ip
        return container

    def check_image_runs_one_node_under_both_names_as_its_readme_says(self):
        same(self.image.config["User"], "10001:10001")
        same(sorted(file.name for file in self.image.root.glob("**/*bin/*")), ["etcd", "raft-cli", "raft-kv"])
        examples = re.findall(r"^    docker run .* raft-kv:\S+ (.*)$", (DEPLOY / "README.md").read_text().replace("\\\n", ""), re.M)
        for example, port in zip(examples, (8001, 2379), strict=True):
            node = self.docker_run("db", {}, [(port, target, False) for target in self.image.config["Volumes"]])
            node.start(*shlex.split(example))
            etcdctl = [program("ETCDCTL", "etcdctl"), f"--endpoints={node.ip}:{port}"]
            until("a write", lambda: output(*etcdctl, "put", "name", "Alice"), SECONDS)
            until("the published address", lambda: f" http://db:{port}, false" in output(*etcdctl, "member", "list"))
            node.stop()

    def service(self, name):
        """A container for a service of the compose file, and its command."""
        service = self.services[name]
        assert any(tag.endswith("/" + service["image"]) for tag in self.image.tags), self.image.tags
        volumes = [(it["source"], it["target"], it.get("read_only", False)) for it in service["volumes"]]
        command = (service["entrypoint"] or []) + (service["command"] or self.image.config["Cmd"])
        return self.docker_run(name, service["environment"], volumes), command

    def compose_up(self):
        return [node.start(*command) for node, command in (self.service(f"node{id}") for id in IDS)]

    def check_compose_file_runs_three_nodes_and_keeps_their_data(self):
        file = DEPLOY / "docker/compose.yaml"
        config = output(program("COMPOSE", "docker-compose"), "--file", file, "--profile", "tools", "config", "--format", "json")
        self.services = json.loads(config)["services"]
        certs, init, write = map(str.split, re.findall(r"run --rm cli (.*?)(?: +once)?$", file.read_text(), re.M))
        cli, health = self.service("cli")[0], self.services["node1"]["healthcheck"]["test"][1:]
        cli.exec("raft-cli", *certs)
        for request in write, ["get", "name"]:
            nodes = self.compose_up()
            if request is write:
                assert not nodes[0].passes(*health)
                cli.exec("raft-cli", *init)
            for node in nodes:
                until("the health check", lambda: node.passes(*health), SECONDS)
            answer = cli.exec("raft-cli", "--timeout=60", *request)
            for node in nodes:
                node.stop()
        same(answer, "Alice")

    def check_compose_file_runs_an_archiver_that_stores_the_last_write_when_it_is_stopped(self):
        nodes, (archiver, command) = self.compose_up(), self.service("archiver")
        archiver.start(*command)
        until("a full backup", lambda: archiver.passes("raft-kv", "inspect", command[-1]), SECONDS)
        archiver.exec("raft-cli", "--timeout=60", "set", "name", "Bob")
        for process in archiver, *nodes:
            process.stop()
        same(self.archived(f"file://{self.run.dir}/volume-archive/archive", "name"), ["Alice", "Bob"])

    def check_compose_file_starts_no_cluster_on_new_volumes(self):
        for id in IDS:
            shutil.rmtree(self.run.dir / f"volume-data{id}")
        nodes = self.compose_up()
        assert_no_cluster(nodes)
        for node in nodes:
            node.stop()


if __name__ == "__main__":
    if os.geteuid() == 0:
        isolate()
        main(Deploy, seconds=1200, starts_store=False)
    else:
        skipped("the checks of deploy/ need root, for network namespaces")
