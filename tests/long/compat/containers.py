"""A stand-in for a container engine, for machines without one. Needs root, iproute2 and util-linux.

A container is a process with its own network namespace, a read-only root with the files of the released
image, and its volumes. It resolves names through a small DNS server. There are no cgroups, capability sets
or seccomp profiles. ARTIFACTS names the directory that `cargo xtask dist` has written.
"""
import contextlib, http.client, itertools, json, os, shlex, shutil, socket, ssl, subprocess, sys, threading, time
from pathlib import Path
from stores import kill, output, until

BRIDGE, DOMAIN, SECONDS = "10.99.0.1", "cluster.local", 120


def isolate():
    """Restarts this script in a network namespace of its own, with a bridge for the containers."""
    if not os.environ.get("IS_ISOLATED"):
        os.execvpe("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv], {**os.environ, "IS_ISOLATED": "1"})
    # Without an address of its own, the bridge would change it whenever a container comes or goes.
    bridge = "link add br0 address 02:00:00:00:00:01 type bridge"
    for command in "link set lo up", bridge, f"addr add {BRIDGE}/24 dev br0", "link set br0 up":
        output("ip", *command.split())


def artifact(pattern):
    (path,) = Path(os.environ["ARTIFACTS"]).resolve().glob(pattern)
    return path


def unpack(pattern, into):
    """Unpacks an artifact that has one top directory, and returns that."""
    output("tar", "-xzf", artifact(pattern), "-C", into)
    return into / artifact(pattern).name.removesuffix(".tar.gz")


def directory(path, owner="0:0", mode=0o755):
    if not path.exists():
        path.mkdir()
        os.chown(path, *map(int, owner.split(":")))
        path.chmod(mode)
    return path


class Image:
    """The released image, unpacked."""

    def __init__(self, run):
        saved, self.root = directory(run.dir / "saved-image"), directory(run.dir / "image")
        output("tar", "-xf", artifact("*-image-*.tar"), "-C", saved)
        (manifest,) = json.loads((saved / "manifest.json").read_text())
        for layer in manifest["Layers"]:
            output("tar", "--numeric-owner", "-xf", saved / layer, "-C", self.root)
        self.tags, self.config = manifest["RepoTags"], json.loads((saved / manifest["Config"]).read_text())["config"]
        self.env = dict(it.split("=", 1) for it in self.config["Env"])
        self.mounts = [(self.root / path, f"/{path}", True) for path in ("usr", "etc/ssl", "tmp")]

    def volume(self, path, target):
        """A volume as Docker creates it: with the owner and mode of the image's directory."""
        covered = (self.root / target.lstrip("/")).stat()
        return directory(path, f"{covered.st_uid}:{covered.st_gid}", covered.st_mode)


class Network:
    """Hands out IP addresses, never the same one twice, and resolves names below DOMAIN."""

    def __init__(self, run):
        self.run, self.numbers, self.names = run, itertools.count(2), {}
        # A static binary must not load these modules, which belong to the machine's own glibc.
        files = {"hosts": "127.0.0.1 localhost\n", "nsswitch.conf": "hosts: myhostname resolve\n",
                 "resolv.conf": f"nameserver {BRIDGE}\nsearch {DOMAIN}\noptions ndots:5\n"}
        for name, text in files.items():
            (run.dir / name).write_text(text)
        self.mounts = [(run.dir / name, f"/etc/{name}", True) for name in files]
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((BRIDGE, 53))
        threading.Thread(target=self.serve, args=[server], daemon=True).start()

    def serve(self, server):
        """Answers queries for IPv4 addresses (RFC 1035, section 4.1)."""
        while True:
            query, client = server.recvfrom(512)
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1:at + 1 + query[at]].decode())
                at += 1 + query[at]
            name = ".".join(labels)
            ip = self.names.get(name.removesuffix(f".{DOMAIN}")) if name.endswith(DOMAIN) else None
            has_answer = bool(ip) and query[at + 1:at + 3] == b"\0\1"
            header = query[:2] + bytes([0x85, 0x80 if ip else 0x83, 0, 1, 0, has_answer, 0, 0, 0, 0])
            answer = bytes.fromhex("c00c 0001 0001 00000000 0004") + socket.inet_aton(ip) if has_answer else b""
            server.sendto(header + query[12:at + 5] + answer, client)


