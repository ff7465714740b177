//! Shares a thread between clients, and with everything else on it.
//!
//! The runtime runs each ready task once before it runs any task again. With thousands of busy
//! tasks, one such round would outlast an election timeout. A group of tasks therefore gets a slice
//! of time together, and once it is used up they wait in line while the others run.

use super::Account;
use crate::budget::slice::SLICE;
use futures_util::future::poll_immediate;
use std::cell::Cell;
use std::future::poll_fn;
use std::mem::replace;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::task::yield_now;
use tokio::time::sleep;

/// While the memory is exhausted, no client's task runs, and each checks again at this interval.
/// Whatever they allocate, charged or not, load shedding then has the time to close connections.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(50);

thread_local! {
    /// When the current poll of a client began.
    static STARTED_AT: Cell<Instant> = Cell::new(Instant::now());
}

/// Ends the running task's turn if it has taken a whole slice. Long loops must call this.
pub(crate) async fn pause_if_due() {
    if STARTED_AT.get().elapsed() >= SLICE {
        yield_now().await;
    }
}

/// Runs a client's task, which is polled only while the slice of its client lasts.
pub(crate) async fn run<F: Future + Unpin>(
    account: impl Fn() -> Account,
    mut task: F,
) -> F::Output {
    loop {
        let account = account();
        let turns = &account.consumer().threads.turns;
        if turns.is_used_up() {
            turns.wait().await;
        }
        while account.budget().memory.is_exhausted() {
            sleep(EXHAUSTED_PAUSE).await;
        }
        STARTED_AT.set(Instant::now());
        let output = poll_immediate(&mut task).await;
        turns.spent_nanoseconds.fetch_add(STARTED_AT.get().elapsed().as_nanos() as u64, Relaxed);
        if let Some(output) = output {
            return output;
        }
        // The task has arranged to be woken.
        let mut is_woken = false;
        poll_fn(|_| if replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Tenant;
    use crate::budget::tests::accounts;
    use crate::memory::tests::Heap;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;

    #[tokio::test]
    async fn task_waits_while_the_memory_is_exhausted() {
        let ([account], heap) = (accounts(Tenant::Address), Arc::new(Heap(900_000_000.into())));
        let memory = &account.budget().memory;
        memory.gauge.set(heap.clone()).unwrap();
        memory.read();
        let mut task = Box::pin(run(|| account.clone(), std::future::ready(())));
        assert_eq!(poll_immediate(&mut task).await, None);
        heap.0.store(0, Relaxed);
        memory.read();
        task.await;
    }

    #[tokio::test]
    async fn other_tasks_run_after_one_slice_however_many_of_a_client_are_ready() {
        let finished = Arc::new(AtomicU64::new(0));
        let tasks = accounts::<10>(Tenant::Address).map(|account| {
            let finished = finished.clone();
            let work = Box::pin(async move {
                std::thread::sleep(SLICE);
                finished.fetch_add(1, Relaxed);
            });
            tokio::spawn(async move { run(|| account.clone(), work).await })
        });
        let other = tokio::spawn(async move { finished.load(Relaxed) });
        assert_eq!(other.await.unwrap(), 1);
        for task in tasks {
            task.await.unwrap();
        }
    }
}
