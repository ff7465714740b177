#!/usr/bin/env python3
"""Checks deploy/monitoring with a real Prometheus that scrapes three raft-kv nodes with TLS and auth.

PROMETHEUS, PROMTOOL   the programs (default: prometheus and promtool on PATH)
RAFT_BIN               raft-kv; raft-cli must be next to it
STRACE                 delays one node's fsyncs; it must be allowed to attach to a process
The logs and the data are kept if a check fails.
"""
import json, re, shutil, signal, ssl, sys, urllib.parse, urllib.request
from pathlib import Path
from stores import Run, fetch, kill, output, program, same, until

MONITORING = Path(__file__).resolve().parents[3] / "deploy/monitoring"


def p99(histogram):
    return f"histogram_quantile(0.99, rate({histogram}_bucket[15s]))"


# The series and thresholds of etcd's standard alerts and dashboard, over shorter windows.
NO_LEADER = "etcd_server_has_leader == 0"
SLOW_SYNCS = p99("etcd_disk_wal_fsync_duration_seconds") + " > 0.5"
LOST_PEER = 'rate(etcd_network_peer_sent_failures_total{To="3"}[15s]) > 0.01'
ETCD_ACTIVITY = [
    p99("etcd_network_peer_round_trip_time_seconds"), p99("grpc_server_handling_seconds"),
    'rate(grpc_server_handled_total{grpc_type="unary", grpc_code="OK"}[15s])',
    "etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes",
    *(f"rate(etcd_network_{side}_{way}_bytes_total[15s])" for side in ("peer", "client_grpc") for way in ("sent", "received")),
]


def check(run):
    promtool, node = program("PROMTOOL", "promtool"), Path(program("RAFT_BIN", "raft-kv"))
    output(promtool, "check", "config", MONITORING / "prometheus.yml")
    output(promtool, "test", "rules", MONITORING / "alerts.test.yml", timeout=120)
    print("ok    promtool accepts the configuration, and the alerts pass their tests")

    addresses = [f"localhost:{run.port()}" for _ in range(3)]
    cluster, certs, cli = ",".join(addresses), run.dir / "certs", node.with_name("raft-cli")
    output(cli, "certs", "init", certs, "localhost")
    nodes = [run.spawn(f"node-{n}", node, "--id", n, "--cluster", cluster, "--certs-dir", certs)
             for n in (1, 2, 3)]

    def as_root(*args):
        return output(cli, "--cluster", cluster, "--certs-dir", certs, *args)

    def write():
        return as_root("set", "name", "Alice")
    until("a write", write)
    as_root("user", "add", "root", "--no-password")
    as_root("auth", "enable")
    as_root("backup", run.dir / "single.backup")
    run.spawn("archiver", cli, "--cluster", cluster, "--certs-dir", certs, "backup", "--follow", f"file://{run.dir}/archive")
    own = run.dir / "prometheus-certs"
    output(cli, "certs", "client", certs, "prometheus", "--monitor", "--out", own)
    context = ssl.create_default_context(cafile=own / "ca.crt")
    context.load_cert_chain(own / "client.prometheus.crt", own / "client.prometheus.key")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                         urllib.request.HTTPSHandler(context=context))
    for address in addresses:
        with opener.open(f"https://{address}/metrics", timeout=10) as response:
            # Some of etcd's names break Prometheus's conventions.
            ours = re.sub(r"^(# \w+ )?etcd_.*\n", "", response.read().decode(), flags=re.M)
            output(promtool, "check", "metrics", input=ours)
    print("ok    promtool finds nothing wrong with the metrics")

    # The shipped configuration, with its TLS lines uncommented and shorter intervals.
    config = (MONITORING / "prometheus.yml").read_text().replace("15s", "1s")
    config = re.sub(r"# (scheme|tls_config|  \w+_file)", r"\1", config)
    config = config.replace("/etc/prometheus/raft-kv", str(own))
    config = re.sub(r"targets: .*", f"targets: {json.dumps(addresses)}", config)
    (run.dir / "prometheus.yml").write_text(config)
    shutil.copy(MONITORING / "alerts.yml", run.dir)
    listen = f"127.0.0.1:{run.port()}"
    run.spawn("prometheus", program("PROMETHEUS", "prometheus"), "--config.file=prometheus.yml",
              "--storage.tsdb.path=tsdb", f"--web.listen-address={listen}")

    def api(path, **parameters):
        status, body = fetch(f"http://{listen}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, body
        return json.loads(body)["data"]

    def values(query):
        found = [series["value"][1] for series in api("query", query=query)["result"]]
        return [value for value in found if value != "NaN"]

    until("three targets", lambda: values("up") == ["1"] * 3, 90)
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    for query in queries:
        query = query.replace("$job", "raft-kv").replace("$__rate_interval", "1m")
        until(f"data for {query}", lambda: write() and values(query))
    print(f"ok    all {len(queries)} queries of the dashboard return data")
    for kind in "single", "continuous":
        until(f"the age of a {kind} backup at every node",
              lambda: len(values(f'raft_kv_backup_age_seconds{{kind="{kind}"}} < 300')) == 3)
    print("ok    every node has the age of both kinds of backup")

    def instances(query):
        return {series["metric"]["instance"] for series in api("query", query=query)["result"]}

    def call_etcd_api():
        return opener.open(f"https://{addresses[0]}/v3/maintenance/status", b"{}", timeout=10).read()
    context.load_cert_chain(certs / "client.root.crt", certs / "client.root.key")
    for query in ETCD_ACTIVITY:
        until(f"a positive {query}", lambda: call_etcd_api() and values(f"{query} > 0"))
    for query in NO_LEADER, SLOW_SYNCS, LOST_PEER:
        until(f"no result for {query}", lambda: write() and not instances(query), 90)
    delay = run.spawn("strace", program("STRACE", "strace"), "-f", "-p", nodes[2].pid, "-e", "trace=fdatasync",
                      "-e", "inject=fdatasync:delay_exit=600ms")
    until("slow syncs at node 3 alone", lambda: write() and instances(SLOW_SYNCS) == {addresses[2]}, 90)
    delay.terminate()
    delay.wait()
    print("ok    etcd's metrics show the cluster's activity, and which node has slow syncs")

    def alerts():
        """The pending and firing alerts, without those that a busy machine can cause."""
        names = {alert["labels"]["alertname"] for alert in api("alerts")["alerts"]}
        return {name for name in names if not re.search("Slow|Frequent|RequestsFailing", name)}

    until("no alerts", lambda: not alerts())
    kill(nodes[2])
    expected = {"RaftKvNodeDown", "RaftKvPeerUnreachable", "RaftKvCannotLoseAnotherNode"}
    until(f"the alerts {expected}", lambda: alerts() == expected)
    until("failures to reach node 3", lambda: instances(LOST_PEER) == set(addresses[:2]))
    kill(nodes[1])
    until("the alert RaftKvNoLeader", lambda: "RaftKvNoLeader" in alerts())
    same({rule["health"] for group in api("rules")["groups"] for rule in group["rules"]}, {"ok"})
    print("ok    a healthy cluster has no alerts, and lost nodes raise the right ones")
    until("a node without a leader", lambda: instances(NO_LEADER) == {addresses[0]})
    print("ok    etcd's metrics show the lost member and the lost leader")


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    # The nodes have their own sessions, so only the cleanup ends them.
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit(1))
    run = Run()
    try:
        with run.cleanup:
            check(run)
    except BaseException:
        print(f"logs in {run.dir}")
        raise
    shutil.rmtree(run.dir)
