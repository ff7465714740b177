#!/usr/bin/env python3
"""Each way to install raft-kv runs the README's transcript, and serves the page and the manual.

ARTIFACTS   the directory that `cargo xtask dist` has written
INSTALLED   the root of an earlier `cargo install`, instead of installing the last commit again
See stores.py for the other variables.
"""
import os
import re
import shlex
from pathlib import Path

from containers import artifact, directory, isolate, unpack
from stores import fetch, kill, main, output, same, skipped, until

ROOT = Path(__file__).resolve().parents[3]
README = (ROOT / "README.md").read_text()
INSTALL_SECONDS = 3600


def readme_command(start):
    """The command of the README that begins with these words."""
    return shlex.split(re.search(rf"^    (?:\$ )?({start}.*)$", README, re.MULTILINE)[1], comments=True)


def assert_documents_stand_alone(documents):
    for path in "deploy/monitoring/alerts.yml", "examples/README.md", "docs/recovery.md":
        assert (documents / path).exists(), f"{path} is missing"
    broken = [
        f"{page.relative_to(documents)}: {target}"
        for page in documents.rglob("*.md")
        if "licenses" not in page.parts
        for target in re.findall(r"\]\(([^)#:]+)[)#]", page.read_text())
        if not (page.parent / target).exists()
    ]
    same(broken, [])


class Installed:
    def __init__(self, run, _store):
        self.run = run

    def try_out(self, name, programs):
        """Follows the README in an empty directory, with the programs in the folder `programs`."""
        options = {"cwd": directory(self.run.dir / name), "env": {"PATH": str(programs)}}

        def start(node):
            command = readme_command("raft-kv --id 1")
            command[2] = node
            return self.run.spawn(f"{name}-{node}", *command, **options)

        def cli(*args):
            return output("raft-cli", *args, **options)

        nodes = {node: start(node) for node in "123"}
        until("all three nodes", lambda: cli("status").count("FOLLOWER") == 2)
        assert cli("set", "name", "Alice").startswith("OK (committed to ")
        same(cli("get", "name"), "Alice")
        leader = re.search(r"Node (\d): LEADER", cli("status"))[1]
        kill(nodes[leader])
        assert cli("get", "name").startswith("Alice")
        same(cli("set", "name", "Bob"), "OK (committed to 2/3 nodes)")
        nodes[leader] = start(leader)
        until("the restarted node", lambda: "Caught up!" in self.run.log(f"{name}-{leader}"))

        assert b"boot.js" in fetch("http://localhost:8001/")[1]
        same(fetch("http://localhost:8001/raft_web_bg.wasm")[1][:4], b"\0asm")
        assert cli("manual", "lost-quorum").startswith("### Lost quorum")
        for process in nodes.values():
            kill(process)

    def check_archive(self):
        release = unpack("raft-kv-*-linux-*.tar.gz", self.run.dir)
        self.try_out("archive", release / "bin")
        assert_documents_stand_alone(release)

    def check_debian_package(self):
        tree = self.run.dir / "tree"
        output("dpkg-deb", "--extract", artifact("*.deb"), tree)
        self.try_out("package", tree / "usr/bin")
        assert_documents_stand_alone(tree / "usr/share/doc/raft-kv")

    def check_cargo_install_from_git(self):
        self.try_out("git", Path(os.environ["INSTALLED"]) / "bin")


def install_from_git(root):
    """Runs the README's command outside the checkout, where no configuration of cargo applies."""
    words = ["env", *readme_command(r"\w+=1 cargo install")]
    command = [f"file://{ROOT}" if it == "URL" else it for it in words]
    print(f"Running {shlex.join(command)}; this takes many minutes", flush=True)
    # `cargo xtask` passes the checkout's settings on in variables.
    names = ["PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"]
    env = {
        name: value
        for name, value in os.environ.items()
        if name in names or re.search(r"proxy|CERT|^CARGO_(HTTP|REGISTR)", name, re.IGNORECASE)
    }
    output(*readme_command("rustup target"), cwd="/", env=env)
    output(*command, "--force", "--root", root, cwd="/", env=env, timeout=INSTALL_SECONDS)


if __name__ == "__main__":
    if os.geteuid() == 0:
        # The namespace has the README's ports for itself, but no way to a registry.
        if "INSTALLED" not in os.environ:
            os.environ["INSTALLED"] = str(Path(os.environ["ARTIFACTS"]).resolve().parent / "git")
            install_from_git(os.environ["INSTALLED"])
        isolate()
        main(Installed, seconds=300, starts_store=False)
    else:
        skipped("the checks of the installed programs need root, for a network namespace")
