//! A stream of watches, whatever the interface.

use crate::matrix::Result;
use futures_util::stream::LocalBoxStream;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};

/// What a message on the stream reports.
pub(super) enum Update {
    Created,
    Canceled,
    Events(usize),
}

/// Asks the node to cancel the watch with this ID. IDs count from 1.
pub(super) type Canceler = Box<dyn Fn(u64)>;

/// An open stream.
pub(super) struct Feed {
    updates: LocalBoxStream<'static, Result<Update>>,
    /// The number of watches that the node will confirm, and that it has confirmed.
    watches: usize,
    created: usize,
    canceler: Option<Canceler>,
}

impl Feed {
    pub(super) fn new(
        updates: impl Stream<Item = Result<Update>> + 'static,
        watches: usize,
        canceler: Option<Canceler>,
    ) -> Self {
        Self { updates: updates.boxed_local(), watches, created: 0, canceler }
    }

    /// Waits until all watches exist and `expected` more events have come. Returns their number.
    pub(super) async fn events(&mut self, expected: usize) -> Result<usize> {
        let mut events = 0;
        while events < expected || self.created < self.watches {
            match self.next().await? {
                Update::Created => self.created += 1,
                Update::Canceled => return Err("the node has canceled a watch".into()),
                Update::Events(count) => events += count,
            }
        }
        Ok(events)
    }

    /// Cancels all watches, and returns the number of confirmations.
    pub(super) async fn cancel(&mut self) -> Result<usize> {
        (1..=self.watches as u64).for_each(self.canceler.as_ref().ok_or("cannot cancel")?);
        let mut canceled = 0;
        while canceled < self.watches {
            canceled += usize::from(matches!(self.next().await?, Update::Canceled));
        }
        Ok(canceled)
    }

    async fn next(&mut self) -> Result<Update> {
        Ok(self.updates.try_next().await?.ok_or("the stream of watches has ended")?)
    }
}
