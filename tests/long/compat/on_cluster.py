#!/usr/bin/env python3
"""Runs a check that only takes addresses on a fresh cluster of three raft-kv nodes.

Programs: see stores.py. The logs and the data are kept if the check fails.
"""
import argparse, contextlib, shutil, signal, subprocess, sys
from pathlib import Path
from stores import Run, Store

HERE = Path(__file__).resolve().parent
PYTHON = [sys.executable, "-B"]


@contextlib.contextmanager
def cluster():
    run = Run()
    try:
        with run.cleanup:
            store = Store(run, "raft-kv")
            store.start(0, 1, 2)
            yield store
    except BaseException:
        print(f"logs in {run.dir}")
        raise
    shutil.rmtree(run.dir)


def check(*argv):
    if status := subprocess.run(argv).returncode:
        sys.exit(status)


def differ(options):
    for role, offset in ("the leader", 0), ("a follower", 1):
        print(f"Comparing etcd with {role}, {options.seeds} seeds", flush=True)
        with cluster() as store:
            reference = Store(store.run, "etcd", size=1, name="reference")
            reference.start(0)
            candidate = store.addresses[(store.leader() + offset) % 3]
            check(*PYTHON, HERE / "differ.py", "--reference", reference.addresses[0],
                  "--candidate", candidate, f"--seeds=1..{options.seeds}")


def etcdctl(_):
    with cluster() as store:
        check("bash", HERE / "etcdctl_tour.sh", ",".join(store.addresses), "--all")


def examples(_):
    with cluster() as store:
        check(*PYTHON, HERE.parents[2] / "examples/python/check.py", store.addresses[0])


if __name__ == "__main__":
    checks = {function.__name__: function for function in (differ, etcdctl, examples)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=checks)
    parser.add_argument("--seeds", type=int, default=1, help="for differ: seeds per area")
    options = parser.parse_args()
    # The nodes have their own sessions, so only the cleanup ends them.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit(1))
    checks[options.check](options)
