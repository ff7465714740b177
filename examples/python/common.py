"""What the Python examples share: connecting, and keeping a lease alive."""

import asyncio
import contextlib
import os

import aetcd


def run(main, *arguments):
    """Runs `main(client, *arguments)` until it returns or Ctrl-C is pressed."""
    host, port = os.environ.get("RAFT_CLUSTER", "localhost:8001").split(",")[0].rsplit(":", 1)

    async def connected():
        async with aetcd.Client(host, int(port)) as client:
            await main(client, *arguments)

    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(connected())


@contextlib.asynccontextmanager
async def renewed_lease(client, ttl):
    """Grants a lease for the `async with` block, which is interrupted if a renewal fails."""
    lease = await client.lease(ttl)

    async def renew():
        while True:
            await asyncio.sleep(ttl / 3)
            # Give up while the lease still has a third of its time left.
            if (await asyncio.wait_for(lease.refresh(), ttl / 3)).TTL <= 0:
                raise RuntimeError("the lease has expired")

    try:
        async with asyncio.TaskGroup() as tasks:
            renewal = tasks.create_task(renew())
            yield lease
            renewal.cancel()
    finally:
        await asyncio.wait_for(lease.revoke(), ttl)


async def next_change(client, prefix, revision):
    """Waits for the first change under `prefix` after `revision`, so that none can be missed."""
    await client.watch_prefix_once(prefix, start_revision=revision + 1)
