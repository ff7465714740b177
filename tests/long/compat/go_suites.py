#!/usr/bin/env python3
"""Runs Kubernetes' storage tests and etcd's integration and end-to-end tests on either store.

GO_PACKAGES   the unpacked Debian packages (default: target/tools/go-packages, which
              `cargo xtask compat go-etcd` creates); the compiled tests are kept there too
ETCDUTL       for the end-to-end tests, which also need ETCD, ETCDCTL, curl, iproute2, and either
              root or unprivileged user namespaces
See stores.py for the other variables. go/expected.toml lists the tests that do not pass.
"""
import argparse, collections, gzip, json, os, queue, re, shlex, shutil, signal, subprocess, sys
import tempfile, time, tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from stores import PORTS, as_etcd, output, program

ADAPTER = Path(__file__).resolve().parent / "go"
ROOT = Path(os.environ.get("GO_PACKAGES", ADAPTER.parents[3] / "target/tools/go-packages")).resolve()
SOURCES, BUILD = ROOT / "usr/share/gocode/src", ROOT / "build"
ETCD, STORAGE = "go.etcd.io/etcd/tests/integration", "k8s.io/apiserver/pkg/storage"
# The adapter and expected.toml are written for these versions of Debian's source packages.
VERSIONS = {"golang-etcd-server-dev": "3.5.30", "golang-k8s-apiserver-dev": "0.36.4"}
SUITES = {
    "kubernetes/etcd3": f"{STORAGE}/etcd3",
    "kubernetes/cacher": f"{STORAGE}/cacher",
    "etcd/server": ETCD,
    "etcd/client": f"{ETCD}/clientv3",
    "etcd/concurrency": f"{ETCD}/clientv3/concurrency",
    "etcd/connectivity": f"{ETCD}/clientv3/connectivity",
    "etcd/lease": f"{ETCD}/clientv3/lease",
    "etcd/naming": f"{ETCD}/clientv3/naming",
    "etcd/recipes": f"{ETCD}/clientv3/experimental/recipes",
    "e2e": "go.etcd.io/etcd/tests/e2e",
}
# The end-to-end tests have fixed ports, and their children leave the process group. Each test
# therefore gets a network and a PID namespace.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child",
            "sh", "-ec", 'ip link set lo up; "$@"; exit', "sh"]
# One of these is in the function that most of the end-to-end tests call.
DEBIAN_SKIP = re.compile(r'^\tt\.Skip\("Debian-.*$', re.M)
# A function as gofmt prints it. The groups are the receiver's type and the name.
FUNCTION = re.compile(r"^func (?:\(\w+ \*?(\w+)\) )?(\w+)\((?:.*\}$|(?s:.*?)^\}$)", re.M)
# An import. The groups are the alias, and the last part of the path that is not a version.
IMPORT = re.compile(r'^\t(?:(\w+) )?"(?:\S*?/)??(\w+)(?:/v\d)?"$', re.M)


def without_functions(source, names):
    """Removes the named functions, and the imports that only they use. Line numbers stay."""
    rest = FUNCTION.sub(lambda it: "\n" * it[0].count("\n") if it.groups("") in names else it[0], source)
    old, new = (set(re.findall(r"(?<![\w./])(\w+)\.[A-Z]", re.sub(r"\s// .*", "", it))) for it in (source, rest))
    return IMPORT.sub(lambda it: "" if (it[1] or it[2]) in old - new else it[0], rest)


def check_versions():
    """Exits unless the unpacked sources have the versions for which the adapter is written."""
    for package, wanted in VERSIONS.items():
        changelog = ROOT / "usr/share/doc" / package / "changelog.Debian.gz"
        found = "missing"
        if changelog.exists():
            # It begins with "SOURCE (EPOCH:VERSION+SUFFIX-REVISION)".
            found = re.match(r"\S+ \((?:\d+:)?([^-+)]+)", gzip.decompress(changelog.read_bytes())
                             .decode(errors="replace"))[1]
        if found != wanted:
            sys.exit(f"the adapter needs {package} {wanted}, but in {ROOT} it is {found}; delete "
                     "that directory, and run `cargo xtask compat` with the DEBIAN_MIRROR of "
                     ".github/workflows/verify.yml")


