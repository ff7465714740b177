//! A corrupt database of etcd is read in bounded memory. If it is accepted, its store survives both
//! backup formats. Any store keeps its content in etcd's format.

use super::commands;
use crate::heap::peak_of;
use crate::samples;
use crate::tape::Tape;
use raft_kv_backup::{Backup, Format, Source, file};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::Secret;
use raft_kv_protocol::id::{ClusterId, Revision};
use raft_kv_store::Store;
use raft_kv_store::auth::migration::AuthTables;

/// It has a branch, inline buckets, and nodes of several pages.
const REAL: &[u8] = include_bytes!("../../../native/backup/src/format/etcd/fixtures/etcd-3.5.db");

const PAGE_BYTES: usize = 4 << 10;
const CHECKSUM_BYTES: usize = 32;

/// The memory that reading one of these small files may take.
const BYTES_MAX: usize = 1 << 20;

/// Mutates a snapshot of etcd or one of ours. Without its checksum, the corruption reaches the
/// reader.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    let mut file = if tape.below(4) == 0 {
        let snapshot = Snapshot { meta: samples::meta(), store: commands::store(&mut tape) };
        round_trip(&Backup::new(Source::Cluster, ClusterId(1), snapshot), Format::Etcd)
    } else {
        REAL.to_vec()
    };
    file.truncate(file.len() - CHECKSUM_BYTES);
    for _ in 0..=tape.below(8) {
        // Most of the structure is at the start of a page.
        let (page, end) =
            (tape.below(file.len() / PAGE_BYTES), *tape.pick(&[64, 1_024, PAGE_BYTES]));
        let byte = &mut file[page * PAGE_BYTES + tape.below(end)];
        let choices = [byte.wrapping_add(1), byte.wrapping_sub(1), 0, 0xff, tape.byte()];
        *byte = *tape.pick(&choices);
    }
    let (backup, peak) = peak_of(|| read(&file));
    assert!(peak <= BYTES_MAX, "{} bytes took {peak} bytes of memory", file.len());
    if let Some(mut backup) = backup {
        round_trip(&backup, Format::RaftKv);
        backup.snapshot.store.collect_garbage(Revision(u64::MAX), usize::MAX);
        round_trip(&backup, Format::Etcd);
    }
}

fn read(file: &[u8]) -> Option<Backup> {
    file::decode(file, true).ok()
}

/// Checks that `format` keeps the content of `backup`, and returns the file.
fn round_trip(backup: &Backup, format: Format) -> Vec<u8> {
    let file = format
        .encode(backup, drop)
        .unwrap()
        .map(|chunk| chunk.unwrap().0)
        .collect::<Vec<_>>()
        .concat();
    let content = |store: &Store| {
        let token_key = store.auth().is_enabled().then(Secret::default);
        (
            (store.revision(), store.compact_revision()),
            store.items().chain(store.versions().map(Result::unwrap)).collect::<Vec<_>>(),
            store.granted_leases().collect::<Vec<_>>(),
            AuthTables { token_key, ..store.auth().to_tables() },
        )
    };
    let again = read(&file).expect("our own file is valid");
    assert_eq!(content(&again.snapshot.store), content(&backup.snapshot.store));
    file
}
