//! Reads the state that a node's snapshot holds. A large one takes seconds, in which the node votes, keeps what a leader
//! sends and may lead itself; only clients must wait.

use crate::background;
use crate::console::Console;
use crate::node::driver::{Arrival, Inbox};
use crate::storage::datadir::StoredSnapshot;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;

/// The thread that reads a state and puts it into the node's inbox.
#[derive(Debug)]
pub struct Loading {
    may_wait: Arc<AtomicBool>,
}

impl Loading {
    /// Begins. Says so if it will take a while.
    ///
    /// # Errors
    /// The system has no room for another thread.
    pub fn start(snapshot: StoredSnapshot, inbox: Inbox, console: Console) -> io::Result<Self> {
        let may_wait = Arc::new(AtomicBool::new(false));
        let has_to_wait = may_wait.clone();
        let give_way = move || {
            if has_to_wait.load(Ordering::Relaxed) {
                background::give_way();
            }
        };
        let mib = snapshot.mib();
        if mib > 0 {
            let line = format!("reading a snapshot of {mib} MiB; clients have to wait for that");
            console.diagnostic(line);
        }
        Builder::new().name("load".to_owned()).spawn(move || {
            match catch_unwind(AssertUnwindSafe(|| snapshot.read(give_way))) {
                Ok(read) => {
                    if mib > 0 && read.is_ok() {
                        console.diagnostic("the snapshot is read".to_owned());
                    }
                    inbox.put_from_thread(Arrival::Loaded(read.map(Box::new)));
                }
                // It has said why, and without a state the node would keep its clients waiting for ever.
                Err(_) => std::process::exit(1),
            }
        })?;
        Ok(Self { may_wait })
    }

    /// Another node leads, which answers most clients: this thread goes on when others leave it the processor.
    pub fn may_wait(&self) {
        self.may_wait.store(true, Ordering::Relaxed);
    }
}
