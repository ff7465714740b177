//! Makes HTTP/2 connections take turns.
//!
//! h2 allocates for every frame that it can read, before the gate has seen the first call, and it
//! keeps reading while the client ignores the responses. The pacer forwards a bounded amount each
//! time that the connection's task runs, and no new calls while the socket accepts no output.
//!
//! h2's queues and tables keep their largest size until the connection ends, so the pacer also
//! tracks how large they may have become.

use super::calls::{Calls, NewestCall};
use super::frame::{CONTINUATION, END_HEADERS, HEADERS, Head, PAYLOAD_BYTES_MAX, Piece, Scanner};
use super::output;
use crate::inbox::Inbox;
use crate::net::held::Held;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// A turn ends with the frame that reaches this cost. A frame costs its length and some more.
const TURN_COST: usize = 32 << 10;
const FRAME_COST: usize = 192;
const CALL_COST: usize = 640;

/// How many calls may begin while the output is blocked.
const BLOCKED_CALLS_MAX: usize = 32;

/// What h2 keeps for each frame that it has queued, and for each stream that it has had open at
/// once, in bytes. Both include the spare capacity of its tables.
const FRAME_BYTES: usize = 512;
const STREAM_BYTES: usize = 1_536;

/// The most memory of a partly decoded header block. One byte of HPACK can stand for a header.
const OPEN_BLOCK_BYTES: usize = 160 << 10;

/// What waits in our buffer and in that of TLS while the output is blocked, in bytes.
const BLOCKED_BYTES: usize = output::BYTES_MAX + output::TLS_BYTES_MAX;

/// Growth is reported in multiples of this, so that it rarely changes.
const GROWTH_STEP_BYTES: usize = 8 << 10;

/// Follows the input of an HTTP/2 connection.
pub(super) struct FramePacer {
    /// The connection's task sets this whenever it is polled.
    pub(super) is_new_turn: Arc<AtomicBool>,
    cost: usize,
    /// The number of frames so far.
    pub(super) frames: u64,
    /// The memory that h2 needs for the frames of this turn, and its highest value.
    turn_bytes: usize,
    turn_bytes_peak: usize,
    /// The length of the header block that has not ended yet, and the longest so far.
    open_block: Option<usize>,
    block_peak: usize,
    /// Whether the current frame is the last of its header block.
    ends_block: bool,
    /// The calls since the output became blocked, if it is.
    blocked_calls: Option<usize>,
    scanner: Scanner,
    calls: Calls,
    /// Input that has to wait for a later read.
    held: Held,
}

impl FramePacer {
    pub(super) fn new(inbox: Inbox) -> Self {
        Self {
            is_new_turn: Arc::default(),
            cost: 0,
            frames: 0,
            turn_bytes: 0,
            turn_bytes_peak: 0,
            open_block: None,
            block_peak: 0,
            ends_block: false,
            blocked_calls: None,
            scanner: Scanner::of_client(),
            calls: Calls::new(inbox),
            held: Held::default(),
        }
    }

    pub(super) fn newest_call(&self) -> NewestCall {
        self.calls.newest()
    }

    fn is_blocked(&self) -> bool {
        self.blocked_calls.is_some_and(|calls| calls >= BLOCKED_CALLS_MAX)
    }

    /// By how many bytes the buffers may have grown, if there were `calls_peak` calls at once.
    pub(super) fn grown_bytes(&self, calls_peak: usize) -> usize {
        let kept = self.turn_bytes_peak + calls_peak * STREAM_BYTES + 3 * self.block_peak;
        let passing = self.open_block.map_or(0, |_| OPEN_BLOCK_BYTES)
            + self.blocked_calls.map_or(0, |_| BLOCKED_BYTES);
        (kept + passing) / GROWTH_STEP_BYTES * GROWTH_STEP_BYTES
    }

    fn on_frame(&mut self, head @ Head { length, kind, .. }: Head) {
        let is_call = kind == HEADERS;
        self.calls.on_frame(head);
        self.frames += 1;
        self.cost += length + if is_call { CALL_COST } else { FRAME_COST };
        self.blocked_calls = self.blocked_calls.map(|calls| calls + usize::from(is_call));
        self.turn_bytes += length + if is_call { STREAM_BYTES } else { FRAME_BYTES };
        self.turn_bytes_peak = self.turn_bytes_peak.max(self.turn_bytes);
        if is_call || kind == CONTINUATION {
            let block = self.open_block.unwrap_or(0) + length;
            self.block_peak = self.block_peak.max(block);
            // A block stays open until its last frame has arrived in full.
            self.open_block = (!is_call || !head.has(END_HEADERS)).then_some(block);
            self.ends_block = head.has(END_HEADERS);
        }
    }

    fn must_stop(&self) -> bool {
        self.scanner.is_between_frames() && (self.cost >= TURN_COST || self.is_blocked())
    }

    /// Records whether the socket has accepted output.
    pub(super) fn on_write(&mut self, is_accepted: bool, context: &Context<'_>) {
        if is_accepted && self.is_blocked() {
            context.waker().wake_by_ref();
        }
        self.blocked_calls = if is_accepted { None } else { self.blocked_calls.or(Some(0)) };
    }

