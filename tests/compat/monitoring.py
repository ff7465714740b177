#!/usr/bin/env python3
"""Checks deploy/monitoring with a real Prometheus that scrapes three raft-kv nodes with TLS and auth.

PROMETHEUS, PROMTOOL   the programs (default: prometheus and promtool on PATH)
RAFT_BIN               raft-kv; raft-cli must be next to it
The logs and the data are kept if a check fails.
"""
import json, re, shutil, signal, ssl, sys, urllib.parse, urllib.request
from pathlib import Path
from stores import Run, fetch, kill, output, program, same, until

MONITORING = Path(__file__).resolve().parents[2] / "deploy/monitoring"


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
    own = run.dir / "prometheus-certs"
    output(cli, "certs", "client", certs, "prometheus", "--out", own)
    context = ssl.create_default_context(cafile=own / "ca.crt")
    context.load_cert_chain(own / "client.prometheus.crt", own / "client.prometheus.key")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                         urllib.request.HTTPSHandler(context=context))
    for address in addresses:
        with opener.open(f"https://{address}/metrics", timeout=10) as response:
            output(promtool, "check", "metrics", input=response.read().decode())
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

    def alerts():
        """The pending and firing alerts, without those that a busy machine can cause."""
        names = {alert["labels"]["alertname"] for alert in api("alerts")["alerts"]}
        return {name for name in names if not re.search("Slow|Frequent|RequestsFailing", name)}

    until("no alerts", lambda: not alerts())
    kill(nodes[2])
    expected = {"RaftKvNodeDown", "RaftKvPeerUnreachable", "RaftKvCannotLoseAnotherNode"}
    until(f"the alerts {expected}", lambda: alerts() == expected)
    kill(nodes[1])
    until("the alert RaftKvNoLeader", lambda: "RaftKvNoLeader" in alerts())
    same({rule["health"] for group in api("rules")["groups"] for rule in group["rules"]}, {"ok"})
    print("ok    a healthy cluster has no alerts, and lost nodes raise the right ones")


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
