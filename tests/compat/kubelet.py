"""A stand-in for the kubelet, cluster DNS and a volume provisioner, which runs pods with containers.py.

It knows what the chart uses: one container per pod, variables, Secrets, claims, emptyDir, and a readiness
probe. It reports each pod's status, so that the real controllers and `helm --wait` can act on it.
"""
import base64, contextlib, datetime, os, re, shlex, subprocess, threading, time, traceback
from containers import Container, directory


class Kubelet:
    def __init__(self, cluster, namespace, network, image):
        self.cluster, self.namespace, self.network, self.image, self.run = cluster, namespace, network, image, network.run
        self.api, self.lock = f"/api/v1/namespaces/{namespace}", threading.Lock()
        self.pods = {}  # by UID: (name, container)
        self.held = set()  # the names of pods that must not start, as if their worker were down
        self.restarts, self.is_stopped = 0, False
        self.run.cleanup.callback(self.stop)
        threading.Thread(target=self.loop, daemon=True).start()

    def stop(self):
        with self.lock:
            self.is_stopped = True

    def container(self, name):
        with self.lock:
            (container,) = [container for pod, container in self.pods.values() if pod == name]
            return container

    def loop(self):
        while not self.is_stopped:
            with self.lock:
                try:
                    if not self.is_stopped:
                        self.sync()
                except Exception:
                    with open(self.run.dir / "kubelet.log", "a") as log:
                        traceback.print_exc(file=log)
            time.sleep(0.5)

    def sync(self):
        pods, self.claims, self.secrets = (
            {it["metadata"]["name"]: it for it in self.cluster.items(f"{self.api}/{kind}")}
            for kind in ("pods", "persistentvolumeclaims", "secrets"))
        for name, claim in self.claims.items():
            if claim["status"]["phase"] != "Bound":
                self.cluster.call("PATCH", f"{self.api}/persistentvolumeclaims/{name}/status", {"status": {"phase": "Bound"}})
        live = {pod["metadata"]["uid"]: pod for pod in pods.values() if "deletionTimestamp" not in pod["metadata"]}
        for uid in self.pods.keys() - live.keys():
            _, container = self.pods.pop(uid)
            container.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                container.process.wait(30)
            container.destroy()
        for name, secret in self.secrets.items():
            self.write_secret(name, secret)
        for uid, pod in live.items():
            if uid in self.pods:
                self.report(pod, self.pods[uid][1])
            elif pod["metadata"]["name"] not in self.held and self.can_start(pod):
                self.pods[uid] = pod["metadata"]["name"], self.start(pod)

    def write_secret(self, name, secret):
        folder = directory(self.run.dir / f"secret-{name}")
        for key, data in secret.get("data", {}).items():
            content, file = base64.b64decode(data), folder / key
            if not file.exists() or file.read_bytes() != content:
                (folder / "new").write_bytes(content)
                os.chown(folder / "new", 0, 10001)
                (folder / "new").chmod(0o440)
                (folder / "new").rename(file)

    def can_start(self, pod):
        """Whether the image is the released one, and all volumes exist."""
        spec = pod["spec"]
        claims = [self.claims.get(it["persistentVolumeClaim"]["claimName"])
                  for it in spec["volumes"] if "persistentVolumeClaim" in it]
        return (any(tag.endswith("/" + spec["containers"][0]["image"]) for tag in self.image.tags)
                and all(claim and "deletionTimestamp" not in claim["metadata"] for claim in claims)
                and all(it["secret"]["secretName"] in self.secrets for it in spec["volumes"] if "secret" in it))

    def start(self, pod):
        metadata, spec = pod["metadata"], pod["spec"]
        (container,), security, env, volumes = spec["containers"], spec["securityContext"], dict(self.image.env), {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], text)
        for source in container.get("envFrom", []):
            data = self.secrets[source["secretRef"]["name"]]["data"]
            env.update({name: base64.b64decode(value).decode() for name, value in data.items()})
        for variable in container.get("env", []):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = metadata["labels"][re.fullmatch(r"metadata.labels\['(.*)'\]", path)[1]]
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.cluster.call("GET", f"{self.api}/configmaps/{name}")["data"][key]
                case _:
                    value = expand(variable["value"])
            env[variable["name"]] = value
        for volume in spec["volumes"]:
            if "secret" in volume:
                path = self.run.dir / f"secret-{volume['secret']['secretName']}"
            else:
                owner = metadata if "emptyDir" in volume else self.claims[volume["persistentVolumeClaim"]["claimName"]]["metadata"]
                path = directory(self.run.dir / f"volume-{owner['uid']}", f"0:{security['fsGroup']}", 0o2775)
            volumes[volume["name"]] = path
        mounts = [(volumes[it["name"]], it["mountPath"], it.get("readOnly", False)) for it in container["volumeMounts"]]
        started = Container(self.network, metadata["name"], f"{security['runAsUser']}:{security['runAsGroup']}", env,
                            self.image.mounts + mounts, self.image.config["WorkingDir"])
        started.argv = [expand(it) for it in container["command"]]
        # `kubectl exec` runs this file.
        (self.run.dir / f"exec-{metadata['name']}").write_text(f'exec {shlex.join(started.prefix)} "$@"')
        return started.start(*started.argv)

    def report(self, pod, container):
        spec, code = pod["spec"], container.process.poll()
        # A name appears only after its pod has started, and keeps its old address until then.
        if "subdomain" in spec:
            self.network.names[f"{spec['hostname']}.{spec['subdomain']}.{self.namespace}.svc"] = container.ip
        if code is not None and (spec["restartPolicy"] == "Always" or code and spec["restartPolicy"] == "OnFailure"):
            self.restarts += 1
            container.start(*container.argv)
            return
        phase, is_ready = "Running" if code is None else "Failed" if code else "Succeeded", code is None
        if is_ready and (probe := spec["containers"][0].get("readinessProbe")):
            (port,) = [it["containerPort"] for it in spec["containers"][0]["ports"] if it["name"] == probe["httpGet"]["port"]]
            try:
                is_ready = container.get(probe["httpGet"]["path"], port)[0] == 200
            except OSError:
                is_ready = False
        was_ready = [it["status"] for it in pod["status"].get("conditions", []) if it["type"] == "Ready"]
        if (pod["status"]["phase"], was_ready) != (phase, [str(is_ready)]):
            now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
            self.cluster.call("PATCH", f"{self.api}/pods/{pod['metadata']['name']}/status",
                              {"status": {"phase": phase, "conditions": conditions}}, want=[200, 404])
