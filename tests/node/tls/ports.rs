//! Separate ports for clients, peers and metrics, each with its own demands on certificates.

use super::*;
use crate::harness::{Port, binary, node_command};
use raft_kv_client::{Client, ConnectOptions, Monitor};
use raft_kv_protocol::request::Request;
use rcgen::{
    CertificateRevocationListParams, DnType, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
};
use std::process::Command;

fn is_welcome(address: &str, tls: &Connector) -> bool {
    block_on(raft_kv_client::welcome(address, &Some(tls.clone()).into(), WAIT_TIMEOUT)).is_ok()
}

/// A certificate without extended key usages, as cert-manager issues by default.
pub(super) fn named(ca: &Authority, name: &str, serial: u64) -> Issued {
    let mut params = foreign("localhost", &[]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    ca.sign(params).unwrap()
}

pub(super) fn revoke(file: &Path, serial: u64) {
    let time = date_time_ymd(2020, 1, 1);
    let revoked = RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: time,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: time,
        next_update: date_time_ymd(2021, 1, 1),
        crl_number: serial.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
    fs::write(file, list.signed_by(&issuer).unwrap().der()).unwrap();
}

#[test]
fn each_port_serves_only_its_own_traffic() {
    let mut cluster = Cluster::with_size(2, 0);
    cluster.use_tls();
    let (dir, ports) = (cluster.certs_dir(), [(); 4].map(|()| Port::claim()));
    let [peer, other_peer, metrics, other_metrics] = ports.each_ref().map(Port::address);
    let member = named(&authority(&cluster), "root", 1);
    certificates::write_pair(&dir, "peer", &member).unwrap();
    for (id, own, metrics) in [(1, &peer, &metrics), (2, &other_peer, &other_metrics)] {
        let mut command = node_command(id, &format!("{peer},{other_peer}"), &cluster.data_dir(id));
        command.args(["--bind", cluster.address(id), "--peer-listen", own]).current_dir(&dir);
        command.args(["--metrics-listen", metrics, "--certs-dir=.", "--peer-allowed-name=root"]);
        command.args(["--peer-cert-file=peer.crt", "--peer-key-file=peer.key"]);
        cluster.start_as(id, command);
    }
    cluster.wait_until_ready();
    let (client, as_member) = (cluster.address(1), presenting(&cluster, Some(&member)));
    let get = |address, tls, path| http(address, tls, &format!("GET {path}"), "", "");
    assert_response(&get(client, Some(&as_member), PEER_PATH), 403, "only clients");
    assert_response(&get(&peer, Some(&as_member), "/v1/kv/a"), 403, "only peers");
    assert_response(&get(&peer, Some(&as_member), "/raft/stream/message/1"), 404, "not found");
    assert_response(&get(&metrics, None, "/v1/kv/a"), 403, "only metrics");
    let non_member = presenting(&cluster, Some(&named(&authority(&cluster), "worker", 2)));
    let welcomed = [&as_member, &non_member, &as_root(&cluster)].map(|tls| is_welcome(&peer, tls));
    assert_eq!(welcomed, [true, false, false]);
    let options: ConnectOptions = Some(presenting(&cluster, Some(&member))).into();
    let diagnostics =
        async { Monitor::open(&peer, None, &options, WAIT_TIMEOUT).await?.diagnostics().await };
    let refusal = block_on(diagnostics).unwrap_err();
    assert!(refusal.to_string().contains("only peers"), "{refusal}");

    ok(&cluster, &["user", "add", "root", "--no-password"]);
    ok(&cluster, &["user", "grant-role", "root", "root"]);
    ok(&cluster, &["auth", "enable"]);
    for path in ["/metrics", "/livez/serializable_read", "/readyz/linearizable_read"] {
        wait_until(path, || get(&metrics, None, path).starts_with("HTTP/1.1 200 "));
    }
    // The common name of a peer is no user.
    let at_peer_port = Client::new(vec![peer], WAIT_TIMEOUT).with_options(options);
    let refusal = block_on(at_peer_port.request(Request::Transfer { to: None })).unwrap_err();
    assert!(refusal.to_string().contains("log in"), "{refusal}");
    // A client that knows only a follower finds the leader's port for clients.
    ok(&cluster, &["--cluster", cluster.address(3 - cluster.leader()), "transfer"]);
}

#[test]
fn clients_of_another_ca_are_served_until_they_are_revoked() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    let (dir, address) = (cluster.certs_dir(), cluster.address(1).to_owned());
    let ((clients, ca), peer_port) = (Authority::generate().unwrap(), Port::claim());
    let server = authority(&cluster).sign(foreign("localhost", &[ServerAuth])).unwrap();
    certificates::write_pair(&dir, "server", &server).unwrap();
    certificates::write_pair(&dir, "clients", &ca).unwrap();
    revoke(&dir.join("crl"), 1);
    let mut command = Command::new(binary("raft-kv"));
    command.current_dir(&dir).args(["etcd", "--cert-file=server.crt", "--key-file=server.key"]);
    command.args([
        "--trusted-ca-file=clients.crt",
        "--client-crl-file=crl",
        "--log-format=console",
    ]);
    command.arg(format!("--listen-client-urls=https://{address}"));
    command.arg(format!("--listen-peer-urls=http://{}", peer_port.address()));
    cluster.start_as(1, command);

    let [first, second] = [1, 2].map(|it| presenting(&cluster, Some(&named(&clients, "a", it))));
    wait_until("the node listens", || is_welcome(&address, &second));
    for refused in [first, as_root(&cluster), presenting(&cluster, None)] {
        assert!(!is_welcome(&address, &refused));
    }
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let channel = runtime.block_on(grpc(&address, &second));
    wait_until("the node serves", || runtime.block_on(range(&channel)).is_ok());
    revoke(&dir.join("crl"), 2);
    wait_until("the open connection fails", || runtime.block_on(range(&channel)).is_err());
}

