//! TLS for clients, mutual TLS between peers, and the certificate files.

mod credentials;
mod ports;

use crate::files::contents;
use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, cli_command, wait_until};
use crate::load::block_on;
use crate::recover::await_hold;
use futures_util::{SinkExt as _, StreamExt as _};
use raft_kv_client::CertificatePaths;
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::cluster_client::ClusterClient;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_net::certificates::{self, CA, NODE};
use raft_kv_net::tls::issue::{Authority, Issued};
use raft_kv_net::tls::{
    Audience, Connector, KeyPairPem, NodeFiles, NodeTls, Pem, PemFiles, Policy, Stream,
};
use raft_kv_protocol::announcement::{Announcement, Intent, Succession};
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, StartId};
use raft_kv_protocol::wire::{Frame, Hello, PeerId, VERSION};
use raft_kv_server::testing::PEER_PATH;
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{CertificateParams, date_time_ymd};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::{self, Message};
use tonic::Code;
use tonic::transport::Channel;

pub(crate) fn start(nodes: usize) -> Cluster {
    let mut cluster = Cluster::with_size(nodes, 0);
    cluster.use_tls();
    (1..=nodes as u64).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    cluster
}

/// Runs a command of `raft-cli` that must succeed, and returns its output.
#[track_caller]
fn ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.cli(["--timeout", "50"].iter().chain(arguments));
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

fn authority(cluster: &Cluster) -> Authority {
    Authority::load(&certificates::read_pair(&cluster.certs_dir(), CA).unwrap()).unwrap()
}

/// The parameters of a certificate from another PKI, which has no organizational unit.
fn foreign(host: &str, usages: &[ExtendedKeyUsagePurpose]) -> CertificateParams {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.extended_key_usages = usages.to_vec();
    params
}

/// A connector that trusts the cluster's CAs and presents `own`.
fn presenting(cluster: &Cluster, own: Option<&Issued>) -> Connector {
    let pem = |text: &String| Pem { source: String::new(), bytes: text.clone().into() };
    let own = own.map(|own| KeyPairPem { certificate: pem(&own.certificate), key: pem(&own.key) });
    let ca = certificates::read(&cluster.certs_dir().join("ca.crt")).unwrap();
    Connector::new(&PemFiles { ca, own }).unwrap()
}

pub(crate) fn as_root(cluster: &Cluster) -> Connector {
    let files = CertificatePaths::in_directory(cluster.certs_dir()).read_for_client();
    Connector::new(&files.unwrap()).unwrap()
}

async fn connect(address: &str, tls: Option<&Connector>) -> Stream {
    let tcp = TcpStream::connect(address).await.unwrap();
    match tls {
        Some(tls) => tls.connect(tcp, address).await.unwrap(),
        None => Stream::plain(tcp),
    }
}

/// Sends a request with `line`, such as `GET /`, and returns the response.
fn http(address: &str, tls: Option<&Connector>, line: &str, headers: &str, body: &str) -> String {
    block_on(async {
        let mut stream = connect(address, tls).await;
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{headers}\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    })
}

#[track_caller]
fn assert_response(response: &str, status: u16, text: &str) {
    let has_status = response.starts_with(&format!("HTTP/1.1 {status} "));
    assert!(has_status && response.contains(text), "{response}");
}

async fn grpc(address: &str, tls: &Connector) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    endpoint.timeout(WAIT_TIMEOUT).connect_with_connector(tls.clone()).await.unwrap()
}

async fn range(channel: &Channel) -> Result<pb::RangeResponse, tonic::Status> {
    let request = pb::RangeRequest { key: "name".into(), ..Default::default() };
    Ok(KvClient::new(channel.clone()).range(request).await?.into_inner())
}

