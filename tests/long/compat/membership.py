#!/usr/bin/env python3
"""The steps with which kubeadm and etcdctl change the members of a cluster. See kubeadm.py for the programs."""
import re, shutil
from kubeadm import ControlPlane, enter_namespaces, fails, peer_url
from stores import kill, main, output, same, until


class Membership:
    def __init__(self, run, kind):
        self.plane, self.ids = ControlPlane(run, kind), set()

    def member(self, *args):
        return self.plane.etcdctl("member", *args)

    def change(self, *args):
        """etcd refuses a change until its members have been connected for five seconds."""
        return until(f"member {args}", lambda: self.member(*args), 60)

    def id(self, n):
        return f"{self.plane.members()[peer_url(n)]['ID']:x}"

    def add(self, n, *flags):
        """Adds a member, and returns the variables that etcdctl prints for it."""
        printed = self.change("add", f"cp-{n}", "--peer-urls", peer_url(n), *flags)
        assert self.id(n) not in self.ids, "an ID was reused"
        same(self.plane.members()[peer_url(n)].get("name"), None)
        return dict(re.findall(r'^(ETCD_\w+)="(.*)"$', printed, re.M))

    def start(self, n, variables):
        """Starts a member with those variables. kubeadm supplies the certificates and the listeners."""
        if not self.plane.root(n).exists():
            self.plane.prepare(n)
            output(*self.plane.kubeadm(n, "init phase etcd local --config /config"))
        flags = {name: value for name, value in self.plane.flags(n).items() if not name.startswith(("name", "initial-"))}
        self.plane.spawn(n, flags, variables)

    def assert_voters(self, *machines):
        self.plane.assert_voters(*machines)
        self.ids |= {self.id(n) for n in machines}
        for n in machines:
            self.assert_serves(n)

    def assert_serves(self, n):
        self.plane.await_ready(n)
        until(f"a write at cp-{n}", lambda: self.plane.etcdctl("put", "last", n, at=n))
        same(self.plane.get("last")["last"]["value"], str(n).encode())
        same(self.plane.ctl("get", "/registry/namespaces/default", at=n)["count"], 1)

    def check_kubeadm_init_and_two_joins(self):
        self.plane.create()
        self.assert_voters(1, 2, 3)

    def check_kubeadm_replaces_the_leader(self):
        self.plane.join(4)
        self.assert_voters(1, 2, 3, 4)
        statuses = {n: self.plane.ctl("endpoint", "status", at=n)[0]["Status"] for n in self.plane.nodes}
        leader = next(n for n, it in statuses.items() if it["leader"] == it["header"]["member_id"])
        self.plane.etcdctl("move-leader", self.id(1), at=leader)
        self.plane.reset(1)
        self.assert_voters(2, 3, 4)
        kill(self.plane.api.server)

    def check_members_restart_with_their_outdated_initial_clusters(self):
        self.plane.stop(2, 3, 4)
        self.plane.start(2, 3, 4)
        self.assert_voters(2, 3, 4)

    def check_learner_starts_with_the_printed_variables_and_waits_for_its_promotion(self):
        variables = self.add(5, "--learner")
        fails("Peer URLs already exists", self.member, "add", "again", "--learner", "--peer-urls", peer_url(5))
        fails("in sync with leader", self.member, "promote", self.id(5))
        self.start(5, variables)
        until("the learner's data", lambda: self.plane.etcdctl("get", "last", "--consistency=s", at=5), 60)
        until("the learner's name", lambda: self.plane.members()[peer_url(5)]["name"])
        same(self.plane.members()[peer_url(5)].get("isLearner"), True)
        self.change("promote", self.id(5))
        self.assert_voters(2, 3, 4, 5)
        fails("can only promote a learner", self.member, "promote", self.id(5))

    def check_voter_needs_no_promotion(self):
        self.start(6, self.add(6))
        self.assert_voters(2, 3, 4, 5, 6)

    def check_removed_members_exit(self):
        for n in 6, 5:
            member = self.id(n)
            self.change("remove", member)
            self.plane.nodes.pop(n).wait(60)
            fails("member not found", self.member, "remove", member)
        self.assert_voters(2, 3, 4)

    def check_dead_member_is_replaced_at_the_same_address(self):
        kill(self.plane.nodes.pop(4))
        shutil.rmtree(self.plane.flags(4)["data-dir"])
        self.change("remove", until("a member list", lambda: self.id(4)))
        self.start(4, self.add(4))
        self.assert_voters(2, 3, 4)

    def check_updated_member_keeps_its_id_and_its_vote(self):
        member, moved = self.id(3), peer_url(3).replace("2380", "2390")
        self.change("update", member, "--peer-urls", moved)
        self.plane.stop(3)
        self.plane.spawn(3, {name: value.replace(peer_url(3), moved) for name, value in self.plane.flags(3).items()})
        self.plane.await_ready(3)
        self.plane.stop(4)
        self.assert_serves(3)
        same(f"{self.plane.members()[moved]['ID']:x}", member)


if __name__ == "__main__":
    enter_namespaces()
    main(Membership, seconds=900, starts_store=False)
