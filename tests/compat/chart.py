#!/usr/bin/env python3
"""The Helm chart of the release archive: its README's commands, on a real API server with real controllers.

Programs: HELM, KUBECTL, KUBE_APISERVER, KUBE_CONTROLLER_MANAGER, PROMTOOL, MINIO, AGE_KEYGEN and OPENSSL, or
on PATH. See also stores.py, containers.py and kubelet.py. No scheduler and no real kubelet runs.
"""
import datetime, json, os, re, subprocess
from archive import BUCKET, Minio
from containers import BRIDGE, SECONDS, Container, Image, Network, assert_no_cluster, directory, isolate, unpack
from kubelet import Kubelet
from kubernetes import Kubernetes
from stores import fetch, main, output, program, same, until

NAMESPACE, CHART = "store", "deploy/helm/raft-kv"
CONTROLLERS = "statefulset,job,deployment,replicaset,disruption,garbagecollector,pvc-protection"


class Chart:
    def __init__(self, run, store):
        self.run, self.cluster, self.network, self.image = run, Kubernetes(run, store), Network(run), Image(run)
        self.release, self.minio = unpack("*-linux-*.tar.gz", run.dir), Minio(run, BRIDGE)
        self.readme = (self.release / CHART / "README.md").read_text()
        self.functions = "\n".join(re.findall(r"^\w+\(\) \{.*\}$", self.readme, re.M))
        bin = directory(run.dir / "bin")
        for name, variable in ("helm", "HELM"), ("age-keygen", "AGE_KEYGEN"):
            (bin / name).symlink_to(program(variable, name))
        (bin / "kubectl").write_text(f"""#!/bin/sh
            [ "$1" = exec ] || exec {program("KUBECTL", "kubectl")} --warnings-as-errors "$@"
            [ "$2" = -i ] && shift
            pod=${{2#pod/}}; shift 3; cat | sh {run.dir}/exec-$pod "$@" """)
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
        return until(f"pod {id}", lambda: self.kubelet.container(f"raft-kv-{id}"), SECONDS)

    def assert_healthy(self, voters, color):
        """Checks the membership, and every node's own copy of the data."""
        def is_healthy():
            members = json.loads(self.sh("cli --json member list"))["configuration"]
            same((members["voters"], members["learners"]), (list(range(1, voters + 1)), {}))
            for id in range(1, voters + 1):
                same(self.node(id).get("/readyz")[0], 200)
                same(self.node(id).exec("raft-cli", "--cluster=localhost:8001", "get", "--local", "app/color"), color)
            return True
        until(f"{voters} healthy nodes", is_healthy, SECONDS)

    def lose(self, *ids, volumes):
        """Loses the machines of these pods, which return with new addresses."""
        with self.kubelet.lock:
            for uid, (name, container) in list(self.kubelet.pods.items()):
                if name in [f"raft-kv-{id}" for id in ids]:
                    del self.kubelet.pods[uid]
                    container.destroy()
                    self.sh((f"kubectl delete pvc data-{name}; " if volumes else "") + f"kubectl delete pod {name}")

    def check_helm_lint_passes_and_bad_values_are_refused(self):
        for values in "replicas=5", "maintenance=true", "restore.url=s3://a/b,restore.revision=1000000000007", \
                "monitoring.enabled=true,monitoring.dashboard=true,archiver.url=s3://a/b,tls.nodeSecret=a,tls.rootSecret=b":
            self.sh(f"helm lint --strict --kube-version 1.34.0 {CHART} --set {values}")
        for values, reason in [("replicas=2", "minimum"), ("tls.nodeSecret=a", "belong together"),
                               ("restore.url=s3://a/b", "the same moment"), ("restore.time=10m", "pattern")]:
            assert reason in self.fails(f"helm template --kube-version 1.34.0 {CHART} --set {values}"), values

    def check_api_server_enforces_restricted_pod_security(self):
        self.cluster.start(compaction="5m")
        self.cluster.write_kubeconfig()
        self.sh(f"""kubectl create namespace {NAMESPACE}
            kubectl config set-context --current --namespace {NAMESPACE}
            kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/{{enforce,warn}}=restricted""")
        apply = f"helm template {CHART} | sed 's/Escalation: false/Escalation: %s/' | kubectl apply --dry-run=server -f -"
        self.sh(apply % "false")
        assert "PodSecurity" in self.fails(apply % "true")
        self.run.spawn("controllers", program("KUBE_CONTROLLER_MANAGER", "kube-controller-manager"), "--kubeconfig=kubeconfig",
                       "--secure-port=0", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--flex-volume-plugin-dir=plugins")
        self.kubelet = Kubelet(self.cluster, NAMESPACE, self.network, self.image)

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

    def check_installation_creates_a_cluster_without_exec(self):
        self.sh(self.block("Install"))
        self.assert_healthy(3, "blue")
        same(self.kubelet.restarts, 0)

    def check_users_work_in_the_pods_and_through_the_client_service(self):
        self.sh(self.block("Install", 1))
        self.sh("cli backup - > users.backup; raft-kv inspect users.backup")
        app = Container(self.network, "app", "10001:10001", self.image.env,
                        [*self.image.mounts, (self.run.dir / "secret-raft-kv-user-app", "/certs", True)])
        for suffix in "", f".{NAMESPACE}", f".{NAMESPACE}.svc", f".{NAMESPACE}.svc.cluster.local":
            self.network.names[f"raft-kv-client{suffix}"] = self.node(2).ip
            cli = ["raft-cli", f"--cluster=raft-kv-client{suffix}:8001", "--certs-dir=/certs"]
            same(app.exec(*cli, "get", "app/color"), "blue")
        assert not app.passes(*cli, "set", "other", "1")

    def check_new_settings_restart_the_pods_at_new_addresses(self):
        before = self.node(1).ip
        self.sh(self.block("Change the settings"))
        assert self.node(1).ip != before
        self.assert_healthy(3, "blue")
        assert "512" in self.sh("cli doctor | grep quota")

    def check_cluster_grows_and_shrinks_without_a_restart(self):
        grow, shrink = self.block("Grow and shrink").splitlines()
        before = self.node(1).ip
        self.sh(grow)
        self.assert_healthy(5, "blue")
        self.sh(f"cli transfer 5 || true; {shrink}")
        self.assert_healthy(3, "blue")
        self.sh(grow)
        self.assert_healthy(5, "blue")
        same(self.node(1).ip, before)

    def check_shrinking_is_refused_if_it_would_lose_the_quorum(self):
        self.kubelet.held = {"raft-kv-2", "raft-kv-3"}
        self.lose(2, 3, volumes=False)
        assert "pre-upgrade" in self.fails("upgrade --set replicas=3")
        same(self.get("statefulset/raft-kv")["spec"]["replicas"], 5)
        self.sh("cli set app/color green")
        self.kubelet.held = set()
        self.assert_healthy(5, "green")
        self.sh("upgrade --set replicas=3")

    def check_restart_is_refused_if_it_would_lose_the_quorum(self):
        self.kubelet.held = {"raft-kv-1"}
        self.lose(1, volumes=False)
        assert "would lose the quorum" in self.fails("upgrade --set image.tag=wrong")
        self.kubelet.held = set()
        self.assert_healthy(3, "green")
        assert "different CAs" in self.fails("upgrade --set tls.nodeSecret=a,tls.rootSecret=b")

    def check_rollback_of_a_growth_removes_the_members(self):
        self.sh("upgrade --set replicas=5; helm rollback raft-kv --wait --wait-for-jobs")
        self.assert_healthy(3, "green")

    def check_certificates_are_renewed_without_a_restart(self):
        self.sh(self.block("Renew certificates"))
        for id in 1, 2, 3:
            until("a reload", lambda: "reloaded the certificates" in self.node(id).log())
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
        self.kubelet.held = {"raft-kv-3"}
        self.lose(3, volumes=False)
        self.lose(1, 2, volumes=True)
        self.sh(f"helm upgrade raft-kv {CHART} --reuse-values")
        assert not [job for job in self.get("jobs")["items"] if "init" in job["metadata"]["name"]]
        # Neither does the Job of a new installation, with or without that node.
        self.sh(f"""helm get values raft-kv --output yaml > values.yaml
            helm template raft-kv {CHART} --values values.yaml |
                kubectl apply --server-side --force-conflicts --selector 'app.kubernetes.io/component in (init, permit)' -f -""")
        assert_no_cluster([self.node(1), self.node(2)])
        self.kubelet.held = set()
        self.sh("kubectl wait --for condition=complete --timeout 120s job/raft-kv-init-1; kubectl delete job/raft-kv-init-1")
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
            assert b"raft_kv_ready 1" in fetch(f"http://{self.kubelet.container(pod['metadata']['name']).ip}:{port}/metrics")[1]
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
        self.assert_healthy(4, "orange")


if __name__ == "__main__":
    if os.geteuid() == 0:
        isolate()
        main(Chart, seconds=1800)
    else:
        print("SKIPPED: the checks of the chart need root, for network namespaces")
