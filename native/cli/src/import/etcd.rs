//! A read-only client of etcd, which logs in and fails over between endpoints.

use crate::error::CliError;
use crate::shared::EXIT_OTHER;
use clap::Args;
use raft_kv_client::{CertificatePaths, ConnectOptions, Login};
use raft_kv_etcd_api::etcdserverpb::auth_client::AuthClient;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_kv_etcd_api::etcdserverpb::{self as pb, RangeRequest, RangeResponse, SnapshotResponse};
use raft_kv_net::address::Address;
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::iter::successors;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Status, Streaming};

/// The least time to wait for a response.
const CALL_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// How often a call is tried at each endpoint, and the delay before each further round. Together
/// they outlast an election in etcd.
const ROUNDS: usize = 3;
const ROUND_DELAY: Duration = Duration::from_secs(1);

/// The options have the names that they have in etcdctl.
#[derive(Args, Debug)]
pub(super) struct EtcdArgs {
    /// The client addresses of etcd, as HOST:PORT or with http:// or https://
    #[arg(long, value_name = "LIST", required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Use TLS, and trust the CAs in this file
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client certificate to present to etcd
    #[arg(long, value_name = "FILE", requires_all = ["key", "cacert"])]
    cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

/// Connections to the members of one etcd cluster.
pub(super) struct Etcd {
    /// Each endpoint's address and channel. Never empty.
    endpoints: Vec<(String, Channel)>,
    /// The index of the endpoint that has responded last.
    current: Cell<usize>,
    login: Option<pb::AuthenticateRequest>,
    token: RefCell<Option<AsciiMetadataValue>>,
    call_timeout: Duration,
}

impl Etcd {
    /// Prepares the connections, which are opened on first use.
    pub(super) fn new(
        args: &EtcdArgs,
        login: Option<Login>,
        connect_timeout: Duration,
    ) -> Result<Self, CliError> {
        let usage = |message: String| CliError::usage(message);
        let own = args.cert.clone().zip(args.key.clone());
        let paths = CertificatePaths { dir: None, ca: args.cacert.clone(), own };
        let tls = match paths.ca {
            Some(_) => ConnectOptions::with_tls(&paths).map_err(|error| usage(error.0))?.tls,
            None => None,
        };
        let mut endpoints = Vec::new();
        for url in &args.endpoints {
            let (scheme, address) = url.trim().split_once("://").unwrap_or(("", url));
            let Address(address) = address.trim_end_matches('/').parse().map_err(usage)?;
            // The connector adds TLS, so the URL is always plain.
            let endpoint = Channel::from_shared(format!("http://{address}"))
                .map_err(|error| usage(format!("invalid endpoint {url} ({error}); check it")))?
                .connect_timeout(connect_timeout);
            let channel = match (scheme, &tls) {
                ("" | "https", Some(tls)) => endpoint.connect_with_connector_lazy(tls.clone()),
                ("" | "http", None) => endpoint.connect_lazy(),
                _ => {
                    return Err(usage(format!(
                        "endpoint {url} does not match the TLS options; use https:// with \
                         --cacert FILE, or http:// without it"
                    )));
                }
            };
            endpoints.push((address, channel));
        }
        let login = login.as_ref().and_then(Login::password).map(|(user, password)| {
            let password = String::from_utf8_lossy(password.expose()).into_owned();
            pb::AuthenticateRequest { name: user.to_string(), password }
        });
        let call_timeout = connect_timeout.max(CALL_TIMEOUT_MIN);
        Ok(Self {
            endpoints,
            current: Cell::new(0),
            login,
            token: RefCell::default(),
            call_timeout,
        })
    }

    /// The current revision.
    pub(super) async fn revision(&self) -> Result<u64, Status> {
        let response = self.call(read).await?;
        Ok(response.header.map_or(0, |header| header.revision.cast_unsigned()))
    }

    /// Starts a snapshot that has every write acknowledged so far. Returns its first message too.
    pub(super) async fn snapshot(
        &self,
    ) -> Result<(Option<SnapshotResponse>, Streaming<SnapshotResponse>), Status> {
        self.call(async |channel, metadata| {
            // A member sends its own state, however far behind that is.
            read(channel.clone(), metadata.clone()).await?;
            let request = Request::from_parts(metadata, Extensions::new(), pb::SnapshotRequest {});
            let mut stream = MaintenanceClient::new(channel).snapshot(request).await?.into_inner();
            Ok((stream.message().await?, stream))
        })
        .await
    }

