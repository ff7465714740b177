//! Logs administrative changes with who made them. The node that received the request logs it.

use hashbrown::HashMap;
use raft_kv_consensus::Change;
use raft_kv_protocol::api::{Caller, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::request::{Request, Response};
use tracing::info;

/// A longer description is truncated. Only the keys of a permission can make it so long.
const ACTION_CHARS_MAX: usize = 1_024;

/// The administrative requests in flight.
#[derive(Debug, Default)]
pub(super) struct Audit(HashMap<Ticket, Audited>);

#[derive(Debug)]
struct Audited {
    caller: Caller,
    action: String,
    is_write: bool,
}

impl Audit {
    pub(super) fn on_request(&mut self, ticket: Ticket, caller: &Caller, request: &Request) {
        if let Some(mut action) = describe(request).filter(|_| *caller != Caller::Node) {
            if let Some((end, _)) = action.char_indices().nth(ACTION_CHARS_MAX) {
                action = format!("{}...", &action[..end]);
            }
            let is_write = matches!(request, Request::Write { .. });
            self.0.insert(ticket, Audited { caller: caller.clone(), action, is_write });
        }
    }

    /// Whether a request runs to its end even if its client has gone, so that the log gets its
    /// outcome. A write does not: it could take effect after a later write of that client.
    pub(super) fn must_finish(&self, ticket: Ticket) -> bool {
        self.0.get(&ticket).is_some_and(|request| !request.is_write)
    }

    /// Logs a change that took effect or may have. Logging refusals too would let anyone flood the
    /// log.
    pub(super) fn on_response(&mut self, ticket: Ticket, response: &Response) {
        if self.0.is_empty() {
            return;
        }
        let Some(Audited { caller, action, .. }) = self.0.remove(&ticket) else { return };
        let outcome = match response {
            Ok(_) => "done",
            Err(Error::OutcomeUnknown) => "unknown",
            Err(_) => return,
        };
        let user = caller.name().map_or("(anonymous)", |name| name);
        info!(target: "audit", ?user, %outcome, "audit: {action}");
    }
}

fn describe(request: &Request) -> Option<String> {
    Some(match request {
        Request::Write { write: Write::Auth(change), .. } => change.to_string(),
        Request::Write { write: Write::Compact { revision }, .. } => {
            format!("compact to revision {revision}")
        }
        Request::Write { write: Write::Purge, .. } => "purge the history".to_owned(),
        // The name of a key may be a secret too.
        Request::Write { write: Write::PurgeKeys(_), .. } => {
            "purge the old values of some keys".to_owned()
        }
        Request::Write { write: Write::Raise(alarm), .. } => format!("raise alarm {alarm}"),
        Request::Write { write: Write::Disarm(alarm), .. } => format!("disarm alarm {alarm}"),
        Request::Write { write: Write::RevokeOwned(it), .. } => {
            let owner =
                it.owner.as_ref().map_or("no owner".into(), |name| format!("owner {name:?}"));
            format!("revoke the leases from {} to {} with {owner}", it.first, it.last)
        }
        Request::Change { change, dry_run: false } => match change {
            Change::Add { member, .. } if member.id.0 == 0 => {
                format!("add a node at {}", member.address)
            }
            Change::Update { node, address } => format!("move node {node} to {address}"),
            Change::Add { member, .. } => format!("add node {} at {}", member.id, member.address),
            Change::Promote(node) => format!("promote node {node}"),
            Change::Remove(node) => format!("remove node {node}"),
            Change::Replace { node, by } => {
                format!("replace node {node} with node {} at {}", by.id, by.address)
            }
        },
        Request::Transfer { to: Some(node) } => format!("transfer leadership to node {node}"),
        Request::Transfer { to: None } => "transfer leadership".to_owned(),
        Request::Finalize { version } => format!("finalize the upgrade to version {version}"),
        _ => return None,
    })
}
