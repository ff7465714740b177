#!/usr/bin/env python3
"""Continuous backup into MinIO, with TLS, authentication and encryption; then restores and a revert.

Programs: MINIO, AGE, AGE_KEYGEN, ZSTD, KUBE_APISERVER and OPENSSL, or on PATH; curl 7.75 or later;
raft-cli next to RAFT_BIN. See also stores.py.
SEED repeats the order of the faults, but not their timing.
"""
import base64, contextlib, datetime, itertools, json, os, random, re, secrets, shutil, threading, time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from kubernetes import Kubernetes, name, thing, version
from stores import Store, fetch, kill, main, output, program, same, until

BUCKET, PREFIX = "backups", "db"
URL = f"s3://{BUCKET}/{PREFIX}"
ROUNDS, RESTORES, WRITERS = 5, 100, 4
CONFIGMAPS, KEYS = "/api/v1/namespaces/shop/configmaps", "/registry/configmaps/shop/"


class Minio:
    """An S3 server with one bucket. env has the variables with which raft-kv and raft-cli reach it."""

    def __init__(self, run, host="127.0.0.1"):
        self.run, self.address, self.user, self.password = run, f"{host}:{run.port()}", "archiver", secrets.token_hex(16)
        self.env = {"AWS_ACCESS_KEY_ID": self.user, "AWS_SECRET_ACCESS_KEY": self.password, "AWS_REGION": "us-east-1",
                    "AWS_ENDPOINT_URL": f"http://{self.address}", "AWS_ALLOW_HTTP": "true"}
        self.start()
        self.request(BUCKET, "--request", "PUT")

    def start(self):
        env = {**os.environ, "MINIO_ROOT_USER": self.user, "MINIO_ROOT_PASSWORD": self.password,
               "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        self.process = self.run.spawn("minio", program("MINIO", "minio"), "server", "--address", self.address,
                                      "--certs-dir", "minio-certs", self.run.dir / "minio", env=env)
        until("MinIO", lambda: fetch(f"http://{self.address}/minio/health/cluster")[0] == 200, 60)

    def request(self, path, *flags):
        return output("curl", "--silent", "--show-error", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3",
                      "--user", f"{self.user}:{self.password}", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                      *flags, f"http://{self.address}/{path}")


def create_identity(file):
    """Writes a private key of age, and returns its recipient."""
    keygen = program("AGE_KEYGEN", "age-keygen")
    output(keygen, "-o", file)
    return output(keygen, "-y", file)


def records(text):
    """The JSON object of each complete line."""
    return [json.loads(line) for line in text.split("\n")[:-1]]


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def random_write(store, rng):
    def key():
        return encoded(f"load/{rng.randrange(300):03}")

    def put(key, **fields):
        return {"key": key, "value": encoded(rng.randbytes(rng.randrange(100)).hex()), **fields}
    node, kind = rng.randrange(3), rng.choices(["put", "delete", "txn", "lease"], [8, 3, 4, 1])[0]
    if kind == "put":
        store.post(node, "kv/put", put(key()))
    elif kind == "delete":
        first = rng.randrange(300)
        store.post(node, "kv/deleterange", {"key": encoded(f"load/{first:03}"),
                                            "range_end": encoded(f"load/{first + rng.randint(1, 4):03}")})
    else:
        lease = {"lease": store.post(node, "lease/grant", {"TTL": rng.randint(2, 4)})["ID"]} if kind == "lease" else {}
        deleted, *written = {key() for _ in range(5)}
        store.post(node, "kv/txn", {"success": [{"request_delete_range": {"key": deleted}},
                                                *({"request_put": put(it, **lease)} for it in written)]})