#[test]
fn peers_dial_without_hosts_and_restart_without_their_urls() {
    let mut cluster = Cluster::with_size(2, 0);
    cluster.use_tls();
    let (dir, ports) = (cluster.certs_dir(), [(); 2].map(|()| Port::claim()));
    let urls = ports.each_ref().map(|port| format!("https://{}", port.address()));
    for (is_first_start, dialing) in [(true, "client.root"), (false, "node")] {
        for (id, url) in (1..).zip(&urls) {
            let mut command = Command::new(binary("raft-kv"));
            command.current_dir(&dir).args(["etcd", "--name", &id.to_string()]);
            for file in ["cert-file=node.crt", "key-file=node.key", "trusted-ca-file=ca.crt"] {
                command.args([format!("--{file}"), format!("--peer-{file}")]);
            }
            command.arg(format!("--peer-client-cert-file={dialing}.crt"));
            command.arg(format!("--peer-client-key-file={dialing}.key"));
            command.arg(format!("--listen-client-urls=https://{}", cluster.address(id)));
            command.args(["--listen-peer-urls", url, "--log-format=console"]);
            if is_first_start {
                command.arg(format!("--initial-cluster=1={},2={}", urls[0], urls[1]));
                command.args(["--initial-advertise-peer-urls", url]);
            }
            cluster.start_as(id, command);
        }
        cluster.wait_until_ready();
        [1, 2].into_iter().for_each(|id| cluster.kill(id));
    }
}

#[test]
fn revoking_the_certificate_with_which_a_member_dials_ends_its_link() {
    let mut cluster = Cluster::with_size(2, 0);
    cluster.use_tls();
    let (dir, ports) = (cluster.certs_dir(), [(); 2].map(|()| Port::claim()));
    let urls = ports.each_ref().map(|port| format!("https://{}", port.address()));
    let server = authority(&cluster).sign(foreign("localhost", &[ServerAuth])).unwrap();
    certificates::write_pair(&dir, "server", &server).unwrap();
    revoke(&dir.join("crl"), 99);
    for (id, url) in (1..).zip(&urls) {
        certificates::write_pair(&dir, &id.to_string(), &named(&authority(&cluster), "a", id))
            .unwrap();
        let mut command = Command::new(binary("raft-kv"));
        command.current_dir(&dir).args(["etcd", "--name", &id.to_string(), "--log-format=console"]);
        command.args(["--peer-cert-file=server.crt", "--peer-key-file=server.key"]);
        command.args(["--peer-trusted-ca-file=ca.crt", "--peer-crl-file=crl"]);
        command.arg(format!("--peer-client-cert-file={id}.crt"));
        command.arg(format!("--peer-client-key-file={id}.key"));
        command.arg(format!("--listen-client-urls=http://{}", cluster.address(id)));
        command.args(["--listen-peer-urls", url, "--initial-advertise-peer-urls", url]);
        command.arg(format!("--initial-cluster=1={},2={}", urls[0], urls[1]));
        cluster.start_as(id, command);
    }
    let is_ready = || http(cluster.address(1), None, "GET /readyz", "", "").contains(" 200 ");
    cluster.diagnostics(1).wait_for("the link", |line| line.contains("connected to peer"));
    wait_until("the cluster serves", is_ready);
    revoke(&dir.join("crl"), 2);
    // Node 1 can still dial node 2, whose other certificate is valid.
    cluster.diagnostics(1).wait_for("the refusal", |line| line.contains("has not dialed with one"));
    wait_until("node 1 is alone", || !is_ready());
}
