#!/usr/bin/env python3
"""Raft as in Figure 2 of the paper, on a simulated network that loses, delays and repeats messages.

It prints its trace, and can make one of the usual mistakes:

    python3 figure2.py --mistake truncates-always > run.jsonl
    raft-check run.jsonl

Whenever the mistake changes what a node does, a line that starts with "#" says so. The checker
ignores such lines, so they show whether it has found the right step.
"""

import argparse
import heapq
import itertools
import random

from tracer import Tracer, answering

MISTAKES = {
    "truncates-always": "deletes all entries after prevLogIndex, also without a conflict",
    "keeps-conflicts": "appends only past the end of its log, and keeps conflicting entries",
    "trusts-heartbeats": "skips the consistency check if a request has no entries",
    "commits-own-tail": "limits leaderCommit by its own log, not by the request's last entry",
    "obeys-stale-leader": "accepts AppendEntries from an earlier term",
    "compares-lengths": "takes the longer log for the more up-to-date one",
    "resets-timer": "resets its election timer also when it refuses a vote",
    "clears-vote": "clears votedFor whenever it becomes a follower",
    "keeps-vote": "keeps votedFor when it adopts a higher term",
    "counts-old-votes": "counts votes from an earlier election",
    "counts-old-replies": "sets matchIndex from a reply of an earlier term",
    "matches-own-length": "sets matchIndex to its log's length, which has grown since the request",
    "ignores-reply-term": "remains leader when a reply has a higher term",
    "commits-old-term": "commits an entry of an earlier term by counting its replicas",
    "unsaved-vote": "does not save votedFor",
    "unsaved-log": "does not save the entries that it receives",
}

# Times are in milliseconds.
HEARTBEAT = 50
ELECTION_TIMEOUT = (150, 300)
ENTRIES_PER_REQUEST = 2


