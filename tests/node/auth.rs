//! Users, roles and permissions on every API.

use crate::connections::{Socket, connect_client, next_frame};
use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, binary, cli_command, wait_until};
use crate::http::call;
use crate::load::{block_on, get_request, set_request};
use futures_util::{SinkExt as _, stream};
use raft_kv_client::{Client, ClientError, ConnectOptions, Login};
use raft_kv_consensus::Change;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::{etcdserverpb as pb, v3electionpb, v3lockpb};
use raft_kv_protocol::api::{
    AuthChange, Condition, KeyRange, Read, Secret, Watch, WatchEvent, WatchRequest, Write,
};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{LeaseId, NodeId};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::wire::{Credentials, Frame};
use std::io::Write as _;
use std::process::{Command, Stdio};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tonic::transport::Channel;

/// Every user's password, and the Basic credentials of ann with it.
pub(crate) const PASSWORD: &str = "sesame-7f3a";
const ANN_BASIC: &str = "Basic YW5uOnNlc2FtZS03ZjNh";

/// Runs a command of `raft-cli` that must succeed, and returns its output.
#[track_caller]
pub(crate) fn ok(cluster: &Cluster, line: &str) -> String {
    let output = cli(cluster, line);
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output.stdout
}

pub(crate) fn cli(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.cli(["--timeout", "50"].into_iter().chain(line.split(' ')))
}

/// Runs `raft-cli` with no certificate and no user other than those in `line`.
fn bare_cli(cluster: &Cluster, line: &str) -> CommandOutput {
    let mut command = cli_command();
    command.args(["--timeout", "50", "--cluster", &cluster.list()]).args(line.split(' '));
    CommandOutput::run(command.current_dir(cluster.dir()))
}

/// Adds root and ann, who may read and write below `ann/`, and enables authentication.
pub(crate) fn enable(cluster: &mut Cluster) {
    for user in ["root", "ann"] {
        let mut command = cli_command();
        command.envs(cluster.environment()).args(["--timeout", "50", "user", "add", user]);
        let piped = command.arg("--password-stdin").stdin(Stdio::piped()).stdout(Stdio::null());
        let mut child = piped.spawn().unwrap();
        writeln!(child.stdin.take().unwrap(), "{PASSWORD}").unwrap();
        assert!(child.wait().unwrap().success());
    }
    ok(cluster, "role add own");
    ok(cluster, "role grant own readwrite ann/ --prefix");
    ok(cluster, "user grant-role ann own");
    ok(cluster, "auth enable");
    cluster.log_in_as(&format!("root:{PASSWORD}"));
}

#[test]
fn turning_authentication_off_lets_a_grpc_watch_resume() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    block_on(async {
        let endpoint = Channel::from_shared(format!("http://{}", cluster.address(1))).unwrap();
        let channel = endpoint.connect().await.unwrap();
        let login = pb::AuthenticateRequest { name: "ann".into(), password: PASSWORD.into() };
        let login = pb::auth_client::AuthClient::new(channel.clone()).authenticate(login).await;
        let create = pb::WatchCreateRequest { key: "ann/key".into(), ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut request = tonic::Request::new(stream::iter([create]));
        request.metadata_mut().insert("token", login.unwrap().into_inner().token.parse().unwrap());
        let watch = pb::watch_client::WatchClient::new(channel).watch(request).await;
        let mut responses = watch.unwrap().into_inner();
        assert!(!crate::etcd::next(&mut responses).await.unwrap().canceled);
        ok(&cluster, "auth disable");
        let end = crate::etcd::next(&mut responses).await.unwrap_err();
        assert_eq!(end.code(), tonic::Code::Unavailable);
    });
}

#[test]
fn authentication_stays_off_while_root_could_not_log_in() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "user add root --no-password");
    let refused = cluster.cli(["auth", "enable"]);
    assert!(refused.stderr.contains("run raft-cli user passwd root first"), "{refused:?}");
    ok(&cluster, "set key value");
}

