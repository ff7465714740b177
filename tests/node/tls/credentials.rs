//! What a client's certificate allows, and for how long.

use super::ports::{named, revoke};
use super::*;
use crate::auth::{cli, enable, ok};
use crate::harness::Node;
use rcgen::CustomExtension;
use std::process::Command;

/// Saves `own` with the cluster's CA in the directory `name`.
fn save(cluster: &Cluster, name: &str, own: &Issued) {
    let dir = cluster.dir().join(name);
    fs::create_dir_all(&dir).unwrap();
    fs::copy(cluster.certs_dir().join("ca.crt"), dir.join("ca.crt")).unwrap();
    certificates::write_pair(&dir, "tls", own).unwrap();
}

fn command_as(cluster: &Cluster, name: &str, line: &str) -> Command {
    let mut command = cli_command();
    command.args(["--timeout", "50", "--cluster", &cluster.list(), "--certs-dir", name]);
    command.args(line.split(' ')).current_dir(cluster.dir());
    command
}

fn run_as(cluster: &Cluster, name: &str, line: &str) -> CommandOutput {
    CommandOutput::run(&mut command_as(cluster, name, line))
}

/// Starts a watch as `name`, and waits until it works.
fn watch_as(cluster: &Cluster, name: &str) -> Node {
    let watch = Node::spawn(&mut command_as(cluster, name, "watch key"));
    wait_until("the watch starts", || {
        ok(cluster, "set key value");
        !watch.lines.all().is_empty()
    });
    watch
}

fn expiring(mut params: CertificateParams, seconds: u64) -> CertificateParams {
    params.not_after = (std::time::SystemTime::now() + Duration::from_secs(seconds)).into();
    params
}

#[test]
fn idle_watch_ends_when_its_certificate_is_revoked_and_says_so() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    let list = cluster.dir().join("crl");
    revoke(&list, 1);
    cluster.add_flags(["--crl-file", list.to_str().unwrap()]);
    cluster.start_node(1);
    save(&cluster, "ann", &named(&authority(&cluster), "ann", 2));
    let mut watch = watch_as(&cluster, "ann");
    let mut lock = Node::spawn(&mut command_as(&cluster, "ann", "lock job --ttl 3"));
    wait_until("the lock is held", || !lock.lines.all().is_empty());

    // The second list in the file counts too.
    let first = fs::read(&list).unwrap();
    revoke(&cluster.dir().join("second"), 2);
    fs::write(&list, [first, fs::read(cluster.dir().join("second")).unwrap()].concat()).unwrap();
    for command in [&mut watch, &mut lock] {
        assert_eq!(command.wait(), 7);
        assert!(command.diagnostics.all().concat().contains("revoked"));
    }
    let refused = run_as(&cluster, "ann", "get key");
    assert!(refused.code == 7 && refused.stderr.contains("revoked"), "{refused:?}");
}

#[test]
fn expiry_ends_a_clients_watch_but_no_link_between_peers() {
    let mut cluster = Cluster::prepare();
    cluster.use_tls();
    let ca = authority(&cluster);
    let node = expiring(foreign("localhost", &[ServerAuth, ClientAuth]), 25);
    let (node, client) = (ca.sign(node).unwrap(), expiring(foreign("ann", &[ClientAuth]), 27));
    certificates::write_pair(&cluster.certs_dir(), NODE, &node).unwrap();
    save(&cluster, "ann", &ca.sign(client).unwrap());
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.wait_until_ready();
    let doctor = run_as(&cluster, "ann", "doctor").stdout;
    assert!(doctor.lines().any(|it| it.starts_with("WARN  client")), "{doctor}");

    let root = block_on(async {
        let channel = grpc(cluster.address(1), &as_root(&cluster)).await;
        range(&channel).await.unwrap();
        let mut watch = watch_as(&cluster, "ann");
        assert_eq!(tokio::task::spawn_blocking(move || watch.wait()).await.unwrap(), 7);
        range(&channel).await
    });
    assert!(root.is_ok(), "a linearizable read needs the links: {root:?}");
}

