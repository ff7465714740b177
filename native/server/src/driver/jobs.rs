//! Runs the replica's jobs on other threads, and stops those whose clients have gone.

use crate::inbox::{Inbound, Inbox};
use raft_kv_disk::fatal::Fatal;
use raft_kv_protocol::id::Ticket;
use raft_kv_replica::Job;
use raft_kv_store::CancelFlag;
use tokio::task::{JoinHandle, spawn_blocking};

/// The jobs that can be cancelled. The replica bounds their number.
#[derive(Debug, Default)]
pub(super) struct Jobs(Vec<Cancellable>);

#[derive(Debug)]
struct Cancellable {
    ticket: Ticket,
    flag: CancelFlag,
    task: JoinHandle<Option<()>>,
}

impl Jobs {
    /// Starts `job`, which sends its result to `inbox`. Never blocks.
    pub(super) fn start(&mut self, job: Job, inbox: &Inbox, fatal: &Fatal) {
        let ticket = job.ticket();
        let flag = CancelFlag::default();
        let run = {
            let inbox = inbox.clone();
            let flag = flag.clone();
            move || inbox.blocking_send(Inbound::JobDone(job.run_until(flag)))
        };
        let fatal = fatal.clone();
        let task = spawn_blocking(move || fatal.catch_panic(run));
        if let Some(ticket) = ticket {
            self.0.retain(|job| !job.task.is_finished());
            self.0.push(Cancellable { ticket, flag, task });
        }
    }

    /// Makes the job for the request with this `ticket` end soon.
    pub(super) fn cancel(&self, ticket: Ticket) {
        self.0.iter().filter(|job| job.ticket == ticket).for_each(|job| job.flag.cancel());
    }
}
