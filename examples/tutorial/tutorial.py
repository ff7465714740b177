"""The tutorial with aetcd, an unmodified etcd client. Enter starts the next chapter."""

import asyncio
import os
import sys

import aetcd
from aetcd.rpc import RangeRequest
from aetcd.transactions import Create, Get, Mod, Put

NODES = os.environ.get("RAFT_CLUSTER", "localhost:8001,localhost:8002,localhost:8003").split(",")
CONFIG, COLOR, SIZE = b"tutorial/config/", b"tutorial/config/color", b"tutorial/config/size"


async def retry(call):
    """Runs `call(client)`, at the next node if one fails. It must be safe to repeat."""
    for _ in range(100):
        host, port = NODES[0].rsplit(":", 1)
        try:
            # A busy program would keep its client until a call fails.
            async with aetcd.Client(host, int(port), timeout=5) as client:
                return await call(client)
        except (aetcd.ConnectionFailedError, aetcd.ConnectionTimeoutError):
            NODES.append(NODES.pop(0))
            await asyncio.sleep(0.1)
    sys.exit("no node answers; is `raft-kv demo` running?")


async def read(key, revision=0):
    """Reads a value at a revision, for which aetcd has no method. 0 is the current one."""

    async def call(client):
        try:
            return await client.kvstub.Range(RangeRequest(key=key, revision=revision), timeout=5)
        except aetcd.rpc.AioRpcError as error:
            if error.code().name in ("UNAVAILABLE", "DEADLINE_EXCEEDED"):
                raise aetcd.ConnectionFailedError from error
            raise

    return (await retry(call)).kvs[0].value.decode()


async def put(key, value, lease=None):
    return (await retry(lambda c: c.put(key, value, lease=lease))).header.revision


async def put_if(condition, key, value):
    """Writes a value that no other client writes, if the condition holds."""
    done, got = await retry(lambda c: c.transaction([condition], [Put(key, value)], [Get(key)]))
    # An attempt whose answer was lost may have succeeded. Our value then shows that.
    return "written" if done or any(found == value for found, _ in got[0]) else "refused"


async def first_event(prefix, start, kind=None):
    """Watches until there is a change. With a start revision, a retry misses nothing."""

    async def call(client):
        async for event in await client.watch_prefix(prefix, start_revision=start, kind=kind):
            return event

    return await retry(call)


async def revisions():
    await retry(lambda c: c.delete_prefix(b"tutorial/"))
    first = await put(COLOR, b"blue")
    await put(COLOR, b"green")
    print(f"revisions: {await read(COLOR)} now, {await read(COLOR, first)} before")


async def compare_and_set():
    seen = (await retry(lambda c: c.get(COLOR))).mod_revision
    ann = await put_if(Mod(COLOR) == seen, COLOR, b"red")
    bob = await put_if(Mod(COLOR) == seen, COLOR, b"pink")
    print(f"compare-and-set: red {ann}, pink {bob}")


async def list_then_watch():
    listed = await retry(lambda c: c.get_prefix(CONFIG))
    await put(SIZE, b"large")  # This happens between the list and the watch.
    event = await first_event(CONFIG, listed.header.revision + 1)
    print(f"list-then-watch: listed {listed[0].value.decode()}, saw {event.kv.value.decode()}")


async def leases():
    key = b"tutorial/services/web"
    lease = await retry(lambda c: c.lease(3))
    start = await put(key, b"10.0.0.7:80", lease.id)
    # A live service would call `refresh_lease` every second. This one has crashed.
    event = await first_event(key, start, aetcd.EventKind.DELETE)
    print(f"leases: {event.kv.key.decode()} has expired")


async def lock(name):
    """Takes a lock as etcd's clients do. Returns its key, and a condition for fencing."""
    lease = await retry(lambda c: c.lease(30))
    key = b"%s/%x" % (name, lease.id)
    await put(key, b"", lease.id)
    while True:
        queue = await retry(lambda c: c.get_prefix(name + b"/"))
        holder = min(queue, key=lambda item: item.create_revision)
        if holder.key == key:
            return key, Create(key) == holder.create_revision
        await first_event(holder.key, queue.header.revision + 1)


async def locks():
    key, ann_holds = await lock(b"tutorial/lock")
    await retry(lambda c: c.delete(key))  # As if Ann had stalled until her lease ended.
    key, bob_holds = await lock(b"tutorial/lock")
    bob = await put_if(bob_holds, b"tutorial/report", b"bob")
    ann = await put_if(ann_holds, b"tutorial/report", b"ann")
    await retry(lambda c: c.delete(key))
    print(f"locks: bob {bob}, ann {ann}")


async def undo():
    before = (await retry(lambda c: c.get(COLOR))).header.revision
    await retry(lambda c: c.delete(COLOR))
    # The condition protects a value that somebody else has written since.
    await put_if(Create(COLOR) == 0, COLOR, (await read(COLOR, before)).encode())
    print(f"undo: {await read(COLOR)} is back")


async def main():
    await revisions()
    for chapter in compare_and_set, list_then_watch, leases, locks, undo:
        sys.stdout.flush()
        sys.stdin.readline()
        await chapter()


asyncio.run(main())