    /// Fills `buffer` through `read`, unless the turn is over.
    pub(super) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        read: impl FnOnce(&mut Context<'_>, &mut ReadBuf<'_>) -> Poll<io::Result<()>>,
    ) -> Poll<io::Result<()>> {
        if self.is_new_turn.swap(false, Relaxed) {
            (self.cost, self.turn_bytes) = (0, 0);
        }
        if !self.calls.begin_read() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.must_stop() {
            if !self.is_blocked() {
                context.waker().wake_by_ref();
            }
            return Poll::Pending;
        }
        let (start, mut held) = (buffer.filled().len(), std::mem::take(&mut self.held));
        if held.is_empty() {
            ready!(read(context, buffer))?;
            held.keep_after(start + self.scan(&buffer.filled()[start..]), buffer);
        } else {
            let fitting = held.bytes().len().min(buffer.remaining());
            held.release(self.scan(&held.bytes()[..fitting]), buffer);
        }
        self.held = held;
        Poll::Ready(Ok(()))
    }

    /// Follows the frames in `input`, and returns how many bytes belong to this read.
    fn scan(&mut self, input: &[u8]) -> usize {
        let mut rest = input;
        while !self.must_stop()
            && self.calls.is_reading()
            && let Some(piece) = self.scanner.next(&mut rest)
        {
            if let Piece::Head(head) = piece {
                // h2 ends the connection instead of reading a longer frame.
                self.on_frame(Head { length: head.length.min(PAYLOAD_BYTES_MAX), ..head });
            }
            self.open_block.take_if(|_| self.scanner.is_between_frames() && self.ends_block);
        }
        input.len() - rest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::{HEAD_BYTES, PREFACE, RST_STREAM, encode};
    use super::*;
    use raft_kv_protocol::config::{Limits, Timing};
    use std::pin::Pin;
    use std::task::Waker;
    use tokio::io::AsyncRead as _;

    fn new_pacer() -> FramePacer {
        FramePacer::new(Inbox::new(Timing::default(), Limits::default()).0)
    }

    /// Returns the number of bytes that one turn forwards, in reads of `size`.
    fn turn(pacer: &mut FramePacer, input: &mut &[u8], size: usize) -> usize {
        pacer.is_new_turn.store(true, Relaxed);
        let read = || {
            let (context, mut bytes) = (&mut Context::from_waker(Waker::noop()), vec![0; size]);
            let buffer = &mut ReadBuf::new(&mut bytes);
            let _ =
                pacer.poll_read(context, buffer, |cx, to| Pin::new(&mut *input).poll_read(cx, to));
            Some(buffer.filled().len()).filter(|count| *count > 0)
        };
        std::iter::from_fn(read).sum()
    }

    #[test]
    fn burst_of_frames_counts_for_good_and_a_header_block_until_it_ends() {
        let mut pacer = new_pacer();
        let mut grown_after = |input: &[u8]| {
            turn(&mut pacer, &mut { input }, 4_096);
            pacer.grown_bytes(1)
        };
        let last = encode(CONTINUATION, END_HEADERS, 1, &[0x90]);
        assert_eq!(grown_after(PREFACE), 0);
        assert_eq!(grown_after(&encode(HEADERS, 0, 1, &[0x90])), OPEN_BLOCK_BYTES);
        assert_eq!(grown_after(&last[..HEAD_BYTES]), OPEN_BLOCK_BYTES);
        assert_eq!(grown_after(&last[HEAD_BYTES..]), 0);
        assert_eq!(grown_after(&encode(0, 0, 1, &[0]).repeat(160)), 160 * FRAME_BYTES);
        assert_eq!(grown_after(&encode(0, 0, 1, &[0])), 160 * FRAME_BYTES);
    }

    #[test]
    fn reset_cancels_its_own_call_before_the_next_one_arrives() {
        let call = |stream| encode(HEADERS, END_HEADERS, stream, &[0x90]);
        let reset = |stream| encode(RST_STREAM, 0, stream, &[0, 0, 0, 8]);
        let frames = [call(1), call(3), call(5), reset(5), call(9), reset(1), reset(7), call(11)];
        let sent = [PREFACE, &frames.concat()].concat();
        for size in [1, 7, 4_096] {
            let (inbox, _) = Inbox::new(Timing::default(), Limits::default());
            let (pacer, input) = (&mut FramePacer::new(inbox.clone()), &mut &sent[..]);
            let (mut calls, mut seen) = (Vec::new(), Vec::new());
            for stream in [1, 3, 5, 9, 11] {
                turn(pacer, input, size);
                // h2 refuses this stream, so the service never sees it.
                if stream != 3 {
                    calls.push(pacer.newest_call().take().unwrap());
                    seen.push(Vec::from_iter(calls.iter().map(|it| u8::from(it.is_cancelled()))));
                }
            }
            assert_eq!(seen, [&[0][..], &[0, 1], &[1, 1, 0], &[1, 1, 0, 0]]);
            assert!(inbox.take_abandoned());
        }
    }

    #[test]
    fn calls_are_limited_per_turn_and_stop_while_the_client_does_not_read() {
        let sent = [PREFACE, &encode(HEADERS, 0, 1, &[0]).repeat(1_000)].concat();
        let context = Context::from_waker(Waker::noop());
        for size in [1, 7, 4_096] {
            let (pacer, input) = (&mut new_pacer(), &mut &sent[..]);
            assert_eq!(turn(pacer, input, size), PREFACE.len() + 520);
            pacer.on_write(false, &context);
            assert_eq!([(); 2].map(|()| turn(pacer, input, size)), [10 * BLOCKED_CALLS_MAX, 0]);
            pacer.on_write(true, &context);
            assert_eq!(turn(pacer, input, size), 520);
        }
    }
}
