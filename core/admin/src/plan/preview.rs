//! What an operator sees of a plan before confirming it.

use super::{Action, Load, Skip, Step};
use raft_kv_protocol::request::{Status, TxnLimits};
use raft_kv_protocol::text::size;
use std::collections::BTreeMap;
use std::fmt;

/// How many keys are listed for an action that destroys a value, and for any other.
const DESTRUCTIVE_ROWS_MAX: usize = 40;
const OTHER_ROWS_MAX: usize = 10;

/// Counts the steps of each action, and keeps a few of each, so that many of one kind cannot
/// hide those of another. It is displayed as a summary in sentences.
#[derive(Clone, Debug, Default)]
pub struct Preview {
    limits: TxnLimits,
    groups: BTreeMap<Action, (u64, Vec<Step>)>,
    /// The keys that get a lease which they do not have now.
    leased: u64,
    transactions: u64,
    /// The size of the keys and values to write.
    bytes: u64,
    /// The sum of the pauses between layers.
    pauses_ms: u64,
    load: Load,
}

impl Preview {
    /// An empty preview, for a node with these `limits`.
    pub fn new(limits: TxnLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Adds the next step.
    pub fn add(&mut self, step: &Step) {
        let is_destructive = step.action() <= Action::Change;
        let (count, rows) = self.groups.entry(step.action()).or_default();
        *count += 1;
        // The newest writes are the likeliest to be good ones.
        let written = |step: &Step| step.new.as_ref().map(|item| item.mod_revision);
        let position = rows.partition_point(|row| written(row) >= written(step));
        let rows_max = if is_destructive { DESTRUCTIVE_ROWS_MAX } else { OTHER_ROWS_MAX };
        if position < rows_max {
            rows.insert(position, step.clone());
            rows.truncate(rows_max);
        }
        if step.skip.is_none() {
            self.bytes += step.txn_bytes();
            let fits = self.load.add(step, self.limits);
            self.transactions = self.transactions.max(1) + u64::from(!fits);
        }
        self.pauses_ms += u64::from(step.pause_ms.unwrap_or(0));
        let lease = step.new.as_ref().and_then(|item| item.lease);
        self.leased += u64::from(step.needed_lease().is_some_and(|id| Some(id) != lease));
    }

    /// Sets the number of transactions, for steps that are not divided as an undo's are.
    pub(crate) fn in_transactions(self, transactions: u64) -> Self {
        Self { transactions, ..self }
    }

    /// Each action that occurs, in order, with the number of its steps and a few of them.
    pub fn groups(&self) -> impl Iterator<Item = (Action, u64, &[Step])> {
        self.groups.iter().map(|(action, (count, rows))| (*action, *count, &rows[..]))
    }

    /// The number of steps with this action.
    pub fn count(&self, action: Action) -> u64 {
        self.groups.get(&action).map_or(0, |(count, _)| *count)
    }

    /// The number of all steps.
    pub fn steps(&self) -> u64 {
        self.groups().map(|(_, count, _)| count).sum()
    }

    /// The number of keys to write.
    pub fn writes(&self) -> u64 {
        self.groups().filter(|it| !matches!(it.0, Action::Skip(_))).map(|it| it.1).sum()
    }

    /// The number of transactions that write them.
    pub fn transactions(&self) -> u64 {
        self.transactions
    }

    /// A warning if the node with this `status` may have no room for both its history and the keys.
    pub fn space_warning(&self, status: &Status) -> Option<String> {
        let undo = status.undo.filter(|undo| undo.retention_seconds > 0)?;
        let spare_bytes = undo.spare_bytes.filter(|bytes| *bytes < self.bytes)?;
        Some(format!(
            "the disk may not hold both the undo history and these keys: they take up to {}, and \
             after {} the oldest changes are dropped. The plan has its own copy of the values, so \
             it can be finished, but what it leaves out may then be beyond undo",
            size(self.bytes),
            size(spare_bytes)
        ))
    }
}

impl fmt::Display for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Action::{Change, Create, Delete, Overwrite};
        let [overwrite, delete, change, create, conflicts] =
            [Overwrite, Delete, Change, Create, Action::Skip(Skip::Conflict)]
                .map(|action| self.count(action));
        if overwrite > 0 {
            write!(f, "{overwrite} to overwrite in spite of later changes, ")?;
        }
        write!(f, "{delete} to delete, {change} to change, {create} to create")?;
        let skipped = self.steps() - self.writes() - conflicts;
        for (count, what) in [(conflicts, "in conflict"), (skipped, "to skip")] {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        match self.leased {
            0 => {}
            1 => f.write_str(". 1 key gets its old lease back, and expires with it")?,
            count => write!(f, ". {count} keys get their old leases back, and expire with them")?,
        }
        match self.transactions {
            0 => f.write_str(". There is nothing to write."),
            1 => f.write_str(". This is one transaction."),
            count => write!(f, ". This takes {count} transactions, and clients can see each."),
        }?;
        match self.pauses_ms / 1_000 {
            0 => Ok(()),
            seconds => write!(f, " Pauses of {seconds} s in all let them keep up."),
        }
    }
}
