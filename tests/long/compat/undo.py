#!/usr/bin/env python3
"""Deleted Kubernetes namespaces are brought back while the controllers run.

Programs: KUBE_APISERVER, KUBE_CONTROLLER_MANAGER (1.34), OPENSSL and CHROMEDRIVER, or on PATH; see
also stores.py. raft-kv must have been built with its page. SCREENSHOTS names a directory for
pictures of that page. There is no scheduler and no kubelet, so the script marks pods as ready.
"""
import base64, contextlib, itertools, json, os, re, shutil, subprocess, sys, threading, time
from pathlib import Path
from kubernetes import Kubernetes, name, thing
from stores import fetch, kill, main, program, same, until

SHOPS = [f"shop-{number}" for number in range(10)]
DATABASES = ["orders", "users"]
VOLUMES = "/api/v1/persistentvolumes"

# The garbage collector has finished with an object within seconds. Nothing shows that it has, so
# the script compares the objects for this long after the last undo.
OBSERVED_SECONDS = 30

# The resources of a namespace, by the path of their API group.
RESOURCES = {
    "/api/v1": ["configmaps", "endpoints", "persistentvolumeclaims", "pods", "secrets",
                "serviceaccounts", "services"],
    "/apis/apps/v1": ["controllerrevisions", "deployments", "replicasets", "statefulsets"],
    "/apis/batch/v1": ["jobs"],
    "/apis/discovery.k8s.io/v1": ["endpointslices"],
    "/apis/example.com/v1": ["databases"],
}


def path_of(namespace, resource):
    group = next(group for group, resources in RESOURCES.items() if resource in resources)
    return f"{group}/namespaces/{namespace}/{resource}"


def pod_template(app, **spec):
    # With a grace period, a deleted pod would wait for its kubelet.
    return {"metadata": {"labels": {"app": app}},
            "spec": {"containers": [{"name": "main", "image": "none"}], "nodeName": "worker",
                     "terminationGracePeriodSeconds": 0, **spec}}


def workload(app, replicas, **spec):
    selector = {"matchLabels": {"app": app}}
    return thing(app, spec={"replicas": replicas, "selector": selector,
                            "template": pod_template(app), **spec})


class Browser:
    """Chromium, driven through the WebDriver protocol."""

    def __init__(self, run):
        port = run.port()
        self.driver = run.spawn("chromedriver", program("CHROMEDRIVER", "chromedriver"),
                                f"--port={port}")
        self.url = f"http://127.0.0.1:{port}"
        until("chromedriver", lambda: fetch(f"{self.url}/status"))
        flags = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
                 "--window-size=1280,900", f"--user-data-dir={run.dir / 'browser'}"]
        capabilities = {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}
        session = self.call("POST", "/session", {"capabilities": capabilities})
        self.url += f"/session/{session['sessionId']}"

    def call(self, method, path, body=None):
        request = None if body is None else json.dumps(body)
        status, answer = fetch(self.url + path, method, request, timeout=120)
        assert status == 200, f"{path}: {answer[:300]}"
        return json.loads(answer)["value"]

    def find(self, xpath):
        (element,) = self.call("POST", "/element", {"using": "xpath", "value": xpath}).values()
        return f"/element/{element}"

    def click(self, xpath):
        until(xpath, lambda: self.call("POST", self.find(xpath) + "/click", {}) is None, 120)

    def wait_for_message(self, pattern):
        """Waits until the dialog or a notice matches, and returns the text of both."""
        def read():
            places = ["//*[@id='editor-message']", "//*[@id='notice']"]
            text = "\n".join(self.call("GET", self.find(place) + "/text") for place in places)
            assert re.search(pattern, text), text
            return text
        return until(pattern, read, 120)

    def screenshot(self, title):
        if directory := os.environ.get("SCREENSHOTS"):
            picture = base64.b64decode(self.call("GET", "/screenshot"))
            Path(directory, f"{title}.png").write_bytes(picture)

    def close(self):
        kill(self.driver)


