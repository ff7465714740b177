//! Shares the driver's thread between the WebSocket clients and everything else on it.
//!
//! The runtime runs each ready task once before it runs any task again. With thousands of busy
//! clients, one such round would outlast an election timeout. Clients therefore get a slice of time
//! together, and once it is used up they wait in line while the driver and the peers run.

use crate::budget::CurrentAccount;
use futures_util::future::poll_immediate;
use std::future::poll_fn;
use std::mem::replace;
use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Instant;
use tokio::sync::Mutex;
use tokio::task::yield_now;

/// How long the clients may run before they yield, in microseconds. It is a fraction of a heartbeat
/// interval.
const SLICE_MICROSECONDS: u64 = 5_000;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

fn now_microseconds() -> u64 {
    EPOCH.elapsed().as_micros() as u64
}

/// The clients' share of the thread.
#[derive(Debug, Default)]
pub struct Turns {
    spent_microseconds: AtomicU64,
    /// First come, first served.
    line: Mutex<()>,
    /// When the current poll of a client began, in microseconds since [`EPOCH`].
    started_microseconds: AtomicU64,
}

impl Turns {
    /// Ends the running client's turn if it has taken a whole slice. Long loops must call this.
    pub async fn pause_if_due(&self) {
        let started = self.started_microseconds.load(Relaxed);
        if now_microseconds().saturating_sub(started) >= SLICE_MICROSECONDS {
            yield_now().await;
        }
    }

    /// Runs a client's future, which is polled only while the slice lasts.
    pub(crate) async fn run<T>(
        &self,
        account: &CurrentAccount,
        mut client: Pin<Box<impl Future<Output = T>>>,
    ) -> T {
        let is_used_up = || self.spent_microseconds.load(Relaxed) >= SLICE_MICROSECONDS;
        loop {
            if is_used_up() {
                // However many connections a client has, it takes one place in the line.
                let account = account.get();
                let _next = account.consumer().in_line.lock().await;
                let _first = self.line.lock().await;
                if is_used_up() {
                    // This returns once the runtime has polled the sockets and the timers.
                    yield_now().await;
                    self.spent_microseconds.store(0, Relaxed);
                }
            }
            let start = now_microseconds();
            self.started_microseconds.store(start, Relaxed);
            let output = poll_immediate(client.as_mut()).await;
            self.spent_microseconds.fetch_add(now_microseconds() - start, Relaxed);
            if let Some(output) = output {
                return output;
            }
            // The client has arranged for this task to be woken.
            let mut is_woken = false;
            poll_fn(|_| if replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Tenant;
    use crate::budget::tests::accounts;
    use std::sync::Arc;
    use std::time::Duration;

    #[tokio::test]
    async fn other_tasks_run_after_one_slice_however_many_clients_are_ready() {
        let (turns, finished) = (Arc::new(Turns::default()), Arc::new(AtomicU64::new(0)));
        let clients = accounts::<10>(Tenant::Address).map(CurrentAccount::new).map(|account| {
            let (turns, finished) = (turns.clone(), finished.clone());
            let work = async move {
                std::thread::sleep(Duration::from_micros(SLICE_MICROSECONDS));
                finished.fetch_add(1, Relaxed);
            };
            tokio::spawn(async move { turns.run(&account, Box::pin(work)).await })
        });
        let other = tokio::spawn(async move { finished.load(Relaxed) });
        assert_eq!(other.await.unwrap(), 1);
        for client in clients {
            client.await.unwrap();
        }
    }
}