#[test]
fn every_protocol_works_over_mutual_tls() {
    let cluster = start(3);
    ok(&cluster, &["set", "name", "Alice"]);
    let (address, root) = (cluster.address(cluster.leader() % 3 + 1), as_root(&cluster));
    let request = |line, headers: &str, body| http(address, Some(&root), line, headers, body);
    assert_response(&request("GET /v1/kv/name", "", ""), 200, "Alice");
    assert_response(&request("POST /v3/kv/range", "", r#"{"key":"bmFtZQ=="}"#), 200, "QWxpY2U=");
    assert_response(&request("GET /", "", ""), 200, " wss: ");
    let other_node = format!("Origin: https://{}\r\n", cluster.address(1));
    assert_response(&request("GET /v1/kv/name", &other_node, ""), 200, "Alice");
    let foreign_page = "Origin: https://evil.example\r\n";
    assert_response(&request("PUT /v1/kv/name", foreign_page, "Eve"), 403, "origin");
    block_on(async {
        let channel = grpc(address, &root).await;
        assert_eq!(range(&channel).await.unwrap().kvs[0].value, "Alice");
        let list = ClusterClient::new(channel).member_list(pb::MemberListRequest::default()).await;
        let urls = &list.unwrap().into_inner().members[0].client_ur_ls;
        assert_eq!(*urls, [format!("https://{}", cluster.address(1))]);
    });
}

#[test]
fn client_without_a_certificate_reaches_only_probes_and_the_page() {
    let mut cluster = start(1);
    let (address, anonymous) = (cluster.address(1).to_owned(), presenting(&cluster, None));
    let request = |line| http(&address, Some(&anonymous), line, "", "");
    for line in ["GET /version", "GET /"] {
        assert_response(&request(line), 200, "");
    }
    for line in ["GET /livez", "GET /readyz", "GET /health"] {
        wait_until("the probe passes", || request(line).starts_with("HTTP/1.1 200 "));
    }
    let required = "a client certificate is required";
    for line in [
        "GET /v1/kv/name",
        "PUT /v1/kv/name",
        "GET /v1/watch/name",
        "GET /v1/status",
        "GET /v1/client",
        "POST /v3/kv/range",
    ] {
        assert_response(&request(line), 403, required);
    }
    let call = || block_on(async { range(&grpc(&address, &anonymous).await).await });
    let status = call().unwrap_err();
    assert!(status.code() == Code::Unauthenticated && status.message().contains(required));

    cluster.kill(1);
    cluster.add_flags(["--allow-anonymous"]);
    cluster.start_node(1);
    cluster.wait_until_ready();
    assert!(call().is_ok());
    assert_response(&request("GET /v1/peer"), 403, "a peer needs a node certificate");
}

#[test]
fn cli_says_how_to_fix_each_tls_mistake() {
    let (cluster, plain) = (start(1), Cluster::start_with_size(1, 0));
    let mut other = Cluster::with_size(1, 0);
    other.use_tls();
    let ours = |name: &str| cluster.certs_dir().join(name).display().to_string();
    let theirs = |name: &str| other.certs_dir().join(name).display().to_string();
    let (dir, ca, other_dir) = (ours(""), ours("ca.crt"), theirs(""));
    let (certificate, key) = (theirs("client.root.crt"), theirs("client.root.key"));
    for (target, flags, advice) in [
        (&cluster, vec![], "requires TLS; use https://, or add --certs-dir"),
        (&cluster, vec!["--ca-file", &ca], "a client certificate is required"),
        (&cluster, vec!["--certs-dir", &other_dir], "is not signed by a trusted CA"),
        (
            &cluster,
            vec!["--ca-file", &ca, "--cert-file", &certificate, "--key-file", &key],
            "rejected our certificate",
        ),
        (&plain, vec!["--certs-dir", &dir], "does not use TLS; remove --certs-dir"),
    ] {
        let mut command = cli_command();
        command.args(["--cluster", target.address(1), "--timeout", "50", "get", "name"]);
        let output = CommandOutput::run(command.args(&flags));
        assert!(output.code == 7 && output.stderr.contains(advice), "{flags:?}: {output:?}");
    }
}

/// Greets node 1 as node `id` at `host`. Returns the reason if it is rejected.
fn pose_as_peer(
    cluster: &Cluster,
    tls: Option<Connector>,
    id: u64,
    host: &str,
) -> Result<(), String> {
    pose_as_peer_of(ClusterId::of(cluster.addresses()), cluster, tls, id, host)
}

fn pose_as_peer_of(
    named: ClusterId,
    cluster: &Cluster,
    tls: Option<Connector>,
    id: u64,
    host: &str,
) -> Result<(), String> {
    let peer = PeerId {
        node: NodeId(id),
        to: NodeId(1),
        incarnation: Incarnation(1),
        start: StartId::new(1, 0),
        address: format!("{host}:1"),
        requires_tls: true,
        cluster_version_max: CLUSTER_VERSION_MAX,
        capacity_bytes: None,
    };
    let hello = Frame::Hello(Hello { version: VERSION, cluster: Some(named), peer: Some(peer) });
    block_on(async {
        let address = cluster.address(1);
        let stream = connect(address, tls.as_ref()).await;
        let upgraded = client_async(format!("ws://{address}{PEER_PATH}"), stream).await;
        let (mut socket, _) = upgraded.map_err(|error| match error {
            tungstenite::Error::Http(response) => response.status().to_string(),
            error => error.to_string(),
        })?;
        socket.send(Message::Binary(hello.encode().into())).await.unwrap();
        match Frame::decode(&socket.next().await.unwrap().unwrap().into_data()).unwrap() {
            Frame::Welcome(_) => Ok(()),
            frame => Err(format!("{frame:?}")),
        }
    })
}

#[test]
fn only_the_certificate_of_a_members_host_makes_a_peer() {
    let mut cluster = Cluster::prepare();
    cluster.use_tls();
    cluster.start_node(1);
    wait_until("node 1 responds", || cluster.cli(["status"]).code == 0);
    let (ca, (other_ca, _)) = (authority(&cluster), Authority::generate().unwrap());
    let with = |issued: Result<Issued, _>| Some(presenting(&cluster, Some(&issued.unwrap())));
    let server = |host| with(ca.sign(foreign(host, &[ServerAuth, ClientAuth])));
    for (tls, id, host, reason) in [
        (None, 2, "localhost", "403"),
        (Some(presenting(&cluster, None)), 2, "localhost", "403"),
        (Some(as_root(&cluster)), 2, "localhost", "403"),
        (with(ca.sign(foreign("localhost", &[ClientAuth]))), 2, "localhost", "403"),
        (with(ca.sign(foreign("localhost", &[]))), 2, "localhost", "403"),
        (with(other_ca.node(&[], 1)), 2, "localhost", "UnknownCA"),
        (server("app.example"), 2, "localhost", "not that of a node at localhost"),
        (server("app.example"), 2, "app.example", "no known configuration lists node 2"),
        (server("app.example"), 9, "app.example", "no known configuration lists node 9"),
    ] {
        let rejection = pose_as_peer(&cluster, tls, id, host).unwrap_err();
        assert!(rejection.contains(reason), "{rejection}, expected {reason}");
    }
    assert_eq!(pose_as_peer(&cluster, server("localhost"), 2, "localhost"), Ok(()));
    let new_node = with(ca.node(&["db9".to_owned()], 1));
    assert_eq!(pose_as_peer(&cluster, new_node, 9, "db9"), Ok(()));
}

/// Helm, for one, gives every client's certificate the key usages of a peer.
#[test]
fn only_a_peer_can_make_an_empty_node_join_a_restored_cluster() {
    let mut cluster = Cluster::prepare();
    cluster.use_tls();
    cluster.start_node(1);
    wait_until("node 1 responds", || cluster.cli(["status"]).code == 0);
    let own = ClusterId::of(cluster.addresses());
    let (forged, restored) = (ClusterId(own.0 ^ 1), ClusterId(own.0 ^ 2));
    for (named, host) in [(forged, "app.example"), (restored, "localhost")] {
        let issued = authority(&cluster).sign(foreign(host, &[ServerAuth, ClientAuth])).unwrap();
        let tls = Some(presenting(&cluster, Some(&issued)));
        assert!(pose_as_peer_of(named, &cluster, tls, 2, host).is_err());
    }
    let options = Some(as_root(&cluster)).into();
    let current = || block_on(raft_kv_client::welcome(cluster.address(1), &options, WAIT_TIMEOUT));
    wait_until("the node has joined", || current().is_ok_and(|it| it.cluster != own));
    assert_eq!(current().unwrap().cluster, restored);
}

/// Tells the sole node that a cluster with a node at `host` has replaced it. Returns whether the
/// node has responded, and then closed the connection.
fn announce_replacement(cluster: &Cluster, tls: &Connector, host: &str) -> bool {
    let own = ClusterId::of(cluster.addresses());
    let options = Some(as_root(cluster)).into();
    let status = block_on(raft_kv_client::status(cluster.address(1), &options, WAIT_TIMEOUT));
    let succession = Succession {
        intent: Intent::Replacement,
        source: status.unwrap().1.configuration.cluster_incarnation,
        source_cluster: own,
        source_addresses: cluster.addresses().to_vec(),
    };
    let announcement = Announcement {
        cluster: own.restored(1),
        incarnation: Incarnation(1),
        node: NodeId(2),
        address: format!("{host}:1"),
        has_data: true,
        has_leader: true,
        members: vec![format!("{host}:1")],
        succession: Some(succession),
        ..Announcement::default()
    };
    block_on(async {
        let address = cluster.address(1);
        let stream = connect(address, Some(tls)).await;
        let upgraded = client_async(format!("ws://{address}{PEER_PATH}"), stream).await;
        let Ok((mut socket, _)) = upgraded else { return false };
        let frame = Frame::Announce(Box::new(announcement));
        socket.send(Message::Binary(frame.encode().into())).await.unwrap();
        let response = socket.next().await;
        // The node closes the connection once it has judged the announcement.
        socket.next().await;
        response.is_some_and(|message| message.is_ok())
    })
}

#[test]
fn only_a_peer_can_hold_a_node_as_replaced() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    cluster.start_node(1);
    cluster.wait_until_ready();
    let ca = authority(&cluster);
    let server = ca.sign(foreign("app.example", &[ServerAuth, ClientAuth])).unwrap();
    let server = presenting(&cluster, Some(&server));
    assert!(!announce_replacement(&cluster, &as_root(&cluster), "localhost"));
    assert!(announce_replacement(&cluster, &server, "localhost"));
    assert!(announce_replacement(&cluster, &server, "app.example"));
    ok(&cluster, &["set", "key", "value"]);

    let node = ca.node(&["db9".to_owned()], 1).unwrap();
    announce_replacement(&cluster, &presenting(&cluster, Some(&node)), "db9");
    await_hold(&cluster, 1, "replaced");
}

#[test]
fn node_accepts_a_leader_that_joined_while_it_was_down() {
    let mut cluster = Cluster::with_size(3, 1);
    cluster.use_tls();
    let issued = authority(&cluster).sign(foreign("localhost", &[ServerAuth, ClientAuth]));
    certificates::write_pair(&cluster.certs_dir(), NODE, &issued.unwrap()).unwrap();
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    cluster.kill(3);
    cluster.start_node(4);
    cluster.lines(4).wait_for("the banner", |line| line.starts_with("Cluster:"));
    // Either request is refused if it meets an election or a learner that is still catching up.
    wait_until("node 4 is a member", || {
        cluster.cli(["member", "add", cluster.address(4)]);
        ok(&cluster, &["member", "list"]).contains("Node 4:")
    });
    wait_until("node 4 leads", || {
        cluster.cli(["transfer", "4"]);
        cluster.report()["leader"] == 4
    });
    cluster.start_node(3);
    cluster.leader();
}

#[test]
fn unsafe_or_unusable_settings_refuse_the_start_and_change_nothing() {
    let mut cluster = Cluster::with_size(1, 0);
    let (_, port) = cluster.address(1).rsplit_once(':').unwrap();
    let output =
        CommandOutput::run(cluster.command(1).args(["--bind", &format!("0.0.0.0:{port}")]));
    let has_advice = output.stderr.contains("--certs-dir") && output.stderr.contains("--insecure");
    assert!(output.code == 2 && has_advice, "{output:?}");

    cluster.use_tls();
    let (ca, (other_ca, _)) = (authority(&cluster), Authority::generate().unwrap());
    let valid = || ca.node(&[], 1).unwrap();
    let mut expired = foreign("localhost", &[ServerAuth, ClientAuth]);
    expired.not_after = date_time_ymd(2001, 1, 1);
    for (issued, reason) in [
        (ca.sign(expired).unwrap(), "has expired"),
        (other_ca.node(&[], 1).unwrap(), "is not signed by a trusted CA"),
        (ca.sign(foreign("db1", &[ServerAuth, ClientAuth])).unwrap(), "localhost (its names: db1)"),
        (ca.sign(foreign("localhost", &[ServerAuth])).unwrap(), "lacks the extended key usage"),
        (Issued { key: valid().key, ..valid() }, "is not the key of the certificate"),
        (Issued { key: "garbage".to_owned(), ..valid() }, "has no private key"),
        (Issued { certificate: String::new(), ..valid() }, "has no certificate"),
    ] {
        certificates::write_pair(&cluster.certs_dir(), NODE, &issued).unwrap();
        let CommandOutput { code, stderr, .. } = CommandOutput::run(&mut cluster.command(1));
        let is_one_line = stderr.lines().count() == 1 && stderr.contains("; ");
        assert!(code == 1 && is_one_line && stderr.contains(reason), "{stderr}, expected {reason}");
    }
    assert!(!cluster.data_dir(1).exists());
}

#[test]
fn certs_keeps_keys_private_and_never_replaces_a_ca() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    let (dir, out) = (cluster.certs_dir(), cluster.dir().join("db4"));
    let [dir_text, out_text] = [&dir, &out].map(|path| path.to_str().unwrap());
    // The directory gains only a record of each certificate that it issues.
    let own_files = || {
        let mut files = contents(&dir);
        files.retain(|path, _| path.extension() != Some("pem".as_ref()));
        files
    };
    let before = own_files();
    let again = cluster.cli(["certs", "init", dir_text, "localhost"]);
    assert!(again.code == 2 && again.stderr.contains("never overwritten"), "{again:?}");
    ok(&cluster, &["certs", "node", dir_text, "db4", "10.0.0.4", "--out", out_text]);
    let renewed = ok(&cluster, &["certs", "node", dir_text, "--out", out_text]);
    assert!(renewed.contains("nodes at db4, 10.0.0.4, localhost, 127.0.0.1, ::1, "), "{renewed}");
    ok(&cluster, &["certs", "client", dir_text, "alice", "--out", out_text]);
    assert!(own_files() == before && !out.join("ca.key").exists());
    let files = CertificatePaths::in_directory(&out).read_for_client().unwrap();
    assert!(files.own.unwrap().key.source.ends_with("client.alice.key"));
    for key in [dir.join("ca.key"), dir.join("node.key"), out.join("client.alice.key")] {
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600, "{key:?}");
    }
}

