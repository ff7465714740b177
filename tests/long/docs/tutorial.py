"""Runs the commands of docs/tutorial.md, and then its programs while leaders are killed.

Usage: tutorial.py [PROGRAM ...], with a Python that has aetcd. The programs are the built ones in
Go and Rust. RAFT_BIN names raft-kv, and ETCDCTL names etcdctl.

The commands run on `raft-kv demo`, twice. The first reader does just what the page says, and must
see its very revisions. The second shows that nothing depends on those, or on the reader's pace.
"""
import contextlib, os, random, re, select, shlex, shutil, subprocess, sys, time
from pathlib import Path
import transcript
from transcript import ROOT, WAIT_SECONDS, bash, normalized

sys.path.append(str(ROOT / "tests/long/compat"))
from on_cluster import cluster
from stores import Run, output, program, same, until

PAGE = transcript.blocks("docs/tutorial.md")
# Times, lease IDs, the number of nodes that had a write when it was acknowledged, and whatever
# depends on the elections.
VARYING = (r"\d{4}-[\dT:.-]+Z(, [\dms ]+ ago)?|lease [0-9a-f]{6,}\b|[23]/3|localhost:\d+"
           r'|(Node |"node":|log: |index: |applied: |term )\d+')
REVISIONS = r'[Rr]evision(":| )\d+|^\d+\b|\t\d+(?=\t)'
PROMPT = "[y/N] "


class Reader:
    """Types the page's commands at a demo, with the numbers from what it has seen."""

    def __init__(self, run, varying):
        self.run, self.varying, self.seen = run, varying, ""
        ports = [str(run.port()) for _ in range(3)]
        self.ports = dict(zip(["8001", "8002", "8003"], ports))
        nodes = ",".join(f"localhost:{port}" for port in ports)
        self.env = {**os.environ, "BROWSER": "", "RAFT_CLUSTER": nodes}
        run.spawn("demo", "raft-kv", "demo", "--ports", ",".join(ports), "--dir", run.dir / "data",
                  env=self.env)
        self.from_demo("(Ctrl-C) stops")

    def from_demo(self, pattern):
        found = until(f"the demo to print `{pattern}`",
                      lambda: re.search(pattern, self.run.log("demo")), WAIT_SECONDS)
        return found[1]

    def latest(self, pattern):
        return int(re.findall(pattern, self.seen, re.M)[-1])

    def placeholder(self, name):
        if name == "LEADER_PID":
            leader = self.latest(r"Node (\d): LEADER")
            return self.from_demo(rf"kill -9 (\d+) +\(node {leader}\)")
        pattern, offset = {
            "CREATE_REVISION": (r'"create_revision":(\d+)', 0),
            "MOD_REVISION": (r'"mod_revision":(\d+)', 0),
            "NEXT_REVISION": (r'^{"revision":(\d+)', 1),
            "DELETE_REVISION": (r"^(\d+)\t.*\tDeleted", 0),
        }[name]
        return str(self.latest(pattern) + offset)

    def restart_node(self):
        command = self.from_demo(r"To start it again.*\n(.*)\n")
        self.run.spawn("restarted", *shlex.split(command))

    def execute(self, script):
        # The machine may be overloaded, so requests get more time than by default.
        code, printed = bash(f"""raft-cli() {{ command raft-cli --timeout 50 "$@"; }}
            etcdctl() {{ "$ETCDCTL" --command-timeout 50s "$@"; }}
            {script}""", env=self.env)
        # A terminal would echo the answer. `get` names its node if that is not the first.
        printed = re.sub(r" \(from node \d\)\n", "", printed.replace(PROMPT, PROMPT + "y\n"))
        self.seen += printed
        return code, printed

    def type(self, command):
        script = re.sub(r"\b[A-Z]+_(REVISION|PID)\b", lambda it: self.placeholder(it[0]),
                        command.text)
        script = re.sub(r"(?<=localhost:)800\d", lambda it: self.ports[it[0]], script)
        if script.startswith("export "):
            self.env.update([script.removeprefix("export ").split("=")])
            return
        if "Ctrl-C" in script:
            script = f"timeout -s INT 3 {script}\ntest $? = 124"
        if any(PROMPT in line for line in command.shown):
            script = f"echo y | {script}"
        order = list
        if script.startswith("raft-cli status"):
            # Any node may lead, and a person is too slow to see the cluster settle.
            order, command = sorted, command._replace(text=command.text + " # repeat")

        def agrees(shown, printed):
            shown, printed = (order(normalized(lines, self.varying)) for lines in (shown, printed))
            return shown == printed

        transcript.check(command, lambda: self.execute(script), agrees)


@contextlib.contextmanager
def reader(varying):
    run = Run()
    try:
        with run.cleanup:
            yield Reader(run, varying)
    except BaseException:
        print(f"logs in {run.dir}")
        raise
    shutil.rmtree(run.dir)


def commands(is_careful):
    """The reader who is not careful makes other writes, does not wait for the lease, and pauses
    before each numbered chapter until the history is compacted."""
    with reader(VARYING if is_careful else f"{VARYING}|{REVISIONS}") as person:
        heading = None
        for block in (block for block in PAGE if block.commands):
            if not is_careful:
                same(person.execute("raft-cli set other key")[0], 0)
                if block.heading != heading and block.heading[0].isdigit():
                    same(person.execute("raft-cli compact")[0], 0)
            heading = block.heading
            for command in block.commands:
                if not is_careful and "seconds are over" in command.text:
                    break
                person.type(command)
            if any(command.text.startswith("kill ") for command in block.commands):
                person.restart_node()
    print("ok the commands,", "as shown" if is_careful else "at another pace and other revisions")


def with_failovers(store, *argv):
    """Each node in turn is made the leader and killed, so the program's own node dies too."""
    [expected] = [block.text.splitlines() for block in PAGE if block.language == "text"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": None}
    child = store.run.spawn("program", *argv, bufsize=0, **pipes)

    def expect(line):
        assert select.select([child.stdout], [], [], WAIT_SECONDS)[0], f"no line `{line}`"
        same(child.stdout.readline().decode().strip(), line)

    expect(expected[0])
    for number, line in enumerate(expected[1:]):
        node = number % 3
        until("a transfer", lambda: store.leader() == node
              or output("raft-cli", "transfer", node + 1))
        child.stdin.write(b"\n")
        # In the chapter on leases, a watch is open by then. Otherwise a call may be in flight.
        time.sleep(1 if line.startswith("leases") else random.uniform(0, 0.01))
        store.kill(node)
        expect(line)
        store.start(node)
    same(child.wait(WAIT_SECONDS), 0)
    print(f"ok {Path(argv[-1]).name}, with {len(expected) - 1} failovers")


if __name__ == "__main__":
    programs = [os.path.abspath(path) for path in sys.argv[1:]]
    os.environ["ETCDCTL"] = program("ETCDCTL", "etcdctl")
    os.environ["PATH"] = f"{Path(program('RAFT_BIN', 'raft-kv')).parent}:{os.environ['PATH']}"
    commands(is_careful=True)
    commands(is_careful=False)
    with cluster() as store:
        os.environ["RAFT_CLUSTER"] = ",".join(store.addresses)
        with_failovers(store, sys.executable, ROOT / "examples/tutorial/tutorial.py")
        for path in programs:
            with_failovers(store, path)
