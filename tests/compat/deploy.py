#!/usr/bin/env python3
"""The files in deploy/: each is validated by its real tool, and its commands run as plain processes.

Programs: KUBE_APISERVER, KUBE_CONTROLLER_MANAGER, KUBECTL, COMPOSE (docker-compose), MINIO, AGE_KEYGEN
and OPENSSL, or on PATH; systemd-analyze, strace and curl; raft-cli next to RAFT_BIN. See also stores.py and
containers.py.
No image is built, and no systemd, container engine, scheduler or kubelet runs.
"""
import base64, json, os, re, shlex, shutil, socket, threading, time
from pathlib import Path
from archive import BUCKET, Minio, create_identity
from containers import BRIDGE, Container, Network, isolate
from kubernetes import Kubernetes
from stores import kill, main, output, program, same, until

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
UNIT, MANIFEST = DEPLOY / "systemd/raft-kv.service", DEPLOY / "kubernetes/raft-kv.yaml"
ARCHIVER_UNIT, ARCHIVER_MANIFEST = UNIT.with_name("raft-kv-archiver.service"), MANIFEST.with_name("archiver.yaml")
NAMESPACE, IDS, SECONDS = "store", (1, 2, 3), 120

# The highest exposure that `systemd-analyze security` may report, in tenths.
EXPOSURE_MAX = 15


def instructions(name):
    """The arguments of each such instruction in the last stage of the Dockerfile."""
    stage = (DEPLOY / "docker/Dockerfile").read_text().replace("\\\n", "").rsplit("\nFROM ", 1)[1]
    return re.findall(rf"^{name} (.*)$", stage, re.M)


IMAGE_ENV, IMAGE_USER = dict(line.split("=", 1) for line in instructions("ENV")), instructions("USER")[0]
ENTRYPOINT = json.loads(instructions("ENTRYPOINT")[0])
HEALTHCHECK = ["sh", "-c", instructions("HEALTHCHECK")[0].split("CMD ", 1)[1]]
CA_CERTIFICATES = [("/etc/ssl/certs", "/etc/ssl/certs", True)]
IMAGE_MOUNTS = CA_CERTIFICATES if "ca-certificates" in instructions("RUN")[0].split() else []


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


def assert_no_cluster(nodes):
    """Watches the nodes for several times as long as a bootstrap takes."""
    for node in nodes:
        until("the node to listen", lambda: node.get("/livez")[0] == 200, SECONDS)
    for _ in range(10):
        for node in nodes:
            status, body = node.get("/readyz")
            assert status == 503 and "not_admitted" in body["not_ready"], body
        time.sleep(0.5)
    assert not any("election" in node.log() for node in nodes)