/// Publishes a new version of a secret as Kubernetes does: by swapping one symbolic link.
fn publish(mount: &Path, version: &str, cas: &[&Issued], own: &Issued) {
    let dir = mount.join(version);
    certificates::write_pair(&dir, "tls", own).unwrap();
    let bundle: String = cas.iter().map(|ca| ca.certificate.as_str()).collect();
    fs::write(dir.join("ca.crt"), bundle).unwrap();
    symlink(&dir, mount.join("next")).unwrap();
    fs::rename(mount.join("next"), mount.join("current")).unwrap();
}

#[test]
fn ca_is_rotated_without_a_restart() {
    let mut cluster = Cluster::with_size(1, 0);
    let [(old, old_ca), (new, new_ca)] = [(); 2].map(|()| Authority::generate().unwrap());
    let mount = cluster.dir().join("secret");
    publish(&mount, "1", &[&old_ca], &old.node(&[], 1).unwrap());
    cluster.add_flags(["--certs-dir", mount.join("current").to_str().unwrap()]);
    cluster.start_node(1);
    cluster.lines(1).wait_for("the election", |line| line.starts_with("[LEADER]"));
    // Both clients trust both CAs.
    let both = format!("{}{}", old_ca.certificate, new_ca.certificate);
    certificates::copy_ca(&cluster.certs_dir(), &Pem { source: String::new(), bytes: both.into() })
        .unwrap();
    let [old_client, new_client] =
        [&old, &new].map(|ca| presenting(&cluster, Some(&ca.client("root", 1).unwrap())));
    let (address, log) = (cluster.address(1), cluster.diagnostics(1));
    let wait_for_reloads = |count| {
        wait_until("the node reloads", || {
            log.all().iter().filter(|line| line.contains("reloaded the cert")).count() >= count
        });
    };
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let open = |tls| runtime.block_on(grpc(address, tls));
    let works = |channel: &Channel| runtime.block_on(range(channel)).is_ok();
    let old_channel = open(&old_client);
    assert!(works(&old_channel));

    publish(&mount, "2", &[&old_ca, &new_ca], &new.node(&[], 1).unwrap());
    wait_for_reloads(1);
    let new_channel = open(&new_client);
    assert!(works(&old_channel) && works(&new_channel));

    publish(&mount, "3", &[&new_ca], &old.node(&[], 1).unwrap());
    log.wait_for("the reason", |line| {
        line.contains("the old ones stay in use") && line.contains("not signed by a trusted CA")
    });
    assert!(works(&open(&old_client)));

    publish(&mount, "4", &[&new_ca], &new.node(&[], 1).unwrap());
    wait_for_reloads(2);
    assert!(!works(&old_channel) && works(&new_channel));

    // Only the signal reloads files that have not changed.
    cluster.node(1).signal(Signal::HUP);
    wait_for_reloads(3);
}

