//! Reads a socket only if something may have arrived.
//!
//! The WebSocket library zeroes its whole buffer before each read, also if the socket is empty. The
//! task of a link is woken at least as often to send as to receive, and on the driver's thread.

use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Tells the wake-ups of one stream from the others of its task.
pub(super) struct Readiness {
    signal: Arc<Signal>,
    waker: Waker,
}

#[derive(Default)]
struct Signal {
    /// Whether the stream was pending, and has not woken its task since.
    is_waiting: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_waiting.store(false, Ordering::SeqCst);
        self.task.wake();
    }
}

impl Readiness {
    pub(super) fn new() -> Self {
        let signal = Arc::<Signal>::default();
        Self { waker: signal.clone().into(), signal }
    }

    /// Polls `stream`, unless that is still pending. It must be the same in each call.
    pub(super) fn poll_next<S: Stream + Unpin>(
        &self,
        stream: &mut S,
        context: &Context<'_>,
    ) -> Poll<Option<S::Item>> {
        self.signal.task.register(context.waker());
        // The flag is set first, so that a wake-up during the poll is not lost.
        if self.signal.is_waiting.swap(true, Ordering::SeqCst) {
            return Poll::Pending;
        }
        let polled = stream.poll_next_unpin(&mut Context::from_waker(&self.waker));
        if polled.is_ready() {
            self.signal.is_waiting.store(false, Ordering::SeqCst);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream::poll_fn;
    use std::cell::Cell;
    use tokio::sync::mpsc;

    #[test]
    fn pending_stream_is_polled_again_only_after_its_wake_up() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (polls, readiness, task) = (Cell::new(0), Readiness::new(), Readiness::new());
        let mut stream = poll_fn(|context| {
            polls.set(polls.get() + 1);
            receiver.poll_recv(context)
        });
        let mut poll = || readiness.poll_next(&mut stream, &Context::from_waker(&task.waker));
        assert_eq!([poll(), poll(), poll()], [Poll::Pending; 3]);
        assert_eq!(polls.get(), 1);

        task.signal.is_waiting.store(true, Ordering::SeqCst);
        [1, 2].into_iter().for_each(|item| sender.send(item).unwrap());
        assert!(!task.signal.is_waiting.load(Ordering::SeqCst), "the task was not woken");
        assert_eq!([poll(), poll()], [Poll::Ready(Some(1)), Poll::Ready(Some(2))]);
        assert_eq!([poll(), poll()], [Poll::Pending; 2]);
        assert_eq!(polls.get(), 4);
    }
}
