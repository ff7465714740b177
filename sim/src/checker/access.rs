//! The Access check: whatever is done or shown is allowed by the permissions at that point of the
//! log, and nothing allowed is refused.
//!
//! The model's responses to reads and writes already include its verdict. This module adds the
//! checks of watches and of restored stores.

use crate::checker::view::View;
use crate::checker::violation::{Check, Property, ensure};
use crate::model::Model;
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::{
    Caller, KeyRange, ROOT, WatchEvent, WatchId, WatchRequest, WatchResponse, Write,
};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{Index, NodeId, Ticket};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::Store;
use std::collections::BTreeMap;

/// Whether `error` rejects the caller, as opposed to a change of users or roles.
pub(super) fn is_denial(error: &Error) -> bool {
    use AuthError::{InvalidToken, LoginRequired, PermissionDenied};
    matches!(error, Error::Auth { reason: InvalidToken | LoginRequired | PermissionDenied })
}

/// The property that a wrong response violates, given its error and that of the correct one.
pub(super) fn property_of(found: Option<&Error>, expected: Option<&Error>) -> Property {
    if found.into_iter().chain(expected).any(is_denial) {
        Property::Access
    } else {
        Property::Model
    }
}

/// Checks that a store that came from a snapshot lets each user read the same keys as the model.
pub(super) fn check_restored(node: NodeId, applied: Index, store: &Store, model: &Model) -> Check {
    let state = model.state(applied);
    for name in state.rules.users() {
        let caller = Caller::Certificate { name: name.clone(), issued_at: UnixTime(0) };
        for key in model.keys(state.revision).values().map(|item| &item.key) {
            let keys = KeyRange::Key(key.clone());
            let found = store.auth().require_read(&caller, &keys);
            ensure(found == state.rules.may_see(&caller, &keys), Property::Access, || {
                format!(
                    "after a snapshot, node {node} has the wrong verdict {found:?} on {caller} \
                     reading {key:?} at entry {applied}"
                )
            })?;
        }
    }
    Ok(())
}

/// Records the coverage points that the model's last command has reached.
pub(super) fn record_coverage(model: &Model, sometimes: &mut Sometimes) {
    let (before, after) = (model.previous(), model.state(model.last()));
    let Some((command, response)) = after.command().filter(|_| before.rules.is_enabled) else {
        return;
    };
    let is_denied = response.as_ref().is_err_and(is_denial);
    let is_lease = matches!(command.write, Write::KeepAlive { .. } | Write::Revoke { .. });
    let is_user = command.caller.name().is_some_and(|name| &**name != ROOT);
    let is_outdated = is_user && *response == Err(AuthError::InvalidToken.into());
    sometimes.hit_if(!after.rules.is_enabled, Point::AuthDisabled);
    sometimes.hit_if(is_user && after.revision > before.revision, Point::UserWrote);
    sometimes.hit_if(is_denied, Point::WriteDenied);
    sometimes.hit_if(is_denied && is_lease, Point::LeaseDenied);
    sometimes.hit_if(is_outdated, Point::TokenOutdated);
    sometimes.hit_if(*response == Err(Error::OutcomeUnknown), Point::RetryDenied);
}

/// Who has requested the watches of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchAccess {
    requested: BTreeMap<(Ticket, WatchId), Requested>,
    /// Kept apart, because a request may name the ID of a running watch.
    created: BTreeMap<(Ticket, WatchId), Requested>,
    /// The streams that have waited for memory in vain. Each such wait may end one watch.
    pub(super) lacking_memory: Vec<Ticket>,
    /// The nodes whose responses are waiting for cold values, each with the entry that it had
    /// applied when that began, and whether it has been unavailable since.
    holding: BTreeMap<NodeId, (Index, bool)>,
}

#[derive(Clone, Debug)]
struct Requested {
    node: NodeId,
    caller: Caller,
    keys: KeyRange,
    /// The entry that the node had applied when the request arrived.
    earliest: Index,
}

impl WatchAccess {
    /// Records a request that arrives at a node that has `applied` this many entries.
    pub(super) fn on_request(
        &mut self,
        (node, applied): (NodeId, Index),
        stream: Ticket,
        caller: &Caller,
        request: &WatchRequest,
    ) {
        match request {
            WatchRequest::Create { id, watch } => {
                let (caller, keys) = (caller.clone(), watch.keys.clone());
                self.requested
                    .insert((stream, *id), Requested { node, caller, keys, earliest: applied });
            }
            WatchRequest::Close => {
                self.requested.retain(|(ticket, _), _| *ticket != stream);
                self.created.retain(|(ticket, _), _| *ticket != stream);
            }
            _ => {}
        }
    }

    /// Forgets the watches that a node lost in a crash.
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.requested.retain(|_, watch| watch.node != node);
        self.created.retain(|_, watch| watch.node != node);
        self.holding.remove(&node);
    }

    /// Must follow the responses of each step.
    pub(super) fn on_step(&mut self, view: &View<'_>) {
        if view.holds_watch_responses {
            self.holding.entry(view.node).or_insert((view.applied, false)).1 |= view.is_unavailable;
        } else {
            self.holding.remove(&view.node);
        }
    }

    pub(super) fn check(
        &mut self,
        view: &View<'_>,
        (stream, response): &(Ticket, WatchResponse),
        model: &Model,
        sometimes: &mut Sometimes,
    ) -> Check {
        // A request is judged when the node handles it, and a running watch by the state in
        // which the node has chosen the response.
        let (chosen_from, was_unavailable) =
            self.holding.get(&view.node).copied().unwrap_or((view.applied, false));
        let is_unavailable = view.is_unavailable || was_unavailable;
        let (id, is_running, verdict) = match &response.event {
            WatchEvent::Created { id } => {
                self.created.extend(self.requested.remove_entry(&(*stream, *id)));
                (id, false, Ok(()))
            }
            WatchEvent::Rejected { id, error } if is_denial(error) => {
                sometimes.hit(Point::WatchDenied);
                (id, false, Err(error.clone()))
            }
            WatchEvent::Changes { id, .. } => (id, true, Ok(())),
            WatchEvent::Ended { error: Error::Overloaded { .. }, .. }
                if self.lacking_memory.extract_if(.., |it| it == stream).next().is_some() =>
            {
                return Ok(());
            }
            WatchEvent::Ended { error: Error::CorruptValue, .. } => return Ok(()),
            WatchEvent::Ended { id, error } if !(error.is_retriable() && is_unavailable) => {
                sometimes.hit(Point::WatchRevoked);
                (id, true, Err(error.clone()))
            }
            _ => return Ok(()),
        };
        let watches = if is_running || verdict.is_ok() { &self.created } else { &self.requested };
        let Some(Requested { node, caller, keys, earliest }) = watches.get(&(*stream, *id)) else {
            return Ok(());
        };
        let first = if is_running { chosen_from } else { *earliest };
        let is_right = (first.0..=view.applied.0).any(|at| {
            model.state(Index(at)).rules.may_see(caller, keys).map_err(Error::from) == verdict
        });
        ensure(is_right, Property::Access, || {
            format!(
                "node {node} sends {response:?} to {caller}, who watches {keys:?}, against the \
                 permissions at entry {}",
                view.applied
            )
        })
    }
}
