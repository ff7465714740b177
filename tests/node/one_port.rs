//! A whole cluster through one node's port: relays, the commands that use them, and `raft-cli ui`.

use crate::auth::{self, PASSWORD, cli, ok};
use crate::harness::{Cluster, Node, WAIT_TIMEOUT, cli_command, wait_until};
use crate::http::call;
use crate::load::block_on;
use futures_util::SinkExt as _;
use raft_kv_cli::load::leader::Leader;
use raft_kv_client::{ClientError, ConnectOptions, Connection, Error, Login, Monitor, Secret};
use raft_kv_net::websocket::{self, Encoding, next_frame};
use raft_kv_protocol::api::Read;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Request;
use raft_kv_protocol::telemetry::bundle::Bundle;
use raft_kv_protocol::wire::{Credentials, Frame};
use serde_json::{Value, json};
use std::fs;

/// Three nodes with TLS and users, at addresses that they do not advertise.
fn start() -> Cluster {
    let mut cluster = Cluster::prepare();
    cluster.use_tls();
    cluster.hide_addresses();
    cluster.add_flags(["--election-timeout", "1000"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    auth::enable(&mut cluster);
    cluster
}

fn as_user(cluster: &Cluster, user: &str) -> ConnectOptions {
    let login = Some(Login::with_password(user, Secret::new(PASSWORD)));
    ConnectOptions { login, tls: Some(crate::tls::as_root(cluster)) }
}

/// The verdict of `doctor`, and the level of each check.
fn findings(cluster: &Cluster, addresses: &str) -> Value {
    let output = cli(cluster, &format!("--cluster {addresses} --json doctor"));
    let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    let checks = report["checks"].as_array().unwrap().iter();
    json!([report["health"], checks.map(|it| [&it["check"], &it["level"]]).collect::<Vec<_>>()])
}

#[test]
fn one_port_gives_the_results_of_direct_access() {
    let mut cluster = start();
    cluster.make_leader(2);
    let port = cluster.address(1).to_owned();
    let through_port = |cluster: &Cluster, line| ok(cluster, &format!("--cluster {port} {line}"));
    let wait_for_verdict = |cluster: &Cluster, title: &str| {
        wait_until(title, || {
            let status: Value =
                serde_json::from_str(&through_port(cluster, "--json status")).unwrap();
            let direct = findings(cluster, &cluster.list());
            direct[0]["title"] == title
                && findings(cluster, &port) == direct
                && status["health"] == direct[0]
        });
    };
    wait_for_verdict(&cluster, "Healthy");
    assert!(!through_port(&cluster, "member list").contains("down"));
    let top: Value = serde_json::from_str(&through_port(&cluster, "--json top")).unwrap();
    assert_eq!(top["missing"], json!([]));
    let file = cluster.dir().join("bundle.json");
    ok(&cluster, &format!("--cluster {port} bundle {}", file.display()));
    let bundle: Bundle = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    let owners = bundle.nodes.iter().filter(|it| it.metrics.is_some()).map(|it| it.node.0);
    assert_eq!(owners.collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(through_port(&cluster, "transfer 3"), "OK (node 3 is the leader)\n");

    cluster.node(2).pause();
    wait_for_verdict(&cluster, "Degraded: cannot lose another node");
    cluster.kill(2);
    assert!(through_port(&cluster, "status").contains("Node 2: DOWN      (unreachable)"));
}

#[test]
fn top_ranks_the_clients_and_prefixes_of_every_node_and_marks_itself() {
    let cluster = start();
    let port = cluster.address(1);
    wait_until("top names the folders that are in use at another node", || {
        for line in ["set read/key 1", "get read/key", "set written/key 2", "set written/key 3"] {
            ok(&cluster, &format!("--cluster {} {line}", cluster.address(3)));
        }
        let first_prefix = |by: &str| {
            let line = format!("--cluster {port} --json top --interval 0.1 --sort {by}");
            let report: Value = serde_json::from_str(&ok(&cluster, &line)).unwrap();
            let clients = report["clients"].as_array().unwrap();
            let consoles = Vec::from_iter(clients.iter().map(|it| it["is_console"] == true));
            assert!(consoles.is_sorted() && consoles.ends_with(&[true; 3]), "{report}");
            let writer = clients.iter().find(|it| it["total"]["writes"].as_u64() >= Some(3));
            assert!(writer.is_some_and(|it| it["is_console"] == false), "{report}");
            report["prefixes"][0]["prefix"].clone()
        };
        first_prefix("reads") == "read/" && first_prefix("writes") == "written/"
    });
}

#[test]
fn relay_has_the_permissions_of_its_caller_and_carries_no_data() {
    let cluster = start();
    cluster.make_leader(2);
    let (address, to) = (cluster.address(1), NodeId(2));
    // Each node's own certificate would pass for more than ann.
    for line in ["transfer 3", "member remove 3", "top"] {
        let output = cli(&cluster, &format!("--cluster {address} --user ann:{PASSWORD} {line}"));
        assert_eq!(output.code, 7, "{line}: {output:?}");
    }
    let (ann, root) = (as_user(&cluster, "ann"), as_user(&cluster, "root"));
    block_on(async {
        let mut monitor = Monitor::open(address, Some(to), &ann, WAIT_TIMEOUT).await.unwrap();
        assert!(matches!(monitor.clients().await, Err(ClientError::Api(Error::Auth { .. }))));
        assert!(matches!(monitor.load().await, Err(ClientError::Api(Error::Auth { .. }))));
        assert_eq!(monitor.status().await.unwrap().node, to);
        ok(&cluster, &format!("--cluster {} user delete ann", cluster.address(2)));
        assert!(monitor.diagnostics().await.is_err());

        let unknown = Monitor::open(address, Some(NodeId(9)), &root, WAIT_TIMEOUT).await;
        assert!(matches!(unknown, Err(ClientError::Unreachable { .. })));
        for frame in [
            Frame::Request { id: 1, request: Request::from(Read::Leases) },
            Frame::LogIn(Credentials::Token(Secret::default())),
            Frame::Relay { to: NodeId(3) },
            Frame::Backup,
        ] {
            let (deadline, form) = (tokio::time::Instant::now() + WAIT_TIMEOUT, Encoding::Binary);
            let opened = Connection::open(address, &root, None, form, deadline, WAIT_TIMEOUT).await;
            let mut socket = opened.unwrap().relay(address, to).await.unwrap().socket;
            socket.send(websocket::encode(&frame, form)).await.unwrap();
            let (response, _) = next_frame(&mut socket).await.unwrap();
            assert!(matches!(response, Frame::Goodbye(Error::Invalid { .. })), "{response:?}");
        }
    });
}

/// Behind a tunnel, the addresses of the members can lead to other programs.
#[test]
fn bench_sends_a_password_without_tls_only_to_the_given_address() {
    let mut cluster = Cluster::prepare();
    cluster.hide_addresses();
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    auth::enable(&mut cluster);
    cluster.make_leader(2);
    let login = Some(Login::with_password("root", Secret::new(PASSWORD)));
    let (given, options) = ([cluster.address(1).to_owned()], ConnectOptions { login, tls: None });
    let leader = block_on(Leader::find(&given, &options, WAIT_TIMEOUT)).unwrap();
    assert_eq!((&leader.address, &leader.cluster[..]), (&given[0], &given[..]));
}

#[test]
fn ui_admits_only_its_own_page_with_the_key() {
    let cluster = Cluster::start_with_size(1, 0);
    let ui = Node::spawn(cli_command().envs(cluster.environment()).arg("ui"));
    let url = ui.lines.wait_for("the address", |line| line.starts_with("http://127.0.0.1:"));
    let (address, key) = url.trim_start_matches("http://").split_once("/?key=").unwrap();
    let (status, _, page) = call(address, "GET /", "", "");
    assert!(status == 200 && page.contains("data-served-by-cli") && !page.contains(key));
    let upgrade = "Connection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Version: 13\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    let status = |query: &str, header: &str| {
        let (line, headers) = (format!("GET /v1/client{query}"), format!("{upgrade}\n{header}"));
        crate::harness::http::send(address, &line, &headers, b"", WAIT_TIMEOUT).unwrap().status()
    };
    let (right, own) = (format!("?key={key}"), format!("Origin: http://{address}"));
    assert_eq!(status(&right, &own), 101);
    for (query, header) in [
        ("", own.as_str()),
        ("?key=", &own),
        (&right[..right.len() - 1], &own),
        (&right, "Origin: http://127.0.0.1:1"),
        (&right, "Host: evil.example\nOrigin: http://evil.example"),
    ] {
        assert_eq!(status(query, header), 403, "{query} {header}");
    }
}
