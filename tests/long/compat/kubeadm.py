"""A stacked etcd cluster that the real kubeadm creates, grows and shrinks. This module plays the kubelet.

kubeadm insists on etcd's ports, on addresses beyond loopback and on /etc/kubernetes. So a script runs in
namespaces of its own, where machine N has the address 192.0.2.N and a folder as its root.
Programs: KUBEADM, unshare and ip, and those of kubernetes.py.
"""
import json, os, re, shutil, sys
from kubernetes import Kubernetes
from stores import Store, as_etcd, fetch, kill, output, program, same, until

SYSTEM = "/api/v1/namespaces/kube-system"


def enter_namespaces():
    if not os.environ.get("COMPAT_UNSHARED"):
        os.execvpe("unshare", ["unshare", "--net", *["--map-root-user"] * bool(os.geteuid()), *sys.orig_argv],
                   {**os.environ, "COMPAT_UNSHARED": "1"})
    output("ip", "link", "set", "lo", "up")
    # kubeadm looks for an interface other than loopback.
    output("ip", "link", "add", "unused", "up", "type", "bridge")
    output("ip", "address", "add", "198.51.100.1/32", "dev", "unused")
    for n in range(1, 10):
        output("ip", "address", "add", f"192.0.2.{n}/32", "dev", "lo")
        # etcd checks a peer's certificate against the source of its connection.
        output("ip", "route", "replace", "local", f"192.0.2.{n}", "dev", "lo", "src", "127.0.0.1", "table", "local")


def client_url(n):
    return f"https://192.0.2.{n}:2379"


def peer_url(n):
    return f"https://192.0.2.{n}:2380"


