#!/usr/bin/env python3
"""Retention and `backup --erase` on a bucket with Object Lock, which keeps versions.

Programs: MINIO, or on PATH; curl 7.75 or later; raft-cli next to RAFT_BIN. See also stores.py.
"""

import base64
import hashlib
import os
import re
import subprocess
import urllib.parse
from pathlib import Path

from archive import Minio
from stores import kill, main, program, same, until

URL = "s3://locked/a b/db"


class VersionedBucket:
    def __init__(self, run, store):
        self.run, self.store, self.minio = run, store, Minio(run)
        self.node = Path(program("RAFT_BIN", "raft-kv"))
        self.env = {**os.environ, **self.minio.env, "RAFT_CLUSTER": ",".join(store.addresses)}
        lock = "x-amz-bucket-object-lock-enabled: true"
        self.minio.request("locked", "--request", "PUT", "--header", lock)

    def command(self, name, *words):
        argv = [self.node.with_name(name), *words]
        return subprocess.run(argv, env=self.env, capture_output=True, text=True, check=False)

    def listed(self, kind):
        """The key and the ID of each Version or DeleteMarker."""
        entries = re.findall(f"<{kind}>(.*?)</{kind}>", self.minio.request("locked?versions="))
        fields = ([re.search(f"<{it}>(.*?)<", entry)[1] for it in ("Key", "VersionId")] for entry in entries)
        return [(key, version) for key, version in fields if "raft-kv-test" not in key]

    def request(self, key, query, *flags):
        return self.minio.request(f"locked/{urllib.parse.quote(key)}{query}", *flags)

    def hold(self, key, version, status):
        body = f"<LegalHold><Status>{status}</Status></LegalHold>"
        digest = base64.b64encode(hashlib.md5(body.encode()).digest()).decode()
        flags = "--request", "PUT", "--header", f"Content-MD5: {digest}", "--data-binary", body
        self.request(key, f"?legal-hold=&versionId={version}", *flags)

    def write_until(self, what, holds):
        def attempt():
            same(self.command("raft-cli", "set", "key", what).returncode, 0)
            return holds()

        until(what, attempt, 120)

    def check_retention_frees_a_version_once_its_lock_has_ended(self):
        same(self.command("raft-cli", "backup", URL).returncode, 0)
        (first,) = [it for it in self.listed("Version") if "/full/" in it[0]]
        self.hold(*first, "ON")
        follow = "backup", "--follow", URL, "--full-interval=2s", "--retention=2s"
        archiver = self.run.spawn("archiver", self.node.with_name("raft-cli"), *follow, env=self.env)
        self.write_until("the warning", lambda: "Noncurrent" in self.run.log("archiver"))
        assert first in self.listed("Version") and first[0] in dict(self.listed("DeleteMarker"))
        self.hold(*first, "OFF")
        self.write_until("the deletion", lambda: first not in self.listed("Version"))
        self.write_until("no marker", lambda: first[0] not in dict(self.listed("DeleteMarker")))
        erasing = self.run.spawn(
            "erasing", self.node.with_name("raft-cli"), "backup", "--erase", URL, "-y", env=self.env
        )
        self.write_until("the refusal", lambda: erasing.poll() is not None)
        assert "an archiver is writing" in self.run.log("erasing")
        kill(archiver)
        same(self.command("raft-kv", "inspect", URL, "--verify").returncode, 0)

    def check_archive_is_found_after_plain_deletes(self):
        for key, _ in self.listed("Version"):
            self.request(key, "", "--request", "DELETE")
        inspected = self.command("raft-kv", "inspect", URL)
        assert "remove the delete markers" in inspected.stderr, inspected

    def check_erasure_leaves_no_version_of_the_archive(self):
        self.request("a b/db/notes", "", "--request", "PUT", "--data-binary", "mine")
        locked = self.listed("Version")[0]
        self.hold(*locked, "ON")
        refused = self.command("raft-cli", "backup", "--erase", URL, "--yes")
        assert refused.returncode == 1 and "once its lock has ended" in refused.stderr, refused
        self.hold(*locked, "OFF")
        same(self.command("raft-cli", "backup", "--erase", URL, "--yes").returncode, 0)
        same([key for key, _ in self.listed("Version")], ["a b/db/notes"])
        same(self.listed("DeleteMarker"), [])


if __name__ == "__main__":
    main(VersionedBucket, seconds=600)
