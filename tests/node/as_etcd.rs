//! Nodes that run with etcd's flags.

mod recovery;

use crate::connections::peer_id;
use crate::files::contents;
use crate::harness::{self, Cluster, CommandOutput, Node, Port, WAIT_TIMEOUT, binary, wait_until};
use crate::load::block_on;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt as _, StreamExt as _};
use raft_kv_net::tls::issue::Authority;
use raft_kv_net::{certificates, password};
use raft_kv_protocol::api::Secret;
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::wire::{Frame, Hello, VERSION};
use raft_kv_server::testing::PEER_PATH;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::Command;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;

/// Members named `m1` and so on. The addresses of the cluster are those for clients.
struct Members {
    cluster: Cluster,
    peer_ports: Vec<Port>,
    /// The members up to this number have `https` in their peer URL.
    tls_up_to: u64,
}

impl Members {
    fn prepare(count: usize) -> Self {
        let peer_ports = (0..count).map(|_| Port::claim()).collect();
        Self { cluster: Cluster::with_size(count, 0), peer_ports, tls_up_to: 0 }
    }

    fn peer_url(&self, number: u64) -> String {
        let scheme = if number <= self.tls_up_to { "https" } else { "http" };
        format!("{scheme}://{}", self.peer_ports[number as usize - 1].address())
    }

    /// The flags that a start and a restore share.
    fn flags(&self, number: u64, listed: &[u64]) -> [String; 5] {
        let list: Vec<_> =
            listed.iter().map(|it| format!("m{it}={}", self.peer_url(*it))).collect();
        [
            format!("--name=m{number}"),
            format!("--data-dir={}", self.cluster.data_dir(number).display()),
            format!("--initial-cluster={}", list.join(",")),
            format!("--initial-advertise-peer-urls={}", self.peer_url(number)),
            "--initial-cluster-token=test".to_owned(),
        ]
    }

    fn command(&self, number: u64, listed: &[u64], state: &str) -> Command {
        let client_url = format!("http://{}", self.cluster.address(number));
        let mut command = Command::new(binary("raft-kv"));
        command.arg("etcd").args(self.flags(number, listed));
        command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        command.args(["--listen-peer-urls", &self.peer_url(number), "--log-format=console"]);
        command.args(["--initial-cluster-state", state, "--election-timeout=300"]);
        command
    }

    fn start(&mut self, number: u64, listed: &[u64], state: &str) {
        self.cluster.start_as(number, self.command(number, listed, state));
    }

    fn wait_until_ready(&self) {
        for address in self.cluster.running_addresses() {
            wait_until("the member is ready", || is_ready(&address));
        }
    }

    /// Calls a method of the Cluster service at member `number`.
    fn call(&self, number: u64, method: &str, request: &Value) -> Result<Value, String> {
        let (line, body) = (format!("POST /v3/cluster/member/{method}"), request.to_string());
        harness::http::json(self.cluster.address(number), &line, &body, WAIT_TIMEOUT)
    }
}

fn is_ready(address: &str) -> bool {
    let response = harness::http::send(address, "GET /readyz", "", b"", WAIT_TIMEOUT);
    response.is_ok_and(|response| response.status() == 200)
}

#[test]
fn users_can_be_set_up_without_a_password_for_root_and_with_hashes() {
    let mut members = Members::prepare(1);
    members.start(1, &[1], "new");
    members.wait_until_ready();
    let call = |method: &str, request: Value| {
        let line = format!("POST /v3/auth/{method}");
        harness::http::json(members.cluster.address(1), &line, &request.to_string(), WAIT_TIMEOUT)
    };
    let hash =
        |text: &str| STANDARD.encode(password::hash(&Secret::new(text), Some(4)).unwrap().expose());
    call("user/add", json!({ "name": "ann", "hashedPassword": hash("added") })).unwrap();
    call("user/add", json!({ "name": "bob", "password": "old", "hashedPassword": "x" })).unwrap();
    call("user/changepw", json!({ "name": "bob", "hashedPassword": hash("new") })).unwrap();
    let unusable = call("user/changepw", json!({ "name": "bob", "hashedPassword": "eA==" }));
    assert!(unusable.unwrap_err().contains("bcrypt"));
    call("user/add", json!({ "name": "root", "options": { "no_password": true } })).unwrap();
    call("user/grant", json!({ "user": "root", "role": "root" })).unwrap();
    call("enable", json!({})).unwrap();

    let logs_in = |name, password| {
        call("authenticate", json!({ "name": name, "password": password })).is_ok()
    };
    assert!(logs_in("ann", "added") && logs_in("bob", "new"));
    assert!(!logs_in("ann", "") && !logs_in("bob", "old"));
}