#[test]
fn leases_of_a_deleted_user_are_found_and_revoked() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let anonymous = ok(&cluster, "lease grant 3600");
    enable(&mut cluster);
    let kept = ok(&cluster, "lease grant 3600");
    // They take two pages.
    block_on(async {
        let ann = client(&cluster, "ann");
        for _ in 0..22 {
            futures_util::future::try_join_all((0..50).map(|_| ann.grant(3_600))).await.unwrap();
        }
    });
    let own = ok(&cluster, &format!("--user ann:{PASSWORD} lease list --owner ann"));
    assert_eq!(own.lines().count(), 1_100);
    ok(&cluster, &format!("set ann/key value --lease {}", own.lines().last().unwrap()));
    ok(&cluster, "user delete ann");
    let usage = ok(&cluster, "usage");
    assert!(usage.lines().any(|it| it.split_whitespace().take(2).eq(["ann", "1100"])), "{usage}");
    assert_eq!(ok(&cluster, "lease revoke --owner ann"), "OK (revoked 1100 leases)\n");
    assert_eq!(ok(&cluster, "lease list --no-owner"), anonymous);
    ok(&cluster, "lease revoke --no-owner");
    assert_eq!(ok(&cluster, "list") + &ok(&cluster, "lease list"), kept);
}

/// Returns the status and the body of the response.
fn http(address: &str, line: &str, authorization: Option<&str>, body: &str) -> (u16, String) {
    let header = authorization.map(|value| format!("Authorization: {value}"));
    let (status, _, body) = call(address, line, &header.unwrap_or_default(), body);
    (status, body)
}

/// Logs ann in at a node that knows that authentication is on.
fn token(address: &str) -> String {
    let mut body = String::new();
    wait_until("ann is logged in", || {
        let status;
        (status, body) = http(address, "POST /v1/login", Some(ANN_BASIC), "");
        status == 200
    });
    serde_json::from_str::<serde_json::Value>(&body).unwrap()["token"].as_str().unwrap().to_owned()
}

fn client(cluster: &Cluster, user: &str) -> Client {
    let login = Some(Login::with_password(user, Secret::new(PASSWORD)));
    let options = ConnectOptions { login, ..ConnectOptions::default() };
    Client::new(cluster.running_addresses(), WAIT_TIMEOUT).with_options(options)
}

/// Someone who must not reach root's key `top`, and how each API refuses them.
struct Intruder {
    token: Option<String>,
    reason: AuthError,
    http_status: u16,
    etcd_text: &'static str,
}

impl Intruder {
    fn is_user(&self) -> bool {
        self.reason == AuthError::PermissionDenied
    }
}

#[test]
fn every_api_refuses_no_credentials_a_forged_token_and_another_user() {
    // One node, so that no election can turn a refusal into another error.
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    let address = cluster.address(1);
    let write = Write::Grant { id: Some(LeaseId(7)), ttl: 3_600 };
    let grant = Request::Write { session: None, write, count_replicas: false };
    block_on(client(&cluster, "root").request(grant)).unwrap();
    ok(&cluster, "set top classified --lease 7");
    let before = ok(&cluster, "--json list");

    let ann = token(address);
    let forged = format!("{}{}", if ann.starts_with('A') { 'B' } else { 'A' }, &ann[1..]);
    for (token, reason, http_status, etcd_text) in [
        (None, AuthError::LoginRequired, 401, "etcdserver: user name is empty"),
        (Some(forged), AuthError::InvalidToken, 401, "etcdserver: invalid auth token"),
        (Some(ann.clone()), AuthError::PermissionDenied, 403, "etcdserver: permission denied"),
    ] {
        let intruder = Intruder { token, reason, http_status, etcd_text };
        try_http(address, &intruder);
        try_gateway(address, &intruder);
        block_on(try_grpc(address, &intruder));
        block_on(try_websocket(address, &intruder));
    }
    try_cli(&cluster);

    assert_eq!(ok(&cluster, "--json list"), before);
    assert_eq!(ok(&cluster, "user list"), "ann\nroot\n");
    assert_eq!(ok(&cluster, "role show own"), "readwrite on prefix \"ann/\"\n");
    assert_eq!(http(address, "PUT /v1/kv/ann/x", Some(&format!("Bearer {ann}")), "1").0, 200);
    assert_eq!(http(address, "GET /v1/kv/ann/x", Some(ANN_BASIC), ""), (200, "1".to_owned()));
    for probe in ["GET /livez", "GET /readyz", "GET /health", "GET /version"] {
        wait_until(probe, || http(address, probe, None, "").0 == 200);
    }

    ok(&cluster, "compact");
    let is_logged = |line: &str| line.contains("audit: compact") && line.contains("root");
    cluster.diagnostics(1).wait_for("the audit line", is_logged);
    ok(&cluster, &format!("bundle {}", cluster.dir().join("bundle").display()));
    let bundle = std::fs::read(cluster.dir().join("bundle")).unwrap();
    let written = cluster.transcript() + &String::from_utf8_lossy(&bundle);
    assert!([PASSWORD, &ann, "$2a$10$"].iter().all(|secret| !written.contains(secret)));
}

