#!/usr/bin/env python3
"""The Helm chart and the image of the release: the README's commands, under a real kubelet.

Programs: HELM, KUBECTL, KUBE_APISERVER, PROMTOOL, MINIO, AGE_KEYGEN and OPENSSL, or on PATH, and
requirements.txt. See also stores.py, containers.py, kubelet.py and sandbox.py.
"""
import base64, collections, contextlib, datetime, itertools, json, os, re, ssl, subprocess
import threading
import grpc, sandbox
from aetcd.rpc import KVStub, PutRequest
from archive import BUCKET, Minio
from containers import SECONDS, assert_no_cluster, directory, unpack
from kubelet import ADDRESS, Worker
from kubernetes import Kubernetes
from stores import Store, fetch, main, output, program, same, skipped, until

NAMESPACE, CHART = "store", "deploy/helm/raft-kv"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
# The changes to values.yaml with which five nodes fit one small worker.
ONE_WORKER = {"antiAffinity: required": "antiAffinity: preferred",
              "cpu: 500m\n    memory: 2Gi": "cpu: 100m\n    memory: 256Mi"}
# The Service picks a node for each connection. With this many, every node very likely has one.
CONNECTIONS = 25
USER_FIELDS = "runAsUser", "runAsGroup", "fsGroup"


class Pod:
    """A running pod, as it was when this was created."""

    def __init__(self, cluster, name):
        self.cluster, self.path = cluster, f"{CORE}/pods/{name}"
        self.object = cluster.call("GET", self.path)
        status = self.object["status"]
        same(status["phase"], "Running")
        self.ip, self.restarts = status["podIP"], status["containerStatuses"][0]["restartCount"]

    def get(self, path):
        status, body = fetch(f"https://{self.ip}:8001{path}", tls=ssl._create_unverified_context())
        return status, json.loads(body)

    def log(self):
        return self.cluster.call("GET", f"{self.path}/log")