class Undo:
    def __init__(self, run, store):
        assert store.kind == "raft-kv", "only raft-kv has undo"
        self.run = run
        self.store = store
        self.api = Kubernetes(run, store)
        self.pod_numbers = itertools.count(1)
        self.neighbour_stops = threading.Event()
        self.neighbour_errors = []
        self.neighbour_writes = 0

    def cli(self, *arguments):
        """Returns the exit code of raft-cli, and all that it has printed."""
        beside = Path(program("RAFT_BIN", "raft-kv")).with_name("raft-cli")
        command = [program("RAFT_CLI", str(beside)), "--cluster", ",".join(self.store.addresses),
                   "--timeout", "30s", *arguments]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              env={**os.environ, "RAFT_PLAN_DIR": str(self.run.dir)}, timeout=300)
        with open(self.run.dir / "raft-cli.log", "a") as log:
            log.write(f"$ raft-cli {' '.join(arguments)}\n{done.stdout}")
        return done.returncode, done.stdout

    def create(self, namespace, resource, body):
        return self.api.call("POST", path_of(namespace, resource), body)

    def create_database(self, namespace, app, reclaim_policy="Retain"):
        """As an operator would: a custom resource owns a StatefulSet, which owns its claim."""
        storage = {"storageClassName": f"{namespace}-{app}", "accessModes": ["ReadWriteOnce"]}
        self.api.call("POST", VOLUMES, thing(f"{namespace}-{app}", spec={
            **storage, "capacity": {"storage": "1Gi"},
            "persistentVolumeReclaimPolicy": reclaim_policy,
            "csi": {"driver": "example.com", "volumeHandle": f"{namespace}-{app}"}}))
        kind = {"apiVersion": "example.com/v1", "kind": "Database"}
        database = self.create(namespace, "databases", thing(app, **kind))
        claim = thing("data", spec={**storage, "resources": {"requests": {"storage": "1Gi"}}})
        stateful_set = workload(app, 1, serviceName=app, volumeClaimTemplates=[claim],
                                persistentVolumeClaimRetentionPolicy={"whenDeleted": "Delete"})
        owner = {**kind, "name": app, "uid": database["metadata"]["uid"], "controller": True}
        stateful_set["metadata"]["ownerReferences"] = [owner]
        self.create(namespace, "statefulsets", stateful_set)

    def create_shop(self, namespace):
        self.api.call("POST", "/api/v1/namespaces", thing(namespace))
        self.create(namespace, "secrets", thing("password", stringData={"password": "hunter2"}))
        self.create(namespace, "deployments", workload("web", 3))
        self.create(namespace, "services", thing("web", spec={
            "type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]}))
        template = pod_template("report", restartPolicy="Never")
        self.create(namespace, "jobs", thing("report", spec={"template": template}))
        for app in DATABASES:
            self.create_database(namespace, app)

    def start_pods(self, namespace, count):
        pods = path_of(namespace, "pods")
        until(f"the pods of {namespace}", lambda: len(self.api.items(pods)) == count, 180)
        for pod in self.api.items(pods):
            address = f"10.1.0.{next(self.pod_numbers)}"
            self.api.call("PATCH", f"{pods}/{name(pod)}/status", {"status": {
                "phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
                "conditions": [{"type": "Ready", "status": "True"}]}})

    def objects(self):
        """The UIDs of the shops' objects that are not being deleted."""
        uids = {}
        for group, resources in RESOURCES.items():
            for resource in resources:
                for item in self.api.items(f"{group}/{resource}"):
                    metadata = item["metadata"]
                    if metadata["namespace"] in SHOPS and "deletionTimestamp" not in metadata:
                        uids[f"{metadata['namespace']}/{resource}/{name(item)}"] = metadata["uid"]
        return uids

    def volume_phases(self):
        return {volume["status"]["phase"] for volume in self.api.items(VOLUMES)}

    def delete_namespaces(self, *namespaces):
        for namespace in namespaces:
            self.api.call("DELETE", f"/api/v1/namespaces/{namespace}")
        for namespace in namespaces:
            path = f"/api/v1/namespaces/{namespace}"
            until(f"the end of {namespace}", lambda: self.api.call("GET", path, want=[404]), 300)

    def undo(self, namespace, *flags):
        """Runs the command that `history` proposes for the namespace."""
        _, history = self.cli("history", "--deletes")
        command = re.findall(rf"raft-cli (undo \S+ --namespace {namespace})$", history, re.M)[-1]
        return self.cli(*command.split(), "--yes", *flags)

    def bring_back(self, namespace):
        code, text = self.undo(namespace)
        # The Events have leases, and are skipped.
        is_back = re.search(r"put back \d+ keys at \S+ \S+, and skipped \d+ keys with a lease;", text)
        assert code == 4 and is_back and "\nlost\t" not in text, text[-1000:]
        claim = f"{namespace}/data-orders-0 (volume {namespace}-orders)"
        assert re.search(f"volumes that still exist: .*{re.escape(claim)}", text), text[-1000:]

    def use_another_namespace(self):
        try:
            while not self.neighbour_stops.wait(0.5):
                self.create("neighbour", "configmaps", thing(f"note-{self.neighbour_writes}"))
                self.neighbour_writes += 1
                self.api.call("PATCH", path_of("neighbour", "deployments") + "/web",
                              {"spec": {"replicas": 1 + self.neighbour_writes // 8 % 3}})
        except Exception as error:
            self.neighbour_errors.append(error)

    def check_ten_namespaces_are_filled(self):
        self.api.start(compaction="1m", event_ttl="1h")
        schema = {"openAPIV3Schema": {"type": "object"}}
        definition = thing("databases.example.com", spec={
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "databases", "kind": "Database"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]})
        self.api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        until("the new resource", lambda: self.api.call("GET", path_of("default", "databases")))
        self.api.call("POST", "/api/v1/nodes", thing("worker"))
        self.api.write_kubeconfig()
        # The one controller that is left out would evict the pods of a node without a kubelet.
        self.run.spawn("controllers", program("KUBE_CONTROLLER_MANAGER", "kube-controller-manager"),
                       "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
                       "--flex-volume-plugin-dir=plugins", "--controllers=*,-nodelifecycle")
        for namespace in SHOPS:
            self.create_shop(namespace)
        for namespace in SHOPS:
            self.start_pods(namespace, 4 + len(DATABASES))
        until("bound volumes", lambda: self.volume_phases() == {"Bound"}, 180)
        for namespace in SHOPS:
            slices = path_of(namespace, "endpointslices")
            until("endpoints", lambda: len(self.api.items(slices)[0]["endpoints"]) == 3, 60)
        self.before = self.objects()
        return f"{len(self.before)} objects"

    def check_they_are_deleted_while_another_is_in_use(self):
        self.api.call("POST", "/api/v1/namespaces", thing("neighbour"))
        self.create("neighbour", "deployments", workload("web", 1))
        self.neighbour = threading.Thread(target=self.use_another_namespace, daemon=True)
        self.neighbour.start()
        self.delete_namespaces(*SHOPS)
        until("released volumes", lambda: self.volume_phases() == {"Released"}, 120)
        same(self.objects(), {})

    def check_all_three_nodes_are_replaced_in_turn(self):
        def stores():
            nodes = json.loads(self.cli("--json", "status")[1])["nodes"]
            return [node["status"]["store"] for node in nodes]

        deleted_at = max(store["revision"] for store in stores())
        until("a compaction", lambda: stores()[0]["compact_revision"] >= deleted_at, 180)
        for node in range(3):
            self.store.kill(node)
            shutil.rmtree(self.store.data_dir(node))
            self.store.start(node)
            until("the backfill", lambda: {it["oldest_revision"] for it in stores()} == {1}, 120)

    def check_eight_are_brought_back_by_the_command_that_history_prints(self):
        for namespace in SHOPS[:8]:
            self.bring_back(namespace)

    def check_one_is_brought_back_beside_a_busy_loop_on_each_core(self):
        with contextlib.ExitStack() as loops:
            for _ in os.sched_getaffinity(0):
                loops.callback(kill, self.run.spawn("busy", sys.executable, "-c", "while True: 0"))
            self.bring_back(SHOPS[8])

    def check_one_is_brought_back_from_the_page(self):
        with contextlib.closing(Browser(self.run)) as browser:
            link = f"{self.store.urls[0]}/#cluster/keys?filter=namespace:{SHOPS[9]}"
            browser.call("POST", "/url", {"url": link})
            browser.click(f"//li[contains(., 'Deleted namespace {SHOPS[9]}')]//button[.='Undo']")
            browser.wait_for_message("volumes that still exist")
            browser.screenshot("preview")
            browser.click("//*[@id='editor-buttons']//button[.='Undo']")
            result = browser.wait_for_message("Put back")
            browser.screenshot("result")
            assert "did not stay" not in result, result

    def check_every_object_has_its_uid_and_every_volume_is_bound(self):
        until("bound volumes", lambda: self.volume_phases() == {"Bound"}, 120)
        end = time.monotonic() + OBSERVED_SECONDS
        while time.monotonic() < end:
            time.sleep(5)
            same(sorted(set(self.objects().items()) ^ set(self.before.items())), [])
        same(self.volume_phases(), {"Bound"})
        return f"{len(self.before)} objects, {len(self.api.items(VOLUMES))} volumes"

    def check_the_other_namespace_has_lost_nothing(self):
        self.neighbour_stops.set()
        self.neighbour.join()
        same(self.neighbour_errors, [])
        notes = self.api.items(path_of("neighbour", "configmaps"), group="none")
        same(len(notes), self.neighbour_writes)
        return f"{len(notes)} ConfigMaps"

    def check_a_taken_address_and_lost_volumes_are_named(self):
        self.api.call("POST", "/api/v1/namespaces", thing("risky"))
        self.create_database("risky", "gone")
        self.create_database("risky", "doomed", reclaim_policy="Delete")
        until("bound volumes", lambda: self.volume_phases() == {"Bound"}, 120)
        spec = {"type": "NodePort", "ports": [{"port": 80}]}
        by_ip = self.create("risky", "services", thing("by-ip", spec=spec))["spec"]
        by_port = self.create("risky", "services", thing("by-port", spec=spec))["spec"]
        self.delete_namespaces("risky")
        self.api.call("DELETE", f"{VOLUMES}/risky-gone")
        until("the volume's end", lambda: self.api.call("GET", f"{VOLUMES}/risky-gone", want=[404]))
        spec = {"type": "NodePort", "clusterIP": by_ip["clusterIP"], "ports": by_port["ports"]}
        self.create("neighbour", "services", thing("newer", spec=spec))

        code, text = self.undo("risky")
        same(code, 4)
        for warning in ["were deleted: risky/data-gone-0 (volume risky-gone)",
                        "may be deleting the volumes of these claims: risky/data-doomed-0",
                        f"risky/by-ip (cluster IP {by_ip['clusterIP']} belongs to neighbour/newer)",
                        f"risky/by-port (node port {by_port['ports'][0]['nodePort']} belongs to"]:
            assert warning in text, f"{warning!r} is not in {text[-2000:]}"
        same(self.api.items(path_of("risky", "services")), [])

    def check_what_the_garbage_collector_deletes_again_is_reported(self):
        pods = path_of(SHOPS[0], "pods")
        jobs = path_of(SHOPS[0], "jobs")
        revision = self.api.call("GET", pods)["metadata"]["resourceVersion"]
        self.api.call("DELETE", f"{jobs}/report", {"propagationPolicy": "Background"})
        until("the end of its pod", lambda: len(self.api.items(pods)) == 3 + len(DATABASES), 120)
        # Without its Job, the pod is garbage.
        code, text = self.cli("undo", f"{int(revision) + 1}..", "--yes",
                              "--match", f"/registry/pods/{SHOPS[0]}/report-*")
        assert code == 4 and f"lost\t/registry/pods/{SHOPS[0]}/report-" in text, text[-1000:]


if __name__ == "__main__":
    main(Undo, seconds=1500)