fn try_http(address: &str, intruder: &Intruder) {
    let bearer = intruder.token.as_ref().map(|token| format!("Bearer {token}"));
    let mut lines = vec![
        "GET /v1/kv/top",
        "GET /v1/kv/?prefix=true",
        "PUT /v1/kv/top",
        "PUT /v1/kv/ann/x?lease=7",
        "DELETE /v1/kv/top",
        "DELETE /v1/kv/?prefix=true",
        "DELETE /v1/kv/?prefix=true&all",
        "GET /v1/watch/top",
        "GET /v1/watch/?prefix=true",
    ];
    if !intruder.is_user() {
        lines.extend(["GET /v1/status", "GET /metrics", "POST /v1/login"]);
    }
    for line in lines {
        let (status, body) = http(address, line, bearer.as_deref(), "");
        let is_refused = status == intruder.http_status && body.contains(intruder.reason.code());
        assert!(is_refused, "{line}: {status} {body}");
    }
}

/// Tries every call of the gateway, which passes it to the gRPC service.
fn try_gateway(address: &str, intruder: &Intruder) {
    // `dG9w` is `top` in base64.
    let leader = r#"{"leader":{"name":"dG9w","key":"dG9w","rev":2,"lease":7}}"#;
    let calls = raft_kv_server::testing::calls();
    let paths: Vec<&str> = calls.iter().filter_map(|it| it.0.strip_prefix("/v3/")).collect();
    assert!(paths.contains(&"kv/put"));
    for path in paths {
        let body = match path {
            // A refused watch leaves its stream open, so `try_grpc` covers it.
            "watch" | "auth/authenticate" => continue,
            // As from etcd 3.7 on, anyone may ask whether a log-in is needed.
            "auth/status" => continue,
            "lease/grant" | "cluster/member/list" | "maintenance/status" if intruder.is_user() => {
                continue;
            }
            "kv/txn" => r#"{"compare":[{"key":"dG9w"}]}"#,
            "election/proclaim" | "election/resign" => leader,
            "maintenance/alarm" => r#"{"action":"DEACTIVATE"}"#,
            _ => r#"{"key":"dG9w","name":"dG9w","ID":7,"lease":7,"keys":true,"revision":2}"#,
        };
        let line = format!("POST /v3/{path}");
        let (status, body) = http(address, &line, intruder.token.as_deref(), body);
        assert!(status >= 400 && body.contains(intruder.etcd_text), "{path}: {status} {body}");
    }
}

