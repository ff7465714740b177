//! A connection that can be checked for a disconnect while hyper owns it.

use super::http2::Http2Filter;
use super::pacer::Pacer;
use crate::net::limits::Usage;
use crate::net::presence::Presence;
use raft_net::tls::Stream;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// The idle time before a TCP keepalive probe, and between probes. They detect a dead machine
/// without putting a time limit on a quiet stream or a paused process.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// How often [`SharedStream::closed`] checks the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// An accepted connection.
pub(super) struct SharedStream {
    stream: Arc<Mutex<Stream>>,
    http2: Option<Http2Filter>,
    pub(super) pacer: Pacer,
    usage: Usage,
}

impl SharedStream {
    /// Sets the socket's options and wraps it.
    pub(super) fn new(
        stream: Stream,
        http2: Option<Http2Filter>,
        usage: Usage,
    ) -> io::Result<Self> {
        // Responses are small and clients wait for them, so Nagle's algorithm only adds latency.
        stream.tcp().set_nodelay(true)?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        SockRef::from(stream.tcp()).set_tcp_keepalive(&keepalive)?;
        #[cfg(target_os = "linux")]
        SockRef::from(stream.tcp()).set_tcp_notsent_lowat(super::UNSENT_BYTES_MAX)?;
        Ok(Self { stream: Arc::new(Mutex::new(stream)), http2, pacer: Pacer::default(), usage })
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

    /// Unwraps the connection and registers it with the calling task's runtime.
    pub(super) fn move_to_current_runtime(self) -> io::Result<Stream> {
        let stream = Arc::into_inner(self.stream).ok_or(ErrorKind::ResourceBusy)?;
        stream.into_inner().unwrap_or_else(PoisonError::into_inner).move_to_current_runtime()
    }
}

fn lock(stream: &Mutex<Stream>) -> MutexGuard<'_, Stream> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, http2, pacer, .. } = self.get_mut();
        let stream = &mut *lock(stream);
        pacer.poll_read(context, buffer, |context, buffer| match http2 {
            Some(filter) => filter.poll_read(Pin::new(stream), context, buffer),
            None => Pin::new(stream).poll_read(context, buffer),
        })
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
        let Self { stream, http2, pacer, usage } = self.get_mut();
        let written = Pin::new(&mut *lock(stream)).poll_write_vectored(context, slices);
        pacer.on_write(written.is_ready(), context);
        let count = ready!(written)?;
        // In HTTP/2 a write may be a mere reply to a ping, so there the bodies record progress.
        if pacer.is_http1 {
            usage.record_progress();
        }
        if let Some(filter) = http2 {
            filter.wrote(slices, count);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut *lock(&self.stream)).poll_flush(context);
        self.get_mut().pacer.on_write(flushed.is_ready(), context);
        flushed
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_shutdown(context)
    }
}
