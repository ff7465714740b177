"""Rehearses the manual's procedures: causes each emergency, and runs the commands for it.

Usage: runbook.py ADDRESS1 ... ADDRESS5, in an empty directory and with the binaries on PATH.

The pages are written for the machines db1 to db5 under systemd. Here a machine is a folder and a
port, a service is a child process, and the bucket is a directory. Every line of output on a page
must be printed, in that order, and may be cut short with `...`. Numbers may differ, except where
the reader waits for them.
"""
import os, re, shutil, subprocess, sys, tomllib
from pathlib import Path
import transcript
from transcript import Command, ROOT, bash, normalized

# The headings of the `sh` blocks, which cannot run here.
NOT_REHEARSED = [
    "Back up",  # needs S3; tests/long/compat/archive.py does the same
    "Coming from etcd",  # needs etcdctl; tests/long/docs/tutorial.py has a similar example
    "Migrate from etcd", "Migrate from etcd", "Return to etcd",  # see tests/long/compat/migration.py
]
HERE = Path.cwd()
ADDRESSES = {f"db{n}:8001": address for n, address in enumerate(sys.argv[1:], 1)}
VARYING = r"\b[0-9a-f]{8,}\b|\d[\d.,]*( ?([KMG]i)?B\b| bytes| m?s\b)?"
PAGES = ["operations", "recovery", "troubleshooting", "undo", "etcd"]
PAGE = [block for name in PAGES for block in transcript.blocks(f"docs/{name}.md")]
pending = [block for block in PAGE if block.commands]
members, services = ["db1", "db2", "db3"], {}
units = {"raft-kv": "raft-kv --config /etc/raft-kv/raft-kv.toml",
         "raft-kv-archiver": "raft-cli --timeout 50 backup --follow s3://backups/db"}
# Requests and heartbeats get more time than by default, because the machine may be overloaded.
os.environ["RAFT_KV_ELECTION_TIMEOUT"] = "1000"
PRELUDE = 'raft-cli() { command raft-cli --timeout 50 "$@"; }\n'


def translate(text, host=None, to_page=False):
    names = {**ADDRESSES, "s3://backups/db": f"file://{HERE}/archive",
             "/etc/raft-kv": f"{HERE}/{host}/etc", "/var/lib/raft-kv": f"{HERE}/{host}/lib"}
    for on_page, real in names.items():
        text = text.replace(real, on_page) if to_page else text.replace(on_page, real)
    return text


def systemctl(verb, host, unit="raft-kv"):
    assert verb in ("start", "stop", "restart", "enable --now", "disable --now"), verb
    if verb in ("restart", "disable --now") or verb == "stop" and (host, unit) in services:
        services[host, unit].terminate()
        assert services[host, unit].wait(transcript.WAIT_SECONDS) == 0, f"{unit} failed on {host}"
        del services[host, unit]
    if verb in ("start", "restart", "enable --now"):
        assert (host, unit) not in services, f"{unit} already runs on {host}"
        with open(f"{host}-{unit}.log", "a") as log:
            argv = [translate(word, host) for word in units[unit].split()]
            services[host, unit] = subprocess.Popen(argv, stdout=log, stderr=log)


def execute(text, host):
    if service := re.fullmatch(r"systemctl (.*) (\S+)", text):
        systemctl(service[1], host, service[2])
        return 0, ""
    if transient := re.fullmatch(r"systemd-run --unit (\S+) --uid raft-kv (.*)", text):
        units[transient[1]] = transient[2]
        systemctl("start", host, transient[1])
        return 0, ""
    text = translate(text, host).replace("sudo -u raft-kv ", "").replace(" -g raft-kv", "")
    if text.startswith("export "):
        os.environ.update(word.split("=") for word in text.split()[1:])
        return 0, ""
    code, printed = bash(PRELUDE + text.replace("etcd1:2379", ADDRESSES["db1:8001"]))
    return code, translate(printed, host, to_page=True)