async fn try_grpc(address: &str, intruder: &Intruder) {
    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await;
    let channel = channel.unwrap();
    macro_rules! call {
        ($client:ty, $method:ident, $message:expr) => {{
            let mut request = tonic::Request::new($message);
            if let Some(token) = &intruder.token {
                request.metadata_mut().insert("token", token.parse().unwrap());
            }
            <$client>::new(channel.clone()).$method(request).await
        }};
    }
    let range = pb::RangeRequest { key: "top".into(), ..Default::default() };
    let lock = v3lockpb::LockRequest { name: "top".into(), lease: 7 };
    let leader = v3electionpb::LeaderRequest { name: "top".into() };
    for refusal in [
        call!(pb::kv_client::KvClient<_>, range, range).err(),
        call!(pb::lease_client::LeaseClient<_>, lease_revoke, pb::LeaseRevokeRequest { id: 7 })
            .err(),
        call!(v3lockpb::lock_client::LockClient<_>, lock, lock).err(),
        call!(v3electionpb::election_client::ElectionClient<_>, leader, leader).err(),
        call!(pb::cluster_client::ClusterClient<_>, member_remove, Default::default()).err(),
        call!(pb::maintenance_client::MaintenanceClient<_>, hash_kv, Default::default()).err(),
        call!(pb::auth_client::AuthClient<_>, auth_disable, pb::AuthDisableRequest {}).err(),
    ] {
        assert_eq!(refusal.as_ref().map(tonic::Status::message), Some(intruder.etcd_text));
    }
    let create = pb::WatchCreateRequest { key: "top".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let watch = call!(pb::watch_client::WatchClient<_>, watch, stream::iter([create]));
    let response = watch.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(response.canceled && response.cancel_reason.ends_with(intruder.etcd_text));
}

async fn exchange(socket: &mut Socket, frame: Frame) -> Frame {
    socket.send(Message::binary(frame.encode())).await.unwrap();
    next_frame(socket).await.expect("the node responds")
}

async fn try_websocket(address: &str, intruder: &Intruder) {
    let error = Error::from(intruder.reason);
    let connect = async || {
        let mut socket = connect_client(address).await;
        if let Some(token) = &intruder.token {
            let login = Frame::LogIn(Credentials::Token(Secret::new(token)));
            let Frame::LoggedIn(result) = exchange(&mut socket, login).await else { panic!() };
            assert_eq!(result.is_ok(), intruder.is_user());
        }
        socket
    };
    let write = |write| Request::Write { session: None, write, count_replicas: false };
    let local = |read| Request::Read { read, consistency: Consistency::Local };
    let mut socket = connect().await;
    for request in [
        get_request("top"),
        set_request("top", "mine", Condition::Any),
        local(Read::History { key: "top".into(), before: None }),
        local(Read::Leases),
        write(Write::Auth(AuthChange::GrantRole { user: "ann".into(), role: "root".into() })),
        Request::Change { change: Change::Remove(NodeId(1)), dry_run: true },
        Request::Transfer { to: None },
        Request::Finalize { version: 1 },
    ] {
        let response = exchange(&mut socket, Frame::Request { id: 1, request }).await;
        assert_eq!(response, Frame::Response { id: 1, response: Err(error.clone()) });
    }
    let create = WatchRequest::Create { id: 1, watch: Watch::new(KeyRange::Key("top".into())) };
    let Frame::Watched(watched) = exchange(&mut socket, Frame::Watch(create)).await else {
        panic!()
    };
    assert_eq!(watched.event, WatchEvent::Rejected { id: 1, error: error.clone() });

    let mut frames = vec![Frame::Backup];
    if !intruder.is_user() {
        frames.extend([Frame::Observe, Frame::GetDiagnostics, Frame::GetHistory { since: None }]);
        frames.extend([Frame::GetMetrics, Frame::Relay { to: NodeId(2) }]);
    }
    for frame in frames {
        assert_eq!(exchange(&mut connect().await, frame).await, Frame::Goodbye(error.clone()));
    }
}

fn try_cli(cluster: &Cluster) {
    let as_ann = |line: &str| format!("--user ann:{PASSWORD} {line}");
    let restricted = [
        "get top",
        "watch top",
        "lease revoke 7",
        "lease revoke --owner root",
        "lease list --owner root",
        "lease list --long",
        "lock top -- true",
        "compact",
        "transfer",
        "backup stolen.backup",
        "user list",
        "auth disable",
    ];
    let anonymous = ["status", "events", "member list", "--user root:wrong get top"];
    let lines = restricted.into_iter().chain(anonymous).map(str::to_owned);
    for line in lines.chain(restricted.map(as_ann)) {
        let output = bare_cli(cluster, &line);
        assert_eq!((output.code, &*output.stdout), (7, ""), "{line}: {output:?}");
    }
    for line in ["lock ann/lock -- true", "status", "user show ann"] {
        assert_eq!(bare_cli(cluster, &as_ann(line)).code, 0, "{line}");
    }
}

#[test]
fn large_request_without_a_log_in_is_refused_before_it_is_decoded() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    let address = cluster.address(1);
    // Decoding this would give another error on every API.
    let garbage = "?".repeat(100_000);
    for line in ["POST /v3/watch", "POST /v3/kv/txn", "PUT /v1/kv/ann/x"] {
        let (status, body) = http(address, line, Some("expired"), &garbage);
        assert_eq!(status, 401, "{line}: {body}");
    }
    assert_eq!(http(address, "PUT /v1/kv/ann/x", Some(ANN_BASIC), &garbage).0, 200);
    block_on(async {
        let mut socket = connect_client(address).await;
        socket.send(Message::text(garbage.clone())).await.unwrap();
        let goodbye = Frame::Goodbye(AuthError::LoginRequired.into());
        assert_eq!(next_frame(&mut socket).await.expect("the node responds"), goodbye);

        let login = pb::AuthenticateRequest { name: "ann".into(), password: garbage };
        let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await;
        let refusal = pb::auth_client::AuthClient::new(channel.unwrap())
            .authenticate(login)
            .await
            .unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: user name is empty");
    });
}

