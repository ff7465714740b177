//! Metrics, JSON logs, the nodes' history, and the commands `doctor`, `bundle` and `status -v`.

use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, wait_until};
use crate::http::call;
use crate::load::block_on;
use raft_kv_client::{ConnectOptions, Monitor};
use raft_kv_consensus::Event;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::bundle::Bundle;
use raft_kv_protocol::telemetry::node_history::{Cursor, NodeEvent, NodeHistory};
use serde_json::Value;
use std::fs;

/// Sends a request, and returns the response's body.
fn http(cluster: &Cluster, id: u64, request: &str, body: &[u8]) -> String {
    call(cluster.address(id), request, "", body).2
}

/// The value of a series, which is given with all its labels.
pub(crate) fn metric(cluster: &Cluster, id: u64, series: &str) -> Option<f64> {
    let metrics = http(cluster, id, "GET /metrics", b"");
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn history(cluster: &Cluster, id: u64, since: Option<Cursor>) -> NodeHistory {
    let options = ConnectOptions::default();
    let opening = Monitor::open(cluster.address(id), None, &options, WAIT_TIMEOUT);
    block_on(async { opening.await?.history(since).await }).unwrap()
}

/// The exit code of `raft-cli doctor`, and its result for one check.
fn doctor(cluster: &Cluster, check: &str) -> (i32, Value) {
    let output = cluster.cli(["--json", "doctor"]);
    let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let mut checks = report["checks"].as_array().into_iter().flatten();
    (output.code, checks.find(|it| it["check"] == check).cloned().unwrap_or_default())
}

#[test]
fn every_metric_of_the_dashboard_and_the_alerts_exists() {
    let cluster = Cluster::start_with_size(1, 0);
    let metrics = http(&cluster, 1, "GET /metrics", b"");
    for text in [
        include_str!("../../deploy/monitoring/dashboard.json"),
        include_str!("../../deploy/monitoring/alerts.yml"),
    ] {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_metric = |word: &&str| word.starts_with("raft_kv_") || word.starts_with("process_");
        let names: Vec<&str> = words.filter(is_metric).collect();
        assert!(names.len() > 10, "{names:?}");
        for name in names {
            let family = name.strip_suffix("_bucket").unwrap_or(name);
            assert!(metrics.contains(&format!("# TYPE {family} ")), "{name} is not a metric");
        }
    }
}

#[test]
fn requests_are_counted_by_api_method_and_outcome_and_clients_cannot_create_labels() {
    let cluster = Cluster::start_with_size(1, 0);
    http(&cluster, 1, "PUT /v1/kv/secret-key", b"secret-value");
    http(&cluster, 1, "GET /v1/kv/secret-missing", b"");
    http(&cluster, 1, "POST /v3/kv/range", br#"{"key":"YQ=="}"#);
    http(&cluster, 1, "POST /v3/secret/path", b"");
    wait_until("a get", || cluster.cli(["get", "secret-key"]).code == 0);
    let count = |api, method, outcome| {
        let labels = format!(r#"api="{api}",method="{method}",outcome="{outcome}""#);
        metric(&cluster, 1, &format!("raft_kv_requests_total{{{labels}}}"))
    };
    assert_eq!(count("http", "put", "ok"), Some(1.0));
    assert_eq!(count("http", "get", "ok"), Some(0.0));
    assert_eq!(count("http", "get", "rejected"), Some(1.0));
    assert_eq!(count("gateway", "KV.Range", "ok"), Some(1.0));
    wait_until("the get is counted", || count("websocket", "get", "ok") >= Some(1.0));
    assert_eq!(metric(&cluster, 1, "raft_kv_keys"), Some(1.0));
    for histogram in ["commit", "fsync"] {
        let series = format!("raft_kv_{histogram}_duration_seconds_count");
        assert!(metric(&cluster, 1, &series) >= Some(2.0), "{series}");
    }
    assert!(!http(&cluster, 1, "GET /metrics", b"").contains("secret"));
}

#[test]
fn failover_is_in_the_history_and_the_bundle_and_an_outage_fails_the_doctor() {
    let mut cluster = Cluster::start();
    wait_until("a full quorum", || doctor(&cluster, "quorum").1["level"] == "ok");
    let old = cluster.leader();
    cluster.kill(old);
    wait_until("a write", || cluster.cli(["set", "secret-key", "secret-value"]).code == 0);
    let survivors = cluster.running();
    let lost = NodeEvent::PeerLost { node: NodeId(old) };
    wait_until("the failover and the write are in the histories", || {
        let histories: Vec<_> = survivors.iter().map(|id| history(&cluster, *id, None)).collect();
        let has = |wanted: &dyn Fn(&NodeEvent) -> bool| {
            histories.iter().flat_map(|it| &it.events).any(|record| wanted(&record.event))
        };
        has(&|event| *event == lost)
            && has(&|event| matches!(event, NodeEvent::LeaderLost { silent_ms: 1.., .. }))
            && has(&|event| matches!(event, NodeEvent::Raft(Event::BecameLeader { .. })))
            && has(&|event| matches!(event, NodeEvent::CommitsResumed { paused_ms: 1.., .. }))
            && histories.iter().flat_map(|it| &it.seconds).any(|it| it.writes > 0 && it.keys == 1)
    });
    wait_until("the doctor finds no margin", || {
        let (code, quorum) = doctor(&cluster, "quorum");
        code == 1 && quorum["found"].as_str().is_some_and(|it| it.starts_with("2 of 3 voters"))
    });

    // The rest needs no quorum.
    cluster.kill(survivors[0]);
    let last = survivors[1];
    wait_until("no leader", || metric(&cluster, last, "raft_kv_has_leader") == Some(0.0));
    assert_eq!(metric(&cluster, last, &format!("raft_kv_peer_up{{peer=\"{old}\"}}")), Some(0.0));
    let file = cluster.dir().join("bundle.json");
    wait_until("a bundle", || {
        cluster.cli(["bundle", file.to_str().unwrap()]).stdout.ends_with(" (1 of 3 nodes)\n")
    });
    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("secret-"), "{text}");
    for node in serde_json::from_str::<Bundle>(&text).unwrap().nodes {
        let is_up = node.node == NodeId(last);
        assert_eq!((node.history.is_some(), node.error.is_none()), (is_up, is_up), "{node:?}");
    }
    let version = env!("CARGO_PKG_VERSION");
    wait_until("a table with the node's version", || {
        let table = cluster.cli(["status", "--verbose"]).stdout;
        table.lines().any(|line| line.contains(cluster.address(last)) && line.contains(version))
    });

    let cursor = history(&cluster, last, None).cursor;
    cluster.start_node(old);
    wait_until("the peer's return, and nothing from before the cursor", || {
        let new = history(&cluster, last, Some(cursor));
        let events: Vec<_> = new.events.into_iter().map(|it| it.event).collect();
        assert!(!events.iter().any(|it| matches!(it, NodeEvent::Started { .. })), "{events:?}");
        events.contains(&NodeEvent::PeerBack { node: NodeId(old) })
    });
}

#[test]
fn history_survives_restarts_and_tells_a_kill_from_a_shutdown() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let file = cluster.data_dir(1).join("member/raft-kv.history");
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    wait_until("the write's sample is in the file", || {
        fs::read_to_string(&file).is_ok_and(|text| text.contains(r#""keys":1"#))
    });
    cluster.kill(1);
    cluster.start_node(1);
    cluster.leader();
    cluster.terminate(1);
    cluster.start_node(1);
    cluster.leader();
    let NodeHistory { events, seconds, .. } = history(&cluster, 1, None);
    let outline = events.iter().filter_map(|record| match record.event {
        NodeEvent::Started { .. } => Some("start"),
        NodeEvent::Stopped { is_clean } => Some(if is_clean { "shutdown" } else { "kill" }),
        _ => None,
    });
    assert_eq!(outline.collect::<Vec<_>>(), ["start", "kill", "start", "shutdown", "start"]);
    assert!(seconds.iter().any(|sample| sample.writes > 0));
}

#[test]
fn corrupt_history_does_not_affect_the_store() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let file = cluster.data_dir(1).join("member/raft-kv.history");
    let corruptions: [&dyn Fn(); 4] = [
        &|| fs::write(&file, vec![0xff; 9 << 20]).unwrap(),
        &|| assert!(std::process::Command::new("mkfifo").arg(&file).status().unwrap().success()),
        &|| std::os::unix::fs::symlink("identity", &file).unwrap(),
        &|| fs::create_dir(&file).unwrap(),
    ];
    for (number, corruption) in corruptions.into_iter().enumerate() {
        assert_eq!(cluster.cli(["set", "round", &number.to_string()]).code, 0);
        cluster.terminate(1);
        fs::remove_file(&file).unwrap();
        corruption();
        cluster.start_node(1);
        cluster.leader();
        assert_eq!(cluster.cli(["--raw", "get", "round"]).stdout, number.to_string());
    }
    cluster.diagnostics(1).wait_for("a warning", |line| line.contains("cannot keep the history"));
}

#[test]
fn json_log_has_role_changes_slow_requests_and_fatal_errors() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--log-format", "json", "--slow-request", "1"]);
    cluster.start_node(1);
    let log = cluster.diagnostics(1);
    log.wait_for("the election", |line| line.contains(r#""message":"[LEADER] Elected! Term: 1""#));
    let value = "secret-value".repeat(50_000);
    wait_until("a slow put", || {
        http(&cluster, 1, "PUT /v1/kv/secret-key", value.as_bytes());
        log.all().iter().any(|it| it.contains("slow request") && it.contains(r#""method":"put""#))
    });
    let second = CommandOutput::run(&mut cluster.command(1));
    assert!(second.code != 0 && second.stderr.contains(r#""level":"ERROR""#), "{second:?}");
    for line in log.all().iter().map(String::as_str).chain(second.stderr.lines()) {
        let object: Value = serde_json::from_str(line).unwrap();
        let timestamp = object["timestamp"].as_str().unwrap();
        assert!(timestamp.ends_with('Z') && object["message"].is_string(), "{line}");
        assert!(!line.contains("secret-"), "{line}");
    }
    assert_eq!(cluster.lines(1).all(), [""; 0]);
}
