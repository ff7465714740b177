//! The one adapter between an HTTP/2 connection and h2.
//!
//! On the way in, [`authority`] repairs requests, the [`pacer`] makes connections take turns, and
//! [`calls`] cancels the calls that the client resets.
//! On the way out, [`output`] joins the writes of a turn, and [`resets`] finds h2's refusals.

mod authority;
mod calls;
mod frame;
mod output;
mod pacer;
mod resets;

pub(super) use calls::NewestCall;
pub(super) use frame::PAYLOAD_BYTES_MAX;
pub(super) use output::TLS_BYTES_MAX;

use super::refusals::{Refusal, RefusalLog};
use crate::inbox::Inbox;
use crate::net::limits::Usage;
use authority::Repair;
use output::Output;
use pacer::FramePacer;
use resets::ResetScanner;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

/// An HTTP/2 connection is closed if it sends more frames before anyone logs in. That is enough for
/// thousands of calls with an expired token.
const ANONYMOUS_FRAMES_MAX: u64 = 16_384;

/// The state of one connection.
pub(super) struct Http2 {
    /// `None` once the connection is known not to need it.
    repair: Option<Box<Repair>>,
    pacer: FramePacer,
    turns: Turns,
    resets: ResetScanner,
    log: RefusalLog,
}

/// What the connection's task does before and after it runs h2.
#[derive(Clone)]
pub(super) struct Turns {
    is_new: Arc<AtomicBool>,
    output: Arc<Mutex<Output>>,
}

impl Turns {
    pub(super) fn begin(&self) {
        self.is_new.store(true, Ordering::Relaxed);
    }

    /// Writes all output that is waiting.
    pub(super) fn poll_flush(
        &self,
        stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.output().poll_flush(stream, context)
    }

    fn output(&self) -> MutexGuard<'_, Output> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Http2 {
    pub(super) fn new(log: RefusalLog, inbox: Inbox) -> Self {
        let pacer = FramePacer::new(inbox);
        let turns = Turns { is_new: pacer.is_new_turn.clone(), output: Arc::default() };
        let repair = Some(Box::new(Repair::new()));
        Self { repair, pacer, turns, resets: ResetScanner::default(), log }
    }

    pub(super) fn turns(&self) -> Turns {
        self.turns.clone()
    }

    pub(super) fn newest_call(&self) -> NewestCall {
        self.pacer.newest_call()
    }

    /// Reads from `stream` on behalf of h2.
    pub(super) fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        usage: &Usage,
    ) -> Poll<io::Result<()>> {
        let polled = self.pacer.poll_read(context, buffer, |context, buffer| {
            self.repair.take_if(|repair| repair.is_finished());
            match &mut self.repair {
                Some(repair) => poll_repaired(repair, &self.log, stream, context, buffer),
                None => stream.poll_read(context, buffer),
            }
        });
        self.report_growth(usage);
        if self.pacer.frames > ANONYMOUS_FRAMES_MAX && !usage.has_owner() {
            usage.evict();
        }
        polled
    }

    /// Writes to `stream` on behalf of h2.
    pub(super) fn poll_write(
        &mut self,
        stream: Pin<&mut impl AsyncWrite>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        usage: &Usage,
    ) -> Poll<io::Result<usize>> {
        let written = self.turns.output().poll_write(stream, context, slices);
        self.pacer.on_write(written.is_ready(), context);
        self.report_growth(usage);
        let count = ready!(written)?;
        self.log_refusals(slices, count);
        Poll::Ready(Ok(count))
    }

    /// Reports the memory of h2's buffers, and of the input that it has not been given yet.
    fn report_growth(&self, usage: &Usage) {
        let held_bytes = self.repair.as_ref().map_or(0, |repair| repair.block_bytes());
        usage.set_grown_bytes(self.pacer.grown_bytes(usage.calls_peak()) + held_bytes);
    }

    /// Looks at the first `count` bytes of `slices`, which h2 has written.
    fn log_refusals(&mut self, slices: &[IoSlice<'_>], mut count: usize) {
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

fn poll_repaired(
    repair: &mut Repair,
    log: &RefusalLog,
    mut stream: Pin<&mut impl AsyncRead>,
    context: &mut Context<'_>,
    buffer: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    // One read from the socket can hold many blocks, and other connections need their turn.
    let budget = ready!(coop::poll_proceed(context));
    let start = buffer.filled().len();
    loop {
        if let Err(violation) = repair.read(buffer) {
            log.warn(Refusal::Connection, format_args!("{violation}; check that client"));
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
