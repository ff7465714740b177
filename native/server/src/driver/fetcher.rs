//! Reads old entries and snapshots for lagging followers and archivers, on other threads.

use crate::inbox::{Inbound, Inbox};
use raft_kv_disk::fatal::Fatal;
use raft_kv_disk::log::writer::WriterHandle;
use raft_kv_disk::transfer::outgoing::Outgoing;
use raft_kv_protocol::id::{EntryId, Index};
use raft_kv_replica::{Fetch, Fetched};
use std::collections::BTreeMap;
use tokio::task::spawn_blocking;

/// The snapshots that are being sent, and what the replica knows of the log on disk.
#[derive(Debug, Default)]
pub(super) struct Fetcher {
    outgoing: BTreeMap<EntryId, Outgoing>,
    /// The snapshots whose thread could not be started.
    lost: Vec<EntryId>,
    log_start: Option<Index>,
}

impl Fetcher {
    /// Starts a fetch. Never blocks. The replica has at most one read of the log in progress for
    /// each follower, and one for archivers.
    pub(super) fn start(
        &mut self,
        fetch: Fetch,
        writer: &WriterHandle,
        inbox: &Inbox,
        fatal: &Fatal,
    ) {
        let reporter = || {
            let inbox = inbox.clone();
            move |fetched| inbox.blocking_send(Inbound::Fetched(fetched))
        };
        match fetch {
            Fetch::Entries(read) => {
                let log = writer.old_entries.clone();
                let report = reporter();
                let fatal = fatal.clone();
                let run = move || report(Fetched::Entries(read, log.read(read.range)));
                spawn_blocking(move || fatal.catch_panic(run));
            }
            Fetch::Spool(snapshot) => {
                let last = snapshot.meta.last;
                let chunk_bytes = inbox.limits().snapshot_chunk_bytes;
                match Outgoing::start(*snapshot, chunk_bytes, writer, reporter()) {
                    Ok(outgoing) => drop(self.outgoing.insert(last, outgoing)),
                    Err(_) => self.lost.push(last),
                }
            }
            Fetch::Chunk(request) => {
                self.outgoing.get(&request.last).inspect(|outgoing| outgoing.request(request));
            }
            Fetch::Discard(last) => drop(self.outgoing.remove(&last)),
        }
    }

    /// Takes the news that no thread reports.
    pub(super) fn take_news(&mut self, writer: &WriterHandle) -> impl Iterator<Item = Fetched> {
        let start = writer.old_entries.start();
        let has_moved = self.log_start.replace(start) != Some(start);
        self.lost
            .drain(..)
            .map(Fetched::SpoolLost)
            .chain(has_moved.then_some(Fetched::LogStart(start)))
    }
}