def write_overlay():
    """Returns a file for `go build -overlay` that adds our adapter. The packages stay unchanged."""
    files = {SOURCES / "raft-kv.test/process" / name: ADAPTER / name for name in ("process.go", "proxy.go")}
    (BUILD / "overlay").mkdir(parents=True, exist_ok=True)
    for package, adapter, old, new in [(ETCD, "etcd.go", "*etcdserver.EtcdServer\n", "*server\n"),
                                       (f"{STORAGE}/etcd3/testserver", "kubernetes.go", "embed.StartEtcd", "startProcess")]:
        files[SOURCES / package / "adapter.go"] = ADAPTER / adapter
        names = FUNCTION.findall((ADAPTER / adapter).read_text())
        sources = {path: path.read_text() for path in (SOURCES / package).glob("*.go")}
        if not any(old in source for source in sources.values()):
            sys.exit(f"{SOURCES / package} is missing or has changed; see tests/long/compat/README.md")
        for path, source in sources.items():
            if (edited := without_functions(source.replace(old, new), names)) != source:
                files[path] = BUILD / "overlay" / path.name
                files[path].write_text(edited)
    for path in (SOURCES / SUITES["e2e"]).glob("*_test.go"):
        if DEBIAN_SKIP.search(source := path.read_text()):
            files[path] = BUILD / "overlay" / f"e2e-{path.name}"
            files[path].write_text(DEBIAN_SKIP.sub("", source))
    (BUILD / "overlay.json").write_text(json.dumps({"Replace": {str(k): str(v) for k, v in files.items()}}))
    return BUILD / "overlay.json"


def binary(suite):
    return BUILD / f"{Path(SUITES[suite]).name}.test"


def build(suites):
    """Compiles the suites if necessary, and returns the names of their tests."""
    check_versions()
    print(f"Compiling {', '.join(suites)}; the first time takes several minutes")
    env = {name: value for name, value in os.environ.items() if not name.startswith("GO")}
    env |= {"GO111MODULE": "off", "GOPATH": SOURCES.parent, "GOCACHE": BUILD / "cache", "CGO_ENABLED": "0"}
    # Inlining and debug information take more time to compile than the tests would gain.
    flags = "-vet=off", "-trimpath", "-gcflags=all=-l -dwarf=false", "-ldflags=-s -w"
    subprocess.run([ROOT / "usr/bin/go", "test", "-c", *flags, "-overlay", write_overlay(), "-o", f"{BUILD}/",
                    *map(SUITES.get, suites)], env=env, cwd=BUILD, check=True)
    return [f"{suite}/{name}" for suite in suites
            for name in output(binary(suite), "-test.list=^(Test|Example)").split()]


def entries(kind):
    return tomllib.loads((ADAPTER / "expected.toml").read_text())[kind]


def excluded_subtests(test):
    """The value of Go's flag -test.skip."""
    return "|".join(f"./{pattern}" for entry in entries("subtests") if entry["test"] == test
                    for pattern in entry["excluded"])


def expectations(store, suites, tests):
    """{test: outcome} for the entries of expected.toml that apply to the store."""
    expected = {}
    for entry in entries("entry"):
        assert entry["reason"] and re.fullmatch("(pass or )?(fail|skip)|excluded", entry["outcome"]), entry
        for pattern in entry["tests"]:
            found, suite = [test for test in tests if fnmatchcase(test, pattern)], pattern.rpartition("/")[0]
            if not found and (suite in suites or suite not in SUITES):
                sys.exit(f"no test is named {pattern}; remove it from expected.toml")
            if entry.get("store", store) == store:
                expected |= dict.fromkeys(found, entry["outcome"])
    return expected


