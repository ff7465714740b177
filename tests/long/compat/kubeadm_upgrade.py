#!/usr/bin/env python3
"""The commands of docs/kubeadm.md, with the released image on one machine with a real kubelet.

Programs: KUBEADM, with the other server programs of Kubernetes beside it; OLD_KUBERNETES, a
directory with those of the previous minor version; KUBECTL, ETCD, ETCDCTL and ETCDUTL, or on PATH;
pgrep. See also containers.py, kubelet.py and sandbox.py.
"""

import base64
import contextlib
import http.client
import itertools
import json
import os
import re
import ssl
import subprocess
import threading
from pathlib import Path

import sandbox
from containers import SECONDS, directory, unpack
from kubelet import ADDRESS, KUBELET_SETTINGS, PAUSE_IMAGE, WORKER, Machine
from migration import SAVE, TO_RAFT_KV
from stores import fetch, kill, main, output, program, same, skipped, until

PAGE = (Path(__file__).resolve().parents[3] / "docs/kubeadm.md").read_text()
ETC = Path("/etc/kubernetes")
MANIFEST = ETC / "manifests/etcd.yaml"
CA, CERT, KEY = (
    ETC / "pki/etcd" / name
    for name in ("ca.crt", "healthcheck-client.crt", "healthcheck-client.key")
)
# The loop stands in for systemd, which starts the kubelet until kubeadm has configured it.
KUBELET = """while sleep 1; do
    . /var/lib/kubelet/kubeadm-flags.env &&
    kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \
        --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
done"""


def block(heading, number=0):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[number]


SETTINGS = block("The settings")
REPOSITORY, TAG = (re.search(rf"{it}: (\S+)", SETTINGS)[1] for it in ("Repository", "Tag"))


def encode(text):
    return base64.b64encode(text.encode()).decode()


def call(path, request):
    """One call to the store, through the JSON gateway."""
    tls = ssl.create_default_context(cafile=CA)
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    tls.load_cert_chain(CERT, KEY)
    status, body = fetch(f"https://{ADDRESS}:2379/v3/{path}", "POST", json.dumps(request), tls=tls)
    assert status == 200, f"{path}: {status} {body[:300]}"
    return json.loads(body)


def is_listening():
    with contextlib.suppress(OSError, http.client.HTTPException):
        return bool(fetch("http://127.0.0.1:2381/livez"))
    return False