#[test]
fn silent_stream_without_a_log_in_is_ended() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    block_on(async {
        let url = format!("http://{}", cluster.address(1));
        let channel = Channel::from_shared(url).unwrap().connect().await.unwrap();
        let mut client = pb::watch_client::WatchClient::new(channel);
        let silence = stream::pending::<pb::WatchRequest>();
        let mut responses = client.watch(silence).await.unwrap().into_inner();
        let end = timeout(WAIT_TIMEOUT, responses.message()).await.unwrap().unwrap_err();
        assert_eq!(end.message(), "etcdserver: user name is empty");
    });
}

#[test]
fn watch_ends_with_its_permission_and_a_client_logs_in_again() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let watch = |key: &str| Watch::new(KeyRange::Key(key.into()));
    let denied = |reason: AuthError| Err(ClientError::Api(reason.into()));
    block_on(async {
        let anonymous = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
        let mut unwatched = anonymous.watch(watch("ann/x")).await.unwrap();
        let (ann, root) = (client(&cluster, "ann"), client(&cluster, "root"));
        let mut watcher = ann.watch(watch("ann/x")).await.unwrap();
        root.set("ann/x", "open").await.unwrap();
        assert!(unwatched.next().await.is_ok() && watcher.next().await.is_ok());

        enable(&mut cluster);
        ann.set("ann/x", "enabled").await.unwrap();
        assert_eq!(unwatched.next().await, denied(AuthError::LoginRequired));
        assert_eq!(watcher.next().await.unwrap()[0].item.value, Some("enabled".into()));

        let address = cluster.address(1);
        let old_token = token(address);
        root.set_password("ann", Some(Secret::new(PASSWORD))).await.unwrap();
        assert_eq!(http(address, "GET /v1/kv/ann/x", Some(&old_token), "").0, 401);
        ann.set("ann/x", "renewed").await.unwrap();
        assert_eq!(watcher.next().await.unwrap()[0].item.value, Some("renewed".into()));

        root.change_auth(AuthChange::DeleteRole { role: "own".into() }).await.unwrap();
        root.set("ann/x", "revoked").await.unwrap();
        let next = timeout(WAIT_TIMEOUT, watcher.next()).await.unwrap();
        assert_eq!(next, denied(AuthError::PermissionDenied));
    });
}

#[test]
fn token_works_at_a_restarted_and_a_new_member_and_status_needs_no_quorum() {
    let mut cluster = Cluster::start_with_size(3, 1);
    cluster.kill(3);
    enable(&mut cluster);
    ok(&cluster, "set ann/x 1");
    let token = token(cluster.address(1));
    cluster.start_node(3);
    cluster.start_node(4);
    ok(&cluster, &format!("member add {}", cluster.address(4)));
    for id in [3, 4] {
        cluster.lines(id).wait_for("the node listens", |line| line.starts_with("[FOLLOWER]"));
        wait_until("the member serves the key", || {
            let (status, _) = http(cluster.address(id), "GET /v1/kv/ann/x", Some(&token), "");
            assert!(status == 200 || status == 503, "status {status}");
            status == 200
        });
    }
    (2..=4).for_each(|id| cluster.kill(id));
    wait_until("the status is shown", || cli(&cluster, "status").code == 0);
    wait_until("the status is refused", || bare_cli(&cluster, "status").code == 7);
}

