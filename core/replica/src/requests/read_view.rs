//! Answers small linearizable reads on any thread.
//!
//! A busy driver does not step such reads. It gathers them, steps one
//! [barrier](crate::Input::Barrier) for all that have arrived, and gets a clone of the store once
//! that has passed. The replica's work is then the same for any number of reads.

use crate::jobs::{Built, JobSource, Query};
use crate::storage::{CloneHolder, StorageInput};
use raft_kv_protocol::api::{Caller, Read};
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_store::{ReadError, WorkBudget};

/// The state of a node at some time after a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadView(
    /// `None` if the node makes no clones at present.
    pub(crate) Option<Box<JobSource>>,
);

/// What a [`ReadView`] makes of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Viewed {
    /// The response, and the units of work that it has taken.
    Answered(Response, usize),
    /// The read needs the disk, a job or more memory. The driver steps this request in its place,
    /// which waits for no further barrier.
    Deferred(Request),
}

impl ReadView {
    /// The read of `request`, if it should be answered from a view. Any other request is returned.
    ///
    /// # Errors
    ///
    /// The request is not a small linearizable read.
    #[allow(clippy::result_large_err, reason = "the request is only passed on")]
    pub fn select(request: Request) -> Result<Read, Request> {
        match request {
            Request::Read { read, consistency: Consistency::Linearizable } if is_small(&read) => {
                Ok(read)
            }
            request => Err(request),
        }
    }

    /// See [`Store::prefetch`](raft_kv_store::Store::prefetch).
    pub fn prefetch<'a>(&self, reads: impl Iterator<Item = &'a Read>) {
        if let Some(source) = &self.0 {
            source.store.prefetch(&source.limits, reads.filter_map(Read::key));
        }
    }

    /// Answers a read that has arrived before the barrier was stepped. A large reply needs
    /// `reserve` to grant its bytes. Never blocks.
    pub fn answer(
        &self,
        caller: Caller,
        read: Read,
        reserve: impl FnOnce(usize) -> bool,
    ) -> Viewed {
        let deferred =
            |read| Viewed::Deferred(Request::Read { read, consistency: Consistency::Local });
        let Some(JobSource { store, idle, limits }) = self.0.as_deref() else {
            return deferred(read);
        };
        if let Err(error) = read.validate_within(limits) {
            return Viewed::Answered(Err(error), 0);
        }
        let query = Query::Read(caller, read);
        let mut budget = WorkBudget::in_memory(limits.inline_work_max);
        match query.run(store, *idle, limits, &mut budget) {
            Ok(Built { reply: Some(reply), bytes, .. })
                if bytes <= limits.small_reply_bytes_max || reserve(bytes) =>
            {
                Viewed::Answered(Ok(reply), budget.spent())
            }
            Err(ReadError::Failed(error)) => Viewed::Answered(Err(error), budget.spent()),
            _ => match query {
                Query::Read(_, read) => deferred(read),
                Query::TxnResult(..) => unreachable!("the query is a read"),
            },
        }
    }

    /// Drops the view, and returns what the driver must then step.
    pub fn release(self) -> Option<StorageInput> {
        self.0.map(|_| StorageInput::CloneReleased(CloneHolder::Job))
    }
}

/// Whether `read` visits only the current versions of single keys.
fn is_small(read: &Read) -> bool {
    match read {
        Read::Txn(txn) => {
            let shape = txn.shape();
            shape.scans + shape.ranges == 0
        }
        read => read.is_point_read(),
    }
}