#[test]
fn certificate_of_a_deleted_user_does_not_work_for_a_new_one() {
    let mut cluster = start(1);
    enable(&mut cluster);
    let ca = authority(&cluster);
    save(&cluster, "old", &ca.client("ann", 1).unwrap());
    assert_eq!(run_as(&cluster, "old", "set ann/a 1").code, 0);
    for line in ["user delete ann", "user add ann --no-password", "user grant-role ann own"] {
        ok(&cluster, line);
    }
    save(&cluster, "new", &ca.client("ann", 1).unwrap());
    cluster.terminate(1);
    cluster.start_node(1);
    let refused = run_as(&cluster, "old", "get ann/a");
    assert!(refused.code == 7 && refused.stderr.contains("was deleted"), "{refused:?}");
    assert_eq!(run_as(&cluster, "new", "get ann/a").code, 0);

    assert_eq!(run_as(&cluster, "new", "set other 1 --ttl 1000").code, 7);
    assert_eq!(cli(&cluster, "lease list").stdout, "");
}

#[test]
fn monitors_certificate_reads_no_key_without_users() {
    let cluster = start(1);
    ok(&cluster, "set name Alice");
    let monitor = authority(&cluster).monitor("prometheus", 1).unwrap();
    let tls = presenting(&cluster, Some(&monitor));
    let get = |line| http(cluster.address(1), Some(&tls), line, "", "");
    assert_response(&get("GET /metrics"), 200, "raft_kv_ready 1");
    assert_response(&get("GET /readyz"), 200, "");
    assert_response(&get("GET /v1/kv/name"), 403, "only metrics");
    let read = block_on(async { range(&grpc(cluster.address(1), &tls).await).await });
    assert!(read.unwrap_err().message().contains("only metrics"));
    save(&cluster, "monitor", &monitor);
    assert_eq!(run_as(&cluster, "monitor", "get name").code, 7);
}

#[test]
fn check_agrees_with_the_node_and_names_the_reason() {
    let cluster = start(1);
    let mut critical = foreign("ann", &[ClientAuth]);
    let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 0]);
    policies.set_criticality(true);
    critical.custom_extensions.push(policies);
    for (name, params, reason) in [
        ("any", foreign("ann", &[ExtendedKeyUsagePurpose::Any]), None),
        ("mail", foreign("ann", &[ExtendedKeyUsagePurpose::EmailProtection]), Some("clientAuth")),
        ("critical", critical, Some("critical extension")),
    ] {
        save(&cluster, name, &authority(&cluster).sign(params).unwrap());
        let checked = run_as(&cluster, name, &format!("certs check {name}/tls.crt"));
        assert_eq!(checked.code, i32::from(reason.is_some()), "{checked:?}");
        assert!(checked.stdout.contains(reason.unwrap_or("OK")), "{checked:?}");
        assert_eq!(run_as(&cluster, name, "list").code == 0, reason.is_none(), "{name}");
    }
    cluster.diagnostics(1).wait_for("the reason", |line| line.contains("lacks the extended key"));
}

#[test]
fn file_with_a_block_that_would_be_skipped_is_refused() {
    let [first, second] = [(); 2].map(|()| Authority::generate().unwrap().1.certificate);
    let utf16 = Vec::from_iter(second.encode_utf16().flat_map(u16::to_le_bytes));
    let load = |parts: &[&[u8]]| {
        let ca = Pem { source: "cas.pem".to_owned(), bytes: parts.concat() };
        Connector::new(&PemFiles { ca, own: None }).map(drop).map_err(|error| error.0)
    };
    let (first, second) = (first.as_bytes(), second.as_bytes());
    assert_eq!(load(&[b"# Our CAs\n", first, b"\r\n", second]), Ok(()));
    for (parts, cause) in [
        (&[first, "\u{feff}".as_bytes(), second][..], "byte order mark"),
        (&[first.trim_ascii_end(), second], "line break"),
        (&[first, &second[..200]], "corrupt"),
        (&[first, &utf16], "UTF-16"),
    ] {
        assert!(load(parts).is_err_and(|it| it.starts_with("cas.pem") && it.contains(cause)));
    }
}