class ControlPlane:
    """Machines are numbered from 1. `kind` is the store that the next start runs."""
    get, tls_flags = Store.get, Store.tls_flags

    def __init__(self, run, kind):
        self.run, self.kind, self.nodes = run, kind, {}
        self.urls = [client_url(n) for n in (1, 2, 3)]
        self.client_files = [self.etc(1) / "pki" / name
                             for name in ("etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key")]
        self.api = Kubernetes(run, self)
        self.api.write_kubeconfig()

    def root(self, n):
        return self.run.dir / f"cp-{n}"

    def etc(self, n):
        return self.root(n) / "etc/kubernetes"

    def kubeadm(self, n, words):
        return program("KUBEADM", "kubeadm"), "--rootfs", self.root(n), *words.split()

    def prepare(self, n):
        """Creates a machine's configuration and certificates."""
        (self.etc(n) / "pki/etcd").mkdir(parents=True)
        shutil.copy(self.run.dir / "kubeconfig", self.etc(n) / "admin.conf")
        node, endpoint = {"name": f"cp-{n}"}, {"localAPIEndpoint": {"advertiseAddress": f"192.0.2.{n}"}}
        # kubeadm chooses etcd's flags by its version.
        tag = output(program("ETCDCTL", "etcdctl"), "version").split()[2] + "-0"
        version = output(program("KUBEADM", "kubeadm"), "version", "-o", "short").split("-")[0]
        (self.root(n) / "config").write_text("\n---\n".join(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", **it}) for it in [
            {"kind": "InitConfiguration", "nodeRegistration": node, **endpoint},
            {"kind": "ClusterConfiguration", "kubernetesVersion": version, "etcd": {"local": {"imageTag": tag}}},
            {"kind": "JoinConfiguration", "nodeRegistration": node, "controlPlane": endpoint,
             "discovery": {"file": {"kubeConfigPath": "/etc/kubernetes/admin.conf"}}}]))
        for file in self.etc(1).glob("pki/**/ca.*"):
            shutil.copy(file, self.etc(n) / file.relative_to(self.etc(1)))
        for phase in "certs all", "kubeconfig kubelet":
            output(*self.kubeadm(n, f"init phase {phase} --config /config"), timeout=120)

    def create(self):
        """`kubeadm init` on machine 1, and `kubeadm join` on machines 2 and 3."""
        self.prepare(1)
        output(*self.kubeadm(1, "init phase etcd local --config /config"))
        self.start(1)
        self.start_apiserver()
        self.register(1)
        # The default path would make kubeadm look for a second administrator.
        shutil.copy(self.etc(1) / "admin.conf", self.root(1))
        output(*self.kubeadm(1, "init phase upload-config all --config /config --kubeconfig /admin.conf"))
        self.api.call("POST", "/api/v1/namespaces/kube-public/configmaps", {"metadata": {"name": "cluster-info"}})
        self.join(2)
        self.join(3)

    def join(self, n):
        """kubeadm adds a learner, writes its manifest, and promotes it once it runs."""
        self.prepare(n)
        joining = self.run.spawn(f"join-{n}", *self.kubeadm(n, "join phase etcd-join --config /config -v 4"))
        until(f"kubeadm's manifest for cp-{n}", lambda: joining.poll() or self.flags(n), 90)
        assert not joining.poll(), self.run.log(f"join-{n}")[-600:]
        self.start(n)
        assert joining.wait(120) == 0, self.run.log(f"join-{n}")[-600:]
        self.register(n)

    def reset(self, n):
        """kubeadm removes the machine's member and its data. It only warns if that fails."""
        self.run.spawn(f"reset-{n}", *self.kubeadm(n, "reset phase remove-etcd-member")).wait(180)
        kill(self.nodes.pop(n))
        assert peer_url(n) not in until("a member list", self.members), self.run.log(f"reset-{n}")[-900:]
        self.api.call("DELETE", f"{SYSTEM}/pods/etcd-cp-{n}")

    def register(self, n):
        """Creates the objects in which kubeadm looks up a machine's addresses."""
        (self.etc(n) / "manifests/kube-apiserver.yaml").touch()
        self.api.call("POST", "/api/v1/nodes", {"metadata": {"name": f"cp-{n}", "annotations": {
            "kubeadm.alpha.kubernetes.io/cri-socket": "unix:///none"}}})
        for component, key, value in [("etcd", "advertise-client-urls", client_url(n)),
                                      ("kube-apiserver", "advertise-address.endpoint", f"192.0.2.{n}:6443")]:
            self.api.call("POST", f"{SYSTEM}/pods", {
                "metadata": {"name": f"{component}-cp-{n}", "labels": {"component": component, "tier": "control-plane"},
                             "annotations": {f"kubeadm.kubernetes.io/{component}.{key}": value}},
                "spec": {"nodeName": f"cp-{n}", "terminationGracePeriodSeconds": 0,
                         "containers": [{"name": component, "image": "none"}]}})

    def flags(self, n):
        """The flags in the manifest, with the machine's own root and loopback address."""
        manifest = (self.etc(n) / "manifests/etcd.yaml").read_text()
        manifest = manifest.replace("=/", f"={self.root(n)}/").replace("127.0.0.1", f"127.0.0.{n}")
        return dict(re.findall(r"^ +- --([\w-]+)=(\S+)$", manifest, re.M))

    def spawn(self, n, flags, variables=None):
        self.nodes[n] = self.run.spawn(f"store-{n}", as_etcd(self.kind, self.run.dir),
                                       *(f"--{name}={value}" for name, value in flags.items()), env=variables or {})

    def await_ready(self, n):
        until(f"the readiness probe of cp-{n}", lambda: fetch(f"http://127.0.0.{n}:2381/readyz")[0] == 200, 90)
        same(b"raft_kv_" in fetch(f"http://127.0.0.{n}:2381/metrics")[1], self.kind == "raft-kv")

    def start(self, *machines):
        for n in machines:
            self.spawn(n, self.flags(n))
        for n in machines:
            self.await_ready(n)

    def stop(self, *machines):
        for n in machines:
            self.nodes[n].terminate()
        for n in machines:
            self.nodes.pop(n).wait(60)

    def start_apiserver(self):
        self.api.start(compaction="1h", event_ttl="1h")

    def etcdctl_variables(self, *machines):
        files = zip(("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"), self.client_files)
        return {"ETCDCTL_ENDPOINTS": ",".join(map(client_url, machines)), "ETCDCTL_COMMAND_TIMEOUT": "20s",
                "ETCDCTL_DIAL_TIMEOUT": "20s", **dict(files)}

    def etcdctl(self, *args, at=None):
        """Runs etcdctl at one machine, by default the one that has run longest."""
        return output(program("ETCDCTL", "etcdctl"), *args, env=self.etcdctl_variables(at or next(iter(self.nodes))))

    def ctl(self, *args, at=None):
        return json.loads(self.etcdctl("-w", "json", *args, at=at))

    def members(self):
        """{peer URL: member}"""
        return {member["peerURLs"][0]: member for member in self.ctl("member", "list")["members"]}

    def assert_voters(self, *machines):
        def listed():
            return {url: (it.get("name"), it.get("clientURLs"), it.get("isLearner")) for url, it in self.members().items()}
        want = {peer_url(n): (f"cp-{n}", [client_url(n)], None) for n in machines}
        until(f"the voters {machines}", lambda: not same(listed(), want))


def fails(text, action, *args):
    """Asserts that a command fails, and that its error contains the text."""
    try:
        action(*args)
    except AssertionError as error:
        assert text in str(error), f"want {text!r}: {error}"
    else:
        raise AssertionError(f"{args} succeeded; want {text!r}")
