//! Decides whether a node accepts a request at all.

use crate::health::availability::AvailabilityTracker;
use crate::requests::checked::Summary;
use crate::settings::version::Versions;
use crate::state::State;
use raft_kv_consensus::Payload;
use raft_kv_protocol::api::{Caller, Command, Write};
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_store::capacity::write_bytes_max;

/// The backpressure response when too many requests are pending.
pub(crate) const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 50 };

/// Checks that a request is valid and permitted, and that this node is in a state to serve it.
pub(crate) fn check(
    state: &State,
    tracker: &AvailabilityTracker,
    versions: &Versions,
    is_of_client: bool,
    caller: &Caller,
    (request, summary): (&Request, &Summary),
) -> Result<(), Error> {
    if tracker.cannot_identify(state, caller) {
        return Err(Error::Incomplete);
    }
    validate(state, is_of_client, request, summary)?;
    authorize(state, caller, request)?;
    versions.check(state, request)?;
    let is_blocked = tracker.is_apply_blocked(state);
    let redirect = || Err(Error::NotLeader { hint: state.raft.leader() });
    match request {
        Request::Status | Request::LogExcerpt { .. } => Ok(()),
        _ if state.raft.inspect().is_stopped() && is_of_client => Err(Error::Held),
        // Any other caller needs the users, which are part of the snapshot.
        Request::Transfer { .. } if *caller == Caller::Node => Ok(()),
        _ if state.raft.inspect().is_loading() => Err(Error::Incomplete),
        Request::Read { consistency: Consistency::Local, .. } if !state.has_complete_state() => {
            Err(tracker.unavailable_error(state))
        }
        // How a certificate is encoded depends on the cluster version, which is not known yet.
        Request::Write { .. }
            if matches!(caller, Caller::Certificate { .. })
                && state.cluster_version() == 0
                && tracker.is_starting(state) =>
        {
            Err(Error::Incomplete)
        }
        // Catching up can take long, so redirect the read to the leader.
        Request::Read { consistency: Consistency::Linearizable, .. } if is_blocked => redirect(),
        // The same goes for a result that this node would have to derive from its store.
        Request::Write { write, .. } if is_blocked && write.needs_history() => redirect(),
        Request::Write { write: Write::KeepAliveBatch(_), .. } if is_blocked => redirect(),
        _ => Ok(()),
    }
}

/// Only the node that a client has reached applies its limits. Otherwise the result of a write
/// would depend on which node is the leader.
fn validate(
    state: &State,
    is_of_client: bool,
    request: &Request,
    summary: &Summary,
) -> Result<(), Error> {
    let limits = &state.config.limits;
    let Request::Write { write, .. } = request else { return request.validate(limits) };
    // Only a write that has a flaw is examined again, to name that.
    if !summary.is_within(limits) {
        if is_of_client { request.validate(limits) } else { write.validate() }?;
    }
    let bytes_max = if is_of_client {
        write_bytes_max(state.store.smaller_limit())
    } else {
        REQUEST_BYTES_CEILING
    };
    Error::check_size(bytes_max, summary.size)
}

/// Checks that `caller` may ask for the status, or change the membership, the leader or the
/// cluster version.
pub(crate) fn authorize(state: &State, caller: &Caller, request: &Request) -> Result<(), Error> {
    let auth = state.store.auth();
    match request {
        // The store checks these when it executes them.
        Request::Read { .. } | Request::Write { .. } => Ok(()),
        // The local state decides, so that the status needs no quorum.
        Request::Status | Request::LogExcerpt { .. } => Ok(auth.require_login(caller)?),
        // Any other node only names the leader.
        _ if *caller == Caller::Node || !state.is_leader() => Ok(()),
        Request::Change { .. } | Request::Transfer { .. } | Request::Finalize { .. } => {
            if has_inherited_auth_change(state) {
                return Err(Error::Refused { reason: ConfChangeError::TermNotCommitted });
            }
            Ok(auth.require_root(caller)?)
        }
    }
}

/// Whether this leader has yet to apply a change to users or roles that an earlier leader may
/// have acknowledged.
fn has_inherited_auth_change(state: &State) -> bool {
    let entries = (state.applied.index.0 + 1..).map_while(|at| state.raft.log().entry(Index(at)));
    entries.take_while(|entry| entry.term < state.raft.term()).any(|entry| {
        let Payload::Command(bytes) = &entry.payload else { return false };
        Command::decode_auth(bytes).is_some()
    })
}