class Archive:
    def __init__(self, run, kind):
        self.run, self.store, self.minio = run, Store(run, kind, tls=True), Minio(run)
        self.node, self.identity = Path(program("RAFT_BIN", "raft-kv")), run.dir / "identity"
        self.recipient, self.env = create_identity(self.identity), {**os.environ, **self.minio.env, "TMPDIR": str(run.dir)}
        self.seed = int(os.environ.get("SEED", random.randrange(2**32)))
        self.rng, self.api = random.Random(self.seed), Kubernetes(run, self.store)
        print(f"SEED={self.seed}")

    def cli_command(self, *args, addresses=None):
        return [self.node.with_name("raft-cli"), "--json", "--timeout=30", "--certs-dir", self.store.certs,
                "--cluster", ",".join(addresses or self.store.addresses), *args]

    def cli(self, *args, **options):
        text = output(*self.cli_command(*args, **options), env=self.env, timeout=120)
        return [json.loads(line) for line in text.splitlines()]

    def offline(self, command, *args):
        return json.loads(output(self.node, command, URL, "--identity", self.identity, "--json", *args,
                                 env=self.env, timeout=120))

    def restore(self, directory, addresses, *flags, id=1):
        return self.offline("restore", "--id", id, "--cluster", ",".join(addresses), "--data-dir", directory, *flags)

    def start_archiver(self, name="archiver"):
        """Waits for the start, because an archiver exits if the bucket fails before that."""
        def starts():
            return self.run.log(name).count('"event":"started"')
        (self.run.dir / f"{name}.log").touch()
        before = starts()
        process = self.run.spawn(name, *self.cli_command("backup", "--follow", URL, "--recipient", self.recipient,
                                                         "--full-interval=5s"), env=self.env)
        until(f"the start of {name}", lambda: process.poll() is not None or starts() > before)
        self.assert_runs(process, name)
        return process

    def assert_runs(self, process, name):
        assert process.poll() is None, f"{name} has exited: {self.run.log(name)[-400:]}"

    def write_and_await_archive(self):
        """Returns the revision of a new write, once the archive has it."""
        revision = self.cli("set", "mark", "")[0]["revision"]
        until(f"revision {revision} in the archive", lambda: any(
            period["end"]["revision"] >= revision for it in self.offline("inspect")["timelines"] for period in it["periods"]))
        return revision

    @contextlib.contextmanager
    def writers(self, *writes):
        """Repeats each function on a thread of its own. A write may fail, because nodes are killed."""
        done = threading.Event()

        def repeat(write):
            while not done.wait(0.01):
                with contextlib.suppress(AssertionError, OSError, HTTPException):
                    write()
        with ThreadPoolExecutor(len(writes)) as pool:
            threads = [pool.submit(repeat, write) for write in writes]
            try:
                yield
            finally:
                done.set()
        for thread in threads:
            thread.result()

    def check_archiver_starts_with_tls_authentication_and_encryption(self):
        self.store.start(0, 1, 2)
        self.cli("user", "add", "root", "--no-password")
        self.cli("auth", "enable")
        self.archiver = self.start_archiver()
        self.first = self.write_and_await_archive()

    def inject_faults(self):
        """Kills and restarts the archiver, the leader and MinIO, in any order, so that their outages overlap."""
        down, leader = set(), None
        for victim in self.rng.sample(["archiver", "leader", "minio"] * 2, 6):
            time.sleep(self.rng.uniform(0, 1.2))
            down ^= {victim}
            if victim == "leader" and victim in down:
                self.store.kill(leader := self.store.leader())
            elif victim == "leader":
                self.store.start(leader)
            elif victim == "minio":
                kill(self.minio.process) if victim in down else self.minio.start()
            elif victim in down:
                self.assert_runs(self.archiver, "archiver")
                kill(self.archiver)
                self.archiver = None
            if not self.archiver and not down & {"archiver", "minio"}:
                self.archiver = self.start_archiver()

    def check_archivers_outlast_kills_of_one_of_them_the_leader_and_minio(self):
        with open(self.run.dir / "changes.log", "w") as changes:
            watcher = self.run.spawn("watcher", *self.cli_command("watch", "", "--prefix", "--from-revision", self.first),
                                     stdout=changes)
        generators = [random.Random(self.rng.random()) for _ in range(WRITERS)]
        with self.writers(*(lambda rng=rng: random_write(self.store, rng) for rng in generators)):
            for round in range(ROUNDS):
                if round == ROUNDS // 3:
                    second = self.start_archiver("second-archiver")
                time.sleep(self.rng.uniform(1, 3))
                self.inject_faults()
                if round == 2 * ROUNDS // 3:
                    self.assert_runs(second, "second-archiver")
                    second.terminate()
                    assert second.wait(60) == 0, self.run.log("second-archiver")[-400:]
        until("the leases to expire", lambda: not self.store.post(0, "lease/leases", {}).get("leases"))
        self.last = self.write_and_await_archive()
        until("the watcher to catch up", lambda: records(self.run.log("changes"))[-1]["mod_revision"] == self.last)
        kill(watcher)
        self.changes = records(self.run.log("changes"))
        same({it["mod_revision"] for it in self.changes} ^ set(range(self.first, self.last + 1)), set())
        expired = sum(it["lease_expired"] for it in self.cli("history", "load/", "--prefix", "--keys-only"))
        assert expired, "no key has expired"
        return (f"{ROUNDS} kills of each; {self.last - self.first} revisions with {len(self.changes)} changes, "
                f"{expired} of them by expiry")

    def check_archive_has_no_gap_and_matches_the_hashes_of_the_cluster(self):
        (timeline,) = self.offline("inspect", "--verify")["timelines"]
        (period,) = timeline["periods"]
        assert period["start"]["revision"] <= self.first and period["end"]["revision"] == self.last, period
        # Each full backup after the first is compared too, and counts as a hash.
        assert timeline["hashes_compared"] >= timeline["full_backups"] > 1, timeline
        return ", ".join(f"{timeline[it]} {it.replace('_', ' ')}" for it in ("full_backups", "segments", "hashes_compared"))

    def recorded(self, revision):
        """The items at a revision, according to the watcher."""
        items = {}
        for change in itertools.takewhile(lambda it: it["mod_revision"] <= revision, self.changes):
            items[change["key"]] = {field: value for field, value in change.items() if field != "event"}
            if change["event"] == "delete":
                del items[change["key"]]
        return items

    def check_random_revisions_are_restored_as_the_watcher_saw_them(self):
        directory, address, count = self.run.dir / "restored", f"127.0.0.1:{self.run.port()}", 0
        for revision in self.rng.sample(range(self.first, self.last + 1), RESTORES):
            report = self.restore(directory, [address], "--revision", revision)
            same(report["backup_revision"], revision)
            node = self.run.spawn("restored", self.node, "--id=1", "--cluster", address, "--data-dir", directory,
                                  "--certs-dir", self.store.certs, "--no-bootstrap")
            # The list names its revision, because leases go on to expire in the restored node.
            items = {it["key"]: it for it in self.cli("list", addresses=[address])}
            kill(node)
            shutil.rmtree(directory)
            recorded = self.recorded(revision)
            for key in sorted(items.keys() | recorded.keys()):
                assert items.get(key) == recorded.get(key), f"revision {revision} has {items.get(key)}, not {recorded.get(key)}"
            count += len(items)
        return f"{RESTORES} revisions with {count} keys"

    def check_age_and_zstd_turn_a_full_backup_into_a_backup_file(self):
        # Random values do not compress, and these are enough for two parts.
        for i in range(9):
            self.store.post(0, "kv/put", {"key": encoded(f"large/{i}"), "value": base64.b64encode(os.urandom(2**20)).decode()})
        revision = self.cli("backup", URL, "--recipient", self.recipient)[0]["revision"]
        self.cli("delete", "large/", "--prefix")
        self.cli("compact")
        names = re.findall(r"<Key>(.*?)</Key>", self.minio.request(BUCKET))
        # A name is INDEX-REVISION-TIME-MARK-CREATED-PART-PARTS, and the last part is stored last.
        last = next(it for it in names if re.search(rf"/full/\d+-{revision}-.*-0002-2\.", it))
        stem, file = last.rsplit("-", 2)[0], self.run.dir / "joined.backup"
        for part in sorted(it for it in names if it.startswith(f"{stem}-")):
            self.minio.request(f"{BUCKET}/{part}", "--output", self.run.dir / "part")
            output("sh", "-c", '"$0" -d -i "$1" part | "$2" -d >> "$3"',
                   program("AGE", "age"), self.identity, program("ZSTD", "zstd"), file, cwd=self.run.dir)
        same(json.loads(output(self.node, "inspect", "--json", file))["revision"], revision)

    def check_deleted_configmaps_are_found_and_reverted_under_a_running_apiserver(self):
        def without_versions(items):
            return sorted(({**it, "metadata": {**it["metadata"], "resourceVersion": None}, "kind": None, "apiVersion": None}
                           for it in items), key=name)
        self.api.start(compaction="5m")
        self.api.call("POST", "/api/v1/namespaces", thing("shop"))
        for i in range(20):
            self.api.call("POST", CONFIGMAPS, thing(f"settings-{i:02}", data={"number": str(i)}))
        self.configmaps = self.api.items(CONFIGMAPS)
        time.sleep(1)  # They must exist in the second before the delete.
        self.api.call("DELETE", CONFIGMAPS)
        emptied = self.api.call("GET", CONFIGMAPS)
        same(emptied["items"], [])

        deletes = [it for it in self.cli("history", KEYS, "--prefix", "--keys-only") if it["event"] == "delete"]
        same(sorted((it["key"], it["user"]) for it in deletes), [(KEYS + name(it), "root") for it in self.configmaps])
        self.deleted_at = datetime.datetime.fromisoformat(deletes[0]["time"].replace("Z", "+00:00"))
        (result,) = self.cli("revert", KEYS, "--prefix", "--revision", deletes[0]["mod_revision"] - 1, "--yes")
        same((result["reverted"], result["transactions"]), (20, 1))
        same(without_versions(self.api.items(CONFIGMAPS)), without_versions(self.configmaps))
        events = list(itertools.islice(self.api.watch(CONFIGMAPS, version(emptied)), 20))
        same({kind for kind, _ in events}, {"ADDED"})
        same(without_versions(item for _, item in events), without_versions(self.configmaps))
        self.api.call("PATCH", f"{CONFIGMAPS}/settings-00", {"data": {"number": "changed after the revert"}})

    def check_lost_cluster_is_restored_to_the_second_before_the_delete(self):
        self.write_and_await_archive()
        kill(self.api.server)
        self.store.kill(0, 1, 2)
        flags, reports = ["--time", (self.deleted_at - datetime.timedelta(seconds=1)).isoformat()], []
        for n in range(3):
            shutil.rmtree(self.store.data_dir(n))
            reports.append(self.restore(self.store.data_dir(n), self.store.addresses, *flags, id=n + 1))
            flags = reports[0]["flags"].split()
        same(flags[:2], ["--revision", str(reports[0]["backup_revision"])])
        same(len({(it["cluster"], it["revision"]) for it in reports}), 1)
        self.store.start(0, 1, 2)
        self.api.start(compaction="5m")
        same(self.api.items(CONFIGMAPS), self.configmaps)
        kill(self.api.server)

    def check_running_archiver_continues_in_a_second_timeline(self):
        revision = self.write_and_await_archive()
        self.assert_runs(self.archiver, "archiver")
        old, new = self.offline("inspect", "--verify")["timelines"]
        assert old["periods"][-1]["end"]["revision"] < new["periods"][0]["start"]["revision"] <= revision, (old, new)

    def check_latest_state_is_restored_after_losing_all_nodes_and_the_archiver_at_once(self):
        acked = {}

        def write():
            revision = int(self.store.post(0, "kv/put", {"key": encoded("steady")})["header"]["revision"])
            acked[revision] = time.monotonic()
        with self.writers(write):
            until("a write", lambda: acked)
            archived = self.write_and_await_archive()
            time.sleep(self.rng.uniform(3, 4))  # The loss depends on the time since the last upload.
            for process in self.archiver, *self.store.nodes.values():
                process.kill()
            killed_at = time.monotonic()
        restored = self.restore(self.run.dir / "latest", self.store.addresses)["backup_revision"]
        assert restored >= archived, f"revision {restored} is restored, but the archive had {archived}"
        lost = [at for revision, at in acked.items() if revision > restored]
        return (f"the last {killed_at - min(lost, default=killed_at):.2f} s are missing (aim: at most 2 s), "
                f"with {len(lost)} of {len(acked)} acknowledged writes")


if __name__ == "__main__":
    main(Archive, seconds=900, starts_store=False)
