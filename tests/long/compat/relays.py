"""A store whose peer links can be slowed down, and the TCP relay that does so."""

import base64
import contextlib
import signal
import socket
import threading
import time
from typing import Any

from stores import Run, Store, as_etcd, until

FAST, SLOW = 1 << 30, 1 << 20  # bytes per second
Json = dict[str, Any]


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Relay:
    """Forwards connections from `port` to `target`, and refuses them while that is None."""

    def __init__(self, port: int, target: int | None) -> None:
        self.target, self.rate, self.accepted = target, FAST, 0
        self.sockets: list[socket.socket] = []
        server = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.serve, args=[server], daemon=True).start()

    def serve(self, server: socket.socket) -> None:
        while True:
            near = server.accept()[0]
            try:
                far = socket.create_connection(("127.0.0.1", self.target or 0))
            except OSError:
                near.close()
                continue
            self.accepted += 1
            self.sockets += [near, far]
            for ends in (near, far), (far, near):
                ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
                time.sleep(len(data) / self.rate)
        shut_down(source, sink)

    def switch(self, target: int | None) -> None:
        """Ends all connections, and sends new ones to `target`."""
        self.target, sockets, self.sockets = target, self.sockets, []
        shut_down(*sockets)


def shut_down(*sockets: socket.socket) -> None:
    for each in sockets:
        with contextlib.suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)


class RelayedStore(Store):
    """Three members with etcd's flags, whose peer traffic passes through relays."""

    def __init__(self, run: Run, kind: str) -> None:
        super().__init__(run, kind, name="relayed")
        self.relays = [Relay(int(url.rpartition(":")[2]), run.port()) for url in self.peers]

    def start(self, *nodes: int) -> None:
        for n in nodes:
            self.spawn(n)
        for n in nodes:
            until(f"a read from member {n}", lambda n=n: self.post(n, "kv/range", {"key": "AA=="}))

    def spawn(self, n: int) -> None:
        flags = {
            "name": f"n{n}",
            "data-dir": self.data_dir(n),
            "listen-client-urls": self.urls[n],
            "advertise-client-urls": self.urls[n],
            "listen-peer-urls": f"http://127.0.0.1:{self.relays[n].target}",
            "initial-advertise-peer-urls": self.peers[n],
            "initial-cluster": ",".join(f"n{i}={url}" for i, url in enumerate(self.peers)),
        }
        argv = [f"--{name}={value}" for name, value in flags.items()]
        self.nodes[n] = self.run.spawn(f"{self.name}-{n}", as_etcd(self.kind, self.run.dir), *argv)

    def put(self, node: int, key: str, value: str | bytes) -> Json:
        """Returns the response's header."""
        return self.post(node, "kv/put", {"key": encode(key), "value": encode(value)})["header"]

    def lead(self, node: int) -> None:
        """Makes `node` the leader."""
        target = self.post(node, "maintenance/status", {})["header"]["member_id"]
        if (leader := self.leader()) != node:
            self.post(leader, "maintenance/transfer-leadership", {"targetID": target})
        until(f"member {node} to lead", lambda: self.leader() == node)

    def limit(self, rate: int) -> None:
        for relay in self.relays:
            relay.rate = rate

    @contextlib.contextmanager
    def paused(self, node: int) -> Any:
        """Pauses a member, which afterwards catches up over a slow link."""
        process = self.nodes.pop(node)
        process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.limit(SLOW)
            process.send_signal(signal.SIGCONT)
            self.nodes[node] = process
