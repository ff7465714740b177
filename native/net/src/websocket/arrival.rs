//! Tells a message that arrives slowly from a connection that is silent.
//!
//! The WebSocket library yields only whole messages. A timeout around it would fail a large message
//! on a slow link, however often that is repeated.

use super::{ConnectionError, Encoding, PingLimiter, Socket, decode};
use futures_util::{Stream, StreamExt as _};
use raft_kv_protocol::wire::Frame;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The least time between two reports of progress, and before the first.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// What has arrived on a socket.
#[derive(Debug)]
pub enum Arrival<T> {
    /// The socket's next item.
    Whole(Option<T>),
    /// More bytes of a message that is taking a while.
    Progress,
}

/// Reads a socket, and reports the progress of slow messages.
#[derive(Debug)]
pub struct Arrivals {
    has_read: Arc<AtomicBool>,
    /// When the incomplete message began, or was last reported.
    since: Option<Instant>,
}

impl Arrivals {
    /// Prepares to read `socket`, which may be split afterwards.
    pub fn of(socket: &Socket) -> Self {
        Self { has_read: socket.get_ref().has_read.clone(), since: None }
    }

    /// Waits for the next arrival. `messages` is the socket or its reading half. Cancel safe.
    pub async fn next<S: Stream + Unpin>(&mut self, messages: &mut S) -> Arrival<S::Item> {
        poll_fn(|context| {
            self.has_read.store(false, Ordering::Relaxed);
            if let Poll::Ready(item) = messages.poll_next_unpin(context) {
                self.since = None;
                return Poll::Ready(Arrival::Whole(item));
            }
            if self.has_read.load(Ordering::Relaxed) {
                let now = Instant::now();
                if now - *self.since.get_or_insert(now) >= REPORT_INTERVAL {
                    self.since = Some(now);
                    return Poll::Ready(Arrival::Progress);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Reads the next frame, for as long as its bytes keep arriving.
///
/// # Errors
/// As for [`next_frame`](super::next_frame), or nothing but pings arrives for `silence_max`.
pub async fn next_frame_unless_silent(
    socket: &mut Socket,
    silence_max: Duration,
) -> Result<Frame, ConnectionError> {
    receive(socket, silence_max).await.map(|(frame, _)| frame)
}

pub(super) async fn receive(
    socket: &mut Socket,
    silence_max: Duration,
) -> Result<(Frame, Encoding), ConnectionError> {
    let (mut arrivals, mut pings) = (Arrivals::of(socket), PingLimiter::default());
    let mut moved_at = Instant::now();
    loop {
        match timeout(silence_max.saturating_sub(moved_at.elapsed()), arrivals.next(socket)).await {
            Ok(Arrival::Progress) => moved_at = Instant::now(),
            Ok(Arrival::Whole(received)) => match decode(received)? {
                Some(frame) => return Ok(frame),
                None => pings.count()?,
            },
            Err(_) => return Err(ConnectionError::Closed("timed out".to_owned())),
        }
    }
}
