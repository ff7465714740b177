"""What the compatibility checks share: a three-node store of either kind, child processes, the tally.

ETCD, RAFT_BIN, ETCDCTL   the programs (default: etcd, raft-kv, etcdctl on PATH)
RAFT_CLI                  for --tls (default: raft-cli next to raft-kv)
PORTS                     loopback ports to choose from (default 20000-29999, below the ephemeral ones)
Needs Linux and Python 3.9.
"""
import argparse, base64, collections, contextlib, http.client, json, os, random, re, shutil, signal
import socket, ssl, subprocess, sys, tempfile, time, urllib.parse
from pathlib import Path

_low, _high = map(int, os.environ.get("PORTS", "20000-29999").split("-"))
PORTS = range(_low, _high + 1)


def program(variable, name):
    found = shutil.which(os.environ.get(variable, name))
    if not found:
        raise FileNotFoundError(f"no {name}: put it on PATH or name it in ${variable}")
    return os.path.abspath(found)


def as_etcd(kind, folder):
    """The program that takes etcd's flags: etcd, or a link to raft-kv of that name in the folder."""
    if kind == "etcd":
        return program("ETCD", "etcd")
    if not (folder / "etcd").exists():
        (folder / "etcd").symlink_to(program("RAFT_BIN", "raft-kv"))
    return folder / "etcd"


def output(*argv, timeout=30, **options):
    done = subprocess.run([str(a) for a in argv], capture_output=True, text=True, timeout=timeout, **options)
    assert done.returncode == 0, f"{Path(argv[0]).name} failed: {(done.stderr or done.stdout)[-400:]}"
    return done.stdout.strip()


def skipped(what):
    """Reports that a check cannot run on this machine. With the variable CI set, that is a failure."""
    if os.environ.get("CI"):
        sys.exit(f"with CI set, no check may be skipped: {what}")
    print(f"SKIPPED: {what}")


def same(got, want):
    assert got == want, f"got {repr(got)[:300]}, want {repr(want)[:300]}"


def until(what, probe, seconds=30):
    """Repeats probe until it gives something true, and returns that. An exception means "not yet"."""
    end = time.monotonic() + seconds
    while True:
        try:
            if last := probe():
                return last
        except Exception as error:
            last = error
        assert time.monotonic() < end, f"waited {seconds} s for {what}; last saw {repr(last)[:300]}"
        time.sleep(0.2)