class Node:
    def __init__(self, cluster, me, disk):
        self.cluster, self.me, self.disk = cluster, me, disk
        self.peers = [node for node in cluster.ids if node != me]
        self.trace = Tracer(me)

        # Persistent state. The first element of the log is a dummy, so entries start at index 1.
        self.term = disk.get("term", 0)
        self.voted_for = disk.get("voted_for")
        self.log = list(disk.get("log", [{"term": 0}]))
        if self.slips("unsaved-vote", self.voted_for is not None):
            self.voted_for = None
        if self.slips("unsaved-log", len(self.log) > disk.get("own", 1)):
            del self.log[disk.get("own", 1):]

        # Volatile state.
        self.role = "follower"
        self.commit_index = self.last_applied = 0
        self.votes, self.next_index, self.match_index = set(), {}, {}
        self.reset_timer()
        self.end_step()

    def slips(self, mistake, matters=True):
        """Whether the node makes this mistake now."""
        if mistake == self.cluster.mistake and matters:
            print(f"# node {self.me} makes the mistake {mistake}")
            return True
        return False

    def last_index(self):
        return len(self.log) - 1

    def reset_timer(self):
        self.deadline = self.cluster.now + random.randint(*ELECTION_TIMEOUT)
        self.trace.event("timer")

    def send(self, to, kind, **fields):
        message = {"type": kind, "term": self.term, **fields}
        self.trace.send(to, message)
        self.cluster.transmit(self.me, to, message)

    def end_step(self):
        """Saves the persistent state, logs the state, and applies committed entries.

        A step is atomic in this simulation. A real node must save before it sends.
        """
        self.disk.update(term=self.term, voted_for=self.voted_for, log=list(self.log))
        state = {"term": self.term, "role": self.role, "votedFor": self.voted_for}
        if self.role == "leader":
            self.disk["own"] = len(self.log)
            state.update(matchIndex=self.match_index, nextIndex=self.next_index)
        self.trace.state(0, self.log, commitIndex=self.commit_index, **state)
        while self.last_applied < min(self.commit_index, self.last_index()):
            self.last_applied += 1
            command = self.log[self.last_applied]["command"]
            self.trace.event("apply", index=self.last_applied, command=command)

    # Rules for all servers

    def receive(self, sender, message):
        self.trace.recv(sender, message)
        is_news = message["term"] > self.term
        is_leaders_reply = self.role == "leader" and message["type"] == "AppendEntriesReply"
        if not self.slips("ignores-reply-term", is_news and is_leaders_reply):
            if is_news:
                self.term = message["term"]
                if not self.slips("keeps-vote", self.voted_for not in (None, self.me)):
                    self.voted_for = None
                self.become_follower()
            getattr(self, "on_" + message["type"])(sender, message)
        self.end_step()

    def become_follower(self):
        if self.role == "leader":
            self.reset_timer()
        self.role = "follower"

    def tick(self):
        if self.cluster.now >= self.deadline:
            if self.role == "leader":
                self.send_heartbeats()
            else:
                self.start_election()
            self.end_step()

    # Elections (§5.2, §5.4.1)

    def start_election(self):
        self.term += 1
        self.role, self.voted_for, self.votes = "candidate", self.me, {self.me}
        self.reset_timer()
        for peer in self.peers:
            last = {"lastLogIndex": self.last_index(), "lastLogTerm": self.log[-1]["term"]}
            self.send(peer, "RequestVote", **last)

    def on_RequestVote(self, candidate, request):
        is_free = request["term"] == self.term and self.voted_for in (None, candidate)
        theirs = (request["lastLogTerm"], request["lastLogIndex"])
        is_up_to_date = theirs >= (self.log[-1]["term"], self.last_index())
        is_as_long = request["lastLogIndex"] >= self.last_index()
        if self.slips("compares-lengths", is_free and is_as_long != is_up_to_date):
            is_up_to_date = is_as_long
        granted = is_free and is_up_to_date
        if granted:
            self.voted_for = candidate
        if granted or self.slips("resets-timer", self.role != "leader"):
            self.reset_timer()
        self.send(candidate, "RequestVoteReply", voteGranted=granted, **answering(request))

    def on_RequestVoteReply(self, voter, reply):
        if self.role != "candidate" or not reply["voteGranted"]:
            return
        if reply["requestTerm"] == self.term or self.slips("counts-old-votes"):
            self.votes.add(voter)
        if len(self.votes) > len(self.cluster.ids) // 2:
            self.role = "leader"
            self.next_index = {peer: self.last_index() + 1 for peer in self.peers}
            self.match_index = {peer: 0 for peer in self.peers}
            self.send_heartbeats()

    # Leaders (§5.3, §5.4.2)

    def propose(self, command):
        self.log.append({"term": self.term, "command": command})
        for peer in self.peers:
            self.replicate(peer)
        self.end_step()

    def send_heartbeats(self):
        self.deadline = self.cluster.now + HEARTBEAT
        for peer in self.peers:
            self.replicate(peer, count=0)

    def replicate(self, peer, count=ENTRIES_PER_REQUEST):
        prev = self.next_index[peer] - 1
        self.send(
            peer,
            "AppendEntries",
            prevLogIndex=prev,
            prevLogTerm=self.log[prev]["term"],
            entries=self.log[prev + 1 : prev + 1 + count],
            leaderCommit=self.commit_index,
        )

    def on_AppendEntriesReply(self, peer, reply):
        if self.role != "leader":
            return
        if reply["requestTerm"] != self.term:
            known = max(self.match_index[peer], self.commit_index)
            is_more = known < min(reply["matchIndex"], self.last_index())
            if not self.slips("counts-old-replies", reply["success"] and is_more):
                return
        if not reply["success"]:
            self.next_index[peer] = max(self.next_index[peer] - 1, self.match_index[peer] + 1)
            self.replicate(peer)
            return
        matched = min(reply["matchIndex"], self.last_index())
        if self.slips("matches-own-length", matched < self.last_index()):
            matched = self.last_index()
        self.match_index[peer] = max(self.match_index[peer], matched)
        self.next_index[peer] = self.match_index[peer] + 1
        if self.next_index[peer] <= self.last_index():
            self.replicate(peer)

        for index in range(self.last_index(), self.commit_index, -1):
            replicas = 1 + sum(match >= index for match in self.match_index.values())
            if replicas > len(self.cluster.ids) // 2:
                if self.log[index]["term"] == self.term or self.slips("commits-old-term"):
                    self.commit_index = index
                break

    # Followers (§5.3)

    def on_AppendEntries(self, leader, request):
        success = self.append(request)
        self.send(leader, "AppendEntriesReply", success=success, **answering(request))

    def append(self, request):
        prev, entries = request["prevLogIndex"], request["entries"]

        # 1. Reject a stale leader.
        is_stale = request["term"] < self.term
        if is_stale and not self.slips("obeys-stale-leader", self.role == "follower"):
            return False
        if self.slips("clears-vote", self.role == "candidate"):
            self.voted_for = None
        self.become_follower()
        self.reset_timer()

        # 2. The consistency check.
        is_match = prev <= self.last_index() and self.log[prev]["term"] == request["prevLogTerm"]
        if not is_match and not self.slips("trusts-heartbeats", not entries):
            return False

        # 3. Delete a conflicting entry and all that follow. 4. Append the new entries.
        for index, entry in enumerate(entries, start=prev + 1):
            if index <= self.last_index() and self.log[index]["term"] != entry["term"]:
                if not self.slips("keeps-conflicts"):
                    del self.log[index:]
            if index > self.last_index():
                self.log.append(entry)
        last_new = prev + len(entries)
        if self.slips("truncates-always", last_new < self.last_index()):
            del self.log[last_new + 1 :]

        # 5. Follow the leader's commit index.
        if request["leaderCommit"] > self.commit_index:
            limit = min(last_new, self.last_index())
            has_tail = limit < min(request["leaderCommit"], self.last_index())
            if self.slips("commits-own-tail", has_tail):
                limit = self.last_index()
            self.commit_index = min(request["leaderCommit"], limit)
        return True