class Container:
    def __init__(self, network, name, user, env, mounts, workdir="/"):
        """mounts is a list of (file or directory, path in the container, whether it is read-only)."""
        self.run, self.env, number = network.run, env, next(network.numbers)
        assert number < 255, "the network has no more addresses"
        self.name, self.ip, self.link, self.process = f"{name}-{number}", f"10.99.0.{number}", f"veth{number}", None
        self.holder = self.run.spawn("holders", "unshare", "--net", "sleep", "infinity")
        namespace = f"/proc/{self.holder.pid}/ns/net"
        until("the network namespace", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        enter = ["nsenter", f"--net={namespace}"]
        output("ip", "link", "add", self.link, "type", "veth", "peer", "name", "eth0", "netns", self.holder.pid)
        output("ip", "link", "set", self.link, "master", "br0", "up")
        for command in "link set lo up", f"addr add {self.ip}/24 dev eth0", "link set eth0 up":
            output(*enter, "ip", *command.split())

        # The mounts exist only in the new process's namespace, so cleaning up cannot reach them.
        root = directory(self.run.dir / "root")
        script = [["mount", "-t", "tmpfs", "-o", "mode=755", "root", root],
                  ["mkdir", "-p", root / "etc", root / "dev", root / "proc", f"{root}{workdir}"],
                  ["mount", "-t", "proc", "proc", root / "proc"]]
        devices = [(f"/dev/{name}", f"/dev/{name}", False) for name in ("null", "random", "urandom")]
        for source, path, is_read_only in [*devices, *network.mounts, *mounts]:
            target = f"{root}{path}"
            script.append(["mkdir", "-p", target] if os.path.isdir(source) else ["touch", target])
            script.append(["mount", "-o", "bind,ro" if is_read_only else "bind", source, target])
        script.append(["mount", "-o", "remount,ro", root])
        uid, gid = user.split(":")
        script.append(["exec", "env", "-i", *(f"{name}={value}" for name, value in env.items()), shutil.which("unshare"),
                       f"--root={root}", f"--wd={workdir}", f"--setuid={uid}", f"--setgid={gid}", "--"])
        text = "\n".join(shlex.join(map(str, line)) for line in script) + ' "$@"'
        self.prefix = [*enter, "unshare", "--mount", "sh", "-ec", text, "sh"]

    def start(self, *argv):
        self.process = self.run.spawn(self.name, *self.prefix, *argv)
        return self

    def exec(self, *argv):
        return output(*self.prefix, *argv, timeout=SECONDS)

    def passes(self, *argv):
        return subprocess.run([*self.prefix, *argv], capture_output=True, timeout=SECONDS).returncode == 0

    def log(self):
        return self.run.log(self.name)

    def get(self, path, port=8001):
        """An HTTPS request as the kubelet makes it: by IP address, without any certificate check."""
        assert self.process.poll() is None, f"{self.name} has exited: {self.log()[-300:]}"
        context = ssl._create_unverified_context()
        with contextlib.closing(http.client.HTTPSConnection(self.ip, port, context=context, timeout=5)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def stop(self):
        self.process.terminate()
        assert self.process.wait(60) == 0, self.log()[-300:]
        self.destroy()

    def destroy(self):
        """Like the loss of the machine: the other side of each connection is not told."""
        output("ip", "link", "delete", self.link)
        for process in filter(None, [self.process, self.holder]):
            kill(process)


def assert_no_cluster(nodes):
    """Watches empty nodes for several times as long as a bootstrap takes."""
    for node in nodes:
        until("the node to listen", lambda: node.get("/livez")[0] == 200, SECONDS)
    for _ in range(10):
        for node in nodes:
            status, body = node.get("/readyz")
            assert status == 503 and "not_admitted" in body["not_ready"], body
        time.sleep(0.5)
    assert not any("election" in node.log() for node in nodes)
