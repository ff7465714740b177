//! `raft-cli ui`: serves the web page on loopback, and connects it with this command's credentials.
//!
//! Other users of the machine and other web pages can reach a loopback port too. The page's files
//! are public, but a WebSocket needs a random key, which only the printed address has, and must
//! come from the page's own origin. The key is not a cookie, because a browser would send that to
//! every other port of the host.

mod bridge;

use super::error::CliError;
use super::output::Output;
use super::past::{Past, SourceArgs};
use axum::body::Body;
use bridge::Bridge;
use clap::Args;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use raft_kv_backup::Progress;
use raft_kv_client::{CLIENT_PATH, Client};
use raft_kv_net::page::{Page, ServedBy};
use raft_kv_net::password::random_bytes;
use serde_json::json;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli ui
  raft-cli --cluster localhost:9001 --certs-dir certs ui --port 8080
Prints an address to open in a browser, and runs until Ctrl-C. The page reaches the cluster through
this command, with its certificate and user, so the browser needs neither. The address has a key:
anyone on this machine who sees it can act as you until the command ends.";

/// The maximum number of connections that have not shown the key. The oldest makes way.
const CONNECTIONS_MAX: usize = 128;

/// The pause after a connection could not be accepted, for example for lack of a descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
#[command(mut_arg("timeline", |it| it.hide(true)), mut_arg("other_cluster", |it| it.hide(true)))]
pub(super) struct UiArgs {
    /// The port on 127.0.0.1; by default a free one
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    #[command(flatten)]
    source: SourceArgs,
}

struct Site {
    page: Page,
    key: String,
    bridge: Bridge,
}

pub(super) async fn run(
    args: UiArgs,
    page: Page,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    if args.source.is_foreign() {
        let message = "the page shows only this cluster's past; for another, use raft-cli history";
        return Err(CliError::usage(message));
    }
    let cannot_listen = |error: io::Error| CliError::Other {
        code: "io",
        message: format!("cannot listen on 127.0.0.1 ({error}); choose another --port"),
        exit_code: 1,
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0))).await;
    let listener = listener.map_err(cannot_listen)?;
    let key = format!("{:032x}", u128::from_le_bytes(random_bytes()));
    let url = format!("http://{}/?key={key}", listener.local_addr().map_err(cannot_listen)?);
    output.line(&json!({ "url": url }), &url)?;
    output.info("Open this address in a browser, and keep it to yourself. Stop with Ctrl-C.");

    let (bridge, questions) = Bridge::new(client);
    let past = Past::new(client, args.source, Progress::new(!output.json));
    let site = Arc::new(Site { page, key, bridge });
    tokio::join!(accept(listener, site), bridge::answer(questions, past));
    Ok(())
}

async fn accept(listener: TcpListener, site: Arc<Site>) {
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        let _ = stream.set_nodelay(true);
        let site = site.clone();
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX {
            connections.pop_front().inspect(JoinHandle::abort);
        }
        connections.push_back(tokio::spawn(async move {
            let service = service_fn(|request| site.clone().respond(request));
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new()).keep_alive(false);
            let connection = builder.serve_connection(TokioIo::new(stream), service);
            let _ = connection.with_upgrades().await;
        }));
    }
}

impl Site {
    async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let mut response = match (self.check(&request), request.uri().path()) {
            (Err(reason), _) => refusal(StatusCode::FORBIDDEN, "denied", reason),
            (Ok(()), CLIENT_PATH) => self.upgrade(&mut request),
            (Ok(()), "/livez") => Response::default(),
            (Ok(()), _) => self.page.respond(&request, ServedBy::Cli).map(Body::from),
        };
        let headers = response.headers_mut();
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        Ok(response)
    }

    /// Returns why a request is refused. The port is not checked, since `ssh -L` can change it.
    fn check<B>(&self, request: &Request<B>) -> Result<(), &'static str> {
        let text = |name: HeaderName| request.headers().get(name).and_then(|it| it.to_str().ok());
        let host = text(header::HOST).unwrap_or_default();
        // A page that has pointed its own name at this address has that name as its host.
        if !matches!(host.split(':').next(), Some("127.0.0.1" | "localhost")) {
            return Err("this is not a name of raft-cli ui; open the address that it has printed");
        }
        if request.uri().path() != CLIENT_PATH {
            return Ok(());
        }
        if text(header::ORIGIN).is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
            return Err(
                "this origin is not allowed; open the address that raft-cli ui has printed",
            );
        }
        let key = request.uri().query().and_then(|query| query.strip_prefix("key="));
        if !bool::from(key.unwrap_or_default().as_bytes().ct_eq(self.key.as_bytes())) {
            return Err("the key is missing or outdated; open the whole address that raft-cli ui \
                        has printed");
        }
        Ok(())
    }

    fn upgrade(self: Arc<Self>, request: &mut Request<Incoming>) -> Response<Body> {
        let Ok(response) = create_response_with_body(request, Body::empty) else {
            let reason = "this is no WebSocket handshake; see RFC 6455";
            return refusal(StatusCode::BAD_REQUEST, "invalid", reason);
        };
        let upgraded = hyper::upgrade::on(request);
        tokio::spawn(async move {
            if let Ok(upgraded) = upgraded.await {
                self.bridge.serve(TokioIo::new(upgraded)).await;
            }
        });
        response
    }
}

/// An error in the format of a node's HTTP API.
fn refusal(status: StatusCode, code: &str, message: &str) -> Response<Body> {
    let body = json!({ "error": { "code": code, "message": message } }).to_string();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
