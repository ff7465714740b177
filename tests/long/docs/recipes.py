"""Runs docs/recipes.md from top to bottom on three nodes, and compares what its commands print.

Usage: recipes.py NODE_MODULES. raft-kv, raft-cli, nginx and a Python with aetcd must be on PATH.
A block whose first line is a comment with a file name becomes that file.
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from transcript import Command, bash, blocks, check, normalized

VARYING = r"process \d+ on \S+ since \S+|\d/3 nodes"
PORTS = ["8001", "8002", "8003", "8080", "9001", "9002"]


def free_ports():
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in PORTS]
        return {port: str(it.getsockname()[1]) for port, it in zip(PORTS, sockets, strict=True)}


def agrees(shown, printed):
    shown, printed = normalized(shown, VARYING), normalized(printed, VARYING)
    return len(shown) == len(printed) and all(
        line == wanted or (wanted.endswith("...") and line.startswith(wanted[:-3]))
        for wanted, line in zip(shown, printed, strict=True)
    )


def stop(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)
    process.wait()


def main(stack):
    modules = Path(sys.argv[1]).resolve()
    os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
    Path("node_modules").symlink_to(modules)
    ports = free_ports()

    def local(text):
        return re.sub("|".join(PORTS), lambda port: ports[port[0]], text)

    def spawn(script):
        log = stack.enter_context(open("background.log", "a"))  # noqa: SIM115
        options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "process_group": 0}
        stack.callback(stop, subprocess.Popen(["bash", "-c", f"exec {script}"], **options))

    cluster = local("localhost:8001,localhost:8002,localhost:8003")
    os.environ.update(RAFT_CLUSTER=cluster, RAFT_CONFIG=os.devnull)
    for node in "123":
        spawn(f"raft-kv --id {node} --cluster {cluster}")
    ready = Command("the start", None, "raft-cli list # repeat", [])
    check(ready, lambda: bash(ready.text), agrees)

    count = 0
    for block in blocks("docs/recipes.md"):
        if name := re.match(r"(?:#|\{#|//) (\w+\.[\w.]+)\b", block.text):
            Path(name[1]).write_text(local(block.text))
        for command in block.commands:
            count += 1
            text = local(command.text)
            if text.endswith("&"):
                spawn(text[:-1])
                continue
            shown = command._replace(shown=[local(line) for line in command.shown])
            try:
                check(shown, lambda text=text: bash(text), agrees)
            except AssertionError:
                print(Path("background.log").read_text(), file=sys.stderr)
                raise
    assert count > 0, "the page has no commands"
    print(f"{count} passed, 0 failed")


with contextlib.ExitStack() as exit_stack:
    main(exit_stack)
