//! The flags and the checks that `raft-cli restore` and `raft-kv restore` have in common.

use crate::question::ask;
use raft_kv_backup::Backup;
use raft_kv_backup::source::Loaded;
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::id::{Incarnation, Revision};
use raft_kv_protocol::raft::Member;
use std::io::{self, IsTerminal as _};

/// The flags that say what a restore means for the cluster that the data came from.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(id = "intent", multiple = false)]
pub struct IntentArgs {
    /// The new cluster replaces its source, whose members stop when they meet it; the same on every
    /// node. Fails while the source has a leader [default if the new cluster has a majority of the
    /// addresses of the source's voters]
    #[arg(long)]
    replaces: bool,
    /// The new cluster is an independent copy, as in a drill, and never stops a node; the same on
    /// every node [default if it has none of those addresses]
    #[arg(long)]
    copy: bool,
}

impl IntentArgs {
    /// The intent that a flag states, if one is given.
    pub fn stated(self) -> Option<Intent> {
        self.replaces.then_some(Intent::Replacement).or(self.copy.then_some(Intent::Copy))
    }

    /// The intent of restoring `backup` as a cluster with these `members`.
    ///
    /// # Errors
    /// The message if neither a flag nor the addresses tell.
    pub fn intent(self, backup: &Backup, members: &[Member]) -> Result<Intent, String> {
        self.stated().or_else(|| backup.implied_intent(members)).ok_or_else(|| {
            let voters = backup.voters();
            let addresses = voters.iter().map(|voter| voter.address.escape_debug().to_string());
            format!(
                "the new cluster has some of the source's addresses ({}), but no majority, so \
                 nothing was changed; add --replaces if the source is lost and its members must \
                 stop, or --copy if it goes on; to repair one node of a working cluster, do not \
                 restore, but start it with an empty data directory",
                Vec::from_iter(addresses).join(", ")
            )
        })
    }

    /// The flag that states `intent`.
    pub fn flag(intent: Intent) -> &'static str {
        match intent {
            Intent::Replacement => "--replaces",
            Intent::Copy => "--copy",
        }
    }

    /// Names `intent`, and says what it means for the source of `backup`.
    pub fn describe(intent: Intent, backup: &Backup) -> &'static str {
        match intent {
            Intent::Copy => "copy, which stops no node of its source",
            Intent::Replacement if backup.succession(intent).source == Incarnation::UNKNOWN => {
                "replacement of a cluster that the data does not name, so stop its nodes yourself"
            }
            Intent::Replacement => "replacement, which stops each node of its source that it meets",
        }
    }
}

/// The flags that say how a restore raises the revision.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(id = "revisions", multiple = false)]
pub struct RevisionArgs {
    /// Start above revision R, whatever the leader's clock says; the same on every node [default:
    /// the highest revision in the file or archive]
    #[arg(long, value_name = "R")]
    after_revision: Option<u64>,
    /// Add exactly N to the revision, instead of taking the first revision from the leader's clock;
    /// the same on every node. Revisions can then repeat. 0 keeps the revision and the history, and
    /// is safe only if nothing was written after the backup
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,
}

impl RevisionArgs {
    /// What the flags ask for. `floor` is the default of `--after-revision`.
    fn bump(self, floor: Revision) -> Bump {
        let after = self.after_revision.map_or(floor, Revision);
        self.bump_revision.map_or(Bump::ToClock(after), Bump::By)
    }

    /// The flag that gives `bump` whatever the source.
    pub fn flag(bump: Bump) -> String {
        match bump {
            Bump::ToClock(after) => format!("--after-revision {after}"),
            Bump::By(revisions) => format!("--bump-revision {revisions}"),
        }
    }

    /// The first revision of a cluster that is restored from `backup`, or `None` if its leader
    /// chooses that.
    ///
    /// # Errors
    /// The message for a `bump` that is too large.
    fn first_revision(backup: &Backup, bump: Bump) -> Result<Option<Revision>, String> {
        let old = &backup.snapshot.store;
        let new = old.clone().restored_with(bump, Incarnation::UNKNOWN).ok_or_else(|| {
            let (revision, flag) = (old.revision(), Self::flag(bump));
            format!("revision {revision} cannot be raised as far as {flag} asks; give less")
        })?;
        Ok((!new.awaits_first_revision()).then(|| new.revision()))
    }
}

/// The flag of all commands that convert from or to etcd's format.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct LossArgs {
    /// Convert from or to etcd's format even if that leaves out users or roles, or locks out root
    #[arg(long)]
    lossy: bool,
}

impl LossArgs {
    /// Checks that the flag allows the `losses` of a conversion.
    ///
    /// # Errors
    /// The message that lists them.
    pub fn check<'a>(self, losses: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
        let losses = Vec::from_iter(losses.into_iter().map(String::as_str));
        if self.lossy || losses.is_empty() {
            return Ok(());
        }
        Err(format!(
            "nothing was written, because the conversion is not faithful; correct that, or add \
             --lossy: {}",
            losses.join("; also, ")
        ))
    }
}

/// Why the source of a restore is refused, with the message.
#[derive(Clone, Debug)]
pub enum Refusal {
    /// Converting it would leave something out.
    Lossy(String),
    /// It may lack acknowledged writes.
    Stale(String),
    /// Its revision cannot be raised as far as the flags ask.
    Revision(String),
}

/// Makes the checks that depend only on the source and the flags. Returns how to raise the
/// revision, and the first revision of the new cluster unless its leader chooses that.
///
/// # Errors
/// The first check that fails.
pub fn check_source(
    Loaded { backup, floor, .. }: &Loaded,
    target: &str,
    losses: LossArgs,
    revisions: RevisionArgs,
    discards_newer: bool,
) -> Result<(Bump, Option<Revision>), Refusal> {
    losses.check(&backup.losses).map_err(Refusal::Lossy)?;
    check_staleness(backup, target, discards_newer).map_err(Refusal::Stale)?;
    let bump = revisions.bump(*floor);
    Ok((bump, RevisionArgs::first_revision(backup, bump).map_err(Refusal::Revision)?))
}

/// Asks at a terminal whether to restore into `target`, if `backup` was taken without a quorum.
///
/// # Errors
/// The message if the operator has not agreed, and no flag `discards_newer` writes.
fn check_staleness(backup: &Backup, target: &str, discards_newer: bool) -> Result<(), String> {
    let question = format!(
        "This snapshot was taken without a quorum, and may lack acknowledged writes. Restore it \
         into {target}?"
    );
    if !backup.may_be_stale || discards_newer || (io::stdin().is_terminal() && ask(&question)) {
        return Ok(());
    }
    Err(format!(
        "the snapshot was taken without a quorum, and may lack acknowledged writes after revision \
         {}, so nothing was changed; compare the snapshots of all surviving members with raft-kv \
         inspect, and restore the latest with --discard-newer",
        backup.snapshot.store.revision()
    ))
}
