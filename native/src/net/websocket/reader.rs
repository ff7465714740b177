//! How much is read from a connection: in all, and before the others have their turn.
//!
//! To count messages is not enough: one may come in empty fragments without end (RFC 6455 §5.4), and none of them is
//! shown to us.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf, Take};
use tokio::net::tcp::OwnedReadHalf;
use tokio::task::yield_now;

/// Bytes of its ration that a connection uses up before it gives way. All sockets share the loop's thread, and tokio would let
/// each read a megabyte: 64 that sent empty fragments kept a leader from its heartbeats.
const TURN_BYTES: usize = 16 << 10;

/// The bytes that come on a connection.
#[derive(Debug)]
pub struct Reader {
    bytes: Take<OwnedReadHalf>,
    /// The whole ration, if there is one.
    ration: Option<u64>,
    /// How much of it was used since the connection last gave way.
    turn_bytes: usize,
}

impl Reader {
    /// One without a ration.
    pub fn new(bytes: OwnedReadHalf) -> Self {
        Self { bytes: bytes.take(u64::MAX), ration: None, turn_bytes: 0 }
    }

    /// Reads at most so many `bytes` from now on, in turn with other connections, and then ends. With `None` all that comes.
    pub fn ration(&mut self, bytes: Option<u64>) {
        self.bytes.set_limit(bytes.unwrap_or(u64::MAX));
        (self.ration, self.turn_bytes) = (bytes, 0);
    }

    /// Gives back `bytes` that were of use, up to the whole ration.
    pub fn refund(&mut self, bytes: usize) {
        let Some(ration) = self.ration else { return };
        self.bytes.set_limit(ration.min(self.bytes.limit() + bytes as u64));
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
            // A task that wakes itself would be back before the sockets and timers were looked at.
            ready!(pin!(yield_now()).poll(context));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.bytes).poll_read(context, buffer))?;
        if self.ration.is_some() {
            self.turn_bytes += buffer.filled().len() - before;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream, UnixStream};

    /// Reads more than two turns' bytes that are all there. Returns whether a byte on another socket was seen meanwhile.
    async fn gives_way(ration: Option<u64>, is_of_use: bool) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        let mut bytes = vec![0; 2 * TURN_BYTES + 1];
        sender.write_all(&bytes).await.unwrap();
        while connection.peek(&mut bytes).await.unwrap() < bytes.len() {}
        let mut reader = Reader::new(connection.into_split().0);
        reader.ration(ration);

        let (mut near, mut far) = UnixStream::pair().unwrap();
        let other = tokio::spawn(async move { far.read_u8().await });
        let reading = tokio::spawn(async move {
            near.write_u8(1).await.unwrap();
            for part in bytes.chunks_mut(TURN_BYTES / 4) {
                let read = reader.read_exact(part).await.unwrap();
                reader.refund(if is_of_use { read } else { 0 });
            }
            other.is_finished()
        });
        reading.await.unwrap()
    }

    #[tokio::test]
    async fn a_connection_that_uses_up_its_ration_gives_way_to_other_sockets() {
        assert!(gives_way(Some(1 << 20), false).await);
    }

    #[tokio::test]
    async fn short_requests_and_peers_are_read_in_one_go() {
        assert!(!gives_way(Some(1 << 20), true).await);
        assert!(!gives_way(None, false).await);
    }
}
