#!/usr/bin/env python3
"""Patroni keeps its primary while its client is switched to a member that lags behind an election.

That member still names the former primary as the leader, and only its term tells Patroni so. For
the programs, see patroni.py.
"""

import json
import os
import time

from patroni import KEYS, LOOP, Patroni
from relays import Relay, RelayedStore, encode
from stores import Run, main, same, until

HEALTHY, LAGGING = 1, 2


class PatroniLag(Patroni):
    def __init__(self, run: Run, kind: str) -> None:
        store = RelayedStore(run, kind)
        store.start(0, 1, 2)
        super().__init__(run, store)
        self.ports = [int(address.rpartition(":")[2]) for address in store.addresses]
        fronts = [run.port(), run.port()]
        self.fronts = [Relay(port, self.ports[HEALTHY]) for port in fronts]
        for name in "ab":
            path = self.home / f"{name}.yml"
            etcd3 = {"hosts": [f"127.0.0.1:{port}" for port in fronts], "use_proxies": True}
            path.write_text(json.dumps(json.loads(path.read_text()) | {"etcd3": etcd3}))

    def check_both_servers_start(self) -> None:
        self.check_primary_is_elected()
        self.check_replica_follows()

    def check_primary_stays_while_its_client_asks_a_lagging_member(self) -> str:
        store, (first, second) = self.store, self.fronts
        store.lead(0)
        with store.paused(LAGGING):
            for number in range(400):
                store.put(0, f"filler/{number}", os.urandom(100_000))
            self.check_switchover()
            store.lead(HEALTHY)
            # A new setting reaches both through their watches, and the new term with it.
            self.ctl("edit-config", "--force", "-p", "work_mem=7MB")
            until(
                "the setting", lambda: {self.sql(name, "show work_mem") for name in "ab"} == {"7MB"}
            )
            lock, timeline = self.lock(), self.state("b")["timeline"]
        leader = store.post(HEALTHY, "maintenance/status", {})["leader"]
        until(
            "the member to hear of the election",
            lambda: store.post(LAGGING, "maintenance/status", {})["leader"] == leader,
        )
        request = {"key": encode(KEYS + "leader"), "serializable": True}
        until(
            "the old leader key",
            lambda: store.post(LAGGING, "kv/range", request)["kvs"][0]["value"] == encode("a"),
        )

        # Both addresses lead to the lagging member, until the primary's Patroni has asked it.
        logged = len(self.run.log("patroni-b"))
        for front in first, second:
            front.switch(self.ports[LAGGING])
        until(
            "a read",
            lambda: 'POST /v3/kv/range HTTP/1.1" 200' in self.run.log("patroni-b")[logged:],
        )
        second.switch(self.ports[HEALTHY])

        end = time.monotonic() + 6 * LOOP
        while time.monotonic() < end:
            self.sql("b", "insert into rows default values")
            assert not self.writable("a"), "the former primary was promoted"
            time.sleep(0.5)
        log = self.run.log("patroni-b")[logged:]
        assert "emot" not in log, "the primary has begun to demote itself"
        same((self.lock(), self.state("b")["timeline"]), (lock, timeline))
        refusals = log.count("Etcd node with term")
        assert refusals, "Patroni has not noticed that the member lags"
        return f"Patroni refused the member {refusals} times"


if __name__ == "__main__":
    main(PatroniLag, seconds=400, starts_store=False)
