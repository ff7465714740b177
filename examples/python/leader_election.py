"""Leader election: of all running copies, exactly one leads. Usage: leader_election.py NAME"""

import sys

from common import next_change, renewed_lease, run

PREFIX = b"election/"


async def main(client, name):
    async with renewed_lease(client, ttl=10) as lease:
        key = PREFIX + b"%x" % lease.id
        await client.put(key, name.encode(), lease=lease)
        token = (await client.get(key)).create_revision
        print(f"{name} is a candidate", flush=True)

        # The candidate with the oldest key leads.
        is_leader = False
        while True:
            found = await client.get_prefix(PREFIX, sort_order="ascend", sort_target="create")
            keys = [item.key for item in found]
            if key not in keys:
                print(f"{name} has lost the leadership", flush=True)
                return
            if keys[0] == key and not is_leader:
                # The comparison fails if another candidate has taken over in the meantime.
                is_leader, _ = await client.transaction(
                    compare=[client.transactions.create(key) == token],
                    success=[client.transactions.put(b"last-leader", name.encode())],
                    failure=[],
                )
                if is_leader:
                    print(f"{name} leads with fencing token {token}", flush=True)
            await next_change(client, PREFIX, found.header.revision)


run(main, sys.argv[1])