def check(command):
    def agrees(shown, printed):
        varying = "^$" if "# repeat" in command.text else VARYING
        rest = iter(normalized(printed, varying))
        return all(any(line == want or want.endswith(" ...") and line.startswith(want[:-3])
                       for line in rest) for want in normalized(shown, varying))

    for host in members if command.host == "each" else [command.host]:
        transcript.check(command, lambda: execute(command.text, host), agrees)


def run(heading, count=1, on_each=None):
    """Runs the next blocks of a section. `on_each` repeats them with each member for that name."""
    for _ in range(count):
        block = next(block for block in pending if block.heading == heading)
        pending.remove(block)
        for member in members if on_each else [None]:
            for command in block.commands:
                if on_each:
                    text = command.text.replace(on_each, member)
                    host = member if command.host == on_each else command.host
                    command = command._replace(host=host, text=text)
                check(command)
        print(f"ok {block.commands[0].place}", flush=True)


def again(heading):
    """Lets `run` take the blocks of a section once more."""
    pending.extend(block for block in PAGE if block.heading == heading and block.commands)


def do(text, *shown, host=None):
    check(Command("runbook.py", host, text, shown))


def install(host, settings, certs="certs"):
    shutil.copytree(certs, f"{host}/etc/certs", ignore=shutil.ignore_patterns("ca.key", "client*"))
    Path(host, "lib").mkdir()
    settings = re.sub(r"(?m)^id = \d", f"id = {host[-1]}", settings)
    settings = settings.replace("0.0.0.0", host).replace("db4", host)
    Path(host, "etc/raft-kv.toml").write_text(translate(settings, host))


def destroy(*hosts):
    for host in hosts:
        services[host, "raft-kv"].kill()
        services.pop((host, "raft-kv")).wait()
        shutil.rmtree(f"{host}/lib/data")


def ready(*hosts):
    for host in hosts:
        do(f"curl -fs --cacert certs/ca.crt https://{host}:8001/readyz # repeat")


def nothing_is_lost():
    ready(*members)
    do("raft-cli get app/color", "blue")


def lose_quorum():
    destroy(*members[1:])
    run("Lost quorum", 2)
    systemctl("start", members[2])
    do(f"raft-cli member add {members[2]}:8001 # repeat")
    nothing_is_lost()


def fail_over_and_back(joining):
    install("db5", joining)
    systemctl("start", "db5")
    run("A standby site")
    do("systemctl stop raft-kv", host="each")
    do("raft-cli --cluster db5:8001 recover | grep 'has no leader' # repeat")
    run("A standby site")
    do("raft-cli --cluster db5:8001 get app/color", "blue")
    do("systemctl start raft-kv", host="each")
    all_are_held()
    run("A standby site")
    nothing_is_lost()
    ready("db5")
    do("raft-cli member remove 5")
    systemctl("stop", "db5")
    shutil.rmtree("db5")


def all_are_held():
    do("raft-cli status | grep -c HELD | grep -x 3 # repeat")


def lose_all_disks():
    destroy(*members)
    for host in members:
        systemctl("start", host)
        do(f"curl -fs --cacert certs/ca.crt https://{host}:8001/livez # repeat")
    run("All disks are lost", 2)
    nothing_is_lost()


def lose_a_write():
    """Node 2 is put back to a copy from before a write that only it and node 1 have."""
    systemctl("stop", "db3")
    systemctl("stop", "db2")
    shutil.copytree("db2/lib/data", "db2/lib/copy")
    systemctl("start", "db2")
    ready("db1", "db2")
    do("raft-cli set app/owner ann && raft-cli --cluster db1:8001 get app/owner")
    systemctl("stop", "db1")
    destroy("db2")
    os.rename("db2/lib/copy", "db2/lib/data")
    systemctl("start", "db2")
    systemctl("start", "db3")
    do("raft-cli recover | grep 'recover vote' # repeat")
    run("A node is unconfirmed")
    ready("db2", "db3")
    systemctl("start", "db1")
    do("raft-cli alarm list | grep LOST_WRITES # repeat")
    run("Lost writes")
    do("raft-cli get app/owner", "ann")
    do("raft-cli delete app/owner")
    nothing_is_lost()


