//! Cancels a call at the place in the input where its client has reset the stream.
//!
//! hyper only wakes the task of such a call, and the task of a later call could run first. Its
//! write would then be overwritten by the cancelled one.
//!
//! hyper does not tell which stream a call belongs to. So h2 gets one new stream at a time: once a
//! read has been pending, h2 has either handed that stream to the service, or refused it.

use super::frame::{HEADERS, Head, RST_STREAM};
use crate::inbox::{Cancellation, Inbox};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The calls that have ended are not removed from a shorter list.
const PRUNED_MIN: usize = 16;

/// Follows the streams of one connection.
pub(super) struct Calls {
    inbox: Inbox,
    /// The calls that may not have ended, in the order of their streams.
    open: Vec<(u32, Cancellation)>,
    /// The length at which the calls that have ended are removed.
    prune_at: usize,
    last_stream: u32,
    newest: NewestCall,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Reading,
    /// The last stream has begun before the service has taken the previous one.
    MustPause,
    HasPaused,
}

/// The cancellation of the call that h2 hands to the service next.
#[derive(Clone, Default)]
pub(in crate::api::server) struct NewestCall(Arc<Mutex<Option<Cancellation>>>);

impl NewestCall {
    pub(in crate::api::server) fn take(&self) -> Option<Cancellation> {
        self.lock().take()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Cancellation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Calls {
    pub(super) fn new(inbox: Inbox) -> Self {
        Self {
            inbox,
            open: Vec::new(),
            prune_at: PRUNED_MIN,
            last_stream: 0,
            newest: NewestCall::default(),
            stage: Stage::Reading,
        }
    }

    pub(super) fn newest(&self) -> NewestCall {
        self.newest.clone()
    }

    /// Takes note of a frame, before h2 gets its payload.
    pub(super) fn on_frame(&mut self, Head { kind, stream, .. }: Head) {
        if kind == HEADERS && stream > self.last_stream {
            self.last_stream = stream;
            if self.newest.lock().is_some() {
                self.stage = Stage::MustPause;
            } else {
                self.open_last_stream();
            }
        } else if kind == RST_STREAM
            && let Ok(index) = self.open.binary_search_by_key(&stream, |(id, _)| *id)
        {
            self.inbox.cancel(&self.open[index].1);
        }
    }

    /// Whether h2 may get further input in the present read.
    pub(super) fn is_reading(&self) -> bool {
        self.stage == Stage::Reading
    }

    /// Begins a read, or returns `false` if this one must be pending.
    pub(super) fn begin_read(&mut self) -> bool {
        match self.stage {
            Stage::Reading => {}
            Stage::MustPause => self.stage = Stage::HasPaused,
            Stage::HasPaused => {
                self.stage = Stage::Reading;
                self.open_last_stream();
            }
        }
        self.is_reading()
    }

    fn open_last_stream(&mut self) {
        if self.open.len() >= self.prune_at {
            self.open.retain(|(_, cancellation)| cancellation.is_shared());
            self.prune_at = PRUNED_MIN.max(2 * self.open.len());
        }
        let cancellation = Cancellation::default();
        self.open.push((self.last_stream, cancellation.clone()));
        *self.newest.lock() = Some(cancellation);
    }
}
