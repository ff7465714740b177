//! A follower's success that its log does not bear out, and whether its leader has believed it.
//!
//! A success need not mean what it does in Figure 2. Some leaders ignore that of a heartbeat, and
//! some read an index in the reply. If the trace has `matchIndex`, it shows what the leader has
//! made of the reply.

use super::{Breach, Verdict};
use crate::rule::Rule;
use crate::trace::{Body, NodeId, Trace};
use std::collections::BTreeSet;

/// A term, a follower and an index.
type Claim = (u64, NodeId, u64);

#[derive(Default)]
pub(super) struct Claims {
    /// The first false success, with its step.
    first: Option<(usize, Breach)>,
    unfounded: BTreeSet<Claim>,
    /// The values of `matchIndex` that were beyond the follower's log.
    believed: BTreeSet<Claim>,
}

impl Claims {
    /// Keeps a breach back if it is such a success.
    pub(super) fn defer(&mut self, trace: &Trace, step: usize, verdict: Verdict) -> Verdict {
        let Err(breach) = verdict else { return Ok(()) };
        let Some(reply) = trace.message(step) else { return Err(breach) };
        let Body::AppendEntriesReply { match_index: Some(index), .. } = reply.body else {
            return Err(breach);
        };
        if !matches!(breach.rule, Rule::ConsistencyCheck | Rule::Append) || !trace.given.match_index
        {
            return Err(breach);
        }
        self.unfounded.insert((reply.answered_term(), reply.from, index));
        self.first.get_or_insert((step, breach));
        Ok(())
    }

    pub(super) fn believe(&mut self, claim: Claim) {
        self.believed.insert(claim);
    }

    /// The first false success, if any has been believed. All nodes run the same code.
    pub(super) fn finish(self) -> Option<(usize, Breach)> {
        self.first.filter(|_| !self.unfounded.is_disjoint(&self.believed))
    }
}
