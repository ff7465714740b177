//! `raft-cli import-etcd`: reads a running etcd at one revision into a backup file.

mod etcd;

use super::backup::{file_error, until_interrupted};
use super::error::CliError;
use super::output::{Output, escape};
use clap::Args;
use etcd::{Etcd, EtcdArgs};
use futures_util::{StreamExt as _, stream};
use raft_client::Login;
use raft_core::bytes::Bytes;
use raft_core::config::Limits;
use raft_core::id::{ClusterId, EntryId, LeaseId, Revision};
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::SnapshotMeta;
use raft_core::store::Store;
use raft_core::store::range::Item;
use raft_core::store::restore::Import;
use raft_core::wal::Snapshot;
use raft_etcd_api::etcdserverpb::{RangeRequest, ResponseHeader};
use raft_etcd_api::mvccpb::KeyValue;
use raft_server::EXIT_OTHER;
use raft_server::backup_file::{Backup, PartialBackup, Progress, Size, Source, Verified};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tonic::{Code, Status};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli import-etcd --endpoints localhost:2379 etcd.backup
  raft-cli import-etcd --endpoints https://etcd1:2379,https://etcd2:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --user root etcd.backup
Stop etcd's clients first: their later writes are not imported. Keys keep their revisions, versions
and leases. Users, roles and earlier versions of keys are not imported. The import holds all keys
in memory, and changes nothing in etcd. Then start a cluster with raft-kv restore.
--user names a user of etcd. --cluster and the TLS options for raft-kv do not apply.";

/// How often the import starts over because etcd has compacted its revision.
const RESTARTS_MAX: usize = 2;

/// The number of keys in the first page, and in the largest. etcd counts all remaining keys for
/// every page, so pages should be large, but it also builds each in memory.
const PAGE_KEYS_FIRST: i64 = 16;
const PAGE_KEYS_MAX: i64 = 4_096;

/// Pages grow while they are smaller than this, in bytes.
const PAGE_BYTES_TARGET: usize = 4 << 20;

/// How many leases are read at once.
const LEASE_REQUESTS_MAX: usize = 32;

/// How many oversized keys an error names, and how many bytes of each.
const NAMED_KEYS_MAX: usize = 3;
const NAMED_KEY_BYTES_MAX: usize = 200;

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    etcd: EtcdArgs,
    /// The backup file to write
    file: PathBuf,
}

/// The state of etcd at one revision.
struct Imported {
    cluster: ClusterId,
    store: Store,
}

/// Why an attempt to read etcd has failed.
enum Failure {
    /// etcd has compacted the revision that was being read.
    Compacted,
    Fatal(CliError),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        if status.message().ends_with("required revision has been compacted") {
            Self::Compacted
        } else {
            Self::Fatal(etcd::explain(&status))
        }
    }
}

pub(super) async fn run(
    args: ImportArgs,
    login: Option<Login>,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let etcd = Etcd::new(&args.etcd, login, timeout)?;
    let import = async {
        let file = PartialBackup::create(&args.file).map_err(file_error)?;
        let Imported { cluster, store } = read_with_restarts(&etcd, output).await?;
        let (now, _) = head(&etcd).await.map_err(|status| etcd::explain(&status))?;
        Ok((file, cluster, store, revision(now.revision)))
    };
    let (file, cluster, store, latest) = until_interrupted(import).await?;
    let (revision, keys, leases) = (store.revision(), store.len(), store.lease_count());
    let (last, time) = (EntryId::new(1, 1), store.last_command_time());
    let meta = SnapshotMeta { last, time, configuration: Configuration::default() };
    let backup = Backup::new(Source::Etcd, cluster, Snapshot { meta, store });
    let Verified { bytes, checksum } =
        file.save(backup, &Progress::new(!output.json)).map_err(file_error)?;

    let result = json!({
        "revision": revision,
        "latest_revision": latest,
        "keys": keys,
        "leases": leases,
        "bytes": bytes,
        "checksum": checksum.to_string(),
    });
    let (path, size) = (args.file.display(), Size(bytes));
    let text = format!(
        "OK (saved {keys} keys and {leases} leases at revision {revision} to {path}, {size})"
    );
    output.line(&result, &text)?;
    output.info("Users and roles are not imported; create them with raft-cli user and role.");
    if latest > revision {
        output.info(&format!(
            "warning: etcd is already at revision {latest}, and the file lacks those writes; to \
             migrate, stop etcd's clients and import again"
        ));
    }
    Ok(())
}

async fn read_with_restarts(etcd: &Etcd, output: &Output) -> Result<Imported, CliError> {
    for restarts in 0..=RESTARTS_MAX {
        if restarts > 0 {
            output.info("etcd has compacted the revision that was being read; starting over");
        }
        match read(etcd, &Progress::new(!output.json)).await {
            Ok(imported) => return Ok(imported),
            Err(Failure::Compacted) => {}
            Err(Failure::Fatal(error)) => return Err(error),
        }
    }
    let message = "etcd keeps compacting the revision that is being read; stop its clients, or \
        raise its --auto-compaction-retention, and import again";
    Err(CliError::Other { code: "compacted", message: message.to_owned(), exit_code: EXIT_OTHER })
}

/// A request for all keys from `key` on.
fn keys_from(key: Vec<u8>) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

/// etcd's current header, and its number of keys.
async fn head(etcd: &Etcd) -> Result<(ResponseHeader, u64), Status> {
    let response = etcd.range(RangeRequest { count_only: true, ..keys_from(vec![0]) }).await?;
    Ok((response.header.unwrap_or_default(), response.count.try_into().unwrap_or(0)))
}

