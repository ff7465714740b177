"""A real Kubernetes with one worker, inside sandbox.py. It has the released image, and no registry.

Programs: KUBELET, KUBE_PROXY, KUBE_SCHEDULER, KUBE_CONTROLLER_MANAGER and COREDNS, or on PATH; nft
and a C compiler. CONTAINER_PACKAGES names the directory with Debian's containerd, runc and CNI
plugins (default: /).
"""
import hashlib, json, os, platform, shutil, socket
from pathlib import Path
from containers import SECONDS, artifact, directory
from stores import output, program, until

ADDRESS, POD_NETWORK, WORKER = "10.99.0.1", "10.98.0.0/16", "worker"
PAUSE_IMAGE = "localhost/pause:1"
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine())
# Nothing provisions volumes, and none is used twice.
VOLUMES = 40
PACKAGES = Path(os.environ.get("CONTAINER_PACKAGES", "/")).resolve()
KUBELET_SETTINGS = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "resolvConf": "", "volumePluginDir": "/var/lib/kubelet/volume-plugins",
    "featureGates": {"KubeletInUserNamespace": True}, "makeIPTablesUtilChains": False,
    # The machine's swap, cgroup version and free space must not matter.
    "failSwapOn": False, "failCgroupV1": False, "localStorageCapacityIsolation": False,
    "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "0%"},
}
# kubeadm's health check runs it with a flag, and waits for it to exit.
PAUSE = "#include <unistd.h>\nint main(int count, char **flags) { if (count == 1) pause(); }\n"


class Machine:
    """A machine with an address, and with containerd."""

    def __init__(self, run):
        self.run = run
        socket.sethostname(WORKER)
        for command in ("link add eth0 type bridge", f"address add {ADDRESS}/24 dev eth0",
                        "link set eth0 up", "route add default dev eth0"):
            output("ip", *command.split())
        self.start_containerd()
        output("cc", "-static", "-o", run.dir / "pause", self.write("pause.c", PAUSE))
        self.build_image(PAUSE_IMAGE, run.dir / "pause")
        self.ctr("images", "import", artifact("*-image-*.tar"))

    def write(self, name, content):
        (self.run.dir / name).write_text(content if type(content) is str else json.dumps(content))
        return self.run.dir / name

    def ctr(self, *args):
        return output(PACKAGES / "usr/bin/ctr", "--namespace=k8s.io", *args, timeout=SECONDS)

    def start_containerd(self):
        networks = directory(self.run.dir / "cni")
        ipam = {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": "0.0.0.0/0"}]}
        self.write("cni/pods.conf",
                   {"cniVersion": "1.0.0", "name": "pods", "type": "ptp", "ipam": ipam})
        config = self.write("containerd.toml", f"""
            version = 2
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{PAUSE_IMAGE}"
            cni = {{ bin_dir = "{PACKAGES}/usr/lib/cni", conf_dir = "{networks}" }}
            # A user namespace lacks the privileges for these.
            disable_apparmor = true
            disable_hugetlb_controller = true
            restrict_oom_score_adj = true
        """)
        path = f"{PACKAGES}/usr/bin:{PACKAGES}/usr/sbin:{os.environ['PATH']}"
        self.run.spawn("containerd", PACKAGES / "usr/bin/containerd", "--config", config,
                       env={"PATH": path})
        until("containerd", lambda: self.ctr("version"), SECONDS)

    def build_image(self, name, executable, libraries=()):
        """Gives containerd an image that runs one program."""
        folder = directory(self.run.dir / "new-image")
        root = directory(folder / "root")
        shutil.copy(executable, directory(root / "bin"))
        for library in libraries:
            output("cp", "--dereference", "--parents", library, root)
        output("tar", "-cf", "layer.tar", "-C", root, ".", cwd=folder)
        digest = hashlib.sha256((folder / "layer.tar").read_bytes()).hexdigest()
        self.write("new-image/config.json", {
            "os": "linux", "architecture": ARCHITECTURE,
            "config": {"Entrypoint": [f"/bin/{Path(executable).name}"], "Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}})
        self.write("new-image/manifest.json",
                   [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}])
        output("tar", "-cf", "image.tar", "manifest.json", "config.json", "layer.tar", cwd=folder)
        self.ctr("images", "import", folder / "image.tar")
        shutil.rmtree(folder)


class Worker(Machine):
    def __init__(self, cluster, namespace):
        """Starts everything, including the API server. Names resolve as in a pod of `namespace`."""
        super().__init__(cluster.run)
        self.cluster = cluster
        search = f"{namespace}.svc.cluster.local svc.cluster.local cluster.local"
        Path("/etc/resolv.conf").write_text(
            f"nameserver {ADDRESS}\nsearch {search}\noptions ndots:5\n")
        cluster.start("5m", "1h", flags=["--kubelet-preferred-address-types=InternalIP"])
        cluster.write_kubeconfig()
        self.start_kubelet()
        self.start_services()
        until("a ready worker", self.is_ready, SECONDS)
        for number in range(VOLUMES):
            self.create_volume(f"disk-{number}")

    def start(self, name, *flags):
        path = program(name.upper().replace("-", "_"), name)
        self.run.spawn(name, path, "--kubeconfig=kubeconfig", *flags)

    def start_kubelet(self):
        config = self.write("kubelet.json", {
            **KUBELET_SETTINGS, "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local",
            # How soon a pod sees a changed Secret.
            "syncFrequency": "10s",
            # Nothing outside the sandbox can reach its port.
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
        })
        self.start("kubelet", f"--config={config}", f"--node-ip={ADDRESS}")

    def start_services(self):
        alone = "--leader-elect=false", "--secure-port=0"
        self.start("kube-scheduler", *alone)
        self.start("kube-controller-manager", *alone, "--flex-volume-plugin-dir=plugins")
        # With 0, it leaves the kernel's settings as they are.
        settings = "max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"
        self.start("kube-proxy", "--proxy-mode=nftables",
                   *(f"--conntrack-{it}=0" for it in settings))
        self.write("Corefile", ". {\n kubernetes cluster.local {\n kubeconfig kubeconfig it\n}\n}")
        self.run.spawn("coredns", program("COREDNS", "coredns"))

    def is_ready(self):
        conditions = self.cluster.call("GET", f"/api/v1/nodes/{WORKER}")["status"]["conditions"]
        return any((it["type"], it["status"]) == ("Ready", "True") for it in conditions)

    def create_volume(self, name):
        is_attached = {"key": f"detached-{name}", "operator": "DoesNotExist"}
        terms = [{"matchExpressions": [is_attached]}]
        self.cluster.call("POST", "/api/v1/persistentvolumes", {
            "metadata": {"name": name},
            "spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"],
                     "local": {"path": str(directory(self.run.dir / name))},
                     "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}})

    def set_detached(self, volumes, is_detached):
        """No new pod can be scheduled with a detached volume, as if its machine were down."""
        labels = {f"detached-{name}": "true" if is_detached else None for name in volumes}
        self.cluster.call("PATCH", f"/api/v1/nodes/{WORKER}", {"metadata": {"labels": labels}})

    def freeze(self, pod):
        """Stops a pod's processes, so that they cannot shut down in good order."""
        for container in pod["status"]["containerStatuses"]:
            self.ctr("tasks", "kill", "--signal=SIGSTOP", container["containerID"].split("//")[1])
