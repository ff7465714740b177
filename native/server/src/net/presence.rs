//! Checks for a disconnect while hyper owns a connection.

use futures_util::FutureExt as _;
use raft_kv_net::tls::Stream;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use tokio::io::Interest;
use tokio::task::unconstrained;

/// Tells whether a client is still connected.
#[derive(Clone, Debug)]
pub(crate) struct Presence(Option<Weak<Mutex<Stream>>>);

impl Presence {
    pub(crate) const ALWAYS: Self = Self(None);

    pub(crate) fn of(stream: &Arc<Mutex<Stream>>) -> Self {
        Self(Some(Arc::downgrade(stream)))
    }

    /// Whether the client has closed its side, or the connection has failed.
    pub(crate) fn has_left(&self) -> bool {
        let Some(stream) = &self.0 else { return false };
        let Some(stream) = stream.upgrade() else { return true };
        let stream = stream.lock().unwrap_or_else(PoisonError::into_inner);
        // Peeking would not do: a TLS client sends a last record before it closes.
        let ready = unconstrained(stream.tcp().ready(Interest::READABLE)).now_or_never();
        ready.is_some_and(|ready| !ready.is_ok_and(|ready| !ready.is_read_closed()))
    }

    /// Ready while input is waiting, or once the client [has left](Self::has_left). Only the task
    /// that reads the connection may call this, after its reads.
    pub(crate) fn poll_input(&self, context: &mut Context<'_>) -> Poll<()> {
        let Some(stream) = self.0.as_ref().and_then(Weak::upgrade) else { return Poll::Ready(()) };
        let stream = stream.lock().unwrap_or_else(PoisonError::into_inner);
        stream.tcp().poll_read_ready(context).map(drop)
    }
}