async fn read(etcd: &Etcd, progress: &Progress) -> Result<Imported, Failure> {
    let (header, count) = head(etcd).await?;
    let mut import =
        Import::new(revision(header.revision)).ok_or_else(|| inconsistent("its revision"))?;
    read_keys(etcd, &header, count, &mut import, progress).await?;
    read_leases(etcd, &mut import, progress).await?;
    Ok(Imported { cluster: ClusterId(header.cluster_id), store: import.finish() })
}

/// Reads the `count` keys that etcd has at the revision of `header`.
async fn read_keys(
    etcd: &Etcd,
    header: &ResponseHeader,
    count: u64,
    import: &mut Import,
    progress: &Progress,
) -> Result<(), Failure> {
    let mut oversized = Oversized::default();
    let (mut next, mut limit, mut done) = (vec![0], PAGE_KEYS_FIRST, 0);
    while done < count {
        let request = RangeRequest { revision: header.revision, limit, ..keys_from(next.clone()) };
        let page = match etcd.range(request).await {
            Err(status) if is_too_large(&status) && limit > 1 => {
                limit = (limit / 8).max(1);
                continue;
            }
            Err(status) if is_too_large(&status) => {
                let before = next.strip_suffix(&[0]).unwrap_or_default();
                return Err(too_large(&format!("the first key after \"{}\"", name(before))));
            }
            page => page?,
        };
        if page.header.is_none_or(|it| it.cluster_id != header.cluster_id) {
            return Err(inconsistent("its cluster ID"));
        }
        let Some(last) = page.kvs.last() else { break };
        next = [&last.key[..], &[0]].concat();
        let mut page_bytes = 0;
        for pair in &page.kvs {
            let bytes = pair.key.len() + pair.value.len();
            (page_bytes, done) = (page_bytes + bytes, done + 1);
            if bytes > Limits::default().request_bytes_max {
                oversized.add(&pair.key, bytes);
            } else if !import.add_key(item(pair)) {
                return Err(inconsistent(&format!("the key \"{}\"", name(&pair.key))));
            }
        }
        limit = if page_bytes < PAGE_BYTES_TARGET { limit * 2 } else { limit / 2 };
        limit = limit.clamp(1, PAGE_KEYS_MAX);
        progress.items("Reading keys", done, count);
    }
    if done != count {
        return Err(inconsistent("its number of keys"));
    }
    oversized.check()
}

/// Reads the granted time to live of every lease. etcd has no history of leases, so one that has
/// ended since the revision keeps the shortest time, and ends right after the restore.
async fn read_leases(etcd: &Etcd, import: &mut Import, progress: &Progress) -> Result<(), Status> {
    let ids: BTreeSet<LeaseId> = etcd.leases().await?.into_iter().chain(import.leases()).collect();
    let (mut done, count) = (0, ids.len() as u64);
    let requests = ids.into_iter().map(|id| async move { (id, etcd.granted_ttl(id).await) });
    let mut responses = stream::iter(requests).buffer_unordered(LEASE_REQUESTS_MAX);
    while let Some((id, ttl)) = responses.next().await {
        if let Some(ttl) = ttl? {
            import.add_lease(id, ttl);
        }
        done += 1;
        progress.items("Reading leases", done, count);
    }
    Ok(())
}

/// A negative revision becomes 0, which no key or store has.
fn revision(number: i64) -> Revision {
    Revision(number.try_into().unwrap_or(0))
}

fn item(pair: &KeyValue) -> Item {
    Item {
        key: Bytes::copy_from_slice(&pair.key),
        value: Some(Bytes::copy_from_slice(&pair.value)),
        create_revision: revision(pair.create_revision),
        mod_revision: revision(pair.mod_revision),
        version: pair.version.try_into().unwrap_or(0),
        lease: Some(LeaseId(pair.lease.cast_unsigned())),
    }
}

/// The keys that raft-kv could not accept. All are counted, so that one run shows the extent.
#[derive(Default)]
struct Oversized {
    count: usize,
    first: Vec<String>,
}

impl Oversized {
    fn add(&mut self, key: &[u8], bytes: usize) {
        self.count += 1;
        if self.first.len() < NAMED_KEYS_MAX {
            self.first.push(format!("\"{}\" ({bytes} bytes)", name(key)));
        }
    }

    fn check(self) -> Result<(), Failure> {
        let names = self.first.join(", ");
        match self.count - self.first.len() {
            _ if self.count == 0 => Ok(()),
            0 => Err(too_large(&names)),
            more => Err(too_large(&format!("{names} and {more} more"))),
        }
    }
}

fn name(key: &[u8]) -> String {
    escape(&key[..key.len().min(NAMED_KEY_BYTES_MAX)])
}

/// Whether a response exceeded the message size limit of this client or of etcd.
fn is_too_large(status: &Status) -> bool {
    matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted)
        && !status.message().starts_with("etcdserver: ")
}

fn too_large(keys: &str) -> Failure {
    let message = format!(
        "raft-kv allows {} bytes for a key and its value, which is too little for {keys}; delete \
         or split those values in etcd, and import again",
        Limits::default().request_bytes_max
    );
    Failure::Fatal(CliError::Other { code: "too_large", message, exit_code: 8 })
}

fn inconsistent(what: &str) -> Failure {
    let message = format!(
        "etcd's responses are inconsistent in {what}; check that all --endpoints belong to one \
         healthy cluster"
    );
    Failure::Fatal(CliError::Other { code: "etcd", message, exit_code: EXIT_OTHER })
}