def replace_by_mistake():
    """A replacement starts while the cluster is down, and fences its members when they return."""
    do("systemctl stop raft-kv", host="each")
    flags = "--id 1 --cluster db5:8001 --data-dir /var/lib/raft-kv/mistake"
    certs = "--certs-dir /etc/raft-kv/certs"
    do(f"raft-kv export --data-dir /var/lib/raft-kv/data - | raft-kv restore - --replaces {flags}",
       host="db1")
    do(f"systemd-run --unit mistake --uid raft-kv raft-kv {flags} {certs}", host="db1")
    ready("db5")
    do("systemctl start raft-kv", host="each")
    all_are_held()
    run("Two clusters")
    do("raft-cli --cluster db5:8001 status | grep HELD # repeat")
    systemctl("stop", "db1", "mistake")
    nothing_is_lost()


def rehearse():
    shown, joining = [block.text for block in PAGE if block.language == "toml"]
    packaged = (ROOT / "deploy/systemd/raft-kv.toml").read_text()
    assert tomllib.loads(shown) == tomllib.loads(packaged), "the page must show the packaged file"
    run("Create a cluster")
    for host in members:
        install(host, packaged)
    run("Create a cluster")
    run("Add users", 4)
    run("Monitor")
    systemctl("stop", "db3")
    ready("db1", "db2")
    run("When an alert fires")
    systemctl("start", "db3")
    ready(*members)
    run("Restart or upgrade", on_each="db1")
    run("Restart or upgrade")
    systemctl("start", "db1", "raft-kv-archiver")
    do("raft-kv inspect s3://backups/db # repeat")
    run("Back up", 2)

    do("raft-cli set app/limits/cpu 2 && raft-cli set app/limits/memory 4GiB")
    do("raft-cli --certs-dir ann delete app/limits/ --prefix")
    run("Undo a wrong change", 2)
    do("raft-cli get app/limits/cpu | grep -x 2")
    systemctl("stop", "db1", "raft-kv-archiver")  # It first stores all that is committed.
    run("Undo a wrong change")
    run("The store is full")

    Path("db5/lib").mkdir(parents=True)
    run("Practise a restore")
    shutil.rmtree("db5")

    lose_all_disks()
    run("Go back to an earlier state")
    nothing_is_lost()

    lose_quorum()

    do("cp certs/ca.crt . && cp certs/client.root.crt etcd.crt")
    do("cp certs/client.root.key etcd.key")
    run("Move to a new cluster")  # Node 1 stands in for etcd.
    destroy(*members)
    do("systemctl start raft-kv", host="each")
    run("Move to a new cluster")
    nothing_is_lost()

    lose_a_write()
    replace_by_mistake()
    fail_over_and_back(joining)

    run("A node has lost its data")
    run("Move to another machine")
    install("db4", joining, "db4-certs")
    run("Move to another machine", 2)
    members[2] = "db4"
    nothing_is_lost()
    install("db5", joining)
    run("Add or remove a node")
    ready("db5", *members)
    run("Add or remove a node")

    # Both recoveries also work with the settings that the replacement has left.
    do("rm -r archive && raft-cli backup s3://backups/db")
    again("All disks are lost")
    lose_all_disks()
    again("Lost quorum")
    lose_quorum()

    run("Renew certificates")
    run("Revoke a certificate")
    run("Replace the CA")
    run("Replace the CA", 2, on_each="db1")
    run("Replace the CA")
    nothing_is_lost()
    assert not pending, f"add a step for the block at {pending[0].commands[0].place}"


if __name__ == "__main__":
    skipped = [block.heading for block in PAGE if block.language not in ("console", "toml", "text")]
    assert skipped == NOT_REHEARSED, f"use `console` blocks, or explain each of {skipped}"
    try:
        rehearse()
    except BaseException:
        for log in sorted(HERE.glob("*.log")):
            print(log.name, *log.read_text().splitlines()[-30:], sep="\n    ", file=sys.stderr)
        raise
    finally:
        for service in services.values():
            service.kill()
            service.wait()
