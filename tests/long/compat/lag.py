#!/usr/bin/env python3
"""The relations between the fields of responses, on a member that lags or splits a long answer.

The same checks run on etcd and on raft-kv, through the JSON gateway. For the programs, see
stores.py.
"""

import base64
import contextlib
import http.client
import json
import os
import threading
import time
from collections.abc import Iterator
from itertools import pairwise

from relays import FAST, Json, RelayedStore, encode
from stores import Run, main, same, until

LAGGING = 2
ALL = {"key": "AA==", "range_end": "AA=="}


def revision(header: Json) -> int:
    return int(header["revision"])


def term(header: Json) -> int:
    return int(header["raft_term"])


def never_falls(what: str, values: list[int]) -> None:
    fall = [(earlier, later) for earlier, later in pairwise(values) if later < earlier]
    assert not fall, f"{what} fell from {fall[0][0]} to {fall[0][1]}"


class Lag:
    def __init__(self, run: Run, kind: str) -> None:
        self.run, self.store = run, RelayedStore(run, kind)
        self.store.start(0, 1, 2)

    def attempt(self, path: str, request: Json) -> Json | None:
        """A call to the lagging member, which may refuse it."""
        with contextlib.suppress(AssertionError, OSError):
            return self.store.post(LAGGING, path, request)
        return None

    def look(self, key: str) -> tuple[bytes, Json] | None:
        """The value and the header of a serializable read at the lagging member."""
        answer = self.attempt("kv/range", {"key": encode(key), "serializable": True})
        if answer is None:
            return None
        values = [base64.b64decode(kv["value"]) for kv in answer.get("kvs", [])]
        return b"".join(values), answer["header"]

    def fall_behind(self) -> Json:
        """The member misses 6 MB, a change of `primary` and an election. Returns a later header."""
        store = self.store
        store.limit(FAST)
        store.lead(0)
        store.put(LAGGING, "primary", "old")
        with store.paused(LAGGING):
            for number in range(60):
                store.put(0, f"filler/{number}", os.urandom(100_000))
            store.put(0, "primary", "new")
            store.lead(1)
            return store.put(1, "later", "")

    def watch(self, node: int, last: int, **create: object) -> Iterator[Json]:
        """The responses with events of a watch on all keys, up to revision `last`."""
        connection = http.client.HTTPConnection(self.store.addresses[node], timeout=60)
        with contextlib.closing(connection):
            connection.request("POST", "/v3/watch", json.dumps({"create_request": ALL | create}))
            for line in connection.getresponse():
                result = json.loads(line)["result"]
                if events := result.get("events"):
                    yield result
                    if int(events[-1]["kv"]["mod_revision"]) >= last and not result.get("fragment"):
                        return
        raise AssertionError("the watch has ended early")

    def check_old_data_never_has_the_new_term(self) -> str:
        new_term = term(self.fall_behind())
        seen: list[tuple[bytes, Json]] = []
        statuses: list[Json] = []
        deadline = time.monotonic() + 90
        while not seen or term(seen[-1][1]) < new_term:
            assert time.monotonic() < deadline, "the member does not reach the new term"
            statuses += filter(None, [self.attempt("maintenance/status", {})])
            seen += filter(None, [self.look("primary")])
        old = [header for value, header in seen if value == b"old"]
        assert old, "the member has not lagged"
        assert term(old[-1]) < new_term, f"the old value came with term {new_term}"
        never_falls("the term", [term(header) for _, header in seen])
        never_falls("the revision", [revision(header) for _, header in seen])
        never_falls("raftAppliedIndex", [int(it.get("raftAppliedIndex", 0)) for it in statuses])
        for status in statuses:
            is_behind = revision(status["header"]) <= revision(old[-1])
            assert not is_behind or int(status["raftTerm"]) < new_term, f"{status} has the new term"
        return f"{len(old)} old answers"

    def check_a_member_serves_the_writes_that_it_has_acknowledged(self) -> None:
        latest = self.fall_behind()
        request = {"key": encode("own"), "value": encode("write")}
        written = until("a write", lambda: self.attempt("kv/put", request), 90)["header"]
        assert term(written) >= term(latest), f"{written} has an older term than {latest}"
        value, header = until("a read", lambda: self.look("own"), 90)
        same(value, b"write")
        assert revision(header) >= revision(written), f"{header} is older than {written}"

    def check_a_linearizable_read_has_the_new_term(self) -> None:
        latest = self.fall_behind()
        answer = until("a read", lambda: self.attempt("kv/range", {"key": encode("primary")}), 90)
        same(answer["kvs"][0]["value"], encode("new"))
        same(term(answer["header"]), term(latest))

    def check_a_restarted_member_does_not_go_back(self) -> None:
        self.store.limit(FAST)
        for number in range(3):
            written = self.store.put(LAGGING, "restart", str(number))
            self.store.kill(LAGGING)
            self.store.spawn(LAGGING)
            while not (found := self.look("restart")):
                assert self.store.nodes[LAGGING].poll() is None, "the member has exited"
            assert revision(found[1]) >= revision(written), f"{found[1]} is older than {written}"

    def check_a_watch_can_resume_after_each_header(self) -> str:
        # etcd keeps this promise for up to 1,000 revisions.
        headers = [self.store.put(0, f"long/{n}", os.urandom(8_000)) for n in range(900)]
        first, last = revision(headers[0]), revision(headers[-1])
        delivered: list[int] = []
        responses = list(self.watch(LAGGING, last, start_revision=first))
        for response in responses:
            delivered += [int(event["kv"]["mod_revision"]) for event in response["events"]]
            same(revision(response["header"]), delivered[-1])
        same(delivered, list(range(first, last + 1)))
        return f"{len(responses)} responses"

    def check_fragments_share_their_header(self) -> str:
        prefix = {"key": encode("long/"), "range_end": encode("long0")}
        deleted = revision(self.store.post(0, "kv/deleterange", prefix)["header"])
        create = {"start_revision": deleted, "prev_kv": True, "fragment": True}
        fragments = list(self.watch(LAGGING, deleted, **create))
        assert len(fragments) > 1, "the revision was not split"
        same({revision(it["header"]) for it in fragments}, {deleted})
        same(sum(len(it["events"]) for it in fragments), 900)
        return f"{len(fragments)} fragments"

    def check_a_large_range_is_the_state_at_its_revision(self) -> None:
        is_done = threading.Event()

        def write() -> None:
            while not is_done.is_set():
                self.store.put(0, f"busy/{time.monotonic_ns()}", "")

        writer = threading.Thread(target=write)
        writer.start()
        try:
            answers = [
                until("a range", lambda: self.attempt("kv/range", ALL | {"serializable": True}))
                for _ in range(5)
            ]
        finally:
            is_done.set()
            writer.join()
        for answer in answers:
            same(int(answer["count"]), len(answer["kvs"]))
            same(
                max(int(kv["mod_revision"]) for kv in answer["kvs"]) <= revision(answer["header"]),
                True,
            )
            pinned = ALL | {"revision": revision(answer["header"]), "limit": 1}
            page = self.store.post(0, "kv/range", pinned)
            same((page["count"], page["more"]), (answer["count"], True))

    def check_a_follower_lists_the_change_that_it_has_answered(self) -> None:
        def listed() -> list[str]:
            return [
                it["ID"] for it in self.store.post(LAGGING, "cluster/member/list", {})["members"]
            ]

        for _ in range(5):
            learner = {"peerURLs": [f"http://127.0.0.1:{self.run.port()}"], "isLearner": True}
            added = until("the addition", lambda it=learner: self.attempt("cluster/member/add", it))
            assert added["member"]["ID"] in listed(), "the new member is missing"
            self.store.post(LAGGING, "cluster/member/remove", {"ID": added["member"]["ID"]})
            assert added["member"]["ID"] not in listed(), "the removed member is still there"


if __name__ == "__main__":
    main(Lag, seconds=400, starts_store=False)