#[test]
fn expired_certificate_for_clients_is_loaded_at_a_start_but_replaces_no_other() {
    let (ca, _) = Authority::generate().unwrap();
    let mut params = foreign("localhost", &[ServerAuth, ClientAuth]);
    params.not_after = date_time_ymd(2001, 1, 1);
    let dir = tempfile::tempdir().unwrap();
    certificates::write_pair(dir.path(), NODE, &ca.sign(params).unwrap()).unwrap();
    let own = certificates::read_pair(dir.path(), NODE).unwrap();
    let files = NodeFiles { own, dialing: None, ca: None, crls: Vec::new() };
    let runtime = runtime::Builder::new_current_thread().build().unwrap();
    let tls = NodeTls::new(&files, &Policy::default(), Audience::Clients, runtime.handle().clone());
    let tls = tls.unwrap();
    assert!(tls.expiry().certificate.remaining_seconds() < 0);
    assert!(tls.replace(&files).unwrap_err().0.contains("has expired"));
}

#[test]
fn node_warns_before_its_certificate_expires() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    let ca = authority(&cluster);
    let tomorrow = ca.node(&[], 1).unwrap().validity.not_after as u64;
    let mut params = foreign("localhost", &[ServerAuth, ClientAuth]);
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(tomorrow);
    certificates::write_pair(&cluster.certs_dir(), NODE, &ca.sign(params).unwrap()).unwrap();
    cluster.start_node(1);
    cluster.diagnostics(1).wait_for("a warning", |line| line.contains("certificate expires at"));
}
