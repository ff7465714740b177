//! Decides whether a renewal has taken so long that it must be repeated.
//!
//! A lease's time to live restarts when the leader proposes the renewal, but an etcd client counts
//! it from the answer. After a stall of the log or of a link, that answer would promise time which
//! has passed already, and the lease may even have ended. A [call](crate::requests::calls)
//! therefore repeats a renewal that has taken a second or more.
//!
//! With slow disks, every renewal takes that long. Once a repetition has been late too, the node
//! stops repeating, and answers with the time that is really left.

use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Reply, Response};
use std::slice;
use std::time::Duration;

/// What a node knows about the speed of its renewals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewals {
    /// Set from a late repetition until the next prompt answer.
    are_slow: bool,
}

impl Renewals {
    /// Returns what to tell the client about an attempt that `took` this long, or
    /// [`Error::OutcomeUnknown`] if its call must repeat it. `was_late` belongs to the call.
    pub(crate) fn check(
        &mut self,
        mut reply: Reply,
        took: Duration,
        was_late: &mut bool,
    ) -> Response {
        let remaining = match &mut reply {
            Reply::Lease(lease) => slice::from_mut(&mut lease.remaining),
            Reply::Renewed(batch) => batch.remaining.as_mut_slice(),
            _ => &mut [],
        };
        let late = took.as_secs();
        self.are_slow = late > 0 && (self.are_slow || *was_late);
        *was_late = late > 0;
        // Zero stands for a missing lease, so a living one needs at least a second.
        let is_usable = |seconds: &u64| *seconds == 0 || (self.are_slow && late < *seconds);
        if late > 0 && !remaining.iter().all(is_usable) {
            return Err(Error::OutcomeUnknown);
        }
        remaining.iter_mut().for_each(|seconds| *seconds = seconds.saturating_sub(late));
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::Renewed;
    use raft_kv_protocol::id::Revision;

    /// Returns the answers to the attempts of one call for a lease of 10 s and a missing one.
    fn call(renewals: &mut Renewals, millis: &[u64]) -> Vec<Option<Vec<u64>>> {
        let reply = Reply::Renewed(Renewed { revision: Revision(1), remaining: vec![10, 0] });
        let mut was_late = false;
        let answer = |millis: &u64| {
            let checked =
                renewals.check(reply.clone(), Duration::from_millis(*millis), &mut was_late);
            checked.and_then(Renewed::try_from).ok().map(|renewed| renewed.remaining)
        };
        millis.iter().map(answer).collect()
    }

    #[test]
    fn late_renewal_is_repeated_unless_all_are_late() {
        let renewals = &mut Renewals::default();
        let left = |seconds| Some(vec![seconds, 0]);
        assert_eq!(call(renewals, &[999]), [left(10)]);
        assert_eq!(call(renewals, &[2_000, 5]), [None, left(10)]);
        assert_eq!(call(renewals, &[2_000, 2_000]), [None, left(8)]);
        assert_eq!(call(renewals, &[3_000]), [left(7)]);
        assert_eq!(call(renewals, &[10_000, 5]), [None, left(10)]);
        assert_eq!(call(renewals, &[2_000]), [None]);
    }
}
