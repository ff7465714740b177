//! A connection that can be checked for a disconnect while hyper owns it.

use futures_util::FutureExt as _;
use raft_net::tls::Stream;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::time::sleep;

/// The idle time before a TCP keepalive probe, and between probes. They detect a dead machine
/// without putting a time limit on a quiet stream or a paused process.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How often [`SharedStream::closed`] checks the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// An accepted connection. Only its own task takes the lock.
pub(super) struct SharedStream(Arc<Mutex<Stream>>);

impl SharedStream {
    /// Sets the socket's options and wraps it.
    pub(super) fn new(stream: Stream) -> io::Result<Self> {
        // Responses are small and clients wait for them, so Nagle's algorithm only adds latency.
        stream.tcp().set_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        SockRef::from(stream.tcp()).set_tcp_keepalive(&keepalive)?;
        Ok(Self(Arc::new(Mutex::new(stream))))
    }

    /// Resolves some time after the client has closed its side, or the connection has failed.
    pub(super) fn closed(&self) -> impl Future<Output = ()> + use<> {
        let stream = Arc::downgrade(&self.0);
        async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                if !stream.upgrade().is_some_and(|stream| Self(stream).is_open()) {
                    return;
                }
            }
        }
    }

    fn is_open(&self) -> bool {
        // Peeking would not do: a TLS client sends a last record before it closes.
        let ready = self.lock().tcp().ready(Interest::READABLE).now_or_never();
        ready.is_none_or(|ready| ready.is_ok_and(|ready| !ready.is_read_closed()))
    }

    /// Unwraps the connection and registers it with the calling task's runtime.
    pub(super) fn move_to_current_runtime(self) -> io::Result<Stream> {
        let stream = Arc::into_inner(self.0).ok_or(ErrorKind::ResourceBusy)?;
        stream.into_inner().unwrap_or_else(PoisonError::into_inner).move_to_current_runtime()
    }

    fn lock(&self) -> MutexGuard<'_, Stream> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.lock()).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_shutdown(context)
    }
}