class Deploy:
    def __init__(self, run, store):
        self.run, self.network, self.cluster, self.pods = run, Network(run), Kubernetes(run, store), {}
        self.cli = Path(program("RAFT_BIN", "raft-kv")).with_name("raft-cli")
        self.minio, self.recipient = Minio(run, BRIDGE), create_identity(run.dir / "identity")

    def archiver_settings(self, prefix):
        """The example environment file, filled in."""
        example = dict(re.findall(r"^(\w+)=(.*)$", ARCHIVER_UNIT.with_suffix(".env").read_text(), re.M))
        return {**example, **self.minio.env, "ARCHIVE_URL": f"s3://{BUCKET}/{prefix}", "ARCHIVE_RECIPIENT": self.recipient}

    def archived(self, url, key):
        """The values that a key has had, according to an archive."""
        changes = output(self.cli, "--json", "history", key, "--from", url, "--identity", self.run.dir / "identity",
                         env=self.minio.env)
        return [json.loads(line)["value"] for line in changes.splitlines()]

    def directory(self, name, owner="0:0", mode=0o755):
        path = self.run.dir / name
        if not path.exists():
            path.mkdir()
            os.chown(path, *map(int, owner.split(":")))
            path.chmod(mode)
        return path

    def check_systemd_accepts_the_units(self):
        script, levels = 'mount --bind "$0" /usr/local/bin && exec systemd-analyze verify "$1" 2>&1', []
        output("systemd-sysusers", "--dry-run", UNIT.with_suffix(".sysusers"))
        for unit in UNIT, ARCHIVER_UNIT:
            same(output("unshare", "--mount", "sh", "-c", script, self.cli.parent, unit), "")
            assert f"\nu {unit_values('User', unit)[0]} " in UNIT.with_suffix(".sysusers").read_text()
            report = output("systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", unit)
            levels.append(re.search(r"exposure level.*: (\S+ \w+)", report)[1])
        return " and ".join(levels)

    def start_archiver_unit(self):
        certs = self.run.dir / "archiver-certs"
        output(self.cli, "certs", "client", self.run.dir / "db-certs", "root", "--out", certs)
        output("chown", "-R", "901:901", certs)
        env = {**dict(it.split("=", 1) for it in unit_values("Environment", ARCHIVER_UNIT)), **self.archiver_settings("systemd")}
        mounts = [(certs, "/etc/raft-kv-archiver/certs", True), *CA_CERTIFICATES,
                  (self.directory("private-tmp", mode=0o1777), "/var/tmp", False)]
        command = [re.sub(r"\$\{(\w+)\}", lambda match: env[match[1]], it)
                   for it in shlex.split(unit_values("ExecStart", ARCHIVER_UNIT)[0])]
        return Container(self.network, "archiver", "901:901", env, mounts).start(*traced("/var/tmp/calls", command))

    def check_units_run_with_the_example_settings_and_within_their_system_call_filters(self):
        output(self.cli, "certs", "init", self.run.dir / "db-certs", "db1", "db2", "db3")
        sockets, received, nodes = self.directory("notify"), [], []
        systemd = self.run.cleanup.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(str(sockets / "socket"))
        (sockets / "socket").chmod(0o777)
        threading.Thread(target=lambda: received.extend(iter(lambda: systemd.recv(4096), b"")), daemon=True).start()
        for id in IDS:
            etc = self.directory(f"etc-{id}")
            (etc / "raft-kv.toml").write_text(UNIT.with_suffix(".toml").read_text().replace("id = 1", f"id = {id}"))
            shutil.copytree(self.run.dir / "db-certs", etc / "certs")
            output("chown", "-R", "900:900", etc / "certs")
            mounts = [(etc, "/etc/raft-kv", True), (sockets, "/run/systemd", True),
                      (self.directory(f"state-{id}", "900:900", 0o700), "/var/lib/raft-kv", False)]
            env = {"NOTIFY_SOCKET": "/run/systemd/socket", "WATCHDOG_USEC": 60_000_000} if id == 1 else {}
            nodes.append(Container(self.network, f"db{id}", "900:900", env, mounts))
            self.network.publish({f"db{id}": nodes[-1].ip})
        command = shlex.split(unit_values("ExecStart")[0])

        def notified(text):
            until(text, lambda: text.encode() in b"".join(received), SECONDS)
        nodes[0].start(*traced("/var/lib/raft-kv/calls", command))
        notified("READY=1")
        for node in nodes[1:]:
            node.start(*command)
        for node in nodes:
            node.exec("raft-kv", "init", "--config", "/etc/raft-kv/raft-kv.toml")
        notified("STATUS=ready")
        output(*shlex.split(unit_values("ExecReload")[0].replace("$MAINPID", str(nodes[0].process.pid))))
        nodes[0].exec("raft-cli", "--cluster=db1:8001", "--certs-dir=/etc/raft-kv/certs", "--timeout=60", "set", "a", "b")
        archiver = self.start_archiver_unit()
        until("the write in the archive", lambda: self.archived(archiver.env["ARCHIVE_URL"], "a") == ["b"], SECONDS)
        for process in archiver, *nodes:
            process.stop()
        notified("STOPPING=1")
        by_node = allowed_calls(self.run.dir / "state-1/calls", UNIT)
        by_archiver = allowed_calls(self.run.dir / "private-tmp/calls", ARCHIVER_UNIT)
        assert "fdatasync" in by_node and "connect" in by_archiver, (by_node, by_archiver)
        return f"{len(by_node)} and {len(by_archiver)} different system calls"

    def check_image_runs_one_node_and_its_health_check_works(self):
        mounts = [(self.directory("anonymous", IMAGE_USER, 0o700), instructions("VOLUME")[0], False)]
        node = Container(self.network, "image", IMAGE_USER, IMAGE_ENV, mounts)
        assert not node.passes(*HEALTHCHECK)
        node.start(*ENTRYPOINT, "--insecure")
        until("the health check", lambda: node.passes(*HEALTHCHECK), SECONDS)
        node.stop()

    def service(self, name):
        """A container for a service of the compose file, and its command."""
        service = self.services[name]
        mounts = [(self.directory(f"volume-{volume['source']}"), volume["target"], volume.get("read_only", False))
                  for volume in service["volumes"]]
        env = {**IMAGE_ENV, **service.get("environment", {})}
        container = Container(self.network, name, service.get("user", IMAGE_USER), env, IMAGE_MOUNTS + mounts)
        self.network.publish({name: container.ip})
        return container, (service["entrypoint"] or ENTRYPOINT) + (service["command"] or [])

    def compose_up(self):
        return [node.start(*command) for node, command in (self.service(f"node{id}") for id in IDS)]

    def check_compose_file_runs_three_nodes_and_keeps_their_data(self):
        config = output(program("COMPOSE", "docker-compose"), "--file", DEPLOY / "docker/compose.yaml",
                        "--profile", "tools", "config", "--format", "json")
        self.services = json.loads(config)["services"]
        setup, command = self.service("setup")
        setup.exec(*command)
        assert not setup.passes(*command), "the setup ran twice"
        cli, _ = self.service("cli")
        for request in ["set", "name", "Alice"], ["get", "name"]:
            nodes = self.compose_up()
            for node in nodes:
                until("the health check", lambda: node.passes(*self.services["node1"]["healthcheck"]["test"][1:]), SECONDS)
                assert node.passes(*HEALTHCHECK)
            answer = cli.exec("raft-cli", "--timeout=60", *request)
            for node in nodes:
                node.stop()
        same(answer, "Alice")

    def check_compose_file_runs_an_archiver_that_stores_the_last_write_when_it_is_stopped(self):
        volume = self.directory("volume-archive", IMAGE_USER, 0o700)  # Docker copies the owner from the image.
        nodes, (archiver, command) = self.compose_up(), self.service("archiver")
        archiver.start(*command)
        until("a full backup", lambda: archiver.passes("raft-kv", "inspect", command[-1]), SECONDS)
        archiver.exec("raft-cli", "--timeout=60", "set", "name", "Bob")
        for process in archiver, *nodes:
            process.stop()
        same(self.archived(f"file://{volume}/archive", "name"), ["Alice", "Bob"])

    def check_compose_file_starts_no_cluster_on_new_volumes(self):
        for id in IDS:
            shutil.rmtree(self.run.dir / f"volume-data{id}")
            self.directory(f"volume-data{id}", IMAGE_USER, 0o700)  # Docker copies the owner from the image.
        nodes = self.compose_up()
        assert_no_cluster(nodes)
        for node in nodes:
            node.stop()

    def kubectl(self, *args, **options):
        return output(program("KUBECTL", "kubectl"), "--kubeconfig", self.run.dir / "kubeconfig", "--warnings-as-errors",
                      "--cache-dir", self.run.dir / "cache", "--namespace", NAMESPACE, *args, timeout=SECONDS, **options)

    def check_kubernetes_accepts_the_manifests_under_restricted_pod_security(self):
        self.cluster.start(compaction="5m")
        self.cluster.write_kubeconfig()
        self.kubectl("create", "namespace", NAMESPACE)
        self.kubectl("label", "namespace", NAMESPACE, *(f"pod-security.kubernetes.io/{mode}=restricted"
                                                        for mode in ("enforce", "warn")))
        for good, bad in ("minReadySeconds", "minReadySecs"), ("Escalation: false", "Escalation: true"):
            try:
                self.kubectl("apply", "--validate=strict", "--dry-run=server", "-f", "-",
                             input=MANIFEST.read_text().replace(good, bad))
            except AssertionError:
                continue
            raise AssertionError(f"the API server accepts {bad}")
        certs = self.run.dir / "pod-certs"
        output(self.cli, "certs", "init", certs, f"*.raft-kv.{NAMESPACE}.svc", f"raft-kv-client.{NAMESPACE}.svc")
        self.kubectl("create", "secret", "generic", "raft-kv-tls", f"--from-file={certs}/ca.crt",
                     f"--from-file=tls.crt={certs}/node.crt", f"--from-file=tls.key={certs}/node.key")
        output(self.cli, "certs", "client", certs, "root", "--out", certs / "archiver")
        self.kubectl("create", "secret", "generic", "raft-kv-archiver-tls", f"--from-file={certs}/archiver")
        self.kubectl("create", "secret", "generic", "raft-kv-archiver",
                     *(f"--from-literal={name}={value}" for name, value in self.archiver_settings("kubernetes").items()))
        self.kubectl("apply", "--validate=strict", "-f", MANIFEST, "-f", ARCHIVER_MANIFEST)
        controllers = self.run.spawn(
            "controllers", program("KUBE_CONTROLLER_MANAGER", "kube-controller-manager"), "--kubeconfig=kubeconfig",
            "--secure-port=0", "--controllers=statefulset,disruption,deployment,replicaset", "--leader-elect=false",
            "--flex-volume-plugin-dir=plugins")

        def get(*args):
            return json.loads(self.kubectl("get", "--output=json", *args))
        until("the budget to cover 3 pods", lambda: get("pdb/raft-kv")["status"]["expectedPods"] == 3, SECONDS)
        self.specs = until("3 pods", lambda: {id: get(f"pod/raft-kv-{id}") for id in IDS}, SECONDS)
        self.archiver_spec = until("the archiver's pod", lambda: get(
            "pods", "--selector=app.kubernetes.io/name=raft-kv-archiver")["items"], SECONDS)[0]
        self.secrets = {it["metadata"]["name"]: {name: base64.b64decode(data) for name, data in it["data"].items()}
                        for it in get("secrets")["items"]}
        kill(controllers)
        kill(self.cluster.server)

    def run_pod(self, pod):
        """Does the kubelet's part for a pod that a controller has created."""
        metadata, spec = pod["metadata"], pod["spec"]
        (container,), security = spec["containers"], spec["securityContext"]
        fields = {"metadata.namespace": metadata["namespace"],
                  **{f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}}
        env = {name: value.decode() for source in container.get("envFrom", [])
               for name, value in self.secrets[source["secretRef"]["name"]].items()}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], text)
        for variable in container["env"]:
            env[variable["name"]] = (fields[variable["valueFrom"]["fieldRef"]["fieldPath"]] if "valueFrom" in variable
                                     else expand(variable["value"]))
        volumes, group = {}, f"0:{security['fsGroup']}"
        for volume in spec["volumes"]:
            if "secret" in volume:
                path = self.directory(volume["secret"]["secretName"])
                for name, data in self.secrets[path.name].items():
                    if not (path / name).exists():
                        (path / name).write_bytes(data)
                        (path / name).chmod(volume["secret"]["defaultMode"])
                        output("chown", group, path / name)
            elif "emptyDir" in volume:
                path = self.directory(f"{metadata['name']}-{volume['name']}", group, 0o2777)
            else:
                path = self.directory(volume["persistentVolumeClaim"]["claimName"], group, 0o2775)
            volumes[volume["name"]] = path
        mounts = [(volumes[it["name"]], it["mountPath"], it.get("readOnly", False)) for it in container["volumeMounts"]]
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        command = container.get("command", ENTRYPOINT) + container.get("args", [])
        started = Container(self.network, metadata["name"], user, {**IMAGE_ENV, **env}, IMAGE_MOUNTS + mounts)
        return started.start(*map(expand, command))

    def start_pod(self, id):
        self.pods[id] = self.run_pod(self.specs[id])

    def publish(self, *ids):
        for id in ids:
            spec = self.specs[id]["spec"]
            self.network.publish({f"{spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc": self.pods[id].ip})

    def await_probe(self, kind, *ids):
        for id in ids:
            (container,) = self.specs[id]["spec"]["containers"]
            request = container[f"{kind}Probe"]["httpGet"]
            (port,) = [it["containerPort"] for it in container["ports"] if it["name"] == request["port"]]
            same(request["scheme"], "HTTPS")
            until(f"the {kind} probe of pod {id}", lambda: self.pods[id].get(request["path"], port)[0] == 200, SECONDS)

    def replace_pods(self, *ids, lose_volumes=False):
        """Loses the pods' machines. The new pods start while their names still have the old addresses."""
        for id in ids:
            self.pods[id].destroy()
            if lose_volumes:
                shutil.rmtree(self.run.dir / f"data-raft-kv-{id}")
        for id in ids:
            self.start_pod(id)
        self.await_probe("startup", *ids)
        self.publish(*ids)

    def assert_data_is_intact(self):
        self.await_probe("readiness", *IDS)
        for pod in self.pods.values():
            same(pod.exec("raft-cli", "--timeout=60", "--cluster=localhost:8001", "get", "--local", "name"), "Alice")

    def check_pods_wait_for_their_names_and_for_init(self):
        for id in IDS:
            self.start_pod(id)
        self.await_probe("startup", *IDS)
        self.publish(*IDS)
        assert_no_cluster(self.pods.values())
        self.await_probe("liveness", *IDS)
        for pod in self.pods.values():
            pod.exec("raft-kv", "init")
        self.await_probe("readiness", *IDS)
        self.pods[1].exec("raft-cli", "--timeout=60", "set", "name", "Alice")
        self.assert_data_is_intact()

    def check_archiver_pod_fills_the_bucket(self):
        self.archiver = self.run_pod(self.archiver_spec)
        until("the write in the archive", lambda: self.archived(self.archiver.env["ARCHIVE_URL"], "name") == ["Alice"], SECONDS)

    def check_pods_survive_a_rolling_update_to_new_addresses(self):
        for id in reversed(IDS):
            self.pods[id].stop()
            self.start_pod(id)
            self.publish(id)
            self.await_probe("readiness", id)
        self.assert_data_is_intact()

    def check_pods_survive_the_loss_of_one_machine_and_of_all(self):
        for ids in [2], IDS:
            self.replace_pods(*ids)
            self.assert_data_is_intact()

    def check_pod_with_a_new_volume_is_refilled(self):
        self.replace_pods(1, lose_volumes=True)
        self.assert_data_is_intact()

    def check_archiver_pod_has_followed_the_nodes_to_their_new_addresses(self):
        self.pods[1].exec("raft-cli", "--timeout=60", "set", "moved", "yes")
        until("the write in the archive", lambda: self.archived(self.archiver.env["ARCHIVE_URL"], "moved") == ["yes"], SECONDS)
        self.archiver.stop()

    def check_pods_with_new_volumes_start_no_second_cluster(self):
        self.pods[3].exec("raft-cli", "--timeout=60", "backup", "/var/lib/raft-kv/backup")
        shutil.copy(self.run.dir / "data-raft-kv-3/backup", self.run.dir)
        self.pods[3].destroy()  # The only node with data is down, so it cannot warn the others.
        self.replace_pods(1, 2, lose_volumes=True)
        assert_no_cluster([self.pods[1], self.pods[2]])
        shutil.rmtree(self.run.dir / "data-raft-kv-3")
        self.start_pod(3)
        self.publish(3)
        assert_no_cluster(self.pods.values())

    def check_backup_is_restored_into_the_waiting_pods(self):
        (script,) = re.findall(r"-- sh -ec '(.*?)'", (DEPLOY / "README.md").read_text(), re.S)
        for id in IDS:
            shutil.copyfile(self.run.dir / "backup", self.run.dir / f"data-raft-kv-{id}/backup")
            self.pods[id].exec("sh", "-ec", script)
        self.replace_pods(*IDS)
        self.assert_data_is_intact()


if __name__ == "__main__":
    if os.geteuid() == 0:
        isolate()
        main(Deploy, seconds=1200)
    else:
        print("SKIPPED: the checks of deploy/ need root, for network namespaces")
