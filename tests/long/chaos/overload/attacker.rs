//! Sends floods, from a thread of its own so that it cannot starve the bystander. It decodes no
//! responses after a handshake.

use super::flood::{Caller, Ending, Flood, Head, Reading, Transport};
use super::http2::{self, Framing};
use super::payload::SERIAL;
use super::{block_on, frames, size};
use futures_util::future::join_all;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use raft_kv_client::{CLIENT_PATH, Secret};
use raft_kv_net::tls::{Connector, Stream};
use raft_kv_protocol::wire::{Credentials, Frame, Hello, VERSION};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter, split};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;
use tonic::codegen::http::Request;
use tonic::codegen::{Bytes, Service as _};

/// The pause between bursts that wait for no response, and after a failure.
const PAUSE: Duration = Duration::from_millis(20);

/// A slow reader takes this long for each chunk.
const SLOW_READ: Duration = Duration::from_millis(100);

const FREEZE_AFTER: Duration = Duration::from_millis(700);

/// The concurrent handshakes of a flood. With more, few would finish within the attack.
const HANDSHAKES_MAX: usize = 32;

/// Well-formed, and claims to be newer than any node's state.
const FORGED_TOKEN: &str =
    "________________________________cm9vdAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Errors only make the attacker try again.
type Attempt<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The cluster under attack.
#[derive(Clone)]
pub(super) struct Target {
    /// The leader's is the first.
    pub(super) addresses: Vec<String>,
    pub(super) tls: Option<Connector>,
    pub(super) tokens: BTreeMap<&'static str, String>,
}

pub(super) struct Attacker {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<String>,
    /// Each connection holds a clone until its first handshake has ended.
    connecting: Arc<()>,
}

/// A running flood.
struct Sender {
    flood: Flood,
    target: Target,
    handshakes: Semaphore,
    serial: Cell<u64>,
    sent: Cell<usize>,
    received: Cell<usize>,
}

impl Attacker {
    /// Returns once the floods are encoded.
    pub(super) async fn start(
        target: Target,
        floods: impl FnOnce() -> Vec<Flood> + Send + 'static,
    ) -> Self {
        let ((start, started), (stop, stopped)) = (oneshot::channel(), oneshot::channel());
        let connecting = Arc::new(());
        let token = connecting.clone();
        let attack = async move || {
            let senders: Vec<_> =
                floods().into_iter().map(move |it| Sender::start(it, &target, &token)).collect();
            let _ = start.send(());
            let _ = stopped.await;
            let describe = |it: &Rc<Sender>| {
                format!("{} ({} > {})", it.flood, size(it.sent.get()), size(it.received.get()))
            };
            senders.iter().map(describe).collect::<Vec<_>>().join(" + ")
        };
        let thread = thread::spawn(|| block_on(attack()));
        started.await.expect("the attacker starts");
        Self { stop, thread, connecting }
    }

    pub(super) fn is_connecting(&self) -> bool {
        Arc::strong_count(&self.connecting) > 1
    }

    /// Closes all connections, and describes the attack.
    pub(super) async fn stop(self) -> String {
        drop(self.stop);
        let joined = spawn_blocking(|| self.thread.join().ok()).await;
        joined.ok().flatten().expect("the attacker does not panic")
    }
}

impl Sender {
    fn start(flood: Flood, target: &Target, connecting: &Arc<()>) -> Rc<Self> {
        let (target, handshakes) = (target.clone(), Semaphore::new(HANDSHAKES_MAX));
        let (serial, sent, received) = Default::default();
        let sender = Rc::new(Self { flood, target, handshakes, serial, sent, received });
        for node in sender.flood.nodes.clone().cycle().take(sender.flood.connections) {
            let (sender, mut connecting) = (sender.clone(), Some(connecting.clone()));
            spawn_local(async move {
                sleep(sender.flood.delay).await;
                loop {
                    let address = &sender.target.addresses[node];
                    let connected = sender.connect(address).await;
                    drop(connecting.take());
                    if let Ok(stream) = connected {
                        let _ = sender.connection(stream, address).await;
                    }
                    sleep(PAUSE).await;
                }
            });
        }
        sender
    }

    async fn connection(&self, stream: Stream, address: &str) -> Attempt {
        let (head, timeout) = match (&self.flood.transport, self.flood.ending) {
            (Transport::Http2(head), Ending::Disconnects(after)) => (Some(head), Some(after)),
            (Transport::Http2(head), _) => (Some(head), None),
            (_, Ending::Abandons(after) | Ending::Disconnects(after)) => (None, Some(after)),
            _ => (None, None),
        };
        let serve = async {
            if let Some(head) = head {
                return self.http2(stream, address, head).await;
            }
            let (reader, writer) = split(stream);
            tokio::select! {
                result = self.write_bursts(BufWriter::new(writer), address) => result,
                result = self.read_socket(reader) => result,
            }
        };
        give_up_after(timeout, serve).await
    }

