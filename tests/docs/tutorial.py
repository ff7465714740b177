"""Runs the commands of docs/tutorial.md, and then its programs while leaders are killed.

Usage: tutorial.py GO_PROGRAM RUST_PROGRAM, with a Python that has aetcd. RAFT_BIN names raft-kv.
"""
import os, random, select, subprocess, sys, time
from pathlib import Path
import transcript
from transcript import ROOT, WAIT_SECONDS, bash, normalized

sys.path.append(str(ROOT / "tests/compat"))
from on_cluster import cluster
from stores import output, program, same, until

PAGE = transcript.blocks("docs/tutorial.md")
# Times, lease IDs, and the number of nodes that had a write when it was acknowledged.
VARYING = r"\d{4}-[\dT:.-]+Z|lease [0-9a-f]+\b|[23]/3"


def commands():
    def agrees(shown, printed):
        return normalized(shown, VARYING) == normalized(printed, VARYING)

    for command in (command for block in PAGE for command in block.commands):
        script = command.text
        if "Ctrl-C" in script:
            script = f"timeout -s INT 3 {script}\ntest $? = 124"
        transcript.check(command, lambda: bash(script), agrees)
    print("ok the commands")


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
    go, rust = map(os.path.abspath, sys.argv[1:])
    os.environ["PATH"] = f"{Path(program('RAFT_BIN', 'raft-kv')).parent}:{os.environ['PATH']}"
    with cluster() as store:
        os.environ["RAFT_CLUSTER"] = ",".join(store.addresses)
        commands()
        with_failovers(store, sys.executable, ROOT / "examples/tutorial/tutorial.py")
        with_failovers(store, go)
        with_failovers(store, rust)