class Cluster:
    """The nodes, their disks, a client and the network."""

    def __init__(self, size, mistake):
        self.ids, self.mistake, self.now = range(1, size + 1), mistake, 0
        self.in_flight, self.numbers, self.commands = [], itertools.count(), itertools.count(1)
        self.isolated = set()
        self.disks = {me: {} for me in self.ids}
        self.nodes = {me: Node(self, me, self.disks[me]) for me in self.ids}

    def transmit(self, sender, to, message):
        if (sender in self.isolated) != (to in self.isolated):
            return
        for _ in range(random.choices([0, 1, 2], weights=[10, 85, 5])[0]):
            arrival = self.now + random.randint(1, 600 if random.random() < 0.15 else 30)
            heapq.heappush(self.in_flight, (arrival, next(self.numbers), sender, to, message))

    def disturb(self):
        leaders = [me for me, node in self.nodes.items() if node.role == "leader"]
        victim = random.choice(leaders + list(self.ids))
        fault = random.choice(["crash", "isolate", "isolate", "heal"])
        if fault == "crash" and victim in self.nodes:
            self.nodes.pop(victim).trace.crash()
        elif fault == "isolate":
            self.isolated = set(leaders[:1] or [victim])
        else:
            self.isolated = set()

    def run(self, duration):
        for self.now in range(duration):
            while self.in_flight and self.in_flight[0][0] <= self.now:
                _, _, sender, to, message = heapq.heappop(self.in_flight)
                if to in self.nodes:
                    self.nodes[to].receive(sender, message)
            for me in self.ids:
                node = self.nodes.get(me)
                if node:
                    node.tick()
                    if node.role == "leader" and random.random() < 1 / 100:
                        node.propose(f"x={next(self.commands)}")
                elif random.random() < 1 / 100:
                    self.nodes[me] = Node(self, me, self.disks[me])
            if random.random() < 1 / 250:
                self.disturb()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="mistakes:\n" + "\n".join(f"  {name:20}{text}" for name, text in MISTAKES.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--mistake", choices=MISTAKES, metavar="NAME")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--nodes", type=int, default=3, choices=range(2, 10), metavar="COUNT")
    parser.add_argument("--seconds", type=float, default=20, help="simulated time")
    arguments = parser.parse_args()
    random.seed(arguments.seed)
    Cluster(arguments.nodes, arguments.mistake).run(int(arguments.seconds * 1000))