    async fn connect(&self, address: &str) -> Attempt<Stream> {
        let _handshake = self.handshakes.acquire().await?;
        let mut stream = match (self.target.tls.clone(), &self.flood.transport) {
            (None, _) => Stream::plain(TcpStream::connect(address).await?),
            (Some(mut tls), Transport::Http2(_) | Transport::Frames(..)) => {
                tls.call(format!("http://{address}").parse()?).await?.into_inner()
            }
            (Some(tls), _) => tls.connect(TcpStream::connect(address).await?, address).await?,
        };
        stream.tcp().set_nodelay(true)?;
        // Closed connections must not use up the machine's ports.
        stream.tcp().set_zero_linger()?;
        if let Transport::WebSocket { is_json } = self.flood.transport {
            let url = format!("ws://{address}{CLIENT_PATH}");
            tokio_tungstenite::client_async(url, &mut stream).await?;
            let hello = Frame::Hello(Hello { version: VERSION, cluster: None, peer: None });
            for frame in [hello].into_iter().chain(self.credentials().map(Frame::LogIn)) {
                stream.write_all(&frames::message(&frame, is_json)).await?;
                stream.flush().await?;
                let _response_bytes = stream.read(&mut [0; 1_024]).await?;
            }
        }
        Ok(stream)
    }

    fn next_serial(&self) -> String {
        format!("{:08}", self.serial.replace(self.serial.get() + 1))
    }

    fn credentials(&self) -> Option<Credentials> {
        Some(match self.flood.caller {
            Caller::Guesser => Credentials::Password {
                user: self.next_serial().into(),
                password: Secret::new("guess"),
            },
            _ => Credentials::Token(Secret::new(self.authorization()?)),
        })
    }

    fn authorization(&self) -> Option<String> {
        match self.flood.caller {
            Caller::Anonymous => None,
            Caller::Forger => Some(FORGED_TOKEN.to_owned()),
            // A new name each time, in base64, so that the guesses are not throttled.
            Caller::Guesser if matches!(self.flood.transport, Transport::Frames(..)) => {
                let name: String =
                    self.next_serial().chars().flat_map(|digit| ['Y', 'W', 'F', digit]).collect();
                Some(format!("Basic {name}OnB3"))
            }
            // `reader:pw` in base64, and more of the password.
            Caller::Guesser => Some(format!("Basic cmVhZGVyOnB3{}", self.next_serial())),
            Caller::User(name) => Some(self.target.tokens[name].clone()),
        }
    }

