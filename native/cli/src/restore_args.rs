//! The flags that `raft-cli restore` and `raft-kv restore` have in common.

use raft_kv_backup::Backup;
use raft_kv_core::id::{Incarnation, Revision};
use raft_kv_core::store::restore::Bump;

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
    pub fn bump(self, floor: Revision) -> Bump {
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
    pub fn first_revision(backup: &Backup, bump: Bump) -> Result<Option<Revision>, String> {
        let old = &backup.snapshot.store;
        let new = old.clone().restored_with(bump, Incarnation::UNKNOWN).ok_or_else(|| {
            let (revision, flag) = (old.revision(), Self::flag(bump));
            format!("revision {revision} cannot be raised as far as {flag} asks; give less")
        })?;
        Ok((!new.awaits_first_revision()).then(|| new.revision()))
    }
}