#[test]
fn certificate_names_the_user_and_a_password_replaces_it() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    cluster.start_node(1);
    cluster.wait_until_ready();
    let as_ann = format!("--ca-file certs/ca.crt --user ann:{PASSWORD} set ann/x 1");
    assert_eq!(bare_cli(&cluster, &as_ann).code, 7);
    enable(&mut cluster);
    assert_eq!(bare_cli(&cluster, &as_ann).code, 0);
    assert_eq!(bare_cli(&cluster, "--ca-file certs/ca.crt get ann/x").code, 7);

    // Root's certificate is the way back from a lost password.
    assert_eq!(bare_cli(&cluster, "--certs-dir certs user passwd root --no-password").code, 0);
    let as_ann = format!("--certs-dir certs --user ann:{PASSWORD} user list");
    assert_eq!(bare_cli(&cluster, &as_ann).code, 7);
    let as_node = "--ca-file certs/ca.crt --cert-file certs/node.crt --key-file certs/node.key";
    assert_eq!(bare_cli(&cluster, &format!("{as_node} get ann/x")).code, 7);
}

#[test]
fn restore_keeps_users_and_can_turn_authentication_off() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    let file = cluster.dir().join("backup");
    ok(&cluster, &format!("backup {}", file.display()));
    for (flags, anonymous_code) in [(&[][..], 7), (&["--disable-auth"], 0)] {
        cluster.wipe(1).unwrap();
        let mut restore = Command::new(binary("raft-kv"));
        restore.arg("restore").arg(&file).args(["--id", "1", "--cluster", &cluster.list()]);
        let restored =
            CommandOutput::run(restore.arg("--data-dir").arg(cluster.data_dir(1)).args(flags));
        assert_eq!(restored.code, 0, "{restored:?}");
        cluster.start_node(1);
        assert_eq!(ok(&cluster, "user list"), "ann\nroot\n");
        assert_eq!(bare_cli(&cluster, "user list").code, anonymous_code);
    }
}

#[test]
fn top_names_a_user_with_a_watch_whose_connection_ends_with_that_user() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    let token = Credentials::Token(Secret::new(token(cluster.address(1))));
    let create = WatchRequest::Create { id: 0, watch: Watch::new(KeyRange::Key("ann/a".into())) };
    block_on(async {
        let mut socket = connect_client(cluster.address(1)).await;
        for frame in [Frame::LogIn(token), Frame::Watch(create)] {
            socket.send(Message::Binary(frame.encode().into())).await.unwrap();
            next_frame(&mut socket).await.unwrap();
        }
        // `top` gives each node two seconds, and a busy machine can take longer for a password.
        let top_as = |user: &str| {
            let command = format!("--user {user}:{PASSWORD} top --interval 0.1");
            let mut output = None;
            wait_until("top reaches the node", || {
                output.insert(bare_cli(&cluster, &command)).code != 5
            });
            output.unwrap()
        };
        let table = top_as("root").stdout;
        let row = table.lines().find(|line| line.contains(" ann ")).expect(&table);
        let cells: Vec<_> = row.split("  ").map(str::trim).filter(|it| !it.is_empty()).collect();
        assert_eq!((cells[2], cells[9]), ("127.0.0.1", "1"), "{table}");
        let refused = top_as("ann");
        assert!(refused.stderr.contains("permission denied"), "{refused:?}");

        ok(&cluster, "user delete ann");
        // The goodbye has the reason too, so it does not wait for the end of the watch.
        let mut frame = next_frame(&mut socket).await;
        if let Some(Frame::Watched(response)) = &frame {
            assert!(matches!(response.event, WatchEvent::Ended { .. }), "{response:?}");
            frame = next_frame(&mut socket).await;
        }
        assert_eq!(frame, Some(Frame::Goodbye(AuthError::InvalidToken.into())));
    });
}