    /// Returns the target and the headers of the next request.
    fn head(&self, head: &Head) -> (String, Vec<(&'static str, String)>) {
        let mut headers = vec![("content-type", head.content_type.to_owned())];
        headers.extend(self.authorization().map(|value| ("authorization", value)));
        headers.extend((head.padding_bytes > 0).then(|| ("pad", "p".repeat(head.padding_bytes))));
        let bytes = head.target.len() + head.padding_bytes;
        self.sent.update(|sent| sent + bytes);
        (head.target.replacen(SERIAL, &self.next_serial(), 1), headers)
    }

    fn chunk(&self, range: &mut Range<usize>) -> Bytes {
        let chunk = self.flood.payload.chunk(range);
        self.sent.update(|sent| sent + chunk.len());
        chunk
    }

    /// The sending half of every transport that uses no library.
    async fn write_bursts(&self, mut socket: impl AsyncWrite + Unpin, address: &str) -> Attempt {
        let Flood { transport, payload, burst, ending, .. } = &self.flood;
        let (requests, messages) = match transport {
            Transport::Frames(head, framing) => {
                return self.write_frames(socket, address, head, framing).await;
            }
            Transport::Http1(head) if !head.is_streaming => (*burst, 1),
            _ => (1, *burst),
        };
        loop {
            for number in 1..=requests {
                let mut body = payload.take(messages);
                let withheld = usize::from(*ending == Ending::Unfinished && number == requests);
                if let Transport::Http1(head) = transport {
                    let (target, headers) = self.head(head);
                    let mut text =
                        format!("{} {target} HTTP/1.1\r\nhost: {address}\r\n", head.method);
                    text.extend(
                        headers.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]),
                    );
                    text += &format!("content-length: {}\r\n\r\n", body.len());
                    text.truncate(text.len() - withheld.saturating_sub(body.len()));
                    socket.write_all(text.as_bytes()).await?;
                }
                body.end = body.end.saturating_sub(withheld);
                while !body.is_empty() {
                    socket.write_all(&self.chunk(&mut body)).await?;
                    // Otherwise a few connections would take all the time, to fill kernel buffers.
                    tokio::task::yield_now().await;
                }
            }
            socket.flush().await?;
            self.wait_for_next_burst().await;
        }
    }

    async fn write_frames(
        &self,
        mut socket: impl AsyncWrite + Unpin,
        address: &str,
        head: &Head,
        framing: &Framing,
    ) -> Attempt {
        socket.write_all(&http2::handshake()).await?;
        let mut streams = (1..).step_by(2);
        loop {
            for stream in streams.by_ref().take(self.flood.streams) {
                let (target, others) = self.head(head);
                let pseudo = [
                    (":method", head.method),
                    (":scheme", "http"),
                    (":authority", address),
                    (":path", &target),
                ];
                let headers =
                    [&pseudo.map(|(name, value)| (name, value.to_owned()))[..], &others].concat();
                let (mut message, mut body) = (self.flood.payload.take(1), Vec::new());
                while !message.is_empty() && body.len() < http2::BODY_BYTES_MAX {
                    body.extend_from_slice(&self.flood.payload.chunk(&mut message));
                }
                let call = framing.call(stream, &headers, &body);
                socket.write_all(&call).await?;
                self.sent.update(|sent| sent + call.len());
                tokio::task::yield_now().await;
            }
            socket.flush().await?;
            self.wait_for_next_burst().await;
        }
    }

    async fn wait_for_next_burst(&self) {
        if self.flood.ending == Ending::Repeats { sleep(PAUSE).await } else { pending().await }
    }

    async fn read_socket(&self, mut socket: impl AsyncRead + Unpin) -> Attempt {
        let read = async {
            let mut buffer = vec![0; 16 << 10];
            while let bytes @ 1.. = socket.read(&mut buffer).await? {
                self.digest(bytes).await;
            }
            Err("closed".into())
        };
        self.until_frozen(read).await
    }

    /// Stops polling `work` when the flood freezes, but keeps it and its socket.
    async fn until_frozen(&self, work: impl Future<Output = Attempt>) -> Attempt {
        let freezes = self.flood.reading == Reading::Freezes;
        tokio::pin!(work);
        tokio::select! {
            result = &mut work => result,
            () = sleep(FREEZE_AFTER), if freezes => pending().await,
        }
    }

    /// Waits until the flood is ready to read more.
    async fn digest(&self, bytes: usize) {
        self.received.update(|received| received + bytes);
        match self.flood.reading {
            Reading::Fast | Reading::Freezes => {}
            Reading::Slow => sleep(SLOW_READ).await,
            Reading::Never => pending().await,
        }
    }

    async fn http2(&self, stream: Stream, address: &str, head: &Head) -> Attempt {
        let is_fast = matches!(self.flood.reading, Reading::Fast | Reading::Freezes);
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(if is_fast { 1 << 30 } else { 4 << 10 });
        builder.initial_connection_window_size(1 << 30).max_send_buffer_size(32 << 10);
        builder.max_local_error_reset_streams(None);
        let (client, connection) = builder.handshake(stream).await?;
        let timeout =
            if let Ending::Abandons(after) = self.flood.ending { Some(after) } else { None };
        let calls = async || {
            loop {
                let result = give_up_after(timeout, self.call(client.clone(), address, head)).await;
                if matches!(self.flood.ending, Ending::Holds | Ending::Unfinished) {
                    pending::<()>().await;
                } else if result.is_err() {
                    sleep(PAUSE).await;
                }
            }
        };
        let serve = async {
            tokio::select! {
                result = connection => Ok(result?),
                _ = join_all((0..self.flood.streams).map(|_| calls())) => Ok(()),
            }
        };
        self.until_frozen(serve).await
    }

    async fn call(&self, client: SendRequest<Bytes>, address: &str, head: &Head) -> Attempt {
        let (target, headers) = self.head(head);
        let scheme = if self.target.tls.is_some() { "https" } else { "http" };
        let request =
            Request::builder().method(head.method).uri(format!("{scheme}://{address}{target}"));
        let request = headers.into_iter().fold(request, |it, (name, value)| it.header(name, value));
        let (response, body) = client.ready().await?.send_request(request.body(())?, false)?;
        let send = async {
            // The response tells of a failure too.
            let _ = self.send_body(body, head.stays_open).await;
            pending().await
        };
        tokio::select! {
            result = send => result,
            result = self.read_response(response) => result,
        }
    }

    async fn send_body(&self, mut stream: SendStream<Bytes>, stays_open: bool) -> Attempt {
        let is_unfinished = self.flood.ending == Ending::Unfinished;
        loop {
            let mut body = self.flood.payload.take(self.flood.burst);
            body.end = body.end.saturating_sub(is_unfinished.into());
            while !body.is_empty() {
                stream.reserve_capacity(body.len().min(16 << 10));
                while stream.capacity() == 0 {
                    poll_fn(|cx| stream.poll_capacity(cx)).await.ok_or("closed")??;
                }
                let chunk = self.chunk(&mut body);
                if body.is_empty() && !stays_open && !is_unfinished {
                    return Ok(stream.send_data(chunk, true)?);
                }
                stream.send_data(chunk, false)?;
            }
            if !stays_open && !is_unfinished {
                return Ok(stream.send_data(Bytes::new(), true)?);
            }
            self.wait_for_next_burst().await;
        }
    }

    async fn read_response(&self, response: ResponseFuture) -> Attempt {
        let mut body = response.await?.into_body();
        while let Some(chunk) = body.data().await {
            let bytes = chunk?.len();
            self.digest(bytes).await;
            body.flow_control().release_capacity(bytes)?;
        }
        Ok(())
    }
}

async fn give_up_after(timeout: Option<Duration>, work: impl Future<Output = Attempt>) -> Attempt {
    match timeout {
        Some(timeout) => tokio::time::timeout(timeout, work).await.unwrap_or(Ok(())),
        None => work.await,
    }
}
