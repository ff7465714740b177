//! A connection that can be checked for a disconnect while hyper owns it.

use super::http2::Http2Filter;
use super::output::Output;
use super::pacer::FramePacer;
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
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// The idle time before a TCP keepalive probe, and between probes. They detect a dead machine
/// without putting a time limit on a quiet stream or a paused process.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connection ends if its client takes none of the waiting output for this long, or answers no
/// probe. TCP sends no probes while output waits, and would retransmit for a quarter of an hour.
#[cfg(target_os = "linux")]
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// How often [`SharedStream::closed`] checks the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How much encrypted output may wait for the socket, in bytes.
pub(super) const TLS_OUTPUT_BYTES_MAX: usize = 36 << 10;

/// An HTTP/2 connection is closed if it sends more frames before anyone logs in. That is enough for
/// thousands of calls with an expired token.
const ANONYMOUS_FRAMES_MAX: u64 = 16_384;

/// An accepted connection.
pub(super) struct SharedStream {
    stream: Arc<Mutex<Stream>>,
    http2: Option<Http2Filter>,
    /// Used only for HTTP/2.
    output: Arc<Mutex<Output>>,
    pacer: FramePacer,
    usage: Usage,
    /// Set when the client sends something, or makes room for output that had to wait.
    has_moved: Arc<AtomicBool>,
    is_blocked: bool,
}

impl SharedStream {
    /// Sets the socket's options and wraps it.
    pub(super) fn new(
        mut stream: Stream,
        http2: Option<Http2Filter>,
        usage: Usage,
    ) -> io::Result<Self> {
        stream.limit_output(TLS_OUTPUT_BYTES_MAX);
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
            output: Arc::default(),
            pacer: FramePacer::default(),
            usage,
            has_moved: Arc::default(),
            is_blocked: false,
        })
    }

    /// hyper's connection must run within the result.
    pub(super) fn turn_keeper(&self) -> TurnKeeper {
        let stream = self.http2.is_some().then(|| self.stream.clone());
        TurnKeeper {
            is_new_turn: self.pacer.is_new_turn.clone(),
            stream,
            output: self.output.clone(),
        }
    }

    pub(super) fn presence(&self) -> Presence {
        Presence::of(&self.stream)
    }

    /// Resolves some time after the client has closed its side, or the connection has failed.
    pub(super) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let presence = self.presence();
        async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                if presence.has_left() {
                    return;
                }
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

/// Begins and ends the turns of a connection's task.
pub(super) struct TurnKeeper {
    is_new_turn: Arc<AtomicBool>,
    /// Set for HTTP/2. Any other connection may be upgraded, and must then have only one owner.
    stream: Option<Arc<Mutex<Stream>>>,
    output: Arc<Mutex<Output>>,
}

impl TurnKeeper {
    /// Runs the connection. Tells its pacer before each poll, and writes its output afterwards.
    pub(super) fn run<F: Future + Unpin>(&self, mut serving: F) -> impl Future<Output = F::Output> {
        let mut is_yielding = false;
        poll_fn(move |context| {
            // The runtime runs a task right after the one that has woken it. Yielding once lets the
            // other calls add their responses first.
            is_yielding = !is_yielding && self.stream.is_some();
            if is_yielding {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.is_new_turn.store(true, Ordering::Relaxed);
            let polled = serving.poll_unpin(context);
            if let Some(stream) = &self.stream {
                // An error recurs at the connection's next read or write.
                let _ = lock(&self.output).poll_flush(Pin::new(&mut *lock(stream)), context);
            }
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
        let Self { stream, http2, pacer, usage, has_moved, .. } = self.get_mut();
        let (stream, start) = (&mut *lock(stream), buffer.filled().len());
        let polled = match http2 {
            None => Pin::new(stream).poll_read(context, buffer),
            Some(filter) => pacer.poll_read(context, buffer, |context, buffer| {
                filter.poll_read(Pin::new(stream), context, buffer)
            }),
        };
        if polled.is_ready() {
            has_moved.store(true, Ordering::Relaxed);
        }
        usage.record_traffic(buffer.filled().len() - start);
        if let Some(filter) = http2 {
            usage.set_grown_bytes(pacer.grown_bytes(usage.calls_peak()) + filter.held_bytes());
        }
        if pacer.frames > ANONYMOUS_FRAMES_MAX && !usage.has_owner() {
            usage.evict();
        }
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
        let Self { stream, http2, output, pacer, usage, has_moved, is_blocked } = self.get_mut();
        let written = match http2 {
            Some(_) => lock(output).poll_write(Pin::new(&mut *lock(stream)), context, slices),
            None => Pin::new(&mut *lock(stream)).poll_write_vectored(context, slices),
        };
        if std::mem::replace(is_blocked, written.is_pending()) && written.is_ready() {
            has_moved.store(true, Ordering::Relaxed);
        }
        pacer.on_write(written.is_ready(), context);
        if let Some(filter) = http2 {
            usage.set_grown_bytes(pacer.grown_bytes(usage.calls_peak()) + filter.held_bytes());
        }
        let count = ready!(written)?;
        match http2 {
            // In HTTP/2 a write may be a mere reply to a ping, so there the bodies record progress.
            Some(filter) => filter.wrote(slices, count),
            None => usage.record_progress(),
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.http2.is_some() {
            // The end of the turn does it.
            return Poll::Ready(Ok(()));
        }
        let flushed = Pin::new(&mut *lock(&self.stream)).poll_flush(context);
        self.get_mut().pacer.on_write(flushed.is_ready(), context);
        flushed
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(lock(&self.output).poll_flush(Pin::new(&mut *lock(&self.stream)), context))?;
        Pin::new(&mut *lock(&self.stream)).poll_shutdown(context)
    }
}