#[test]
fn member_that_restarts_alone_serves_no_state_from_before_its_last_write() {
    let mut members = Members::prepare(2);
    (1..=2).for_each(|number| members.start(number, &[1, 2], "new"));
    members.wait_until_ready();
    let address = members.cluster.address(1).to_owned();
    let call = |method: &str, request: Value| {
        let line = format!("POST /v3/kv/{method}");
        harness::http::json(&address, &line, &request.to_string(), WAIT_TIMEOUT)
    };
    let written = call("put", json!({ "key": "a2V5" })).unwrap();
    (1..=2).for_each(|number| members.cluster.kill(number));
    members.start(1, &[1, 2], "new");
    let read = || call("range", json!({ "key": "a2V5", "serializable": true }));
    // It serves the read only if it had recorded that the write was committed.
    wait_until("the member answers", || match read() {
        Ok(found) => {
            assert_eq!(found["header"]["revision"], written["header"]["revision"]);
            true
        }
        Err(error) => error.contains("etcdserver:"),
    });
    members.start(2, &[1, 2], "new");
    members.wait_until_ready();
    assert_eq!(read().unwrap()["header"]["revision"], written["header"]["revision"]);
}

#[test]
fn member_is_added_promoted_moved_removed_and_replaced() {
    let mut members = Members::prepare(2);
    members.start(1, &[1], "new");
    members.wait_until_ready();
    let early = CommandOutput::run(&mut members.command(2, &[1, 2], "existing"));
    assert!(early.code == 9 && early.stderr.contains("etcdctl member add"), "{early:?}");

    let learner = json!({ "peerURLs": [members.peer_url(2)], "isLearner": true });
    let added = members.call(1, "add", &learner).unwrap()["member"].take();
    assert_eq!((&added["ID"], &added["name"]), (&json!("2"), &Value::Null));
    members.start(2, &[2, 1], "existing");
    members.wait_until_ready();
    let repeated = members.call(2, "add", &learner).unwrap_err();
    assert!(repeated.contains("Peer URLs already exists"), "{repeated}");
    let id = json!({ "ID": 2 });
    wait_until("the learner is promoted", || members.call(2, "promote", &id).is_ok());

    // Of two voters, the one that moves must acknowledge its own move, at its old address.
    let _old_port = std::mem::replace(&mut members.peer_ports[1], Port::claim());
    let urls = [members.peer_url(2)];
    members.call(2, "update", &json!({ "ID": 2, "peerURLs": urls })).unwrap();
    members.cluster.kill(2);
    members.start(2, &[2], "new");
    members.wait_until_ready();
    let client_urls = [format!("http://{}", members.cluster.address(2))];
    let expected = json!({ "ID": "2", "name": "m2", "peerURLs": urls, "clientURLs": client_urls });
    assert_eq!(members.call(1, "list", &json!({})).unwrap()["members"][1], expected);

    members.call(1, "remove", &id).unwrap();
    let (code, _, errors) = members.cluster.wait_for_exit(2);
    assert!(code == 9 && errors.concat().contains("permanently removed"), "{errors:?}");
    assert_eq!(members.call(1, "add", &json!({ "peerURLs": urls })).unwrap()["member"]["ID"], "3");
    assert!(members.call(1, "remove", &id).unwrap_err().contains("member not found"));
    fs::remove_dir_all(members.cluster.data_dir(2)).unwrap();
    members.start(2, &[1, 2], "existing");
    members.wait_until_ready();
}

#[test]
fn member_that_was_added_later_is_resynced_under_the_flags_of_a_new_cluster() {
    let mut members = Members::prepare(2);
    members.start(1, &[1], "new");
    members.wait_until_ready();
    assert_eq!(members.cluster.cli(["set", "key", "value"]).code, 0);
    let learner = json!({ "peerURLs": [members.peer_url(2)], "isLearner": true });
    members.call(1, "add", &learner).unwrap();
    let mut rebuilt = members.command(2, &[1, 2], "new");
    rebuilt.arg("--initial-cluster-token=other");
    members.cluster.start_as(2, rebuilt);
    members.cluster.diagnostics(2).wait_for("the wait", |line| line.contains("another cluster"));
    members.cluster.kill(2);
    members.start(2, &[1, 2], "new");
    let get = ["--cluster", members.cluster.address(2), "get", "key"];
    wait_until("the member serves", || members.cluster.cli(get).stdout == "value\n");
}

