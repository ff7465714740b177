//! Rewrites the data directory between two runs, when nothing else uses it.

use crate::node::bootstrap::new_incarnation;
use crate::node::standby::Standby;
use crate::options::NodeOptions;
use raft_kv_backup::{NewCluster, Progress};
use raft_kv_consensus::Member;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::startup::succession;
use raft_kv_disk::transfer::{export, replace, upload};
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::recovery::Contact;
use raft_kv_replica::lifecycle::{Record, Restart, survive};
use tracing::warn;

/// Does what `restart` asks for, if anything. Returns why that has failed. The directory is then as
/// it was, so the node starts as before, and the operator can ask it.
///
/// # Errors
/// The node cannot answer its supervisor meanwhile.
pub(super) fn carry_out(
    restart: &Restart,
    options: &NodeOptions,
    standby: &mut Standby<'_>,
) -> Result<Option<String>, NodeError> {
    let failure = match restart {
        Restart::Restore(order) => {
            let progress = standby.begin("restoring a backup")?;
            let restored = upload::restore(&options.data_dir, options.id, order, &progress);
            restored.err().map(|error| format!("cannot restore the uploaded backup: {error}"))
        }
        Restart::Empty(contact) => {
            empty(options, contact).err().map(|error| format!("cannot set the data aside: {error}"))
        }
        Restart::Survive { cluster, members, record } => {
            let progress = standby.begin("making a new cluster of the survivors")?;
            let made = go_on(options, *cluster, members, record, &progress);
            made.err().map(|error| format!("cannot make a new cluster: {error}"))
        }
        _ => None,
    };
    Ok(failure.inspect(|failure| warn!("{failure}")))
}

fn empty(options: &NodeOptions, Contact { cluster, address }: &Contact) -> Result<(), NodeError> {
    let had_log = replace::occupant(&options.data_dir).is_none_or(|own| own.last.index.0 > 0);
    let identity = new_incarnation(options, *cluster)?;
    let aside = replace::empty(&options.data_dir, &identity, &Record::emptied(address))?;
    if had_log || !replace::delete_if_empty(&aside) {
        warn!(
            "this node's data is now in {}, and it gets that of cluster {cluster} from {}; delete \
             the old data once you need none of it",
            aside.display(),
            address.escape_debug()
        );
    }
    Ok(())
}

fn go_on(
    options: &NodeOptions,
    id: ClusterId,
    members: &[Member],
    record: &Record,
    progress: &Progress,
) -> Result<(), NodeError> {
    let dir = &options.data_dir;
    let (node, backup) = export::read(dir, false, progress)?;
    let revision = backup.snapshot.store.revision();
    let source = (backup.cluster, succession::read(dir, backup.cluster));
    let (snapshot, succession) = survive(backup.snapshot, source, node, members)
        .ok_or_else(|| NodeError::other("the revision is too high to be raised".to_owned()))?;
    let cluster = NewCluster { id, snapshot, succession };
    let aside = replace::replace_with(dir, cluster, node, record, progress)?;
    warn!(
        "this node goes on as cluster {id}, with its data of revision {revision}; its old files \
         are in {}",
        aside.display()
    );
    Ok(())
}
