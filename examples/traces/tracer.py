"""Writes the trace of one Raft node. docs/learn/traces.md describes the format.

Create a Tracer whenever a node starts. Messages are dicts with a "type" and the fields of Figure 2.
"""

import json
import sys


def answering(request):
    """The fields that tie a reply to its request. Add them to the reply at both ends."""
    fields = {"requestTerm": request["term"]}
    if "prevLogIndex" in request:
        fields["matchIndex"] = request["prevLogIndex"] + len(request["entries"])
    return fields


class Tracer:
    def __init__(self, node, out=sys.stdout):
        self.node, self.out, self.first, self.log = node, out, None, []
        self.event("start")

    def event(self, event, **fields):
        if self.out:
            line = {"node": self.node, "event": event, **fields}
            self.out.write(json.dumps(line, separators=(",", ":")) + "\n")

    def state(self, first, log, **fields):
        """`first` is the index of log[0]. Only the entries that have changed are written."""
        same = 0
        if first == self.first:
            while same < min(len(log), len(self.log)) and log[same] == self.log[same]:
                same += 1
        self.first, self.log = first, list(log)
        self.event("state", **fields, firstIndex=first + same, log=log[same:])

    def send(self, to, message):
        self.event("send", **{**message, "to": to})

    def recv(self, sender, message):
        self.event("recv", **{**message, "from": sender})

    def crash(self):
        """Also silences this tracer, in case a thread of the node runs on."""
        self.event("crash")
        self.out = None
