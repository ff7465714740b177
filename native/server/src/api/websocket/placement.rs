//! Decides on which thread a WebSocket client is served.
//!
//! Clients are served on the connection threads, which leaves the driver's thread to the replica.
//! That costs two switches between threads for each batch. A client that has the node to itself
//! would pay them for each request, so it moves to the driver's thread for as long as that lasts.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;

/// A client moves after this many requests in a row that were the node's only ones.
const LONE_REQUESTS_MIN: u32 = 8;

/// How many clients may be on the driver's thread. They could all become busy at once.
pub(crate) const DRIVER_CONNECTIONS_MAX: usize = 4;

/// Where the task of one client should run.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    is_at_driver: AtomicBool,
}

impl Placement {
    /// Runs `task` on the runtime of the `connections` or of the `driver`, whichever is due.
    pub(crate) fn spawn<F: Future + Send + 'static>(
        self: Arc<Self>,
        [connections, driver]: [Handle; 2],
        mut task: Pin<Box<F>>,
    ) {
        let is_at_driver = self.is_at_driver.load(Relaxed);
        let runtime = if is_at_driver { driver.clone() } else { connections.clone() };
        runtime.spawn(async move {
            let must_move = poll_fn(|context| match task.as_mut().poll(context) {
                Poll::Ready(_) => Poll::Ready(false),
                Poll::Pending if self.is_at_driver.load(Relaxed) != is_at_driver => {
                    Poll::Ready(true)
                }
                Poll::Pending => Poll::Pending,
            });
            if must_move.await {
                self.spawn([connections, driver], task);
            }
        });
    }
}

/// Follows how a client uses the node, from within its task.
#[derive(Debug)]
pub(super) struct Affinity<'a> {
    placement: &'a Placement,
    driver_permits: &'a Semaphore,
    lone_requests: u32,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Affinity<'a> {
    pub(super) fn new(placement: &'a Placement, driver_permits: &'a Semaphore) -> Self {
        Self { placement, driver_permits, lone_requests: 0, permit: None }
    }

    /// Records whether what the client has just done is a single request to an idle node.
    pub(super) fn record(&mut self, is_lone: bool) {
        self.lone_requests = if is_lone { self.lone_requests.saturating_add(1) } else { 0 };
    }

    /// Moves the calling task if that is due, and returns whether it has moved.
    pub(super) async fn settle(&mut self) -> bool {
        let was_at_driver = self.permit.is_some();
        if self.lone_requests < LONE_REQUESTS_MIN {
            self.permit = None;
        } else if !was_at_driver {
            self.permit = self.driver_permits.try_acquire().ok();
        }
        let has_moved = self.permit.is_some() != was_at_driver;
        if has_moved {
            self.placement.is_at_driver.store(!was_at_driver, Relaxed);
            yield_now().await;
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn client_is_on_the_drivers_thread_only_while_its_requests_are_lone() {
        let connections = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (driver, placement) = (thread::current().id(), Arc::new(Placement::default()));
        let (sender, places) = oneshot::channel();
        let shared = placement.clone();
        let task = async move {
            let driver_permits = Semaphore::new(1);
            let (mut affinity, mut places) = (Affinity::new(&shared, &driver_permits), Vec::new());
            for (count, is_lone) in [(LONE_REQUESTS_MIN - 1, true), (1, true), (1, false)] {
                (0..count).for_each(|_| affinity.record(is_lone));
                places.push((affinity.settle().await, thread::current().id() == driver));
            }
            sender.send(places).unwrap();
        };
        placement.spawn([connections.handle().clone(), Handle::current()], Box::pin(task));
        assert_eq!(places.await.unwrap(), [(false, false), (true, true), (true, false)]);
        connections.shutdown_background();
    }
}
