"""A stand-in for a container engine, for machines without one. Needs root, iproute2 and util-linux.

A container is a process with its own network namespace, a read-only root that holds the machine's
/usr, the binaries under test in /usr/local/bin, and its volumes. All containers share one hosts file,
which stands in for DNS. There are no cgroups, capability sets or seccomp profiles.
"""
import contextlib, http.client, itertools, json, os, shlex, ssl, subprocess, sys
from pathlib import Path
from stores import kill, output, program, until

SYSTEM = ["/usr", "/bin", "/sbin", "/lib", "/lib64"]
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
BRIDGE = "10.99.0.1"


def isolate():
    """Restarts this script in a network namespace of its own, with a bridge for the containers."""
    if not os.environ.get("IS_ISOLATED"):
        os.execvpe("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv], {**os.environ, "IS_ISOLATED": "1"})
    for command in "link set lo up", "link add br0 type bridge", f"addr add {BRIDGE}/24 dev br0", "link set br0 up":
        output("ip", *command.split())


class Network:
    """Hands out IP addresses, never the same one twice, and resolves names."""

    def __init__(self, run):
        self.run, self.numbers, self.names = run, itertools.count(2), {}
        self.hosts = run.dir / "hosts"
        self.publish({})

    def publish(self, names):
        """Adds {name: IP address}. An address of None withdraws the name."""
        self.names.update(names)
        lines = [f"{ip} {name}\n" for name, ip in self.names.items() if ip]
        self.hosts.write_text("127.0.0.1 localhost\n" + "".join(lines))


class Container:
    def __init__(self, network, name, user, env, mounts):
        """mounts is a list of (directory, path in the container, whether it is read-only)."""
        self.network, self.run, self.user, self.env, self.mounts = network, network.run, user, env, mounts
        number = next(network.numbers)
        self.name, self.ip, self.link, self.process = f"{name}-{number}", f"10.99.0.{number}", f"veth{number}", None
        self.holder = self.run.spawn("holders", "unshare", "--net", "sleep", "infinity")
        namespace = f"/proc/{self.holder.pid}/ns/net"
        until("the network namespace", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
        self.enter = ["nsenter", f"--net={namespace}"]
        output("ip", "link", "add", self.link, "type", "veth", "peer", "name", "eth0", "netns", self.holder.pid)
        output("ip", "link", "set", self.link, "master", "br0", "up")
        for command in "link set lo up", f"addr add {self.ip}/24 dev eth0", "link set eth0 up":
            output(*self.enter, "ip", *command.split())

    def command(self, argv):
        """Wraps argv. The mounts exist only in the new process's namespace, so cleaning up cannot reach them."""
        root, binaries = self.run.dir / "root", Path(program("RAFT_BIN", "raft-kv")).parent
        root.mkdir(exist_ok=True)
        mounts = [(path, path, True) for path in SYSTEM if os.path.exists(path)]
        mounts += [(binaries, "/usr/local/bin", True), (self.network.hosts, "/etc/hosts", True),
                   ("/dev/null", "/dev/null", False), *self.mounts]
        script = [["mount", "-t", "tmpfs", "-o", "mode=755", "root", root],
                  ["mkdir", "-p", root / "etc", root / "dev", root / "proc"],
                  ["mount", "-t", "proc", "proc", root / "proc"]]
        for source, path, is_read_only in mounts:
            target = f"{root}{path}"
            script.append(["mkdir", "-p", target] if os.path.isdir(source) else ["touch", target])
            script.append(["mount", "-o", "bind,ro" if is_read_only else "bind", source, target])
        script.append(["mount", "-o", "remount,ro", root])
        variables = [f"{name}={value}" for name, value in {"PATH": PATH, **self.env}.items()]
        script.append(["exec", "chroot", f"--userspec={self.user}", root, "env", "-i", *variables, *argv])
        text = "\n".join(shlex.join(map(str, line)) for line in script)
        return [*self.enter, "unshare", "--mount", "sh", "-ec", text]

    def start(self, *argv):
        self.process = self.run.spawn(self.name, *self.command(argv))
        return self

    def exec(self, *argv):
        return output(*self.command(argv), timeout=120)

    def passes(self, *argv):
        return subprocess.run(self.command(argv), capture_output=True, timeout=120).returncode == 0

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
