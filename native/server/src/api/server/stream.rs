//! A connection that can be checked for a disconnect while hyper owns it.

use super::http2::{Http2, TLS_BYTES_MAX, Turns};
use crate::net::limits::Usage;
use crate::net::presence::Presence;
use crate::net::unix;
use futures_util::FutureExt as _;
use raft_kv_net::tls::Stream;
use socket2::{SockRef, TcpKeepalive};
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// The idle time before a TCP keepalive probe, and between probes. They detect a dead machine
/// without putting a time limit on a quiet stream or a paused process.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connection ends if its client takes none of the waiting output for this long, or answers no
/// probe. TCP sends no probes while output waits, and would retransmit for a quarter of an hour.
#[cfg(target_os = "linux")]
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The first and the longest pause between two checks of a connection that has unread input.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(1);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// An accepted connection.
pub(super) struct SharedStream {
    stream: Arc<Mutex<Stream>>,
    http2: Option<Http2>,
    usage: Usage,
    /// Set when the client sends something, or makes room for output that had to wait.
    has_moved: Arc<AtomicBool>,
    is_blocked: bool,
    /// When an HTTP/1.1 client has last sent something.
    read_at: Arc<Mutex<Instant>>,
}

impl SharedStream {
    /// Sets the socket's options and wraps it.
    pub(super) fn new(mut stream: Stream, http2: Option<Http2>, usage: Usage) -> io::Result<Self> {
        stream.limit_output(TLS_BYTES_MAX);
        if !unix::is_unix(stream.tcp()) {
            // Responses are small and clients wait for them, so Nagle's algorithm only adds
            // latency.
            stream.tcp().set_nodelay(true)?;
            let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
            SockRef::from(stream.tcp()).set_tcp_keepalive(&keepalive)?;
            #[cfg(target_os = "linux")]
            {
                SockRef::from(stream.tcp()).set_tcp_notsent_lowat(super::UNSENT_BYTES_MAX)?;
                SockRef::from(stream.tcp()).set_tcp_user_timeout(Some(SILENCE_MAX))?;
            }
        }
        Ok(Self {
            stream: Arc::new(Mutex::new(stream)),
            http2,
            usage,
            has_moved: Arc::default(),
            is_blocked: false,
            read_at: Arc::new(Mutex::new(Instant::now())),
        })
    }

    /// hyper's connection must run within the result.
    pub(super) fn turn_keeper(&self) -> TurnKeeper {
        TurnKeeper(self.http2.as_ref().map(|http2| (http2.turns(), self.stream.clone())))
    }

    pub(super) fn presence(&self) -> Presence {
        Presence::of(&self.stream)
    }

    /// Resolves when the client has closed its side, or the connection has failed. Returns for how
    /// long the client had been silent.
    pub(super) fn closed(&self) -> impl Future<Output = Duration> + use<> {
        let (presence, read_at) = (self.presence(), self.read_at.clone());
        async move {
            let (mut pause, mut unread_since) = (CHECK_INTERVAL_MIN, None);
            loop {
                poll_fn(|context| presence.poll_input(context)).await;
                // TLS ends with a record, which is unread input until the socket closes too.
                let (read_at, now) = (*lock(&read_at), Instant::now());
                if unread_since.is_none_or(|since| since < read_at) {
                    (pause, unread_since) = (CHECK_INTERVAL_MIN, Some(now));
                }
                if presence.has_left() {
                    return unread_since.unwrap_or(now) - read_at;
                }
                sleep(pause).await;
                pause = CHECK_INTERVAL_MAX.min(2 * pause);
            }
        }
    }

    /// Resolves once the client has been silent for a little more than `limit`.
    pub(super) fn silent_for(&self, limit: Duration) -> impl Future<Output = ()> + use<> {
        const CHECKS: u32 = 4;
        let (has_moved, mut misses) = (self.has_moved.clone(), 0);
        async move {
            while misses < CHECKS {
                sleep(limit / CHECKS).await;
                misses = if has_moved.swap(false, Ordering::Relaxed) { 0 } else { misses + 1 };
            }
        }
    }

    /// Unwraps the connection and registers it with the calling task's runtime.
    pub(super) fn move_to_current_runtime(self) -> io::Result<Stream> {
        let stream = Arc::into_inner(self.stream).ok_or(ErrorKind::ResourceBusy)?;
        stream.into_inner().unwrap_or_else(PoisonError::into_inner).move_to_current_runtime()
    }
}

/// Begins and ends the turns of an HTTP/2 connection's task. Any other connection may be upgraded,
/// and must then have only one owner.
pub(super) struct TurnKeeper(Option<(Turns, Arc<Mutex<Stream>>)>);

impl TurnKeeper {
    /// Runs the connection. Each poll is a turn.
    pub(super) fn run<F: Future + Unpin>(&self, mut serving: F) -> impl Future<Output = F::Output> {
        let mut is_yielding = false;
        poll_fn(move |context| {
            let Some((turns, stream)) = &self.0 else { return serving.poll_unpin(context) };
            // The runtime runs a task right after the one that has woken it. Yielding once lets the
            // other calls add their responses first.
            is_yielding = !is_yielding;
            if is_yielding {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            turns.begin();
            let polled = serving.poll_unpin(context);
            // An error recurs at the connection's next read or write.
            let _ = turns.poll_flush(Pin::new(&mut *lock(stream)), context);
            polled
        })
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, http2, usage, has_moved, read_at, .. } = self.get_mut();
        let (stream, start) = (&mut *lock(stream), buffer.filled().len());
        let polled = match http2 {
            None => Pin::new(stream).poll_read(context, buffer),
            Some(http2) => http2.poll_read(Pin::new(stream), context, buffer, usage),
        };
        if polled.is_ready() {
            has_moved.store(true, Ordering::Relaxed);
        }
        let count = buffer.filled().len() - start;
        if http2.is_none() && count > 0 {
            *lock(read_at) = Instant::now();
        }
        usage.record_traffic(count);
        polled
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, http2, usage, has_moved, is_blocked, .. } = self.get_mut();
        let written = match http2 {
            Some(http2) => http2.poll_write(Pin::new(&mut *lock(stream)), context, slices, usage),
            None => Pin::new(&mut *lock(stream)).poll_write_vectored(context, slices),
        };
        if std::mem::replace(is_blocked, written.is_pending()) && written.is_ready() {
            has_moved.store(true, Ordering::Relaxed);
        }
        // In HTTP/2 a write may be a mere reply to a ping, so there the bodies record progress.
        if http2.is_none() && matches!(written, Poll::Ready(Ok(_))) {
            usage.record_progress();
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.http2.is_some() {
            // The end of the turn does it.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut *lock(&self.stream)).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(http2) = &self.http2 {
            ready!(http2.turns().poll_flush(Pin::new(&mut *lock(&self.stream)), context))?;
        }
        Pin::new(&mut *lock(&self.stream)).poll_shutdown(context)
    }
}