    /// The next message of a snapshot, or `None` at its end.
    pub(super) async fn next(
        &self,
        stream: &mut Streaming<SnapshotResponse>,
    ) -> Result<Option<SnapshotResponse>, Status> {
        let message = timeout(self.call_timeout, stream.message()).await;
        let message = message.map_err(|_| Status::unavailable("timed out"))?;
        message.map_err(|status| Status::unavailable(cause(&status)))
    }

    /// Makes a call, and repeats it after a failure of the endpoint or the expiry of the token.
    async fn call<R>(
        &self,
        send: impl AsyncFn(Channel, MetadataMap) -> Result<R, Status>,
    ) -> Result<R, Status> {
        let (first, count) = (self.current.get(), self.endpoints.len());
        let mut attempts = 0;
        loop {
            let index = (first + attempts) % count;
            let (address, channel) = &self.endpoints[index];
            let attempt = async {
                let mut metadata = MetadataMap::new();
                if let Some(token) = self.token(channel).await? {
                    metadata.insert("token", token);
                }
                send(channel.clone(), metadata).await
            };
            let status = match timeout(self.call_timeout, attempt).await {
                Ok(Ok(response)) => {
                    self.current.set(index);
                    return Ok(response);
                }
                Ok(Err(status)) => status,
                Err(_) => Status::unavailable("timed out"),
            };
            attempts += 1;
            let failure = if status.code() == Code::Unauthenticated && self.login.is_some() {
                self.token.take();
                status
            } else if status.code() == Code::Unavailable || status.source().is_some() {
                Status::unavailable(format!("{address}: {}", cause(&status)))
            } else {
                return Err(status);
            };
            if attempts == ROUNDS * count {
                return Err(failure);
            }
            if attempts % count == 0 {
                sleep(ROUND_DELAY).await;
            }
        }
    }

    /// The token for the next call. Logs in if there is a user but no token.
    async fn token(&self, channel: &Channel) -> Result<Option<AsciiMetadataValue>, Status> {
        let known = self.token.borrow().clone();
        let (None, Some(login)) = (&known, &self.login) else { return Ok(known) };
        let token = match AuthClient::new(channel.clone()).authenticate(login.clone()).await {
            Ok(response) => response.into_inner().token.parse().ok(),
            Err(status) if status.message().ends_with("authentication is not enabled") => None,
            Err(status) => return Err(status),
        };
        self.token.replace(token.clone());
        Ok(token)
    }
}

/// A linearizable read that returns no keys.
async fn read(channel: Channel, metadata: MetadataMap) -> Result<RangeResponse, Status> {
    let range = RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() };
    let request = Request::from_parts(metadata, Extensions::new(), range);
    Ok(KvClient::new(channel).range(request).await?.into_inner())
}

/// The innermost reason for a failed call, on one line.
fn cause(status: &Status) -> String {
    let innermost = successors(status.source(), |&error| error.source()).last();
    let text = innermost.map_or_else(|| status.message().to_owned(), ToString::to_string);
    text.replace(char::is_control, " ")
}

/// Words a failed call for the user.
pub(super) fn explain(status: &Status) -> CliError {
    let cause = cause(status);
    let is_denied = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        || ["user name is empty", "authentication failed"].iter().any(|it| cause.contains(it));
    let (code, exit_code, message) = if is_denied {
        let advice = "give --user and the password, or --cert, of a user with the role root";
        ("denied", 7, format!("etcd denied access ({cause}); {advice}"))
    } else if status.code() == Code::Unavailable {
        let advice = "check --endpoints and the TLS options, and that etcd has a quorum";
        ("unreachable", 5, format!("cannot read from etcd ({cause}); {advice}"))
    } else {
        let advice = "check that --endpoints are client addresses of etcd 3.4 or later";
        ("etcd", EXIT_OTHER, format!("etcd rejected a request ({cause}); {advice}"))
    };
    CliError::Other { code, message, exit_code }
}