#[test]
fn restored_members_resync_one_that_was_not_restored() {
    let source = Cluster::start_with_size(1, 0);
    let file = source.dir().join("backup").display().to_string();
    assert_eq!([source.cli(["set", "a", "1"]).code, source.cli(["backup", &file]).code], [0, 0]);
    let (mut members, all) = (Members::prepare(3), [3, 1, 2]);
    for number in [1, 2] {
        let mut restore = Command::new(binary("raft-kv"));
        restore.args(["restore", &file]).args(members.flags(number, &all));
        assert_eq!(CommandOutput::run(&mut restore).code, 0);
        assert!(members.cluster.data_dir(number).join("member/snap").is_file());
    }
    all.into_iter().for_each(|number| members.start(number, &all, "new"));
    members.wait_until_ready();
    let at_third = ["--cluster", members.cluster.address(3), "get", "a"];
    assert_eq!(members.cluster.cli(at_third).stdout, "1\n");

    // kubeadm's first member lists only itself.
    members.cluster.kill(1);
    fs::remove_dir_all(members.cluster.data_dir(1)).unwrap();
    let alone = CommandOutput::run(members.command(1, &[1], "new").arg("--election-timeout=30000"));
    assert!(alone.code == 9 && alone.stderr.contains("a running cluster"), "{alone:?}");
}

/// A cluster keeps dialing the last IP address of a member whose name is gone.
#[test]
fn new_cluster_ignores_a_dial_that_is_meant_for_another_address() {
    // Beyond loopback, a sole member waits for election timeouts before it creates a cluster.
    const NAME: &str = "member.invalid:2380";
    let members = Members::prepare(1);
    let mut command = members.command(1, &[1], "new");
    command.arg(format!("--initial-cluster=m1=http://{NAME}"));
    command.arg(format!("--initial-advertise-peer-urls=http://{NAME}"));
    let mut node = Node::spawn(command.arg("--election-timeout=50000"));
    let address = members.peer_ports[0].address();
    wait_until("the node listens", || TcpStream::connect(&address).is_ok());
    let is_refused_as = async |name: &str| {
        let stream = tokio::net::TcpStream::connect(&address).await.unwrap();
        let (mut socket, _) =
            client_async(format!("ws://{name}{PEER_PATH}"), stream).await.unwrap();
        let hello =
            Hello { version: VERSION, cluster: Some(ClusterId(7)), peer: Some(peer_id(2, 3)) };
        socket.send(Message::Binary(Frame::Hello(hello).encode().into())).await.unwrap();
        matches!(socket.next().await, Some(Ok(Message::Binary(_))))
    };
    block_on(async {
        for _ in 0..20 {
            assert!(is_refused_as("192.0.2.1:2380").await, "the node has stopped");
        }
        is_refused_as(NAME).await;
    });
    assert_eq!(node.wait(), 9);
}

#[test]
fn incomplete_data_directory_of_etcd_is_refused_untouched() {
    let members = Members::prepare(1);
    let dir = members.cluster.data_dir(1);
    fs::create_dir_all(dir.join("member/snap")).unwrap();
    for mut command in [members.command(1, &[1], "new"), members.cluster.command(1)] {
        let output = CommandOutput::run(&mut command);
        assert!(output.code == 9 && output.stderr.contains("etcdctl snapshot save"), "{output:?}");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }
}