def own_etc(run):
    """Replaces /etc with a copy that the sandbox can write to."""
    copy = directory(run.dir / "etc")
    output("cp", "--recursive", "/etc/alternatives", copy)
    for name in "group", "ld.so.cache", "nsswitch.conf", "os-release", "passwd":
        output("cp", f"/etc/{name}", copy)
    (copy / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {WORKER}\n")
    (copy / "resolv.conf").touch()
    output("mount", "--bind", copy, "/etc")


class Kubeadm:
    def __init__(self, run, kind):
        same(kind, "raft-kv")
        own_etc(run)
        self.run, self.machine, self.kubelet = run, Machine(run), None
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self.release = unpack("raft-kv-*-linux-*.tar.gz", run.dir)
        images = self.machine.ctr("images", "list", "--quiet").split()
        (self.image,) = [it for it in images if it.startswith("docker.io/library/raft-kv:")]
        self.machine.ctr("images", "tag", self.image, f"{REPOSITORY}/etcd:{TAG}")
        self.bin = directory(run.dir / "bin")
        for name in "kubectl", "etcdctl", "etcdutl":
            (self.bin / name).symlink_to(program(name.upper(), name))
        # kubeadm starts and stops the kubelet with it.
        self.write_script("systemctl", "echo active")
        self.old = Path(os.environ["OLD_KUBERNETES"]).resolve()
        self.new = Path(program("KUBEADM", "kubeadm")).resolve().parent
        self.programs = self.old

    def write_script(self, name, text):
        (self.bin / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.bin / name).chmod(0o755)

    def env(self, **variables):
        return {
            "PATH": f"{self.bin}:{self.programs}:{self.release}/bin:{os.environ['PATH']}",
            "HOME": str(self.run.dir),
            "KUBECONFIG": str(ETC / "admin.conf"),
            "NAME": WORKER,
            "ADDRESS": ADDRESS,
            **variables,
        }

    def sh(self, script, **variables):
        """Runs a script, and answers yes to its question."""
        with open(self.run.dir / "commands.log", "a") as log:
            print("$", script, file=log, flush=True)
            done = subprocess.run(
                ["bash", "-euo", "pipefail", "-c", script],
                input="y\n",
                capture_output=True,
                text=True,
                cwd=self.release,
                env=self.env(**variables),
                timeout=600,
                check=False,
            )
            print(done.stdout, done.stderr, file=log)
        assert done.returncode == 0, f"{script[:60]!r} failed: {done.stderr[-600:]}"
        return done.stdout.strip()

    def install_kubernetes(self, programs):
        """Makes one version's programs and images available, and returns that version."""
        self.programs = programs
        version = self.sh("kubeadm version --output short")
        for image in self.sh(f"kubeadm config images list --kubernetes-version {version}").split():
            name = re.search(r"([\w-]+):", image)[1]
            if name == "pause":
                self.machine.ctr("images", "tag", "--force", PAUSE_IMAGE, image)
            elif name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
                self.build_image(image, programs / name)
        return version

    def build_image(self, image, executable):
        # ldd does not list the loader of a program without libraries, so the shell's is added.
        command = ["ldd", executable, "/bin/sh"]
        linked = subprocess.run(command, capture_output=True, text=True, check=False)
        self.machine.build_image(image, executable, re.findall(r"(/\S+) \(0x", linked.stdout))

    def start_kubelet(self):
        self.kubelet = self.run.spawn("kubelet", "bash", "-c", KUBELET, env=self.env())

    def init(self, version, initial, cluster):
        """Runs the page's `kubeadm init` on two documents, with what the sandbox needs besides."""
        kubelet = {**KUBELET_SETTINGS, "cgroupDriver": "cgroupfs"}
        initial += "nodeRegistration: {ignorePreflightErrors: [all]}\n"
        cluster += f"kubernetesVersion: {version}\n"
        cluster += "dns: {disabled: true}\nproxy: {disabled: true}\n"
        plugins = {"name": "flex-volume-plugin-dir", "value": KUBELET_SETTINGS["volumePluginDir"]}
        cluster += f"controllerManager: {json.dumps({'extraArgs': [plugins]})}\n"
        documents = "---\n".join([initial, cluster, json.dumps(kubelet)])
        (self.release / "kubeadm.yaml").write_text(documents)
        self.start_kubelet()
        self.sh(block("Create a cluster", 1))
        self.sh(f"kubectl wait --for condition=Ready --timeout {SECONDS}s node/{WORKER}")
        # This also shows that the cluster is new.
        self.sh("kubectl create configmap kept --from-literal color=blue")
        self.kept = self.sh("kubectl get configmap kept --output json")

    def edit_configuration(self, command, change):
        """Runs the page's `kubectl edit`, with an editor that applies `change` to the text."""
        get = "kubectl --namespace kube-system get configmap kubeadm-config --output json"
        stored = json.loads(self.sh(get))
        stored["data"]["ClusterConfiguration"] = change(stored["data"]["ClusterConfiguration"])
        edited = self.machine.write("edited.json", stored)
        self.sh(command, KUBE_EDITOR=f"cp {edited}")

    def assert_runs_raft_kv(self, tag):
        def is_ready():
            get = f"kubectl --namespace kube-system get pod etcd-{WORKER} --output json"
            pod = json.loads(self.sh(get))
            same(pod["spec"]["containers"][0]["image"], f"{REPOSITORY}/etcd:{tag}")
            return pod["status"]["containerStatuses"][0]["ready"]

        # While the only member is down, each call of the kubelet to the API server times out.
        until("the member's pod", is_ready, 300)
        assert b"raft_kv_ready 1" in fetch("http://127.0.0.1:2381/metrics")[1]
        same(self.sh("kubectl get configmap kept --output json"), self.kept)
        assert Path("/var/lib/etcd/member/identity").exists()

    @contextlib.contextmanager
    def writing(self):
        """Writes during the block, and checks afterwards that no acknowledged write is lost."""
        acknowledged, done, value = set(), threading.Event(), encode("x" * 16_384)

        def write():
            for number in itertools.count():
                if done.wait(0.02):
                    return
                key = encode(f"/load/{number}")
                with contextlib.suppress(AssertionError, OSError, http.client.HTTPException):
                    call("kv/put", {"key": key, "value": value})
                    acknowledged.add(key)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield acknowledged
        finally:
            done.set()
            writer.join()
        everything = {"key": encode("/load/"), "range_end": encode("/load0")}
        found = {it["key"] for it in call("kv/range", {**everything, "keys_only": True})["kvs"]}
        assert acknowledged and acknowledged <= found, f"{len(acknowledged - found)} are lost"
        call("kv/deleterange", everything)

    def assert_no_file_was_copied(self):
        copies = list(ETC.glob("tmp/kubeadm-backup-etcd-*"))
        assert any(any(it.iterdir()) for it in copies), "kubeadm has copied no directory"
        same([file for it in copies for file in it.iterdir() if not file.is_symlink()], [])

    def check_new_cluster_runs_on_raft_kv(self):
        version = self.install_kubernetes(self.old)
        self.sh(block("Prepare the image and the machines", 1))
        initial, cluster = block("Create a cluster").split("---\n")
        self.init(version, initial, cluster + SETTINGS)
        self.assert_runs_raft_kv(TAG)
        return version

    def check_kubernetes_is_upgraded_under_load(self):
        version, certificate = self.install_kubernetes(self.new), CERT.read_text()
        with self.writing() as acknowledged:
            for number in 0, 1:
                # The sandbox has no CoreDNS, and may hide the kernel's configuration.
                ignored = "CoreDNSUnsupportedPlugins,CoreDNSMigration,SystemVerification"
                command = block("Upgrade Kubernetes", number).strip()
                self.sh(f"{command} --ignore-preflight-errors={ignored}", VERSION=version)
            kill(self.kubelet)
            self.start_kubelet()
            self.assert_runs_raft_kv(TAG)
        same(json.loads(self.sh("kubectl get --raw /version"))["gitVersion"], version)
        assert CERT.read_text() != certificate, "kubeadm has not renewed the certificates"
        self.assert_no_file_was_copied()
        return f"{version}, {len(acknowledged)} writes"

    def check_rollback_after_a_forgotten_patch_loses_no_write(self):
        manifest = MANIFEST.read_text()
        config = self.machine.write(
            "upgrade.json",
            {
                "apiVersion": "kubeadm.k8s.io/v1beta4",
                "kind": "UpgradeConfiguration",
                "timeouts": {"upgradeManifests": "30s", "etcdAPICall": "2s"},
            },
        )
        with self.writing():
            command = f"kubeadm upgrade node phase control-plane --config {config}".split()
            upgrade = self.run.spawn("rollback", *command, env=self.env())
            logs = Path("/var/log/pods")
            until(
                "a member that cannot read its keys",
                lambda: any(
                    "Permission denied" in it.read_text() for it in logs.glob("*_etcd-*/etcd/*.log")
                ),
                SECONDS,
            )
            assert not is_listening()
            # kubeadm rolls the data back only if the old manifest does not help either.
            kill(self.kubelet)
            until("the rollback", lambda: "rollback successful" in self.run.log("rollback"), 400)
            self.start_kubelet()
            assert upgrade.wait(300) != 0
            assert "rolled back and is now available" in self.run.log("rollback")
            same(MANIFEST.read_text(), manifest)
            self.assert_runs_raft_kv(TAG)

    def check_reset_leaves_no_data(self):
        # `kubeadm reset` stops the kubelet before it removes the containers.
        self.write_script("systemctl", f'[ "$1" != stop ] || kill -KILL -{self.kubelet.pid}')
        self.sh(block("Remove or replace a machine"))
        self.write_script("systemctl", "echo active")
        same(os.listdir("/var/lib/etcd"), [])

    def check_cluster_on_etcd_is_switched(self):
        version = self.install_kubernetes(self.new)
        etcd = program("ETCD", "etcd")
        # kubeadm chooses etcd's flags by its version.
        tag = output(etcd, "--version").split()[2] + "-0"
        self.build_image(f"registry.k8s.io/etcd:{tag}", etcd)
        header = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: {}Configuration\n".format
        on_etcd = f"etcd: {{local: {{imageTag: {tag}}}}}\n"
        self.init(version, header("Init"), header("Cluster") + on_etcd)
        assert Path("/var/lib/etcd/member/snap/db").exists()

        self.sh(block("Prepare the image and the machines", 1))
        store, write, stop_apiserver, stop_etcd, start = (
            block("Switch an existing cluster", number) for number in range(5)
        )
        self.edit_configuration(store, lambda it: re.sub(r"(?m)^etcd:\n( .*\n)+", SETTINGS, it))
        peer_url = f"https://{ADDRESS}:2380"
        self.sh(
            write + stop_apiserver + SAVE + stop_etcd + TO_RAFT_KV + start,
            DATA="/var/lib/etcd",
            PEER_URL=peer_url,
            MEMBERS=f"{WORKER}={peer_url}",
            ETCDCTL_ENDPOINTS=f"https://{ADDRESS}:2379",
            ETCDCTL_CACERT=str(CA),
            ETCDCTL_CERT=str(CERT),
            ETCDCTL_KEY=str(KEY),
        )
        self.assert_runs_raft_kv(TAG)

    def check_raft_kv_is_upgraded_and_rolled_back(self):
        # The new version is the same image under a higher tag.
        tag = f"{int(TAG.split('.')[0]) + 1}.0.0"
        self.machine.ctr("images", "tag", "--force", self.image, f"{REPOSITORY}/etcd:{tag}")
        self.edit_configuration(
            block("Upgrade raft-kv"), lambda it: it.replace(f"Tag: {TAG}", f"Tag: {tag}")
        )
        with self.writing():
            self.sh(block("Upgrade raft-kv", 1))
            self.assert_runs_raft_kv(tag)
        self.sh(block("Upgrade raft-kv", 2))
        self.assert_no_file_was_copied()
        MANIFEST.write_text(MANIFEST.read_text().replace(f"etcd:{tag}", f"etcd:{TAG}"))
        self.assert_runs_raft_kv(TAG)


if __name__ == "__main__":
    if os.geteuid() == 0:
        sandbox.enter()
        main(Kubeadm, seconds=2400, starts_store=False)
    else:
        skipped("the checks of kubeadm's upgrade need root, for namespaces and cgroups")
