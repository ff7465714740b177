//! Tells the operator what a node's lifecycle has decided, and what to do about it.

use crate::options::NodeOptions;
use crate::settings::Settings;
use raft_kv_consensus::Hold;
use raft_kv_disk::error::NodeError;
use raft_kv_net::clock::format_time;
use raft_kv_protocol::error::{ConfChangeError, Limit};
use raft_kv_protocol::text::shell;
use raft_kv_replica::Stop;
use raft_kv_replica::lifecycle::{Awaited, Record, Refusal, Restart};
use tracing::{error, info, warn};

/// What a node with etcd's flags logs while another cluster is in its way.
pub(super) const OTHER_CLUSTER: &str = "waiting until no member of another cluster answers at the \
    addresses of --initial-cluster; to join that cluster instead, give its \
    --initial-cluster-token and --initial-cluster-state=existing";

/// The error with which a node exits.
pub(super) fn exit(options: &NodeOptions, refusal: &Refusal) -> NodeError {
    let dir = options.data_dir.display();
    match refusal {
        Refusal::HeldAndCorrupt(hold) => NodeError::other(format!(
            "data directory {dir} is corrupt, and its node is held, because {}; rescue its writes \
             with raft-kv export --salvage, and then run raft-kv set-aside",
            hold.reason()
        )),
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
        Refusal::Removed => NodeError::identity(
            "the member has been permanently removed from the cluster; to add it again, delete \
             its data directory and run etcdctl member add"
                .to_owned(),
        ),
        Refusal::Stopped(stop) => unreachable!("only a running replica stops, but {stop:?}"),
    }
}

/// The same for a node whose replica has run with these `settings`.
pub(super) fn exit_of_run(settings: &Settings, refusal: &Refusal) -> NodeError {
    let Settings { identity, options, capacity_bytes, disk_bytes, .. } = settings;
    let too_small = |reason| NodeError::other(format!("this node is too small to join: {reason}"));
    match *refusal {
        Refusal::Stopped(Stop::Outdated { required }) => {
            let (node, supported) = (identity.node, options.cluster_version_max);
            let reason = ConfChangeError::TooOld { node, supported, required };
            NodeError::identity(format!("{reason}, and keep its data directory"))
        }
        Refusal::Stopped(Stop::TooSmall { limit: Limit::Disk, needed_bytes }) => {
            too_small(format!(
                "its disk can hold {disk_bytes} bytes, and the cluster needs {needed_bytes}; give \
                 it a disk like those of the other members"
            ))
        }
        Refusal::Stopped(Stop::TooSmall { needed_bytes, .. }) => too_small(format!(
            "its capacity is {capacity_bytes} bytes, and the data needs {needed_bytes}; give it \
                 more memory, or compact the history and delete keys"
        )),
        Refusal::Stopped(Stop::LostValue(corruption)) => NodeError::other(format!(
            "{corruption}, and a logged write compares a value in it; restore a backup, or rescue \
             the other keys with raft-kv export --salvage"
        )),
        _ => exit(options, refusal),
    }
}

/// Logs how the holds have changed. The start and the transcript report on [`Hold::Unconfirmed`].
pub(super) fn log_holds(earlier: &Record, record: &Record) {
    let weightiest = |it: &Record| it.holds.iter().last().filter(|it| *it != Hold::Unconfirmed);
    match (weightiest(earlier), weightiest(record)) {
        (was, Some(hold)) if was != Some(hold) => {
            let is_by_other = matches!(hold, Hold::Replaced | Hold::Refused);
            let other = record.other.as_ref().filter(|other| is_by_other && other.cluster.0 != 0);
            let other = other.map_or(String::new(), |other| {
                let (cluster, last) = (other.cluster, other.last_write);
                let time = last.time.known().map(|time| format!(" of {}", format_time(time)));
                let last = (last.revision.0 > 0).then(|| {
                    format!(
                        ", whose last write was revision {}{}",
                        last.revision,
                        time.unwrap_or_default()
                    )
                });
                format!(" (the other one is cluster {cluster}{})", last.unwrap_or_default())
            });
            error!(
                "this node is held, because {}{other}; it keeps its data, and serves no key; run \
                 raft-cli recover to see the ways on",
                hold.reason()
            );
        }
        (Some(_), None) => info!("this node is no longer held"),
        _ => {}
    }
}

/// Logs the restarts that the next start does not explain.
pub(super) fn log_restart(options: &NodeOptions, restart: &Restart) {
    match restart {
        Restart::Stated | Restart::Vote => info!("restarting, as an operator has requested"),
        Restart::NoSpace => warn!(
            "the disk has no room for the leader's snapshot beside this node's old data, so the \
             transfer starts again; free some space or enlarge the disk, or else stop the node, \
             empty {}, and start it again",
            options.data_dir.display()
        ),
        _ => {}
    }
}

/// What an empty initial member logs while it waits.
pub(super) fn awaited(options: &NodeOptions, awaited: &Awaited) -> String {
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
        Awaited::Data(addresses) => format!(
            "the data directory is empty, so this node waits for the node at {}, which had the \
             cluster's data; it creates no cluster meanwhile, even after init; if that data is \
             gone for good, restore a backup or, for an empty cluster, stop this node and run \
             `raft-kv set-aside --data-dir {dir}` before init",
            Vec::from_iter(addresses.iter().map(|it| it.escape_debug().to_string())).join(" or ")
        ),
    }
}
