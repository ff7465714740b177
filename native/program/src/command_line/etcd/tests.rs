use super::flags::{Row, TABLE, Treatment};
use super::*;
use crate::command_line::config_file::tests::temporary;
use crate::command_line::parse_with_environment;

const HTTPS: &str = "--listen-client-urls=https://a:1 --cert-file=c --key-file=k";

/// Parses words as a shell would: variables, then a command line.
fn run(line: &str) -> Result<(NodeOptions, Vec<String>), String> {
    let (variables, words): (Vec<_>, Vec<_>) =
        line.split_whitespace().partition(|word| word.starts_with("ETCD_"));
    let variables = variables.iter().filter_map(|word| word.split_once('='));
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    match parse_with_environment(words.iter().map(OsString::from), variables) {
        Ok(Parsed::Run { options, logging, .. }) => Ok((*options, logging.notices)),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.message),
    }
}

fn options(line: &str) -> NodeOptions {
    run(line).unwrap().0
}

#[test]
fn flags_variables_and_file_give_the_same_options() {
    let expected = options(&format!(
        "/usr/bin/etcd -name m {HTTPS} --client-cert-auth --trusted-ca-file ca \
         --client-cert-allowed-hostname=x,y --watch-progress-notify-interval=1.5s"
    ));
    assert_eq!(expected.watch_progress_interval, Duration::from_millis(1_500));
    let variables = format!(
        "ETCD_NAME=other ETCD_CLIENT_CERT_AUTH=1 ETCD_TRUSTED_CA_FILE=ca ETCD_PROXY=off \
         ETCD_CLIENT_CERT_ALLOWED_HOSTNAME=x,y ETCD_WAL_DIR= \
         ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=1s500ms raft-kv etcd --name=m {HTTPS}"
    );
    assert_eq!(options(&variables), expected);
    let (_dir, file) = temporary(
        "name: m\nlisten-client-urls: https://a:1\nwal-dir:\nforce-new-cluster: false\n\
         watch-progress-notify-interval: 1500000000\n\
         client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: ca,\n  \
         client-cert-auth: true, auto-tls: false, allowed-hostname: [x, y]}",
    );
    let (options, notices) = run(&format!("etcd --data-dir=d --config-file {file}")).unwrap();
    assert_eq!(options, expected);
    assert!(matches!(&notices[..], [only] if only.starts_with("ignoring --data-dir")));
}

#[test]
fn every_flag_is_treated_as_its_row_says() {
    for flag in TABLE.iter().flat_map(Row::flags) {
        let name = format!("--{}", flag.name);
        let result = run(&format!("etcd {name}={}", if flag.takes_value { "7" } else { "true" }));
        let is_right = match (flag.row.treatment, &result) {
            (Treatment::Applied, Err(error)) => !error.contains("has no effect"),
            (Treatment::Applied, Ok((_, notices))) => !notices.concat().contains("ignoring"),
            (Treatment::Ignored, Ok((_, notices))) => notices.concat().contains(&name),
            (Treatment::Refused, Err(error)) => error.contains(&name),
            _ => false,
        };
        assert!(is_right, "{name}: {result:?}");
    }
}

#[test]
fn values_that_etcd_accepts_are_lowered_to_their_ceilings() {
    let line = "etcd --bcrypt-cost=20 --max-txn-ops=99999 --max-request-bytes=999999999";
    let (options, notices) = run(line).unwrap();
    let NodeOptions { bcrypt_cost, txn_ops_max, request_bytes_max, .. } = options;
    assert_eq!((bcrypt_cost, txn_ops_max, request_bytes_max), (Some(14), 16_384, 64 << 20));
    assert_eq!(notices.iter().filter(|notice| notice.contains("is lowered")).count(), 3);
    assert_eq!(run("etcd --bcrypt-cost=99").unwrap().0.bcrypt_cost, Some(10));
}

#[test]
fn a_ca_requires_certificates_but_only_the_flag_makes_them_users() {
    for (flags, expected) in [
        ("", (false, false)),
        ("--trusted-ca-file=ca", (true, false)),
        ("--trusted-ca-file=ca --client-cert-auth", (true, true)),
    ] {
        let NodeOptions { tls, admission, .. } = options(&format!("etcd {HTTPS} {flags}"));
        let found = (tls.unwrap().policy.requires_certificate, admission.certificates_name_users);
        assert_eq!(found, expected, "{flags}");
    }
}

#[test]
fn every_spelling_that_etcd_takes_gives_the_same_options() {
    let expected = options("etcd --name=007 --quota-backend-bytes=8589934592");
    for flags in ["--quota-backend-bytes=0x2_0000_0000 --", "-quota-backend-bytes 0100000000000"] {
        assert_eq!(options(&format!("etcd --name=007 {flags}")), expected, "{flags}");
    }
    for text in [
        "quota-backend-bytes: 8.589934592e+09\nmax-txn-ops: 0\nwal-dir: Null",
        "quota-backend-bytes: 1\nquota-backend-bytes:\t8_589_934_592\n---\n[",
        "base: &base {quota-backend-bytes: 8589934592, name: other}\n<<: *base",
        "quota-backend-bytes: 8589934592\r\nforce-new-cluster: n\r\ncorrupt-check-time: -1s\r\n\
         peer-transport-security:\r\n  peer-client-cert-auth: false",
    ] {
        let (_dir, file) = temporary(&format!("\u{feff}name: 007\n{text}"));
        assert_eq!(options(&format!("etcd --config-file={file}")), expected, "{text}");
    }
}