class Chart:
    def __init__(self, run, kind):
        store = Store(run, kind, size=1)
        store.start(0)
        self.run, self.cluster = run, Kubernetes(run, store)
        self.worker = Worker(self.cluster, NAMESPACE)
        self.release, self.minio = unpack("raft-kv-*-linux-*.tar.gz", run.dir), Minio(run, ADDRESS)
        values = self.release / CHART / "values.yaml"
        for old, new in ONE_WORKER.items():
            assert old in values.read_text(), f"values.yaml no longer has {old!r}"
            values.write_text(values.read_text().replace(old, new))
        self.readme = (self.release / CHART / "README.md").read_text()
        self.functions = "\n".join(re.findall(r"^\w+\(\) \{.*\}$", self.readme, re.M))
        bin = directory(run.dir / "bin")
        for name, variable in ("helm", "HELM"), ("age-keygen", "AGE_KEYGEN"):
            (bin / name).symlink_to(program(variable, name))
        (bin / "kubectl").write_text(f"""#!/bin/sh
            exec {program("KUBECTL", "kubectl")} --warnings-as-errors "$@" """)
        (bin / "kubectl").chmod(0o755)
        self.env = {"PATH": f"{bin}:{self.release}/bin:{os.environ['PATH']}", "HOME": str(run.dir), "image": "raft-kv",
                    "KUBECONFIG": str(run.dir / "kubeconfig"), **self.minio.env}

    def sh(self, script, **variables):
        return output("bash", "-ec", f"{self.functions}\n{script}", cwd=self.release, env={**self.env, **variables},
                      stdin=subprocess.DEVNULL, timeout=400)

    def fails(self, script):
        """The error output of a script that must fail."""
        return self.sh(f"if ({script}) 2>&1; then exit 1; fi")

    def block(self, heading, number=0):
        section = self.readme.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        return re.findall(r"```sh\n(.*?)```", section, re.S)[number]

    def get(self, *args):
        return json.loads(self.sh(f"kubectl get --output=json {' '.join(args)}"))

    def node(self, id):
        return until(f"pod {id}", lambda: Pod(self.cluster, f"raft-kv-{id}"), SECONDS)

    def assert_healthy(self, voters, color):
        """Checks the membership, and every node's own copy of the data."""
        def is_healthy():
            members = json.loads(self.sh("cli --json member list"))["configuration"]
            same((members["voters"], members["learners"]), (list(range(1, voters + 1)), {}))
            for id in range(1, voters + 1):
                same(self.node(id).get("/readyz")[0], 200)
                cli = f"kubectl exec raft-kv-{id} -- raft-cli --cluster=localhost:8001"
                same(self.sh(f"{cli} get --local app/color"), color)
            return self.get("statefulset/raft-kv")["status"]["readyReplicas"] == voters
        until(f"{voters} healthy nodes", is_healthy, SECONDS)

    def lose(self, *ids, volumes):
        """Loses the machines of these pods, which return with new addresses."""
        for id in ids:
            self.worker.freeze(self.node(id).object)
            if volumes:
                self.sh(f"kubectl delete pvc data-raft-kv-{id} --wait=false")
        self.sh("kubectl delete pod --grace-period=1 " + " ".join(f"raft-kv-{id}" for id in ids))

    @contextlib.contextmanager
    def down(self, *ids):
        """Loses the machines of these pods until the block ends. Their volumes survive."""
        volumes = [self.get(f"pvc/data-raft-kv-{id}")["spec"]["volumeName"] for id in ids]
        self.worker.set_detached(volumes, True)
        try:
            self.lose(*ids, volumes=False)
            yield
        finally:
            self.worker.set_detached(volumes, False)

    def certificates(self, user):
        """Writes the files of a user's Secret into a directory, and returns that."""
        folder = directory(self.run.dir / f"certs-{user}")
        for name, data in self.get(f"secret/raft-kv-user-{user}")["data"].items():
            (folder / name).touch(0o600)
            (folder / name).write_bytes(base64.b64decode(data))
        return folder

    def without_a_failed_put(self, script):
        """Runs a script beside 50 puts a second through the client Service. None is retried."""
        folder, calls, done = self.certificates("app"), [], threading.Event()
        tls = grpc.ssl_channel_credentials(
            *((folder / name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt")))
        unshared = [("grpc.use_local_subchannel_pool", 1)]
        channels = [grpc.secure_channel("raft-kv-client:8001", tls, unshared)
                    for _ in range(CONNECTIONS)]

        def write():
            stubs, put = itertools.cycle(map(KVStub, channels)), PutRequest(key=b"app/load")
            while not done.wait(0.02):
                # Like etcdctl, a call waits for its connection, and has 5 seconds.
                calls.append(next(stubs).Put.future(put, timeout=5, wait_for_ready=True))

        def await_a_put_on_each_connection():
            count = len(calls) + CONNECTIONS
            until("the writer", lambda: len(calls) > count)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            await_a_put_on_each_connection()
            self.sh(script)
            await_a_put_on_each_connection()
        finally:
            done.set()
            writer.join()
            errors = collections.Counter(call.details() for call in calls if call.exception())
            for channel in channels:
                channel.close()
        assert not errors, f"{errors.total()} of {len(calls)} puts failed: {dict(errors)}"
        return f"{len(calls)} puts"

    def check_helm_lint_passes_and_bad_values_are_refused(self):
        for values in "replicas=5", "maintenance=true", "restore.url=s3://a/b,restore.revision=1000000000007", \
                "monitoring.enabled=true,monitoring.dashboard=true,archiver.url=s3://a/b,bootstrap=true,tls.nodeSecret=a,tls.rootSecret=b":
            self.sh(f"helm lint --strict --kube-version 1.34.0 {CHART} --set {values}")
        for values, reason in [("replicas=2", "minimum"), ("tls.nodeSecret=a", "belong together"),
                               ("restore.url=s3://a/b", "the same moment"), ("restore.time=10m", "pattern"),
                               ("replicas=6", "maximum"), ("userId=0", "minimum"),
                               ("userId=root", "userId"), ("podLabels.a=1", "string"),
                               ("extraVolumeMounts[0].name=a", "mountPath"),
                               (r"'podLabels.app\.kubernetes\.io/name=a'", "selects its pods")]:
            assert reason in self.fails(f"helm template --kube-version 1.34.0 {CHART} --set {values}"), values

    def check_restore_sets_later_replicas_aside_and_states_no_intent(self):
        text = self.sh(f"helm template --kube-version 1.34.0 {CHART} --set replicas=5,restore.url=s3://a/b,restore.revision=7")
        same(re.findall(r"configMapKeyRef: .* key: (.*)\}", text), ["restore"] * 3 + ["set-aside"] * 2)
        assert "--replaces" not in text

    def check_api_server_enforces_restricted_pod_security(self):
        self.sh(f"""kubectl create namespace {NAMESPACE}
            kubectl config set-context --current --namespace {NAMESPACE}
            kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/{{enforce,warn}}=restricted""")
        apply = f"helm template {CHART} | sed 's/Escalation: false/Escalation: %s/' | kubectl apply --dry-run=server -f -"
        self.sh(apply % "false")
        assert "PodSecurity" in self.fails(apply % "true")

    def rendered_pods(self, flags):
        """{component: pod} for the pods and pod templates of a running and of a stopped cluster."""
        pods = {}
        for state in ("archiver.url=s3://a/b", "maintenance=true",
                      "restore.url=s3://a/b,restore.revision=7"):
            listed = self.sh(f"""helm template {CHART} --set {state} {flags} |
                kubectl apply --dry-run=server --output=json -f -""")
            for item in json.loads(listed)["items"]:
                spec = item.get("spec", {})
                template = spec.get("jobTemplate", item).get("spec", {}).get("template")
                if pod := item if item["kind"] == "Pod" else template:
                    pods[pod["metadata"]["labels"]["app.kubernetes.io/component"]] = pod
        same(sorted(pods), ["archiver", "init", "maintenance", "members", "node", "restore"])
        return pods.values()

    def assert_customized(self, pod):
        """Checks that a pod has the values of the README's example."""
        metadata, spec = pod["metadata"], pod["spec"]
        same(metadata["labels"]["team"], "storage")
        same(metadata["annotations"]["example.com/owner"], "storage@example.com")
        same([spec["securityContext"][it] for it in USER_FIELDS], [20000] * 3)
        assert {"name": "scratch", "emptyDir": {}} in spec["volumes"]
        for container in spec["containers"]:
            assert {"name": "TMPDIR", "value": "/scratch"} in container["env"]
            assert {"name": "scratch", "mountPath": "/scratch"} in container["volumeMounts"]

    def check_every_kind_of_pod_takes_the_custom_values(self):
        self.sh(self.block("Customize the pods").split("upgrade")[0])
        for pod in self.rendered_pods("--values pods.yaml"):
            self.assert_customized(pod)
        # The value is missing if an upgrade reuses those of an older chart.
        for user, want in ("none", None), ("null", 10001), ("1000660000", 1000660000):
            self.sh(f"echo 'userId: {user}' > user.yaml")
            for pod in self.rendered_pods("--values user.yaml"):
                same([pod["spec"]["securityContext"].get(it) for it in USER_FIELDS], [want] * 3)

    def check_rendered_chart_creates_a_cluster_only_on_request(self):
        self.sh(f"""raft-cli certs init rendered '*.raft-kv.{NAMESPACE}.svc'
            for it in node client.root; do
                kubectl create secret generic $it --from-file=rendered/ca.crt --from-file=tls.crt=rendered/$it.crt --from-file=tls.key=rendered/$it.key
            done""")
        render = f"helm template raft-kv {CHART} --set bootstrap=true,tls.nodeSecret=node,tls.rootSecret=client.root"
        self.sh(f"{render} | kubectl apply -f -")
        assert_no_cluster([self.node(id) for id in (1, 2, 3)])
        self.sh(self.block("Create the cluster yourself") + "cli --timeout 60 set app/color red")
        self.assert_healthy(3, "red")
        self.sh("kubectl wait --for condition=complete --timeout 120s job/raft-kv-init")
        self.lose(1, 2, 3, volumes=True)
        # The second rendering can look at the cluster, and still counts as an installation.
        for flags in "", "--dry-run=server --take-ownership":
            self.sh(f"kubectl delete jobs --all --cascade=foreground; {render} {flags} | kubectl apply -f -")
            assert not [it for it in self.get("jobs")["items"] if "init" in it["metadata"]["name"]]
            assert_no_cluster([self.node(id) for id in (1, 2, 3)])
        self.sh(f"""{render} | kubectl delete --cascade=foreground -f -
            kubectl delete pvc --all; kubectl delete secret node client.root""")

    def check_first_installation_with_an_archive_must_choose(self):
        install = f"helm install raft-kv {CHART} --dry-run=server --set archiver.url=s3://a/b"
        assert "set restore.url" in self.fails(install)
        assert "raft-kv-init-1" in self.sh(f"{install},bootstrap=true")

    def check_upgrade_repairs_an_installation_with_a_wrong_image(self):
        self.sh(f"""helm install raft-kv {CHART} --set image.tag=wrong,replicas=4
            helm upgrade raft-kv {CHART} --set replicas=4
            kubectl delete pods --selector app.kubernetes.io/component=node
            upgrade
            cli set app/color red""")
        self.assert_healthy(4, "red")

    def check_rollback_after_the_loss_of_all_volumes_creates_no_empty_cluster(self):
        self.sh("upgrade")
        self.lose(1, 2, 3, 4, volumes=True)
        self.sh("helm rollback raft-kv 2; kubectl wait --for condition=complete --timeout 120s job/raft-kv-init-2")
        assert_no_cluster([self.node(id) for id in (1, 2, 3, 4)])
        self.sh("helm uninstall raft-kv --wait --cascade foreground; kubectl delete pvc --all")

    def check_installation_after_the_loss_of_all_volumes_is_refused(self):
        install = f"helm install raft-kv {CHART} --set bootstrap=true"
        assert "--from=cronjob/raft-kv-init" in self.sh(f"{install},bootstrap=false --dry-run=server").split("NOTES:")[1]
        for trace in "configmap/raft-kv-permit", "secret/raft-kv-ca":
            assert f"{trace.split('/')[1]}, but its volumes are gone" in self.fails(install)
            self.sh(f"kubectl delete {trace}")

    def check_installation_creates_a_cluster_without_exec(self):
        self.sh(self.block("Install"))
        self.assert_healthy(3, "blue")
        same([self.node(id).restarts for id in (1, 2, 3)], [0, 0, 0])

    def check_users_work_in_the_pods_and_through_the_client_service(self):
        self.sh(self.block("Install", 1))
        self.sh("cli backup - > users.backup; raft-kv inspect users.backup")
        for suffix in "", f".{NAMESPACE}", f".{NAMESPACE}.svc", f".{NAMESPACE}.svc.cluster.local":
            cli = (f"raft-cli --cluster=raft-kv-client{suffix}:8001 "
                   f"--certs-dir={self.certificates('app')}")
            same(self.sh(f"{cli} get app/color"), "blue")
        assert "permission" in self.fails(f"{cli} set other 1")

    def check_new_settings_restart_the_pods_at_new_addresses(self):
        before = self.node(1).ip
        self.without_a_failed_put(self.block("Change the settings"))
        assert self.node(1).ip != before
        self.assert_healthy(3, "blue")
        assert f'"quota_bytes":{512 << 20}' in self.sh("cli --json status")

    def check_nodes_keep_their_data_under_another_user(self):
        self.without_a_failed_put(self.block("Customize the pods"))
        self.assert_healthy(3, "blue")
        for id in 1, 2, 3:
            self.assert_customized(self.node(id).object)

    def check_cluster_grows_and_shrinks_without_a_restart_or_a_failed_put(self):
        grow, shrink = self.block("Grow and shrink").splitlines()
        before = self.node(1).ip
        self.without_a_failed_put(grow)
        self.assert_healthy(5, "blue")
        puts = self.without_a_failed_put(f"""cli transfer 5 || true
            {shrink}
            kubectl wait --for delete pod/raft-kv-4 pod/raft-kv-5""")
        self.assert_healthy(3, "blue")
        self.sh(grow)
        self.assert_healthy(5, "blue")
        same((self.node(1).ip, self.node(1).restarts), (before, 0))
        return f"{puts} while it shrank"

    def check_shrinking_is_refused_if_it_would_lose_the_quorum(self):
        with self.down(2, 3):
            assert "pre-upgrade" in self.fails("upgrade --set replicas=3")
            same(self.get("statefulset/raft-kv")["spec"]["replicas"], 5)
            self.sh("cli set app/color green")
        self.assert_healthy(5, "green")

    def check_members_are_removed_first_while_a_remaining_node_is_down(self):
        with self.down(2):
            self.sh(f"""helm upgrade raft-kv {CHART} --reuse-values --set replicas=3
                kubectl wait --for delete pod/raft-kv-4 pod/raft-kv-5
                cli set app/color green""")
        self.assert_healthy(3, "green")

    def check_restart_is_refused_if_it_would_lose_the_quorum(self):
        with self.down(1):
            assert "would lose the quorum" in self.fails("upgrade --set image.tag=wrong")
        self.assert_healthy(3, "green")
        assert "different CAs" in self.fails("upgrade --set tls.nodeSecret=a,tls.rootSecret=b")

    def check_rollback_of_a_growth_removes_the_members(self):
        self.sh("upgrade --set replicas=5; helm rollback raft-kv --wait --wait-for-jobs")
        self.assert_healthy(3, "green")

    def check_certificates_are_renewed_without_a_restart(self):
        self.sh(self.block("Renew certificates"))
        for id in 1, 2, 3:
            until("a reload", lambda: "reloaded the certificates" in self.node(id).log(), SECONDS)
        self.assert_healthy(3, "green")

    def check_nodes_survive_the_loss_of_all_machines_and_of_one_volume(self):
        self.lose(1, 2, 3, volumes=False)
        self.assert_healthy(3, "green")
        before = self.node(2).ip
        self.sh(self.block("Replace a volume"))
        until("a new pod", lambda: self.node(2).ip != before)
        self.assert_healthy(3, "green")

    def archived(self, color):
        """Writes a color, and returns a time at which the archive has it."""
        self.sh(f"cli --timeout 60 set app/color {color}")
        moment = datetime.datetime.now(datetime.UTC).isoformat(timespec="microseconds")
        revision = json.loads(self.sh("cli --json set app/color wrong"))["revision"]
        newest = f"raft-kv inspect s3://{BUCKET}/db --identity backup.key --json"
        until("the archive", lambda: any(period["end"]["revision"] >= revision for timeline in json.loads(self.sh(newest))["timelines"]
                                         for period in timeline["periods"]), SECONDS)
        return moment

    def check_archive_is_written_and_restored(self):
        (self.release / "bucket.env").write_text("".join(f"{name}={value}\n" for name, value in self.minio.env.items()))
        self.sh(self.block("Back up"))
        until("a full backup", lambda: self.sh(f"raft-kv inspect s3://{BUCKET}/db --identity backup.key"), SECONDS)
        self.sh("upgrade --set replicas=4")
        self.sh(self.block("Restore an archive"), time=self.archived("yellow"))
        self.assert_healthy(4, "yellow")

    def check_rollback_restores_nothing_again(self):
        self.sh("""cli set app/color pink
            kubectl create secret generic backup-key --from-file=identity=backup.key
            helm rollback raft-kv --wait --wait-for-jobs
            helm rollback raft-kv --wait --wait-for-jobs
            kubectl delete secret backup-key""")
        self.assert_healthy(4, "pink")
        self.sh("upgrade --set replicas=3; kubectl delete pvc data-raft-kv-4 data-raft-kv-5")

    def check_lost_volumes_create_no_second_cluster(self):
        self.sh("cli set app/color purple")
        self.assert_healthy(3, "purple")
        # The only node with data is down, so it cannot warn the others.
        with self.down(3):
            self.lose(1, 2, volumes=True)
            self.sh(f"helm upgrade raft-kv {CHART} --reuse-values")
            assert not [it for it in self.get("jobs")["items"] if "init" in it["metadata"]["name"]]
            # Neither does the operator's Job, with or without that node.
            self.sh(self.block("Create the cluster yourself"))
            assert_no_cluster([self.node(1), self.node(2)])
        self.sh("kubectl wait --for condition=complete --timeout 120s job/raft-kv-init; kubectl delete job/raft-kv-init")
        assert_no_cluster([self.node(1), self.node(2)])

    def check_lost_quorum_is_recovered_from_the_survivor(self):
        self.sh(self.block("Recover a lost quorum"))
        self.assert_healthy(3, "purple")

    def check_archive_is_restored_into_a_new_installation(self):
        until("the new timeline", lambda: self.sh(f"raft-kv inspect s3://{BUCKET}/db --identity backup.key").count("Restorable") == 3, SECONDS)
        moment = self.archived("orange")
        self.sh(f"""helm uninstall raft-kv --wait --cascade foreground; kubectl delete pvc --all
            kubectl create secret generic backup-key --from-file=identity=backup.key
            helm install raft-kv {CHART} --wait --wait-for-jobs --set replicas=4,archiver.secret=bucket \\
                --set restore.url=s3://{BUCKET}/db,restore.identitySecret=backup-key,restore.time={moment}
            upgrade --set restore.url=""")
        self.assert_healthy(4, "orange")

    def check_doctor_names_the_restore_that_follows_the_loss_of_all_volumes(self):
        self.sh(f"""upgrade --set archiver.url=s3://{BUCKET}/db \\
            --set "archiver.recipients={{$(age-keygen -y backup.key)}}" """)
        until("the archiver", lambda: "the archive has" in self.sh("cli doctor"), SECONDS)
        moment = self.archived("orange")
        self.lose(1, 2, 3, 4, volumes=True)
        assert_no_cluster([self.node(id) for id in (1, 2, 3, 4)])
        advice = f"raft-cli restore s3://{BUCKET}/db"
        until("the advice", lambda: advice in self.fails("cli doctor"), SECONDS)
        nodes = ",".join(f"raft-kv-{id}.raft-kv.{NAMESPACE}.svc:8001" for id in (1, 2, 3))
        self.sh(f"{advice} --identity backup.key --time {moment} --timeout 1m; upgrade",
                RAFT_CLUSTER=nodes, RAFT_CERTS_DIR=str(self.certificates("root")))
        self.assert_healthy(4, "orange")
        assert "app" in self.sh("cli user list")
        self.archived("orange")
        self.sh("cli set app/color orange")

    def check_monitoring_objects_select_the_metrics_port(self):
        for kind in "PodMonitor", "PrometheusRule":
            schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
            self.sh('echo "$definition" | kubectl create -f -', definition=json.dumps({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {"name": f"{kind.lower()}s.monitoring.coreos.com"},
                "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": f"{kind.lower()}s"},
                         "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]}}))
        self.sh("kubectl wait --for condition=established crd --all\n" + self.block("Monitor"))
        monitor = self.get("podmonitor/raft-kv")["spec"]
        pods = self.get("pods", "--selector", ",".join(map("=".join, monitor["selector"]["matchLabels"].items())))["items"]
        same(len(pods), 4)
        for pod in pods:
            (port,) = [it["containerPort"] for it in pod["spec"]["containers"][0]["ports"]
                       if it["name"] == monitor["podMetricsEndpoints"][0]["port"]]
            assert b"raft_kv_ready 1" in fetch(f"http://{pod['status']['podIP']}:{port}/metrics")[1]
        (self.run.dir / "rules.json").write_text(json.dumps(self.get("prometheusrule/raft-kv")["spec"]))
        assert json.loads(self.get("configmap/raft-kv-dashboard")["data"]["raft-kv.json"])["panels"]
        return output(program("PROMTOOL", "promtool"), "check", "rules", self.run.dir / "rules.json").splitlines()[-1].strip()

    def check_own_certificates_are_used(self):
        self.sh(f"""raft-cli certs init certs '*.raft-kv.{NAMESPACE}.svc'
            for it in node client.root; do
                kubectl create secret generic $it --from-file=certs/ca.crt --from-file=tls.crt=certs/$it.crt --from-file=tls.key=certs/$it.key
            done
            upgrade --set tls.nodeSecret=node,tls.rootSecret=client.root,maintenance=true
            upgrade --set maintenance=false""")
        self.assert_healthy(4, "orange")

    def check_new_installation_continues_with_the_volumes(self):
        self.sh(f"""helm uninstall raft-kv --wait --cascade foreground
            helm install raft-kv {CHART} --wait --wait-for-jobs --set replicas=4""")
        assert not [it for it in self.get("jobs")["items"] if "init" in it["metadata"]["name"]]
        self.assert_healthy(4, "orange")


if __name__ == "__main__":
    if os.geteuid() == 0:
        sandbox.enter()
        main(Chart, seconds=3600, starts_store=False)
    else:
        skipped("the checks of the chart need root, for namespaces and cgroups")
