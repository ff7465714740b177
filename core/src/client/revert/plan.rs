//! Decides which keys a revert writes and which it skips, and when it stops.

use super::{Action, Difference, transactions};
use crate::error::Error;
use crate::id::{LeaseId, Revision};
use crate::request::{Request, Response, TxnLimits};
use crate::store::command::Read;
use crate::store::txn::TxnResult;
use std::collections::BTreeSet;
use std::fmt;

/// A revert, from its preview to its last transaction.
///
/// The driver sends each [`Revert::next_request`], and passes the response to
/// [`Revert::on_response`]. When no request is left, the preview is complete. After
/// [`Revert::confirm`], the same loop makes the writes.
#[derive(Clone, Debug)]
pub struct Revert {
    limits: TxnLimits,
    /// The keys that are reverted, then those that are pending.
    differences: Vec<Difference>,
    skipped: Vec<(Difference, Skip)>,
    progress: Progress,
    /// The leases that pending keys need, and that are yet to be looked up.
    unchecked: BTreeSet<LeaseId>,
    ended: BTreeSet<LeaseId>,
    /// The length of `skipped` when a transaction last missed a lease.
    skipped_at_retry: Option<usize>,
    is_confirmed: bool,
}

/// Why a key cannot be put back. It is displayed as a phrase about the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// Its lease has ended. Without the lease, the key would never expire.
    LeaseEnded,
    /// Its old value and its condition together exceed the limit on a request.
    TooLarge,
    /// It belongs to a lock or an election. Deleting it would admit a second holder, and creating
    /// it would block all contenders.
    Lock,
}

/// What a revert has committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of keys.
    pub keys: usize,
    /// The number of transactions.
    pub transactions: usize,
    /// The revision of the last transaction.
    pub revision: Option<Revision>,
}

/// What a revert has yet to write. It is displayed as the sentences of a preview.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The number of keys to create.
    pub create: usize,
    /// The number of keys to change.
    pub change: usize,
    /// The number of keys to delete.
    pub delete: usize,
    /// The number of keys that [gain a lease](Difference::gains_lease).
    pub leased: usize,
    /// The number of transactions.
    pub transactions: usize,
}

impl Revert {
    /// Plans to undo `differences` at a node with these `limits`.
    pub fn new(mut differences: Vec<Difference>, limits: TxnLimits) -> Self {
        let locks = differences.extract_if(.., |difference| difference.is_of_lock());
        let mut skipped: Vec<_> = locks.map(|difference| (difference, Skip::Lock)).collect();
        let too_large = differences.extract_if(.., |difference| !difference.fits(limits));
        skipped.extend(too_large.map(|difference| (difference, Skip::TooLarge)));
        Self {
            skipped,
            unchecked: differences.iter().filter_map(Difference::needed_lease).collect(),
            limits,
            differences,
            progress: Progress::default(),
            ended: BTreeSet::new(),
            skipped_at_retry: None,
            is_confirmed: false,
        }
    }

    /// The keys that are yet to be written, in key order.
    pub fn pending(&self) -> &[Difference] {
        &self.differences[self.progress.keys..]
    }

    /// The keys that will not be written. A lease that ends during the revert appends to them.
    pub fn skipped(&self) -> &[(Difference, Skip)] {
        &self.skipped
    }

    /// What is committed.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// The number of keys that are reverted or pending.
    pub fn total(&self) -> usize {
        self.differences.len()
    }

    /// Counts what is pending.
    pub fn summary(&self) -> Summary {
        let count = |action| self.pending().iter().filter(|it| it.action() == action).count();
        let [create, change, delete] = [Action::Create, Action::Change, Action::Delete].map(count);
        let transactions = transactions(self.pending(), self.limits).count();
        let leased = self.pending().iter().filter(|it| it.gains_lease()).count();
        Summary { create, change, delete, leased, transactions }
    }

    /// Allows the writes. Until then, all requests are reads.
    pub fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    /// The request to send, or `None` if the preview or the revert is complete.
    pub fn next_request(&self) -> Option<Request> {
        match self.unchecked.first() {
            Some(&id) => Some(Read::Lease { id, keys: false }.into()),
            None if self.is_confirmed => {
                transactions(self.pending(), self.limits).next().map(Request::from)
            }
            None => None,
        }
    }

    /// Handles the response to that request.
    ///
    /// # Errors
    ///
    /// The revert must stop. [`Error::ConditionFailed`] means that a key has changed since the
    /// comparison. After [`Error::OutcomeUnknown`], one more transaction may be committed.
    pub fn on_response(&mut self, response: Response) -> Result<(), Error> {
        if let Some(&id) = self.unchecked.first() {
            return self.on_lease(id, response);
        }
        // A lease has ended since the preview. Retrying helps only if that skips further keys.
        if response == Err(Error::LeaseNotFound)
            && self.skipped_at_retry.replace(self.skipped.len()) != Some(self.skipped.len())
        {
            self.unchecked = self.pending().iter().filter_map(Difference::needed_lease).collect();
            return Ok(());
        }
        let result = TxnResult::try_from(response?)?;
        if !result.succeeded {
            return Err(Error::ConditionFailed { revision: None });
        }
        let txn = transactions(self.pending(), self.limits).next();
        self.progress = Progress {
            keys: self.progress.keys + txn.map_or(0, |txn| txn.success.len()),
            transactions: self.progress.transactions + 1,
            revision: Some(result.revision),
        };
        Ok(())
    }

    fn on_lease(&mut self, id: LeaseId, response: Response) -> Result<(), Error> {
        match response {
            Err(Error::LeaseNotFound) => drop(self.ended.insert(id)),
            response => drop(response?),
        }
        self.unchecked.remove(&id);
        if self.unchecked.is_empty() {
            let has_ended =
                |it: &mut Difference| it.needed_lease().is_some_and(|id| self.ended.contains(&id));
            let ended = self.differences.extract_if(self.progress.keys.., has_ended);
            self.skipped.extend(ended.map(|difference| (difference, Skip::LeaseEnded)));
        }
        Ok(())
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaseEnded => "its lease has ended",
            Self::TooLarge => "its value is too large",
            Self::Lock => "it belongs to a lock or an election",
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { create, change, delete, leased, transactions } = self;
        write!(f, "{create} to create, {change} to change, {delete} to delete. ")?;
        match leased {
            0 => {}
            1 => f.write_str("1 key gets its old lease back, and expires with it. ")?,
            _ => write!(f, "{leased} keys get their old leases back, and expire with them. ")?,
        }
        match transactions {
            0 => f.write_str("There is nothing to write."),
            1 => f.write_str("This is one transaction."),
            count => write!(
                f,
                "This is too large for one transaction, so it takes {count}, and clients can see \
                 the states between them."
            ),
        }
    }
}