#[test]
fn launcher_gets_its_line_port_zero_and_a_unix_socket() {
    let mut members = Members::prepare(1);
    let socket = members.cluster.dir().join("etcd.sock");
    let urls = format!("unix://{},http://{}", socket.display(), members.cluster.address(1));
    // The second start finds the socket of a killed process.
    for _ in 0..2 {
        let mut command = members.command(1, &[1], "new");
        command.args(["--listen-peer-urls=http://localhost:0", "--listen-client-urls", &urls]);
        command.args(["--unsafe-no-fsync", "--enable-v2", "--log-format=json"]);
        members.cluster.start_as(1, command);
        let is_ready = |line: &str| line.contains("ready to serve client requests");
        let line = members.cluster.diagnostics(1).wait_for("etcd's line", is_ready);
        let line: Value = serde_json::from_str(&line).unwrap();
        let has_fields = ["ts", "caller", "msg"].iter().all(|name| line[name].is_string());
        assert!(has_fields && line["level"] == "info", "{line}");
        let (mut stream, mut response) = (UnixStream::connect(&socket).unwrap(), String::new());
        write!(stream, "GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("\nok\n"), "{response}");
        members.cluster.kill(1);
    }
}

#[test]
fn peers_with_automatic_tls_find_themselves_in_a_list_of_names() {
    let mut members = Members { tls_up_to: 2, ..Members::prepare(2) };
    let url = |number, host| {
        format!("https://{host}:{}", members.peer_url(number).rsplit_once(':').unwrap().1)
    };
    let list = format!("--initial-cluster=m1={},m2={}", url(1, "localhost"), url(2, "localhost"));
    let own = [1, 2].map(|number| url(number, "127.0.0.1"));
    for (number, own) in (1..).zip(own) {
        let mut command = members.command(number, &[1, 2], "new");
        command.args(["--peer-auto-tls", &list, "--initial-advertise-peer-urls", &own]);
        command.args(["--listen-peer-urls", &own]);
        members.cluster.start_as(number, command);
    }
    members.wait_until_ready();
    members
        .cluster
        .diagnostics(1)
        .wait_for("the warning", |it| it.contains("authenticates nobody"));
    // Bitnami's scripts wait for etcd's line, and read the files under etcd's names.
    let is_etcds_line = |line: &str| line.contains("established TCP streaming connection with");
    members.cluster.diagnostics(1).wait_for("etcd's line", is_etcds_line);
    for name in ["cert.pem", "key.pem"] {
        let file = members.cluster.data_dir(1).join("fixtures/peer").join(name);
        assert!(fs::read_to_string(file).unwrap().starts_with("-----BEGIN"));
    }
}

/// kOps restores a backup in such a member.
#[test]
fn sole_member_can_have_a_unix_socket_for_peers() {
    let mut members = Members::prepare(1);
    let url = format!("unix://{}", members.cluster.dir().join("peer.sock").display());
    let mut command = members.command(1, &[1], "new");
    command.args(["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url]);
    command.arg(format!("--initial-cluster=m1={url}"));
    members.cluster.start_as(1, command);
    members.wait_until_ready();
}

/// Scripts add their users right after they have started etcd.
#[test]
fn administrative_call_waits_for_the_first_leader() {
    let mut members = Members::prepare(1);
    let mut command = members.command(1, &[1], "new");
    command.arg("--election-timeout=2000");
    members.cluster.start_as(1, command);
    members.cluster.lines(1).wait_for("the start", |line| line.contains("Waiting"));
    let body = json!({ "name": "ann", "password": "secret" }).to_string();
    let response =
        crate::http::call(members.cluster.address(1), "POST /v3/auth/user/add", "", &body);
    assert_eq!(response.0, 200, "{response:?}");
}

#[test]
fn directory_refuses_another_name_or_token_until_its_labels_are_changed() {
    let mut members = Members::prepare(1);
    members.start(1, &[1], "new");
    members.wait_until_ready();
    let (dir, labels) =
        (members.cluster.data_dir(1), members.cluster.data_dir(1).join("member/labels"));
    for (flag, line) in [("--name=copy", "name=copy"), ("--initial-cluster-token=new", "token=new")]
    {
        members.cluster.kill(1);
        fs::write(&labels, fs::read_to_string(&labels).unwrap().replace("copy", "m1")).unwrap();
        let (before, mut command) = (contents(&dir), members.command(1, &[1], "new"));
        let refused = CommandOutput::run(command.arg(flag));
        assert_eq!(refused.code, 9);
        assert!(refused.stderr.contains("raft-kv export") && refused.stderr.contains(line));
        assert!(contents(&dir) == before, "the data directory has changed");
        fs::write(&labels, fs::read_to_string(&labels).unwrap() + line).unwrap();
        members.cluster.start_as(1, command);
        members.wait_until_ready();
    }
}

#[test]
fn peers_move_to_tls_one_at_a_time_and_never_fall_back() {
    let (mut members, all) = (Members::prepare(3), [1, 2, 3]);
    let certs = members.cluster.data_dir(1).with_file_name("certs").display().to_string();
    assert_eq!(members.cluster.cli(["certs", "init", &certs, "localhost", "127.0.0.1"]).code, 0);
    let restart = |members: &mut Members, number| {
        members.cluster.kill(number);
        let mut command = members.command(number, &all, "new");
        for (flag, file) in [("cert", "node.crt"), ("key", "node.key"), ("trusted-ca", "ca.crt")] {
            command.arg(format!("--peer-{flag}-file={certs}/{file}"));
        }
        members.cluster.start_as(number, command);
        members.wait_until_ready();
    };
    all.into_iter().for_each(|number| members.start(number, &all, "new"));
    members.wait_until_ready();
    all.into_iter().for_each(|number| restart(&mut members, number));
    for number in all {
        members.tls_up_to = number;
        let update = json!({ "ID": number, "peerURLs": [members.peer_url(number)] });
        members.call(1, "update", &update).unwrap();
        restart(&mut members, number);
        wait_until("the list has the new scheme", || {
            let list = members.call(3, "list", &json!({})).unwrap();
            all.iter()
                .all(|it| list["members"][*it as usize - 1]["peerURLs"][0] == members.peer_url(*it))
        });
    }

    members.cluster.kill(3);
    members.tls_up_to = 2;
    members.start(3, &all, "new");
    // Nothing marks the absence of a link, so the member is watched for many dials.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(!is_ready(members.cluster.address(3)), "a member without certificates has a leader");
}

#[test]
fn dialed_member_needs_an_allowed_name_in_one_of_its_certificates() {
    let (mut members, all) = (Members { tls_up_to: 3, ..Members::prepare(3) }, [1, 2, 3]);
    let certs = members.cluster.data_dir(1).with_file_name("certs").display().to_string();
    assert_eq!(members.cluster.cli(["certs", "init", &certs, "localhost", "127.0.0.1"]).code, 0);
    for number in all {
        let mut command = members.command(number, &all, "new");
        let mut files = vec![("cert", "node.crt"), ("key", "node.key"), ("trusted-ca", "ca.crt")];
        if number < 3 {
            members.cluster.permit_bootstrap(number);
            command.arg("--peer-cert-allowed-cn=root");
            files.extend([("client-cert", "client.root.crt"), ("client-key", "client.root.key")]);
        } else {
            // This one accepts the others, and dials with a name that they do not allow.
            assert_eq!(members.cluster.cli(["certs", "client", &certs, "eve"]).code, 0);
            files.extend([("client-cert", "client.eve.crt"), ("client-key", "client.eve.key")]);
            members.wait_until_ready();
        }
        command.args(files.iter().map(|(flag, file)| format!("--peer-{flag}-file={certs}/{file}")));
        members.cluster.start_as(number, command);
    }
    let is_refusal =
        |line: &str| line.contains("node=3") && line.contains("lacks the allowed names");
    members.cluster.diagnostics(1).wait_for("the refusal of member 3", is_refusal);
}

#[test]
fn dialed_member_with_the_certificate_of_a_web_server_is_refused() {
    let (mut members, all) = (Members { tls_up_to: 3, ..Members::prepare(3) }, [1, 2, 3]);
    let certs = members.cluster.data_dir(1).with_file_name("certs");
    let dir = certs.display().to_string();
    assert_eq!(members.cluster.cli(["certs", "init", &dir, "localhost", "127.0.0.1"]).code, 0);
    let ca = Authority::load(&certificates::read_pair(&certs, certificates::CA).unwrap()).unwrap();
    let mut web = CertificateParams::new(["localhost", "127.0.0.1"].map(String::from)).unwrap();
    web.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    certificates::write_pair(&certs, "web", &ca.sign(web).unwrap()).unwrap();
    for number in all {
        let mut command = members.command(number, &all, "new");
        let mut files = vec![("trusted-ca", "ca.crt")];
        if number < 3 {
            members.cluster.permit_bootstrap(number);
            files.extend([("cert", "node.crt"), ("key", "node.key")]);
        } else {
            files.extend([("cert", "web.crt"), ("key", "web.key")]);
            files.extend([("client-cert", "client.root.crt"), ("client-key", "client.root.key")]);
            members.wait_until_ready();
        }
        command.args(files.iter().map(|(flag, file)| format!("--peer-{flag}-file={dir}/{file}")));
        members.cluster.start_as(number, command);
    }
    let is_refusal = |line: &str| line.contains("node=3") && line.contains("key usages of a peer");
    members.cluster.diagnostics(1).wait_for("the refusal of member 3", is_refusal);
}

#[test]
fn client_that_ignores_keepalive_pings_is_disconnected() {
    let mut members = Members::prepare(1);
    let mut command = members.command(1, &[1], "new");
    command.args(["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s"]);
    members.cluster.start_as(1, command);
    members.wait_until_ready();
    let mut client = TcpStream::connect(members.cluster.address(1)).unwrap();
    // The preface of HTTP/2, and an empty SETTINGS frame.
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    client.read_to_end(&mut Vec::new()).expect("the node closes the connection");
}
