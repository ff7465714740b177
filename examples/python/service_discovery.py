"""Service discovery: registers this instance under a lease, and prints all live instances.

Usage: service_discovery.py ADDRESS
"""

import sys

from common import next_change, renewed_lease, run

PREFIX = b"services/web/"


async def main(client, address):
    async with renewed_lease(client, ttl=10) as lease:
        await client.put(PREFIX + address, address, lease=lease)
        while True:
            found = await client.get_prefix(PREFIX)
            print("instances:", *(item.value.decode() for item in found), flush=True)
            await next_change(client, PREFIX, found.header.revision)


run(main, sys.argv[1].encode())
