//! Converts etcd's data directory at a node's first start.
//!
//! The node's files are written beside etcd's, which then move to `member/etcd`. Until `snap` has
//! moved, the directory counts as etcd's, so a crash only makes the next start convert it again.

use crate::error::NodeError;
use crate::files::datadir::DataDir;
use crate::files::durable::{create_directory, io_error, sync_directory};
use crate::files::layout::{self, SNAP, WAL, member};
use crate::files::name::{IDENTITY, own_files};
use crate::identity::Identity;
use crate::markers::Marker;
use crate::old_copies::ETCD_FOLDER as KEPT;
use crate::space::measure_disks;
use crate::startup::etcd_directory::{has_entries, refusal};
use crate::transfer::import;
use raft_kv_backup::{EtcdDirectory, EtcdMember, Progress, numbered_members};
use raft_kv_log::space::LOG_BYTES;
use raft_kv_net::address::{Addresses, Url};
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::id::{ClusterId, NodeId};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tracing::{info, warn};

/// What a node's flags say about the conversion of its data directory.
#[derive(Clone, Copy, Debug)]
pub struct Conversion<'a> {
    /// The data directory.
    pub data_dir: &'a Path,
    /// The directory for the log, if that has one of its own.
    pub wal_dir: Option<&'a Path>,
    /// The `host:port` at which peers reach the node.
    pub address: &'a str,
    /// The cluster token, unless it is etcd's default.
    pub cluster_token: Option<&'a String>,
    /// The number of members in `--initial-cluster`.
    pub initial_members: usize,
    /// Whether `--force-new-cluster` is set.
    pub is_forced: bool,
}

/// Converts the data directory of `options`, which is etcd's. The revision and the history stay.
///
/// # Errors
/// It cannot be converted, and is left unchanged, or it cannot be written.
pub fn convert(options: Conversion<'_>, progress: &Progress) -> Result<(), NodeError> {
    let root = options.data_dir;
    let files = member(root);
    let failed = |error| io_error("write to", root, &error);
    let dir = DataDir::lock(root)?;
    layout::check(root)?;
    let dir = dir.lock_member()?;
    if !files.join(SNAP).is_dir() && files.join(KEPT).join(SNAP).is_dir() {
        return move_etcds_files(&files).map_err(failed);
    } else if has_run(&dir).map_err(failed)? || files.join(KEPT).join(SNAP).exists() {
        return Err(NodeError::identity(format!(
            "{} has the files of both etcd and raft-kv; move it away, and put only the data that \
             you want in its place",
            files.display()
        )));
    }
    let own_wal = files.join(WAL);
    let wal = options.wal_dir.filter(|_| !has_entries(&own_wal)).unwrap_or(&own_wal);
    let etcd = EtcdDirectory::read(&files.join(SNAP), wal, options.is_forced)
        .map_err(|reason| refusal(root, &reason))?;
    let (node, addresses) = members(&etcd.members, options.address)
        .map_err(|reason| refusal(root, &format!("its members are unusable ({reason})")))?;
    if let Some(loss) = etcd.backup.losses.first() {
        return Err(NodeError::other(format!(
            "cannot convert etcd's data without a loss: {loss}. Nothing has been changed, so \
             correct that in etcd, or take a snapshot there and give it to raft-kv restore --lossy"
        )));
    }
    let summary = etcd.backup.summary();
    let members = numbered_members(&addresses);
    // etcd's tools have no flag for the intent, and their procedures must not fail for lack of one.
    let fallback = if options.is_forced { Intent::Replacement } else { Intent::Copy };
    let intent = etcd.backup.implied_intent(&members).unwrap_or(fallback);
    let base = ClusterId::with_token(&addresses, options.cluster_token);
    let restored = etcd.backup.restore(etcd.checksum, &members, base, Bump::By(0), intent);
    let cluster = restored.ok_or_else(|| refusal(root, "its revision is too high"))?;
    // An interrupted conversion may have left files, which this one replaces.
    let own_bytes = measure_disks(&files, 0).map_or(0, |space| space.own_bytes_min);
    let needed_bytes = import::space_needed(root, &cluster).saturating_sub(own_bytes);
    let check_log =
        |()| options.wal_dir.iter().try_for_each(|dir| import::check_space(dir, LOG_BYTES));
    import::check_space(root, needed_bytes).and_then(check_log).map_err(|reason| {
        NodeError::other(format!(
            "cannot convert etcd's data, which stays beside the result: {reason}. Nothing has been \
             changed, so etcd can still start here"
        ))
    })?;
    let dir = Arc::new(dir);
    import::write_files(&dir, cluster, node, progress)
        .and_then(|()| move_etcds_files(&files))
        .map_err(failed)?;
    info!(
        "converted etcd's data, with {} keys at revision {}; etcd's files are kept in {}, and can \
         be deleted",
        summary.keys,
        summary.revision,
        files.join(KEPT).display()
    );
    if addresses.len() == 1 && options.initial_members > 1 {
        warn!(
            "as in etcd's data, this member is the only one of its cluster, although \
             --initial-cluster lists others; add them with etcdctl member add"
        );
    }
    summary.warnings.iter().for_each(|warning| warn!("{warning}"));
    Ok(())
}

/// Whether `dir` has a node's files, other than those of an interrupted conversion.
fn has_run(dir: &DataDir) -> io::Result<bool> {
    let text = match fs::read_to_string(dir.path().join(IDENTITY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let is_marked = Marker::Restored.within(dir.path()).path().exists();
            return Ok(!is_marked && own_files(dir.path())?.next().is_some());
        }
        // Any other error must stop the conversion, which deletes the node's files.
        read => read?,
    };
    Ok(!Identity::decode(&text).is_ok_and(|identity| identity.starts == 0))
}

/// The node's id and the addresses of all members. A single member takes the address of its flags,
/// because etcd's restore is usually run without them.
fn members(members: &[EtcdMember], own: &str) -> Result<(NodeId, Vec<String>), String> {
    if members.is_empty() {
        return Ok((NodeId(1), vec![own.to_owned()]));
    }
    let address = |member: &EtcdMember| match &member.peer_urls[..] {
        [url] => url.parse().map(|url: Url| url.address),
        _ => Err(format!("{:?} does not have exactly one peer URL", member.name)),
    };
    let addresses = members.iter().map(address).collect::<Result<Vec<_>, _>>()?;
    let (id, _) =
        (1..).zip(members).find(|(_, member)| member.is_own).ok_or("it is not among them")?;
    Ok((NodeId(id), addresses.join(",").parse::<Addresses>()?.0))
}

/// Moves whichever of etcd's two directories is still in `member`.
fn move_etcds_files(member: &Path) -> io::Result<()> {
    let kept = member.join(KEPT);
    create_directory(&kept)?;
    for name in [SNAP, WAL] {
        if has_entries(&member.join(name)) {
            fs::rename(member.join(name), kept.join(name))?;
        }
        layout::keep_etcd_out(member)?;
        sync_directory(&kept)?;
    }
    Ok(())
}
