//! Serves HTTP/1.1 and HTTP/2 connections on the node's ports.
//!
//! They run on a runtime of their own, so that parsing and large responses never delay the replica.
//! A peer's connection moves to the driver's thread, which saves two thread switches per message.
//! A WebSocket client's does so only [while the node is quiet](crate::api::websocket::placement).

mod body;
mod cors;
mod gate;
mod http2;
mod refusals;
mod routes;
mod stream;
mod upload;

use crate::api::admission::{Channel, Entrance};
use crate::api::auth::Remote;
use crate::api::http::response::{HttpResponse, rejection};
use crate::api::websocket::placement::Placement;
use crate::api::websocket::{CLIENT_BUFFER_BYTES, serve_client};
use crate::api::{Api, etcd, http};
use crate::budget::meter::{self, Meter};
use crate::budget::{Account, CurrentAccount, OVERLOADED, REQUEST_BYTES, Tenant, turns};
use crate::inbox::{CallContext, Cancellation, Format};
use crate::metrics::requests::Timer;
use crate::net::limits::{ANONYMOUS_AGE_MAX, ConnectionPermit};
use crate::net::listener::Listener;
use crate::net::unix;
use crate::transport::{PEER_PATH, accept, state};
use axum::Router;
use axum::body::Body;
use body::ChargedBody;
use futures_util::FutureExt as _;
use futures_util::future::{Either, OptionFuture};
use http2::{Http2, NewestCall};
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn;
use hyper::service::service_fn;
use hyper::{Request, StatusCode, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raft_kv_client::CLIENT_PATH;
use raft_kv_disk::error::NodeError;
use raft_kv_net::tls::{Stream, explain_accept};
use raft_kv_net::websocket::{self, HANDSHAKE_TIMEOUT, Socket, invalid};
use raft_kv_protocol::error::Error;
use raft_kv_replica::Availability;
use refusals::{Refusal, RefusalLog, Throttles};
use routes::Routes;
use std::convert::Infallible;
use std::future::{pending, ready};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use stream::SharedStream;
use tokio::net::TcpStream;
use tokio::runtime::{self, Runtime};
use tokio::sync::{Semaphore, SetOnce, watch};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tower::Service;
use upload::Upload;

/// The name of the threads that serve HTTP.
pub const THREAD_NAME: &str = "http";

/// Maximum size of a request head. It fits a long percent-encoded key and the headers.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// Maximum number of headers in a request.
const HEADERS_MAX: usize = 64;

/// The largest HTTP/2 flow-control window of a stream. It fits the largest request.
const STREAM_WINDOW_BYTES_MAX: usize = 2 << 20;

/// How many streams with full windows fill the window of their connection.
const WINDOWS_PER_CONNECTION: u32 = 8;

/// How many bytes of an HTTP/2 stream may wait to be written before the next chunk is produced.
const SEND_BUFFER_BYTES: usize = 32 << 10;

/// How much output the kernel may hold that it has not sent. With more, a client that reads slowly
/// would seem to have stopped.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// An HTTP/1.1 connection is closed after this time between requests. Proxies keep theirs for 60 s,
/// and the node should not close first, because a request sent at that moment is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// An HTTP/1.1 connection older than this is closed after its next response. Together with
/// [`CLOSE_TIMEOUT`], this bounds how long a slow reader can hold a connection without streams.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// An HTTP/1.1 client that closes its side this soon after its request may still wait for the
/// response. One that closes later has given up, which cancels the request.
const HALF_CLOSE_DELAY_MAX: Duration = Duration::from_millis(200);

/// How long a response without an end goes on after its client has closed its side.
const HALF_CLOSED_STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a closing connection may take to finish its last response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection stays open at shutdown for a request or response that may be in transit.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(100);

/// The first byte that a TLS client sends: the type of a handshake record.
pub(super) const TLS_HANDSHAKE: u8 = 22;

/// The first bytes of HTTP/2's preface, which begin no method of HTTP/1.
const HTTP2_START: [u8; 3] = *b"PRI";

/// How often a connection is looked at while it has sent too little to tell its protocol.
const PEEK_INTERVAL: Duration = Duration::from_millis(100);

/// How many new connections a node without free memory still takes at a time, in case they are from
/// peers. Two such nodes could otherwise never link, nor commit what would free their memory.
const PEER_SLOTS: usize = 4;

/// The HTTP threads of a node. Dropping the server stops them.
#[derive(Debug)]
pub struct Server {
    /// `None` only while the server is dropped.
    runtime: Option<Runtime>,
}

impl Server {
    /// Starts serving `api` on `listener`. The connections of peers move to the current runtime.
    ///
    /// # Errors
    /// The port cannot be listened on, or no thread can be started.
    pub fn start(api: &Arc<Api>, listener: &mut Listener) -> Result<Self, NodeError> {
        let driver = runtime::Handle::current();
        let runtime = new_runtime(api.threads).map_err(|error| {
            NodeError::other(format!("cannot start threads ({error}); free some resources"))
        })?;
        let http = runtime.handle().clone();
        api.inbox.set_connection_threads(http.clone());
        let server = Self { runtime: Some(runtime) };
        let shared = Arc::new(Shared {
            api: api.clone(),
            router: api.router(),
            driver,
            http1: http1_builder(),
            http2: http2_builder(api),
            throttles: Throttles::default(),
            routes: Routes::new(api.page),
            peer_slots: Arc::new(Semaphore::new(PEER_SLOTS)),
        });
        let _context = http.enter();
        http.spawn(api.budget.clone().run());
        listener.serve(&api.limits, |port| {
            let (shared, entrance) = (shared.clone(), Entrance::new(port, &api.settings.tls));
            move |stream, permit| {
                let (shared, entrance, permit) =
                    (shared.clone(), entrance.clone(), Arc::new(permit));
                async move {
                    let account =
                        Account::open(&shared.api.budget, permit.usage(), Tenant::NoLogin);
                    let account = CurrentAccount::new(account);
                    let is_exhausted = shared.api.memory.is_exhausted();
                    let slot = (is_exhausted && entrance.traffic.has_peers())
                        .then(|| shared.peer_slots.clone().try_acquire_owned().ok())
                        .flatten();
                    let serving =
                        serve_connection(shared, entrance, stream, permit.clone(), account.clone());
                    let serving = Box::pin(serving);
                    if slot.is_some() {
                        // A peer has upgraded its connection by then.
                        return drop(timeout(HANDSHAKE_TIMEOUT, serving).await);
                    } else if is_exhausted {
                        return;
                    }
                    let serving = turns::run(|| account.get(), serving);
                    permit.unless_evicted(pin!(serving)).await;
                }
            }
        })?;
        Ok(server)
    }

    /// Closes the connections, and blocks for up to `timeout` until the threads have ended.
    pub fn stop(mut self, timeout: Duration) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(timeout);
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // A plain drop would block, which is not allowed in the driver's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn new_runtime(threads: usize) -> io::Result<Runtime> {
    let mut builder = runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(THREAD_NAME).enable_all().build()
}

fn http1_builder() -> conn::http1::Builder {
    let mut builder = conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // Some clients shut down their write side right after sending a request.
        .half_close(true);
    builder
}

fn http2_builder(Api { budget, settings, .. }: &Api) -> conn::http2::Builder<TokioExecutor> {
    // A client would wait forever for a stream beyond this limit, so the budget refuses it sooner.
    let streams_max = budget.capacity() / REQUEST_BYTES;
    let window = (budget.capacity() / 512).min(STREAM_WINDOW_BYTES_MAX) as u32;
    let mut builder = conn::http2::Builder::new(TokioExecutor::new());
    builder
        .auto_date_header(false)
        .max_frame_size(http2::PAYLOAD_BYTES_MAX as u32)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_concurrent_streams(
            streams_max.min(settings.options.admission.streams_max as usize) as u32
        )
        .max_send_buf_size(SEND_BUFFER_BYTES)
        // The defaults would close the connection of a client that cancels many calls at once.
        .max_pending_accept_reset_streams(streams_max)
        .max_local_error_reset_streams(streams_max)
        .initial_stream_window_size(window)
        .initial_connection_window_size(window * WINDOWS_PER_CONNECTION);
    if let Some(keepalive) = settings.options.admission.keepalive {
        // A ping can wait behind a large response, so the connection has a timeout of its own.
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(keepalive.interval)
            .keep_alive_timeout(Duration::from_hours(24));
    }
    builder
}

/// What all connections share.
struct Shared {
    api: Arc<Api>,
    router: Router,
    /// The driver's runtime.
    driver: runtime::Handle,
    http1: conn::http1::Builder,
    http2: conn::http2::Builder<TokioExecutor>,
    throttles: Throttles,
    routes: Routes,
    /// See [`PEER_SLOTS`].
    peer_slots: Arc<Semaphore>,
}

/// What the requests of one connection share.
struct Connection {
    shared: Arc<Shared>,
    permit: Arc<ConnectionPermit>,
    account: CurrentAccount,
    log: RefusalLog,
    channel: Channel,
    remote: Remote,
    /// Set once the connection may carry a response that takes unlimited time, such as a watch.
    has_streams: SetOnce<()>,
    /// Each request holds a receiver until its response has begun.
    unanswered: watch::Sender<()>,
}

/// Performs the TLS handshake if both sides use TLS, and finds out whether HTTP/2 follows.
///
/// The answer holds for the whole connection. hyper-util's automatic choice would switch to HTTP/2
/// at any later preface, and so let a client bypass the pacer.
///
/// A plaintext client of a node with TLS gets this far, so that it can be told what is wrong.
async fn negotiate(
    api: &Api,
    entrance: &Entrance,
    tcp: TcpStream,
    log: &RefusalLog,
) -> io::Result<(Stream, bool)> {
    let mut start = [0; HTTP2_START.len()];
    // A peek cannot wait for more bytes than have arrived.
    while let count @ 1..3 = tcp.peek(&mut start).await?
        && HTTP2_START.starts_with(&start[..count])
    {
        sleep(PEEK_INTERVAL).await;
    }
    let Some(tls) = entrance.tls.as_ref().filter(|_| start[0] == TLS_HANDSHAKE) else {
        return Ok((Stream::plain(tcp), start == HTTP2_START));
    };
    // Nagle's algorithm would delay the handshake.
    if !unix::is_unix(&tcp) {
        tcp.set_nodelay(true)?;
    }
    // A node that does not serve HTTP/2 must stay reachable for probes and browsers.
    let prefers_http1 = api.view.is_unavailable() || api.view.is_starting();
    let stream = tls.accept(tcp, prefers_http1).await.inspect_err(|error| {
        log.warn(Refusal::Handshake, format_args!("{}", explain_accept(error)));
    })?;
    let is_http2 = stream.negotiated_http2();
    Ok((stream, is_http2))
}

/// Serves an accepted connection until it closes or is upgraded to WebSocket.
async fn serve_connection(
    shared: Arc<Shared>,
    entrance: Entrance,
    stream: TcpStream,
    permit: Arc<ConnectionPermit>,
    account: CurrentAccount,
) {
    let limits = &shared.api.limits;
    let address =
        if unix::is_unix(&stream) { Ok(unix::CLIENT_ADDRESS) } else { stream.peer_addr() };
    let Ok(address) = address else { return };
    let log = RefusalLog { throttles: shared.throttles.clone(), client: address };
    let negotiated =
        timeout(HANDSHAKE_TIMEOUT, negotiate(&shared.api, &entrance, stream, &log)).await;
    let Ok(Ok((stream, is_http2))) = negotiated else { return };
    // A gRPC client keeps using a node for as long as it can connect, whatever errors it gets. It
    // uses other nodes while this one has not answered the preface, and starts without a backoff.
    if is_http2 {
        if shared.api.memory.is_exhausted() {
            return;
        }
        tokio::select! {
            biased;
            () = shared.api.view.has_started(shared.api.inbox.timing().call_timeout()) => {}
            () = limits.shutting_down() => return,
        }
        if shared.api.view.is_unavailable() {
            return;
        }
    }
    let channel = Channel::of(&stream, &entrance);
    let http2 = is_http2.then(|| Http2::new(log.clone(), shared.api.inbox.clone()));
    let newest_call = http2.as_ref().map(Http2::newest_call);
    let Ok(stream) = SharedStream::new(stream, http2, permit.usage().clone()) else {
        return;
    };
    let remote = channel.remote(&shared.api, address.ip(), stream.presence());
    account.switch(shared.api.tenant(&remote.caller()).0, &permit);
    // gRPC clients send the HTTP/2 preface at once, but may make their first call much later.
    let is_grpc_client =
        is_http2 && channel.check(&shared.api, "/etcdserverpb.KV/Range", true).is_ok();
    if is_grpc_client {
        permit.admit_as_client();
    }
    let keepalive = shared.api.settings.options.admission.keepalive.filter(|_| is_http2);
    let vanished = keepalive.map(|it| stream.silent_for(it.interval.saturating_add(it.timeout)));
    let (client_closed, turns) = (stream.closed(), stream.turn_keeper());
    let connection = Arc::new(Connection {
        shared: shared.clone(),
        permit,
        remote,
        log,
        channel,
        account,
        has_streams: SetOnce::new_with(is_http2.then_some(())),
        unanswered: watch::Sender::default(),
    });
    let Connection { permit, has_streams, unanswered, .. } = &*connection;
    let service = service_fn(|request| {
        // The gate runs before hyper spawns a task, so that only charged calls pile up.
        let cancellation = newest_call.as_ref().and_then(NewestCall::take);
        let mut handling = if connection.is_from_allowed_page(&request) {
            connection.clone().handle_for_page(request, cancellation).left_future()
        } else {
            Box::pin(connection.clone().handle(request, cancellation)).right_future()
        };
        match (&mut handling).now_or_never() {
            Some(response) => ready(response).left_future(),
            None => handling.right_future(),
        }
    });
    let mut serving = pin!(if is_http2 {
        Either::Left(shared.http2.serve_connection(TokioIo::new(stream), service))
    } else {
        Either::Right(shared.http1.serve_connection(TokioIo::new(stream), service).with_upgrades())
    });
    let never_admitted = async {
        sleep(HANDSHAKE_TIMEOUT.saturating_sub(permit.age())).await;
        pending_unless(!(permit.is_client() || is_grpc_client && permit.admit_as_client())).await;
    };
    let never_logged_in = async {
        sleep(ANONYMOUS_AGE_MAX).await;
        pending_unless(!permit.usage().has_owner()).await;
    };
    let too_old = async {
        sleep(CONNECTION_AGE_MAX + IDLE_TIMEOUT).await;
        pending_unless(!has_streams.initialized()).await;
    };
    // Because of `half_close`, hyper would not notice that a client has given up, or that the
    // client of a quiet watch has left.
    let abandoned = async {
        pending_unless(!is_http2).await;
        let silence = client_closed.await;
        if silence < HALF_CLOSE_DELAY_MAX || unanswered.is_closed() {
            has_streams.wait().await;
            sleep(HALF_CLOSED_STREAM_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        result = turns.run(serving.as_mut()) => return connection.log.closed(result),
        () = never_admitted => if !is_http2 && unanswered.is_closed() { return },
        () = abandoned => return,
        Some(()) = OptionFuture::from(vanished) => return,
        () = never_logged_in => {}
        () = too_old => {}
        () = shared.api.view.becomes(Availability::Unavailable), if is_http2 => {}
        () = async { limits.shutting_down().await; sleep(SHUTDOWN_GRACE).await } => {}
    }
    match serving.as_mut().as_pin_mut() {
        Either::Left(http2) => http2.graceful_shutdown(),
        Either::Right(http1) => http1.graceful_shutdown(),
    }
    // Streams never finish by themselves. Their clients resume at another node.
    let only_streams_remain = async {
        // At shutdown they do finish, and the listener bounds the wait. A gRPC client sends calls
        // until it has read the GOAWAY, and cannot retry one that a closed socket cuts off.
        pending_unless(!(is_http2 && limits.is_shutting_down())).await;
        has_streams.wait().await;
        unanswered.closed().await;
        sleep(SHUTDOWN_GRACE).await;
    };
    tokio::select! {
        _ = timeout(CLOSE_TIMEOUT, turns.run(serving)) => {}
        () = only_streams_remain => {}
    }
}

async fn pending_unless(condition: bool) {
    if !condition {
        pending::<()>().await;
    }
}

impl Connection {
    /// Handles one request, and adds the common headers.
    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        cancellation: Option<Cancellation>,
    ) -> Result<HttpResponse, Infallible> {
        let _unanswered = self.unanswered.subscribe();
        let (is_http2, is_grpc) = (request.version() == Version::HTTP_2, http::is_grpc(&request));
        let timer = self.shared.api.methods.start(&request);
        let (route, in_use) =
            (self.shared.routes.of(&request, is_grpc), self.permit.usage().start());
        let mut request = request.map(Body::new);
        let mut upload = Upload::new(std::mem::take(request.body_mut()))
            .counted_in(timer.as_ref().and_then(Timer::rpc).cloned());
        let finish = |response: &HttpResponse| Some(timer?.on_response(response));
        let mut response = match self.admit(&mut request, route, &mut upload).await {
            Ok((mut context, direct_call)) => {
                context.cancellation = cancellation;
                let response = if let Some(call) = direct_call {
                    let api = &self.shared.api;
                    etcd::serve_directly(api, call, request, &context, &self.remote).await
                } else {
                    Box::pin(self.dispatch(request, &context)).await?
                };
                let keeps_frames = route.format == Format::Gateway && !is_http2;
                let timer = finish(&response);
                response.map(|body| {
                    let body = ChargedBody::new(body, context, in_use).counted_in(timer);
                    Body::new(body.keeping_frames(keeps_frames))
                })
            }
            Err(error) => {
                let response = Box::pin(self.refuse(request, route, upload, error)).await;
                finish(&response);
                response
            }
        };
        if is_grpc {
            return Ok(response);
        }
        if response.body().size_hint().exact().is_none() {
            let _ = self.has_streams.set(());
        }
        let status = response.status();
        // A connection outside the client pool must close: it holds a permit that peers need.
        let must_close = !self.permit.is_client()
            || self.shared.api.limits.is_shutting_down()
            || self.permit.age() > CONNECTION_AGE_MAX
            || status == StatusCode::FORBIDDEN;
        let headers = response.headers_mut();
        if must_close && !is_http2 && status != StatusCode::SWITCHING_PROTOCOLS {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        // Stored values must not run as a page, should a browser display one.
        let deny_all = || HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
        headers.entry(header::CONTENT_SECURITY_POLICY).or_insert_with(deny_all);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        Ok(response)
    }

    /// Passes a request that the gate has admitted to its handler.
    async fn dispatch(
        self: &Arc<Self>,
        mut request: Request<Body>,
        context: &CallContext,
    ) -> Result<HttpResponse, Infallible> {
        if let Some(upgraded) = self.upgrade(&mut request).transpose() {
            let upgraded = upgraded.inspect_err(|error| self.log.rejected(error));
            return Ok(upgraded.unwrap_or_else(|error| rejection(&error)));
        }
        request.extensions_mut().insert(context.clone());
        request.extensions_mut().insert(self.remote.clone());
        let response = self.shared.router.clone().call(request).await?;
        // A buffer that has grown by doubling can be twice as large as its content.
        if let Some(bytes) = response.body().size_hint().exact() {
            context.shrink_reply(2 * bytes as usize);
        }
        Ok(response)
    }

    /// Upgrades the connection if the request is for a WebSocket endpoint.
    fn upgrade(
        self: &Arc<Self>,
        request: &mut Request<Body>,
    ) -> Result<Option<HttpResponse>, Error> {
        let response = match request.uri().path() {
            PEER_PATH => {
                let config = state::socket_config();
                let connection = self.clone();
                let dialed = request.headers().get(header::HOST).and_then(|it| it.to_str().ok());
                let dialed = dialed.unwrap_or_default().to_owned();
                let (response, serving) =
                    self.switch_protocols(request, config, move |socket| {
                        let transport = connection.shared.api.transport.clone();
                        let on_admitted = move || connection.permit.admit_as_peer();
                        accept::serve_peer(transport, socket, dialed, on_admitted)
                    })?;
                self.shared.driver.spawn(serving);
                response
            }
            // The connection may have taken one of the `PEER_SLOTS`.
            CLIENT_PATH if self.shared.api.memory.is_exhausted() => return Err(OVERLOADED),
            CLIENT_PATH => {
                let config =
                    websocket::config(self.shared.api.frame_bytes_max(), CLIENT_BUFFER_BYTES);
                let config = config.write_buffer_size(CLIENT_BUFFER_BYTES);
                let connection = self.clone();
                let placement = Arc::<Placement>::default();
                let own = placement.clone();
                let serve = move |socket| async move {
                    let Self { shared, permit, remote, account, .. } = &*connection;
                    let client = serve_client(&shared.api, permit, remote, account, &own, socket);
                    turns::run(|| account.get(), Box::pin(client)).await;
                };
                let (response, serving) = self.switch_protocols(request, config, serve)?;
                let runtimes = [runtime::Handle::current(), self.shared.driver.clone()];
                placement.spawn(runtimes, Box::pin(serving));
                response
            }
            _ => return Ok(None),
        };
        Ok(Some(response))
    }

    /// Returns the response `101 Switching Protocols`, and the task that then runs `serve`.
    fn switch_protocols<F: Future<Output = ()> + Send, S: FnOnce(Socket) -> F + Send>(
        &self,
        request: &mut Request<Body>,
        config: WebSocketConfig,
        serve: S,
    ) -> Result<(HttpResponse, impl Future<Output = ()> + Send + use<F, S>), Error> {
        let response = create_response_with_body(request, Body::empty)
            .map_err(|error| invalid(&format!("{error}; use the WebSocket protocol (RFC 6455)")))?;
        let upgraded = hyper::upgrade::on(request);
        let (permit, account) = (self.permit.clone(), self.account.clone());
        let bytes_max = self.shared.api.frame_bytes_max();
        let serving = async move {
            // The client may disconnect before the upgrade completes.
            let Ok(upgraded) = upgraded.await else { return };
            let Ok(parts) = upgraded.downcast::<TokioIo<SharedStream>>() else {
                return;
            };
            let Ok(stream) = parts.io.into_inner().move_to_current_runtime() else { return };
            let meter = Meter::new(account, parts.read_buf.into(), bytes_max);
            serve(meter::accept(websocket::stream(stream), meter, config).await).await;
        };
        let serving = Box::pin(serving);
        Ok((response, async move { _ = permit.unless_evicted(serving).await }))
    }
}
