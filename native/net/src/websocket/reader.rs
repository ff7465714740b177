//! A connection whose reads have a byte limit and yield cooperatively.
//!
//! Limiting messages is not enough: one message can consist of an endless stream of empty
//! fragments (RFC 6455 §5.4), which the WebSocket library never surfaces.

use crate::tls::Stream;
use std::any::Any;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, Take};
use tokio::task::yield_now;

/// How many bytes of its limit a connection may use before it yields. All sockets share the
/// driver's thread, and tokio alone would let each read 1 MB at a time: 64 connections sending
/// empty fragments were enough to delay a leader's heartbeats.
const TURN_BYTES: usize = 16 << 10;

/// Sees a connection's input before the WebSocket library does, and can hold it back.
pub trait Gate: Any + fmt::Debug + Send + Sync {
    /// Fills `buffer` from `source`, or with input that it held back earlier.
    fn poll_read(
        &mut self,
        context: &mut Context,
        buffer: &mut ReadBuf,
        source: Pin<&mut dyn AsyncRead>,
    ) -> Poll<io::Result<()>>;
}

/// A connection with limited reads. Writes pass through.
#[derive(Debug)]
pub struct Reader {
    bytes: Take<Stream>,
    /// The full read limit, if one is set. `bytes` tracks the remainder.
    limit: Option<u64>,
    /// Bytes of the limit used since the last yield.
    turn_bytes: usize,
    /// Set whenever the connection yields bytes.
    pub(super) has_read: Arc<AtomicBool>,
    /// If set, all input passes through it.
    pub gate: Option<Box<dyn Gate>>,
}

impl Reader {
    /// Creates a reader without a limit.
    pub fn new(bytes: Stream) -> Self {
        Self {
            bytes: bytes.take(u64::MAX),
            limit: None,
            turn_bytes: 0,
            has_read: Arc::default(),
            gate: None,
        }
    }

    /// The connection.
    pub fn connection(&self) -> &Stream {
        self.bytes.get_ref()
    }

    /// The connection, to change its settings.
    pub fn connection_mut(&mut self) -> &mut Stream {
        self.bytes.get_mut()
    }

    /// Reports end of file after `bytes` more bytes. `None` removes the limit, and the yielding.
    pub fn set_limit(&mut self, bytes: Option<u64>) {
        self.bytes.set_limit(bytes.unwrap_or(u64::MAX));
        (self.limit, self.turn_bytes) = (bytes, 0);
    }

    /// Credits `bytes` back, up to the full limit.
    pub fn refund(&mut self, bytes: usize) {
        let Some(limit) = self.limit else { return };
        self.bytes.set_limit(limit.min(self.bytes.limit() + bytes as u64));
        self.turn_bytes = self.turn_bytes.saturating_sub(bytes);
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context,
        buffer: &mut ReadBuf,
    ) -> Poll<io::Result<()>> {
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            // Waking ourselves would poll this task again before the runtime polls I/O and timers.
            ready!(pin!(yield_now()).poll(context));
        }
        let before = buffer.filled().len();
        let Self { bytes, gate, has_read, .. } = &mut *self;
        let remaining = bytes.limit();
        let source = Pin::new(&mut *bytes);
        let polled = match gate {
            Some(gate) => gate.poll_read(context, buffer, source),
            None => source.poll_read(context, buffer),
        };
        if bytes.limit() < remaining {
            has_read.store(true, Ordering::Relaxed);
        }
        ready!(polled)?;
        if self.limit.is_some() {
            self.turn_bytes += buffer.filled().len() - before;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Reader {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.bytes.get_mut()).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(self.bytes.get_mut()).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(self.bytes.get_mut()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream, UnixStream};

    /// Reads more than two turns' worth of buffered bytes. Returns whether another socket was
    /// served in the meantime.
    async fn yields(limit: Option<u64>, is_refunded: bool) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        let mut bytes = vec![0; 2 * TURN_BYTES + 1];
        sender.write_all(&bytes).await.unwrap();
        while connection.peek(&mut bytes).await.unwrap() < bytes.len() {}
        let mut reader = Reader::new(Stream::plain(connection));
        reader.set_limit(limit);

        let (mut near, mut far) = UnixStream::pair().unwrap();
        let other = tokio::spawn(async move { far.read_u8().await });
        let reading = tokio::spawn(async move {
            near.write_u8(1).await.unwrap();
            for part in bytes.chunks_mut(TURN_BYTES / 4) {
                let read = reader.read_exact(part).await.unwrap();
                reader.refund(if is_refunded { read } else { 0 });
            }
            other.is_finished()
        });
        reading.await.unwrap()
    }

    #[tokio::test]
    async fn limited_connection_yields_to_other_sockets() {
        assert!(yields(Some(1 << 20), false).await);
    }

    #[tokio::test]
    async fn refunded_and_unlimited_reads_do_not_yield() {
        assert!(!yields(Some(1 << 20), true).await);
        assert!(!yields(None, false).await);
    }
}
