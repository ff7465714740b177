#!/usr/bin/env python3
"""Replaces kubeadm's three etcd members by the store, and the store by etcd, with the runbook's commands.

The manifests never change. The first round trip follows the runbook. The second leaves the API server
running and writes after each snapshot: those writes are lost, and every watcher must find out.
With --store etcd, etcd replaces itself. Programs: ETCDUTL, and those of kubeadm.py.
"""
import os, re
from pathlib import Path
from kubeadm import ControlPlane, enter_namespaces, fails, peer_url
from kubernetes import BOTH, CACHED, CORE, name, thing, version
from stores import kill, main, output, program, same, until

RUNBOOK = (Path(__file__).resolve().parents[3] / "docs/etcd.md").read_text()
SAVE, TO_RAFT_KV, TO_ETCD = re.findall(r"```sh\n(.*?)```", RUNBOOK.split("## Migrate from etcd")[1], re.S)
LISTS = [*BOTH, f"{CORE}/events", "/api/v1/pods", "/api/v1/namespaces",
         "/apis/rbac.authorization.k8s.io/v1/clusterroles"]
MACHINES = 1, 2, 3


class Migration:
    def __init__(self, run, kind):
        self.run, self.kind, self.plane, self.users = run, kind, ControlPlane(run, "etcd"), []
        self.api, self.etcdctl = self.plane.api, self.plane.etcdctl
        (run.dir / "bin").mkdir()
        for variable, file in [("ETCDCTL", "etcdctl"), ("ETCDUTL", "etcdutl"), *[("RAFT_BIN", kind)] * (kind != "etcd")]:
            (run.dir / "bin" / file).symlink_to(program(variable, file))

    def shell(self, commands, n):
        """Runs a block of the runbook on a machine."""
        output("bash", "-euo", "pipefail", "-c", commands, cwd=self.run.dir, timeout=120, env={
            "PATH": f"{self.run.dir}/bin:{os.environ['PATH']}", **self.plane.etcdctl_variables(n),
            "NAME": f"cp-{n}", "PEER_URL": peer_url(n), "DATA": self.plane.flags(n)["data-dir"],
            "MEMBERS": ",".join(f"cp-{it}={peer_url(it)}" for it in MACHINES)})

    def replace_by(self, kind):
        self.plane.stop(*MACHINES)
        for n in MACHINES:
            self.shell(TO_ETCD if kind == "etcd" else TO_RAFT_KV, n)
        self.plane.kind = kind
        self.plane.start(*MACHINES)
        self.plane.assert_voters(*MACHINES)

    def write(self, tag):
        """Adds objects, a user with a role, and a lease. The last write is a delete, which no key records."""
        for words in (f"user add {tag}:secret-{tag}", f"role add {tag}", f"user grant-role {tag} {tag}",
                      f"role grant-permission {tag} readwrite /{tag}/ --prefix", f"role grant-permission {tag} read /shared"):
            self.etcdctl(*words.split())
        self.users.append(tag)
        self.etcdctl("put", f"/{tag}/leased", "", f"--lease={self.plane.ctl('lease', 'grant', 7200)['ID']:x}")
        self.api.call("POST", CACHED, thing(f"{tag}-big", data={"a": "x" * 2**20}))
        self.api.call("POST", f"{CORE}/events", thing(tag, involvedObject={"namespace": "default"}))
        for path in BOTH:
            for i in range(20):
                self.api.call("POST", path, thing(f"{tag}-{i}", data={"a": "AAAA"}))
            self.api.call("PATCH", f"{path}/{tag}-1", {"data": {"a": "BBBB"}})
            self.api.call("DELETE", f"{path}/{tag}-2")

    def contents(self):
        leases = [self.plane.ctl("lease", "timetolive", it, "--keys") for it in self.etcdctl("lease", "list").split()[3:]]
        assert len(leases) > len(self.users) and all(it["ttl"] > 0 for it in leases), leases
        return {"keys": self.plane.get("", "--prefix"),
                "leases": {it["id"]: (it["granted-ttl"], sorted(it["keys"] or [])) for it in leases},
                **{kind: [self.etcdctl(kind, "get", it) for it in self.etcdctl(kind, "list").split()] for kind in ("user", "role")}}

    def assert_access(self):
        for user in self.users:
            login = f"--user={user}:secret-{user}"
            self.etcdctl(login, "put", f"/{user}/key", "value")
            self.etcdctl(login, "get", "/shared")
            fails("permission denied", self.etcdctl, login, "put", "/shared", "value")
            fails("permission denied", self.etcdctl, login, "get", "/registry/", "--prefix")
            fails("authentication failed", self.etcdctl, f"--user={user}:wrong", "get", "/shared")
        fails("password", self.etcdctl, "--user=root:any", "get", "/shared")

    def assert_expired(self, path, after):
        kind, status = next(self.api.watch(path, after), ("nothing", {}))
        same((kind, status.get("code")), ("ERROR", 410))

    def assert_new_watch_sees_a_write(self, path, tag):
        after = version(self.api.call("GET", path))
        created = self.api.call("POST", path, thing(tag))
        same(next(self.api.watch(path, after)), ("ADDED", created))

    def migrate(self, kind, tag):
        self.write(tag)
        objects = {path: self.api.items(path) for path in LISTS}
        assert all(objects.values())
        kill(self.api.server)
        before, revision = self.contents(), self.plane.ctl("get", "none")["header"]["revision"]
        self.shell(SAVE, 2)
        self.replace_by(kind)
        for part, after in self.contents().items():
            same((part, after), (part, before[part]))
        self.assert_access()
        self.plane.start_apiserver()
        for path in LISTS:
            assert self.api.items(path) == objects[path], f"{path} differs"
        for path in BOTH:
            item = objects[path][0]
            assert version(self.api.call("PUT", f"{path}/{name(item)}", {**item, "data": {tag: "CCCC"}})) > revision
            self.api.call("PUT", f"{path}/{name(item)}", item, want=[409])
            self.assert_expired(path, revision)
            self.assert_new_watch_sees_a_write(path, f"{tag}-watched")
        return f"{len(before['keys'])} keys, {len(before['leases'])} leases, {len(before['user'])} users"

    def migrate_carelessly(self, kind, tag):
        # The API server renews a lease every ten seconds, so the runbook's check fails now and then.
        until("a snapshot", lambda: not self.shell(SAVE, 3))
        watches = {path: self.api.watch(path, version(self.api.call("GET", path)), 600) for path in BOTH}
        lost = {path: self.api.call("POST", path, thing(tag)) for path in BOTH}
        for path in BOTH:
            same(next(watches[path]), ("ADDED", lost[path]))
        fails("stop the writers", self.shell, SAVE.replace("snapshot save", "put late"), 3)
        self.replace_by(kind)
        for path in BOTH:
            # An open watch must end, and must not resume, because it has seen an object that is gone.
            assert [event for event, _ in watches[path]] in ([], ["ERROR"])
            until("a cache without the lost object",
                  lambda: tag not in map(name, self.api.call("GET", f"{path}?resourceVersion=0")["items"]), 90)
            self.assert_expired(path, version(lost[path]))
            self.assert_new_watch_sees_a_write(path, tag)
        self.assert_access()

    def check_kubeadm_creates_three_etcd_members(self):
        self.plane.create()
        self.etcdctl("role", "add", "root")
        for user in "root", "kube-apiserver-etcd-client":
            self.etcdctl("user", "add", user, "--no-password")
            self.etcdctl("user", "grant-role", user, "root")
        self.etcdctl("auth", "enable")

    def check_store_takes_over_objects_leases_and_users(self):
        return self.migrate(self.kind, "alice")

    def check_etcd_takes_them_back_with_those_that_the_store_added(self):
        return self.migrate("etcd", "bob")

    def check_watchers_notice_a_write_that_the_move_to_the_store_lost(self):
        self.migrate_carelessly(self.kind, "lost-on-etcd")

    def check_kubernetes_documented_backup_and_restore_work(self):
        """The steps of "Operating etcd clusters for Kubernetes", for three members."""
        objects = {path: self.api.items(path) for path in BOTH}
        self.shell("""etcdctl snapshot save snapshot.db
            etcdutl --write-out=table snapshot status snapshot.db""", 1)
        for path in BOTH:
            self.api.call("DELETE", path)
        kill(self.api.server)
        self.plane.stop(*MACHINES)
        for n in MACHINES:
            self.shell("""rm -r "$DATA"
                etcdutl --data-dir "$DATA" snapshot restore snapshot.db --name "$NAME" \\
                    --initial-cluster "$MEMBERS" --initial-advertise-peer-urls "$PEER_URL" """, n)
        self.plane.start(*MACHINES)
        self.plane.assert_voters(*MACHINES)
        self.plane.start_apiserver()
        for path in BOTH:
            assert self.api.items(path) == objects[path], f"{path} differs"
            self.assert_new_watch_sees_a_write(path, "restored")
        self.assert_access()

    def check_watchers_notice_a_write_that_the_move_back_lost(self):
        self.migrate_carelessly("etcd", "lost-on-store")


if __name__ == "__main__":
    enter_namespaces()
    main(Migration, seconds=1200, starts_store=False)
