//! Lets concurrent callers share a read, without giving any of them a stale result.

use raft_kv_protocol::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause after each round. It bounds the rate of reads, however many callers there are.
const PAUSE: Duration = Duration::from_millis(2);

type Outcome = Result<(), Error>;

/// Runs one read at a time, for all callers who arrived before it began.
#[derive(Debug, Default)]
pub(super) struct Rounds(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The round that has callers, and has not begun.
    next: Option<watch::Sender<Outcome>>,
    is_running: bool,
}

impl Rounds {
    /// Returns the outcome of a `read` that begins after this call. All callers must pass the same
    /// read. It runs in a task of its own, so a caller that stalls or leaves delays no other.
    pub(super) async fn join<F>(&self, read: impl Fn() -> F + Send + 'static) -> Outcome
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let (mut round, was_running) = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let round = state.next.get_or_insert_with(|| watch::Sender::new(Ok(()))).subscribe();
            (round, std::mem::replace(&mut state.is_running, true))
        };
        if !was_running {
            let state = self.0.clone();
            tokio::spawn(async move {
                while let Some(round) = begin(&state) {
                    let reading = read();
                    let _ = round.send(reading.await);
                    sleep(PAUSE).await;
                }
            });
        }
        round.changed().await.map_err(|_| Error::NoQuorum)?;
        round.borrow().clone()
    }
}

fn begin(state: &Mutex<State>) -> Option<watch::Sender<Outcome>> {
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    state.is_running = state.next.is_some();
    state.next.take()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::sync::{mpsc, oneshot};

    #[tokio::test]
    async fn callers_share_a_read_that_began_after_they_arrived() {
        let (rounds, (begun, mut reads)) = (Rounds::default(), mpsc::unbounded_channel());
        let read = move || {
            let (finish, outcome) = oneshot::channel();
            begun.send(finish).unwrap();
            outcome.map(Result::unwrap)
        };
        let arrive = || {
            let mut caller = Box::pin(rounds.join(read.clone()));
            assert_eq!(caller.as_mut().now_or_never(), None);
            caller
        };
        drop(arrive());
        let earlier_read = reads.recv().await.unwrap();
        let callers: Vec<_> = (0..100).map(|_| arrive()).collect();
        earlier_read.send(Ok(())).unwrap();
        reads.recv().await.unwrap().send(Err(Error::Incomplete)).unwrap();
        for caller in callers {
            assert_eq!(caller.await, Err(Error::Incomplete));
        }
        drop(read);
        assert!(reads.recv().await.is_none());
    }
}
