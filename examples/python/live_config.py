"""Live configuration: keeps a local copy of the keys under config/. Usage: live_config.py"""

import json

import aetcd
from common import run

PREFIX = b"config/"


async def main(client):
    found = await client.get_prefix(PREFIX)
    config = {item.key.decode(): item.value.decode() for item in found}
    print(json.dumps(config, sort_keys=True), flush=True)

    # Starting right after the list's revision leaves no gap in which a change could be missed.
    async for event in await client.watch_prefix(PREFIX, start_revision=found.header.revision + 1):
        if event.kind == aetcd.EventKind.PUT:
            config[event.kv.key.decode()] = event.kv.value.decode()
        else:
            del config[event.kv.key.decode()]
        print(json.dumps(config, sort_keys=True), flush=True)


run(main)
