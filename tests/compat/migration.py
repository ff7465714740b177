#!/usr/bin/env python3
"""Moves a kube-apiserver and its objects from etcd to raft-kv.

Programs: KUBE_APISERVER and OPENSSL, or on PATH; raft-cli next to RAFT_BIN; see also stores.py.
Run it with --store etcd, which names the store that the objects start on.
"""
import json
from pathlib import Path
from kubernetes import APPS, BOTH, CACHED, CORE, DIRECT, Kubernetes, thing, version
from stores import Store, kill, main, output, program, same

LISTS = [*BOTH, f"{CORE}/events", f"{APPS}/deployments", "/api/v1/namespaces",
         "/apis/rbac.authorization.k8s.io/v1/clusterroles"]


def everything(store):
    """All keys with their values, revisions, versions and leases."""
    return store.get("", "--prefix")


class Migration:
    def __init__(self, run, store):
        self.run, self.old, self.api = run, store, Kubernetes(run, store)
        self.node, self.file = Path(program("RAFT_BIN", "raft-kv")), run.dir / "etcd.backup"

    def check_apiserver_stores_objects_in_etcd(self):
        self.api.start(compaction="1h", event_ttl="1h")
        for path in BOTH:
            for i in range(50):
                self.api.call("POST", path, thing(f"item-{i}", data={"a": "AAAA"}))
            self.api.call("PATCH", f"{path}/item-1", {"data": {"a": "BBBB"}})
            self.api.call("DELETE", f"{path}/item-2")
        self.api.call("POST", CACHED, thing("big", data={"a": "x" * 2**20}))
        self.api.call("POST", f"{CORE}/events", thing("leased", involvedObject={"namespace": "default"}))
        self.api.call("POST", f"{APPS}/deployments", thing("web", spec={
            "selector": {"matchLabels": {"group": "web"}},
            "template": {"metadata": {"labels": {"group": "web"}},
                         "spec": {"containers": [{"name": "c", "image": "none"}]}}}))
        self.objects = {path: self.api.items(path) for path in LISTS}
        assert all(self.objects.values())
        return f"{sum(map(len, self.objects.values()))} objects"

    def check_import_reads_etcd_at_its_last_revision(self):
        kill(self.api.server)
        self.keys = everything(self.old)
        self.revision = self.old.ctl("get", "none")["header"]["revision"]
        imported = json.loads(output(self.node.with_name("raft-cli"), "--json", "import-etcd",
                                     "--endpoints", ",".join(self.old.urls), self.file))
        same((imported["revision"], imported["keys"]), (self.revision, len(self.keys)))
        return f"{len(self.keys)} keys at revision {self.revision}"

    def check_restored_cluster_has_the_same_keys_and_leases(self):
        self.new = Store(self.run, "raft-kv", name="restored")
        for n in range(3):
            output(self.node, "restore", self.file, "--id", n + 1, "--cluster", ",".join(self.new.addresses),
                   "--data-dir", self.new.data_dir(n))
        self.new.start(0, 1, 2)
        assert everything(self.new) == self.keys, "the keys differ"
        lease = {"ID": self.keys["/registry/events/default/leased"]["lease"]}
        old, new = (store.post(0, "lease/timetolive", lease)["grantedTTL"] for store in (self.old, self.new))
        same(new, old)

    def check_apiserver_sees_the_same_objects_and_resource_versions(self):
        self.api.store = self.new
        self.api.start(compaction="1h", event_ttl="1h")
        for path in LISTS:
            assert self.api.items(path) == self.objects[path], f"{path} differs"

    def check_old_resource_versions_work_for_updates_and_make_watchers_list_again(self):
        for path in BOTH:
            item = self.objects[path][-1]
            updated = self.api.call("PUT", f"{path}/{item['metadata']['name']}", {**item, "data": {"a": "CCCC"}})
            assert version(updated) > self.revision
            self.api.call("PUT", f"{path}/{item['metadata']['name']}", item, want=[409])
            kind, status = next(self.api.watch(path, self.revision))
            same((kind, status.get("code")), ("ERROR", 410))
        self.api.call("POST", DIRECT, thing("migrated"))
        key = "/registry/secrets/default/migrated"
        same((key in self.new.get(key), key in self.old.get(key)), (True, False))


if __name__ == "__main__":
    main(Migration, seconds=600)
