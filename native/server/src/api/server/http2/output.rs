//! Joins what an HTTP/2 connection writes in one turn into one system call.
//!
//! h2 flushes after nearly every data frame, so each response would take a packet or two.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

/// The most bytes that wait. It is enough for the largest frame.
pub(super) const BYTES_MAX: usize = 20 << 10;

/// How much encrypted output may wait for the socket, in bytes.
pub(in crate::api::server) const TLS_BYTES_MAX: usize = 36 << 10;

/// Output that has not been written yet. It takes no memory while it is empty.
#[derive(Debug, Default)]
pub(super) struct Output(Vec<u8>);

impl Output {
    /// Keeps `slices` if they fit. Otherwise writes them together with what is waiting.
    pub(super) fn poll_write(
        &mut self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        while self.0.len() + length > BYTES_MAX {
            let all = [&[IoSlice::new(&self.0)], slices].concat();
            let count = ready!(stream.as_mut().poll_write_vectored(context, &all))?;
            if let beyond @ 1.. = self.advance(count)? {
                return Poll::Ready(Ok(beyond));
            }
        }
        self.0.reserve_exact(BYTES_MAX - self.0.len());
        slices.iter().for_each(|slice| self.0.extend_from_slice(slice));
        Poll::Ready(Ok(length))
    }

    /// Writes all that is waiting.
    pub(super) fn poll_flush(
        &mut self,
        mut stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.0.is_empty() {
            let count = ready!(stream.as_mut().poll_write(context, &self.0))?;
            self.advance(count)?;
        }
        self.0 = Vec::new();
        stream.poll_flush(context)
    }

    /// Removes `count` written bytes, and returns how many of them were not waiting here.
    fn advance(&mut self, count: usize) -> io::Result<usize> {
        let own = self.0.drain(..count.min(self.0.len())).len();
        if count == 0 { Err(ErrorKind::WriteZero.into()) } else { Ok(count - own) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt as _, duplex};

    #[tokio::test]
    async fn partial_writes_lose_and_repeat_nothing() {
        let sent: Vec<u8> = (0..200_000_u32).map(|it| (it % 251) as u8).collect();
        for (capacity, length) in [(100, 7_000), (15_000, 16_393), (30_000, 50_000), (1 << 20, 9)] {
            let ((mut near, mut far), mut received, mut rest) =
                (duplex(capacity), Vec::new(), &sent[..]);
            let writing = async move {
                let mut output = Output::default();
                while !rest.is_empty() {
                    let slices = [IoSlice::new(&rest[..length.min(rest.len())])];
                    rest =
                        &rest[poll_fn(|it| output.poll_write(Pin::new(&mut near), it, &slices))
                            .await?..];
                }
                poll_fn(|it| output.poll_flush(Pin::new(&mut near), it)).await
            };
            tokio::try_join!(writing, far.read_to_end(&mut received)).unwrap();
            assert!(received == sent);
        }
    }
}
