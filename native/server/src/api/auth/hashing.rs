//! Decides whose password is hashed next.
//!
//! A node hashes one password at a time, which takes one thread and 19 MiB. Addresses take turns,
//! and so do users, so a flood of guesses delays another log-in by only a few hashes. All names
//! that belong to no user count as one, because an attacker can make up any number of them.

use crate::memory::Memory;
use hashbrown::HashMap;
use raft_kv_protocol::api::Name;
use raft_kv_protocol::error::Error;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{self, OwnedMutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// How long a password may wait for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

/// The most log-ins with unknown names that wait, for each address.
const UNKNOWN_WAITING_MAX: usize = 16;

pub(super) const BUSY: Error = Error::Overloaded { retry_after_ms: 1_000 };

/// Whose password it is.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    User(Name),
    Unknown,
    /// An administrator is setting the password.
    New,
}

/// A password passes one queue of each kind, in this order, and stays at the head of each.
#[derive(PartialEq, Eq, Hash)]
enum Queue {
    Pair(IpAddr, Owner),
    Address(IpAddr),
    Owner(Owner),
    Node,
}

/// The queues in which passwords are waiting.
pub(super) struct Hashing {
    queues: Mutex<HashMap<Queue, Weak<sync::Mutex<()>>>>,
    memory: Arc<Memory>,
}

/// A place at the head of some queues.
pub(super) struct Turn {
    ip: IpAddr,
    owner: Owner,
    deadline: Instant,
    heads: Vec<OwnedMutexGuard<()>>,
}

impl Hashing {
    pub(super) fn new(memory: Arc<Memory>) -> Self {
        Self { queues: Mutex::default(), memory }
    }

    /// Waits for the earlier passwords of the same address and owner.
    pub(super) async fn enter(&self, ip: IpAddr, owner: Owner) -> Result<Turn, Error> {
        let queue = self.queue(Queue::Pair(ip, owner.clone()));
        if owner == Owner::Unknown && Arc::strong_count(&queue) > UNKNOWN_WAITING_MAX {
            return Err(BUSY);
        }
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let head = timeout_at(deadline, queue.lock_owned()).await.map_err(|_| BUSY)?;
        Ok(Turn { ip, owner, deadline, heads: vec![head] })
    }

    /// Passes the other queues, and runs `work` on a blocking thread. The turn lasts until the work
    /// is done, even if the client goes away.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        turn: Turn,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let Turn { ip, owner, deadline, mut heads } = turn;
        for queue in [Queue::Address(ip), Queue::Owner(owner), Queue::Node] {
            let head = timeout_at(deadline, self.queue(queue).lock_owned());
            heads.push(head.await.map_err(|_| BUSY)?);
        }
        let memory = self.memory.clone();
        let work = move || {
            let _heads = heads;
            memory.hashing(work)
        };
        spawn_blocking(work).await.ok().flatten().ok_or(BUSY)
    }

    fn queue(&self, name: Queue) -> Arc<sync::Mutex<()>> {
        let mut queues = self.queues.lock().unwrap_or_else(PoisonError::into_inner);
        queues.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            if queues.len() == queues.capacity() {
                queues.retain(|_, queue| queue.strong_count() > 0);
            }
            let queue = Arc::default();
            queues.insert(name, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn flood_delays_another_user_by_one_hash() {
        let floods: [fn(u8) -> (u8, Owner); 4] = [
            |_| (0, Owner::Unknown),
            |_| (1, Owner::User("ann".into())),
            |n| (n, Owner::User("root".into())),
            |n| (1, Owner::User(n.to_string().into())),
        ];
        for flood in floods {
            let (hashing, count) = (&Hashing::new(Arc::default()), Arc::new(AtomicUsize::new(0)));
            let busy = hashing.queue(Queue::Node).lock_owned().await;
            let log_ins = (1..12).map(flood).chain([(0, Owner::User("ann".into()))]);
            let places = join_all(log_ins.map(|(host, owner)| {
                let count = count.clone();
                async move {
                    let turn = hashing.enter([10, 0, 0, host].into(), owner).await?;
                    hashing.run(turn, move || count.fetch_add(1, Ordering::Relaxed)).await
                }
            }));
            let (places, ()) = tokio::join!(places, async { drop(busy) });
            assert_eq!(places.last(), Some(&Ok(1)));
        }
    }
}
