//! The layer between an HTTP/2 connection and h2: repairs requests, and logs h2's refusals.

use super::authority::Repair;
use super::refusals::{Refusal, RefusalLog};
use super::resets::ResetScanner;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::task::coop;

pub(super) struct Http2Filter {
    /// `None` once the connection is known not to need it.
    repair: Option<Box<Repair>>,
    resets: ResetScanner,
    log: RefusalLog,
}

impl Http2Filter {
    pub(super) fn new(log: RefusalLog) -> Self {
        Self { repair: Some(Box::new(Repair::new())), resets: ResetScanner::default(), log }
    }

    /// The memory of the input that h2 has not been given yet, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.repair.as_ref().map_or(0, |repair| repair.block_bytes())
    }

    /// Reads from `stream` on behalf of h2.
    pub(super) fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.repair.take_if(|repair| repair.is_finished());
        let Some(repair) = &mut self.repair else { return stream.poll_read(context, buffer) };
        // One read from the socket can hold many blocks, and other connections need their turn.
        let budget = ready!(coop::poll_proceed(context));
        let start = buffer.filled().len();
        loop {
            if let Err(violation) = repair.read(buffer) {
                self.log.warn(Refusal::Connection, format_args!("{violation}; check that client"));
                return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, violation)));
            }
            if buffer.filled().len() > start {
                budget.made_progress();
                return Poll::Ready(Ok(()));
            }
            ready!(stream.as_mut().poll_read(context, buffer))?;
            if buffer.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            repair.push(&buffer.filled()[start..]);
            buffer.set_filled(start);
        }
    }

    /// Records that h2 has written the first `count` bytes of `slices`.
    pub(super) fn wrote(&mut self, slices: &[IoSlice<'_>], mut count: usize) {
        for slice in slices {
            let written = &slice[..count.min(slice.len())];
            count -= written.len();
            self.resets.scan(written, |refusal, reason| {
                let advice = "check that client, or set RUST_LOG=h2=debug for details";
                self.log.warn(refusal, format_args!("{reason}; {advice}"));
            });
        }
    }
}