class Runner:
    """Runs each test in a process of its own, so that a panic or a timeout affects no other."""

    def __init__(self, store, jobs, timeout):
        self.logs, self.timeout = Path(tempfile.mkdtemp(prefix="compat-")), timeout
        self.store, self.ports, self.children = as_etcd(store, self.logs), queue.Queue(), set()
        share = len(PORTS) // jobs
        for job in range(jobs):
            self.ports.put(f"{PORTS[job * share]}-{PORTS[(job + 1) * share - 1]}")

    def log(self, test, suffix):
        return self.logs / f"{test.replace('/', '-')}.{suffix}"

    def lay_out(self, root):
        """Creates what the end-to-end tests need of etcd's repository. Returns their directory."""
        programs, tests = root / "bin", root / "tests"
        programs.mkdir()
        (tests / "e2e").mkdir(parents=True)
        (tests / "fixtures").symlink_to((SOURCES / ETCD).with_name("fixtures"))
        for name in "etcdctl", "etcdutl":
            (programs / name).symlink_to(program(name.upper(), name))
        # The proxies are clients, so they are always etcd's. The store's log goes to the test.
        (programs / "etcd").write_text(f"""#!/bin/sh
            case $1 in gateway | grpc-proxy) exec {shlex.quote(program("ETCD", "etcd"))} "$@"; esac
            echo "$@" >> "${{STORE_LOG:-/dev/null}}"
            exec {shlex.quote(str(self.store))} "$@" """)
        (programs / "etcd").chmod(0o755)
        return tests / "e2e"

    def run(self, test):
        """Returns "pass", "fail" or "skip"."""
        (suite, _, name), ports = test.rpartition("/"), self.ports.get()
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as data, open(self.log(test, "log"), "a+") as log:
            env = {"STORE": self.store, "STORE_LOG": self.log(test, "store.log"), "PORTS": ports, "TMPDIR": data}
            start = log.tell()
            argv = [binary(suite), "-test.v", f"-test.run=^{name}$",
                    f"-test.skip={excluded_subtests(test)}", f"-test.timeout={self.timeout}s"]
            cwd = SOURCES / SUITES[suite]
            if suite == "e2e":
                argv, cwd = ISOLATED + argv, self.lay_out(Path(data))
                env |= {"PATH": os.environ["PATH"], "EXPECT_DEBUG": "1"}
            child = subprocess.Popen(argv, cwd=cwd, env=env, stdout=log, stderr=log,
                                     process_group=0)
            self.children.add(child)
            child.wait()
            self.kill(child)
        self.ports.put(ports)
        text = self.log(test, "log").read_bytes()[start:].decode(errors="replace")
        # Go reports a pass for a test whose subtests have all skipped themselves.
        subtests = set(re.findall(rf"--- (\w+): {name}/", text))
        has_passed = f"--- PASS: {name} " in text and subtests != {"SKIP"}
        return "fail" if child.returncode else "pass" if has_passed else "skip"

    def kill(self, *children):
        """Ends tests together with their stores, which outlive a panic."""
        for child in children:
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            self.children.discard(child)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--store", choices=["etcd", "raft-kv"], required=True)
    parser.add_argument("--jobs", type=int, default=2 * os.cpu_count(), help="tests that run at once")
    parser.add_argument("--timeout", type=int, default=300, help="seconds per test")
    parser.add_argument("--repeats", type=int, default=2, help="how often an unexpected outcome is tried again, alone")
    parser.add_argument("patterns", nargs="*", default=["*"], metavar="PATTERN",
                        help="tests to run, such as 'kubernetes/*' or etcd/client/TestKVPut")
    args = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit(1))

    prefixes = [re.split(r"[*?[]", pattern)[0] for pattern in args.patterns]
    suites = [suite for suite in SUITES if any(suite.startswith(it) or it.startswith(suite) for it in prefixes)]
    tests = build(suites) if suites else []
    expected = expectations(args.store, suites, tests)
    tests = [test for test in tests if any(fnmatchcase(test, pattern) for pattern in args.patterns)]
    if not tests:
        sys.exit(f"no test matches; names start with {', '.join(SUITES)}")
    runner, results, began = Runner(args.store, args.jobs, args.timeout), {}, time.monotonic()

    def is_as_expected(test):
        want, start, is_repeat = expected.get(test, "pass"), time.monotonic(), test in results
        got = want if want == "excluded" else runner.run(test)
        is_ok = got in want.split(" or ")
        if not is_ok:
            results[test] = f"{got} instead of {want}"
        elif got == "pass" and not runner.log(test, "store.log").exists():
            results[test] = "pass without a store"
        else:
            results[test] = got + " as listed" * (got != "pass") + " on a repeat" * is_repeat
        print(f"{'ok' if is_ok else '?':5} {test}: {results[test]} ({time.monotonic() - start:.1f} s)")
        return is_ok

    pool = ThreadPoolExecutor(args.jobs)
    try:
        wrong = [test for test, is_ok in zip(tests, pool.map(is_as_expected, tests)) if not is_ok]
        # Many tests sleep for a fixed time, and fail on either store while the machine is busy.
        for _ in range(args.repeats):
            wrong = [test for test in wrong if not is_as_expected(test)]
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
        runner.kill(*runner.children)
    for test in wrong:
        print(f"FAIL  {test}: {results[test]}; see {runner.log(test, 'log')}")
    counts = collections.Counter(results.values()).most_common()
    print(f"{time.monotonic() - began:.0f} s;", ", ".join(f"{count} {result}" for result, count in counts))
    if wrong:
        sys.exit(1)
    shutil.rmtree(runner.logs)


if __name__ == "__main__":
    main()
