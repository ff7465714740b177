//! Tells the operator why a node has decided to stop or to wait, and what to do about it.

use crate::options::NodeOptions;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::fence::fence;
use raft_kv_disk::startup::halt;
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::text::shell;
use raft_kv_replica::startup::{Awaited, Refusal};

/// Leaves a marker if `refusal` calls for one, and returns the error to exit with. The data
/// directory must not be in use.
pub(super) fn execute(options: &NodeOptions, refusal: &Refusal) -> NodeError {
    let dir = options.data_dir.display();
    match refusal {
        Refusal::Marked(marker) => halt::refusal(&options.data_dir, *marker),
        Refusal::Replaced(by) => fence(&options.data_dir, by),
        Refusal::SourceHasLeader(source) => NodeError::identity(source_has_leader(source)),
        Refusal::SoleMemberCorrupt => NodeError::other(format!(
            "data directory {dir} is corrupt; rescue its writes with raft-kv export --salvage"
        )),
        Refusal::DirectoryAssumed => NodeError::options(format!(
            "other machines can reach this node, and its default data directory {dir} has no data, \
             perhaps because this is another working directory than before; give --data-dir, with \
             the directory that has the node's data or, for a new node, with one for that"
        )),
        Refusal::ExpectedElsewhere => NodeError::identity(
            "a running cluster has a member at this address, so no new one was created; to rejoin \
             it, empty the data directory and list all members in --cluster or, with etcd's flags, \
             in --initial-cluster with --initial-cluster-state=existing"
                .to_owned(),
        ),
        Refusal::OtherCluster(error) | Refusal::Unwelcome(error) => {
            NodeError::identity(error.to_string())
        }
    }
}

/// Whether `refusal` ends when the members of an earlier cluster have been stopped.
pub(super) fn is_temporary(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::OtherCluster(Error::ClusterMismatch { .. }) | Refusal::SourceHasLeader(_)
    )
}

/// What a node with etcd's flags logs while it waits for a [temporary](is_temporary) refusal.
pub(super) fn waiting_message(refusal: &Refusal) -> String {
    match refusal {
        Refusal::SourceHasLeader(source) => format!("waiting: {}", source_has_leader(source)),
        _ => "waiting until no member of another cluster answers at the addresses of \
              --initial-cluster; to join that cluster instead, give its --initial-cluster-token \
              and --initial-cluster-state=existing"
            .to_owned(),
    }
}

/// What an empty initial member logs while it waits.
pub(super) fn awaited_message(options: &NodeOptions, awaited: &Awaited) -> String {
    let dir = shell::path(&options.data_dir);
    match awaited {
        Awaited::Init => {
            let archive = options.archive.as_deref();
            let (source, flag) = archive.map_or(("BACKUP", ""), |url| (url, " --empty"));
            let source = shell::word(source);
            // raft-cli needs root's certificate for both.
            let (restore, remotely) = if options.tls.is_some() {
                (format!("run `raft-cli restore {source}`"), format!("`raft-cli init{flag}`, or "))
            } else {
                let restore = format!("stop each and run `raft-kv restore {source} --replace`");
                (restore, String::new())
            };
            format!(
                "the data directory is empty, so this node waits for an existing cluster; if all \
                 nodes have lost their data, {restore}; to create a new, empty cluster, run \
                 {remotely}`raft-kv init{flag} --data-dir {dir}` on a majority of the initial \
                 members"
            )
        }
        Awaited::Members(members) => {
            let names = members.iter().map(|(id, address)| format!("node {id} at {address}"));
            format!(
                "the data directory is empty, so this node waits for {}, which may have the \
                 cluster's data; it creates a cluster once every initial member has answered that \
                 it is empty; to start a new cluster with only a majority, run `raft-kv init \
                 --data-dir {dir}` for each node of that majority",
                Vec::from_iter(names).join(" and ")
            )
        }
    }
}

fn source_has_leader(
    Announcement { cluster, node, address, last_write, .. }: &Announcement,
) -> String {
    format!(
        "this node was restored in order to replace cluster {cluster}, but node {node} at {} still \
         follows a leader of that, and its last write is {}; stop that cluster's nodes if you want \
         to replace it, or restore again with --copy",
        address.escape_debug(),
        halt::describe(*last_write)
    )
}
