"""Runs the Python examples against a test cluster and checks their output.

Usage: check.py HOST:PORT. It deletes the keys that the examples use.
"""

import asyncio
import os
import pathlib
import signal
import sys

from common import run

TIMEOUT_SECONDS = 60
processes = []


async def start(name, *arguments):
    path = pathlib.Path(__file__).with_name(f"{name}.py")
    command = [sys.executable, "-B", path, *arguments]
    processes.append(await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE))
    return processes[-1]


async def expect(process, expected):
    line = (await process.stdout.readline()).decode().rstrip("\n")
    assert line == expected, f"expected {expected!r}, got {line!r}"


async def interrupt(process):
    process.send_signal(signal.SIGINT)
    assert await process.wait() == 0, "Ctrl-C did not end the example cleanly"


async def leader_election(client):
    revision = (await client.get_prefix(b"election/")).header.revision
    ann = await start("leader_election", "ann")
    await expect(ann, "ann is a candidate")
    await expect(ann, f"ann leads with fencing token {revision + 1}")
    bob = await start("leader_election", "bob")
    await expect(bob, "bob is a candidate")
    assert (await client.get(b"last-leader")).value == b"ann"
    await interrupt(ann)
    await expect(bob, f"bob leads with fencing token {revision + 3}")
    assert (await client.get(b"last-leader")).value == b"bob"
    await interrupt(bob)


async def service_discovery(_client):
    first = await start("service_discovery", "a:80")
    await expect(first, "instances: a:80")
    second = await start("service_discovery", "b:80")
    await expect(first, "instances: a:80 b:80")
    await expect(second, "instances: a:80 b:80")
    await interrupt(first)
    await expect(second, "instances: b:80")
    await interrupt(second)


async def live_config(client):
    await client.put(b"config/color", b"blue")
    config = await start("live_config")
    await expect(config, '{"config/color": "blue"}')
    await client.put(b"config/size", b"9")
    await expect(config, '{"config/color": "blue", "config/size": "9"}')
    await client.delete(b"config/color")
    await expect(config, '{"config/size": "9"}')
    await interrupt(config)


async def main(client):
    # Children inherit an ignored SIGINT, which is what a shell gives to a background job.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            for prefix in [b"election/", b"services/web/", b"config/"]:
                await client.delete_prefix(prefix)
            for check in [leader_election, service_discovery, live_config]:
                await check(client)
                print(f"ok {check.__name__}", flush=True)
    finally:
        for process in processes:
            if process.returncode is None:
                process.kill()
                await process.wait()


if len(sys.argv) != 2:
    sys.exit(__doc__)
os.environ["RAFT_CLUSTER"] = sys.argv[1].removeprefix("http://")
run(main)