def fetch(url, method="GET", body=None, headers=None, timeout=10, tls=None):
    """One HTTP request, over TLS with the SSLContext tls: (status, body)."""
    parts = urllib.parse.urlsplit(url)
    connection = (http.client.HTTPSConnection(parts.netloc, timeout=timeout, context=tls) if tls
                  else http.client.HTTPConnection(parts.netloc, timeout=timeout))
    with contextlib.closing(connection):
        connection.request(method, url.split(parts.netloc, 1)[1], body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()


def cpu_seconds(*processes):
    stats = [Path(f"/proc/{p.pid}/stat").read_text().rsplit(")", 1)[1].split() for p in processes]
    return sum(int(s[11]) + int(s[12]) for s in stats) / os.sysconf("SC_CLK_TCK")


def kill(process):
    """SIGKILL for a process that Run.spawn started, and for its process group."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Run:
    """A temporary folder, ports, and processes that end with the script."""

    def __init__(self):
        self.dir = Path(tempfile.mkdtemp(prefix="compat-"))
        self.cleanup = contextlib.ExitStack()
        self.ports = random.sample(PORTS, len(PORTS))

    def port(self):
        while True:
            port = self.ports.pop()
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", port))
                return port

    def spawn(self, name, *argv, **options):
        with open(self.dir / f"{name}.log", "ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "cwd": self.dir, **options}
            process = subprocess.Popen([str(a) for a in argv], start_new_session=True, **options)
        self.cleanup.callback(kill, process)
        return process

    def log(self, name):
        return (self.dir / f"{name}.log").read_text(errors="replace")


class Store:
    """Nodes numbered from 0. The checks read their keys through etcdctl."""

    def __init__(self, run, kind, size=3, tls=False, name="store"):
        self.name = name
        self.run, self.kind, self.nodes, self.calls = run, kind, {}, collections.Counter()
        self.addresses = [f"127.0.0.1:{run.port()}" for _ in range(size)]
        self.tls, self.client_files = None, ()  # the files are the CA, the certificate and its key
        if tls:
            self.create_certificates()
        self.urls = [f"{'https' if tls else 'http'}://{address}" for address in self.addresses]
        self.peers = [f"http://127.0.0.1:{run.port()}" for _ in range(size)]  # etcd only

    def create_certificates(self):
        beside = Path(program("RAFT_BIN", "raft-kv")).with_name("raft-cli")
        self.certs = self.run.dir / "store-certs"
        output(program("RAFT_CLI", str(beside)), "certs", "init", self.certs, "127.0.0.1")
        self.client_files = [self.certs / name for name in ("ca.crt", "client.root.crt", "client.root.key")]
        self.tls = ssl.create_default_context(cafile=self.client_files[0])
        self.tls.verify_flags |= ssl.VERIFY_X509_STRICT
        self.tls.load_cert_chain(*self.client_files[1:])

    def tls_flags(self, *names):
        """A client's flags for the CA, the certificate and the key; none without TLS."""
        return [f"{name}={file}" for name, file in zip(names, self.client_files)]

    def data_dir(self, n):
        return self.run.dir / f"{self.name}-{n}"

    def start(self, *nodes):
        """Starts or restarts the nodes, and waits until each of them answers a linearizable read."""
        for n in nodes:
            if self.kind == "etcd":
                argv = [program("ETCD", "etcd"), "--name", f"n{n}",
                        "--listen-client-urls", self.urls[n], "--advertise-client-urls", self.urls[n],
                        "--listen-peer-urls", self.peers[n], "--initial-advertise-peer-urls", self.peers[n],
                        "--initial-cluster", ",".join(f"n{i}={url}" for i, url in enumerate(self.peers))]
            else:
                argv = [program("RAFT_BIN", "raft-kv"), "--id", n + 1, "--cluster", ",".join(self.addresses)]
                argv += ["--certs-dir", self.certs] if self.tls else []
            self.nodes[n] = self.run.spawn(f"{self.name}-{n}", *argv, "--data-dir", self.data_dir(n))
        for n in nodes:
            until(f"a read from store node {n}", lambda: self.post(n, "kv/range", {"key": "AA=="}))

    def kill(self, *nodes):
        for n in nodes:
            self.count_calls(n)
        for n in nodes:
            kill(self.nodes.pop(n))

    def post(self, node, path, request):
        """One call through the JSON gateway."""
        status, body = fetch(f"{self.urls[node]}/v3/{path}", "POST", json.dumps(request), tls=self.tls)
        assert status == 200, f"{path}: {status} {body[:300]}"
        return json.loads(body)

    def ctl(self, *args, node=None, stdin=""):
        endpoints = ",".join(self.urls[n] for n in (self.nodes if node is None else [node]))
        etcdctl = program("ETCDCTL", "etcdctl")
        tls = self.tls_flags("--cacert", "--cert", "--key")
        return json.loads(output(etcdctl, "--endpoints", endpoints, *tls, "-w", "json", *args, input=stdin))

    def get(self, key, *flags):
        """{key: etcdctl's record of it, with the value as bytes}"""
        return {base64.b64decode(kv["key"]).decode(errors="replace"):
                {**kv, "value": base64.b64decode(kv.get("value", ""))}
                for kv in self.ctl("get", key, *flags).get("kvs", [])}

    def leader(self):
        def agreed():
            status = {n: self.post(n, "maintenance/status", {}) for n in self.nodes}
            named = {s.get("leader") for s in status.values()}
            return [n for n, s in status.items() if named == {s["header"]["member_id"]}]
        return until("one leader of the store", agreed)[0]

    def count_calls(self, n):
        """etcd counts its RPCs, which tells what a consumer needs."""
        if self.kind == "etcd":
            with contextlib.suppress(OSError):
                metrics = fetch(self.urls[n] + "/metrics")[1].decode()
                for rpc, count in re.findall(r'^grpc_server_started_total\{grpc_method="(\w+)".* (\S+)$', metrics, re.M):
                    self.calls[rpc] += int(float(count))


class Stop(BaseException):
    """Time is up, or a signal ended the script. Retry loops must not catch this."""


def main(suite, seconds, supports_tls=False, starts_store=True):
    """Runs suite's check_* methods in their order. If the store or the first does not come up, all fail.

    Without starts_store, the suite gets the store's kind, and each check builds on the one before.
    """
    parser = argparse.ArgumentParser(description=sys.modules[suite.__module__].__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--store", choices=["etcd", "raft-kv"], required=True)
    parser.add_argument("--keep", action="store_true", help="keep the temporary folder with logs and data")
    parser.set_defaults(tls=False)
    if supports_tls:
        parser.add_argument("--tls", action="store_true", help="mutual TLS for clients and peers (raft-kv only)")
    args = parser.parse_args()
    if args.tls and args.store != "raft-kv":
        parser.error("--tls needs --store raft-kv")
    signals = signal.SIGALRM, signal.SIGTERM, signal.SIGINT, signal.SIGHUP

    def stop(number, _):
        raise Stop(f"not done in {seconds} s" if number == signal.SIGALRM else signal.Signals(number).name)
    for number in signals:
        signal.signal(number, stop)
    signal.alarm(seconds)
    sys.stdout.reconfigure(line_buffering=True)

    names = [name for name in vars(suite) if name.startswith("check_")]
    run, passed, began = Run(), 0, time.monotonic()
    try:
        store, nodes = Store(run, args.store, tls=args.tls), {0, 1, 2} if starts_store else set()
        store.start(*nodes)
        checks = suite(run, store if starts_store else args.store)
        for name in names:
            title, start = name[6:].replace("_", " "), time.monotonic()
            try:
                if down := nodes - set(store.nodes):  # whatever the check before left dead
                    store.start(*down)
                note = getattr(checks, name)()
                passed += 1
                print(f"ok    {title} ({time.monotonic() - start:.1f} s)" + (f": {note}" if note else ""))
            except Exception as error:
                print(f"FAIL  {title}: {type(error).__name__}: {error}")
                if not passed or not starts_store:
                    break
        store.kill(*store.nodes)
        if calls := +store.calls:
            print("RPCs, etcdctl's among them:", ", ".join(f"{rpc} {n}" for rpc, n in calls.most_common()))
    except (Exception, Stop) as error:
        print(f"FAIL  {type(error).__name__}: {error}")
    finally:
        for number in signals:
            signal.signal(number, signal.SIG_IGN)
        run.cleanup.close()
        if not args.keep:
            shutil.rmtree(run.dir, ignore_errors=True)
    print(f"{time.monotonic() - began:.0f} s; " + (f"logs in {run.dir}" if args.keep else "--keep keeps the logs"))
    print(f"{passed} passed, {len(names) - passed} failed")
    sys.exit(passed != len(names))