#[test]
fn an_address_with_both_schemes_is_one_port() {
    let line = format!("etcd {HTTPS} --listen-client-urls=https://a:1,http://a:1,https://a:2");
    let (options, notices) = run(&line).unwrap();
    let ports: Vec<_> = options.ports.iter().map(|it| (it.is_plain, it.offers_tls)).collect();
    assert_eq!(ports, [(true, true), (false, false), (true, false)]);
    assert!(notices.concat().contains("http://a:1 uses no TLS"), "{notices:?}");
}

#[test]
fn a_port_for_http_has_no_data_without_the_gateway() {
    let options = options("etcd --listen-client-http-urls=http://a:1 --enable-grpc-gateway=false");
    let traffic: Vec<Traffic> = options.ports.iter().map(|port| port.traffic).collect();
    assert_eq!(traffic, [Traffic::Grpc, Traffic::Metrics, Traffic::Peers]);
}

#[test]
fn unknown_setting_is_refused_only_if_a_check_is_missing() {
    let https = "listen-client-urls: https://a:1\nclient-transport-security:\n  cert-file: c\n  \
                 key-file: k\n";
    for (text, is_refused) in [
        (format!("{https}  client_cert_auth: true\n  trusted_ca_file: ca"), true),
        (format!("{https}  ca: ca"), true),
        (format!("{https}  trusted-ca-file: ca\n  allowed_hostname: x"), true),
        (format!("{https}  trusted-ca-file: ca\n  crl-file: list"), true),
        (format!("{https}  trusted-ca-file: ca\n  allowedCN: x"), true),
        (format!("{https}ca-file: ca"), true),
        (format!("{https}  trusted-ca-file: ca\n  ca-file: ca"), false),
        ("client_transport_security: {trusted-ca-file: ca}".to_owned(), true),
        ("peer-transport-security: {trusted_ca_file: ca}".to_owned(), true),
        (format!("{https}  trusted-ca-file: ca\n  client_cert_auth: true"), false),
        (format!("{https}  client_cert_auth: false"), false),
        (format!("{https}colour: blue"), false),
    ] {
        let (_dir, file) = temporary(&text);
        let refusal = run(&format!("etcd --config-file={file}")).err();
        assert_eq!(
            refusal.map(|it| it.contains("a check may be missing")),
            is_refused.then_some(true),
            "{text}"
        );
    }
    let (_dir, file) = temporary(&format!("{https}  trusted-ca-file: ca\n  allowed-cn: [root]"));
    let tls = options(&format!("etcd --config-file={file}")).tls.unwrap();
    assert_eq!(tls.policy.common_names, ["root"]);
    assert!(run(&format!("ETCD_TRUSTED_CAFILE=ca etcd {HTTPS}")).is_err());
    assert!(run(&format!("ETCD_VERSION=3.5 ETCD_ROOT_PASSWORD=x etcd {HTTPS}")).is_ok());
}

#[test]
fn a_restriction_that_cannot_take_effect_is_refused() {
    let (_dir, file) = temporary("peer-transport-security: {trusted-ca-file: ca}");
    for flags in [
        "--client-cert-auth",
        "--client-cert-auth false",
        "--peer-cert-allowed-cn=a",
        "--peer-trusted-ca-file=ca",
        "--listen-client-urls=https://a:1",
        "--listen-peer-urls=unix://a:1 --initial-cluster=default=http://a:1,b=http://b:1",
        "--initial-cluster=default=unix://a:1,b=unix://b:1",
        "--listen-peer-urls=https://a:1 --peer-auto-tls --peer-client-cert-auth",
        "--initial-advertise-peer-urls=https://a:1",
        "--auth-token=jwt,pub-key=k",
        &format!("{HTTPS} --client-crl-file=crl"),
        &format!("{HTTPS} --client-cert-auth="),
        &format!("--config-file={file}"),
    ] {
        let error = run(&format!("etcd {flags}")).expect_err(flags);
        assert!(error.contains("; ") && !error.contains('\n'), "{error}");
    }
}

#[test]
fn the_token_changes_the_cluster_but_the_order_of_members_does_not() {
    let id = |flags: &str| {
        let options = options(&format!("etcd --initial-cluster={flags}"));
        let BootstrapMode::ByAddress(cluster) = &options.mode else { panic!() };
        raft_kv_protocol::id::ClusterId::with_token(
            &cluster.addresses,
            options.cluster_token.as_ref(),
        )
    };
    let plain = id("a=http://a:1,b=http://b:1");
    assert_eq!(id("b=http://b:1,a=http://a:1 --initial-cluster-token=etcd-cluster"), plain);
    assert!(!id("a=http://a:1,b=http://b:1 --initial-cluster-token=2").has_same_addresses(plain));
}

#[test]
fn plain_raft_kv_refuses_the_variables_of_a_member() {
    assert!(run("ETCD_INITIAL_CLUSTER=a=http://a:1 raft-kv").unwrap_err().contains("raft-kv etcd"));
    assert!(run("ETCD_ENDPOINTS=a:1 ETCD_CERT_FILE=c ETCD_NAME= raft-kv").is_ok());
}
