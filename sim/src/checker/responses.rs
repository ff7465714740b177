//! The Model check: every response to a read or write is the model's, at a log position that is
//! legal for that request.

use crate::checker::access::{is_denial, property_of};
use crate::checker::exemption::Exemption;
use crate::checker::validity;
use crate::checker::view::View;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use crate::model::sessions::is_retry;
use crate::model::validity::{accepts_certificates, request_flaws};
use crate::model::{Model, only_reads};
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::{
    ACCESS_VERSION, AuthChange, Caller, Command, LeaseInfo, Read, StoreHash, Txn, TxnResult, Write,
};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId, Revision, Term, Ticket};
use raft_kv_protocol::request::{Consistency, Reply, Request, Response};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The requests that nodes have received and not yet answered.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses {
    pub(super) pending: BTreeMap<Ticket, Pending>,
    /// The requests whose client is gone, and which need no response. Some have yet to arrive.
    pub(super) released: BTreeSet<Ticket>,
    /// The checksum that any node has reported for the history between two revisions.
    hashes: BTreeMap<(Revision, Revision), u32>,
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) node: NodeId,
    pub(super) caller: Caller,
    pub(super) request: Request,
    /// The first log position that can explain the response.
    earliest: Index,
    /// The entry that the node had applied when the request arrived.
    pub(super) applied: Index,
    /// Its term at that time.
    pub(super) term: Term,
    /// Whether its reply has waited for memory in vain.
    pub(super) lacks_memory: bool,
    /// Whether the node retries it for its client.
    pub(super) is_call: bool,
}

impl Responses {
    /// Records a request that arrives at a node that has `applied` this many entries.
    pub(super) fn on_request(
        &mut self,
        (node, term, applied): (NodeId, Term, Index),
        ticket: Ticket,
        caller: &Caller,
        request: &Request,
        model: &Model,
    ) {
        let earliest = match request {
            Request::Read { consistency: Consistency::Local, .. } => applied,
            Request::Read { consistency: Consistency::Linearizable, .. } => model.last(),
            // A permitted retry has an entry too, for which the model repeats the first response.
            Request::Write { .. } => model.last().next(),
            Request::Status
            | Request::LogExcerpt { .. }
            | Request::Change { .. }
            | Request::Transfer { .. }
            | Request::Finalize { .. } => applied,
        };
        let (caller, request) = (caller.clone(), request.clone());
        let (lacks_memory, is_call) = (false, false);
        let pending =
            Pending { node, caller, request, earliest, applied, term, lacks_memory, is_call };
        self.pending.insert(ticket, pending);
    }

    /// Forgets the requests that a node lost in a crash.
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.pending.retain(|_, pending| pending.node != node);
    }

    fn check_hash(&mut self, node: NodeId, found: &StoreHash, sometimes: &mut Sometimes) -> Check {
        let known = self.hashes.insert((found.compact_revision, found.hashed_revision), found.hash);
        sometimes.hit_if(known.is_some(), Point::HashesCompared);
        ensure(known.is_none_or(|hash| hash == found.hash), Property::SameState, || {
            format!("node {node} reports {found:?}, but that history had the hash {known:?}")
        })
    }

    pub(super) fn check(
        &mut self,
        view: &View<'_>,
        (ticket, response): &(Ticket, Response),
        model: &Model,
        sometimes: &mut Sometimes,
    ) -> Check {
        let Some(mut pending) = self.pending.remove(ticket) else { return Ok(()) };
        if matches!(response, Err(error) if error.is_retriable() || *error == Error::DiskFull) {
            return Ok(());
        }
        if let Request::Write { write: Write::Txn(txn), .. } = &pending.request
            && only_reads(txn)
            && *response != Err(Error::OutcomeUnknown)
        {
            sometimes.hit_if(response.is_ok(), Point::WriteServedAsRead);
            pending.request = Read::Txn(txn.clone()).into();
            pending.earliest = pending.earliest.prev();
        }
        let Pending { node, ref caller, ref request, earliest, .. } = pending;
        // Such a node keeps authentication off while root has no password.
        if let Request::Write { write: Write::Auth(AuthChange::Enable { .. }), .. } = request
            && matches!(response, Err(Error::Invalid { .. }))
            && !accepts_certificates(node)
        {
            return Ok(());
        }
        if let Request::Write { write: Write::PurgeKeys(_), .. } = request
            && matches!(response, Err(Error::Invalid { .. }))
            && model.state(earliest.prev()).cluster_version < ACCESS_VERSION
        {
            return Ok(());
        }
        let flaws = request_flaws(request, view.limits);
        // The limit on a reply is no verdict on the request. The model's response decides it below.
        let is_reply_too_large = matches!(response, Err(Error::TooLarge { limit, .. })
            if *limit == model.limits.reply_bytes_max as u64);
        sometimes.hit_if(is_reply_too_large, Point::ReplyTooLarge);
        let error = response.as_ref().err().filter(|_| !is_reply_too_large);
        ensure(validity::agrees(&flaws, error, sometimes), Property::Model, || {
            format!(
                "node {node} misjudges a request with the flaws {flaws:?}: node {node} answers \
                 {request:?} with {response:?}"
            )
        })?;
        match response {
            _ if !flaws.is_empty() => return Ok(()),
            Ok(Reply::Hash(hash)) => self.check_hash(node, hash, sometimes)?,
            Ok(Reply::History(page)) => sometimes.hit_if(page.next.is_some(), Point::HistoryPaged),
            Ok(Reply::Changes(page)) => sometimes.hit_if(page.next.is_some(), Point::ChangesPaged),
            Err(Error::ResultOmitted { .. }) => sometimes.hit(Point::ResultOmitted),
            _ => {}
        }
        let positions = |latest: Index| (earliest.0..=latest.0).map(Index);
        let wrong = |expected: Option<Response>| CheckFailure {
            property: property_of(
                response.as_ref().err(),
                expected.as_ref().and_then(|it| it.as_ref().err()),
            ),
            facts: format!(
                "node {node} gives a response that no state from entry {earliest} on explains: \
                 node {node} answers {request:?} of {caller} with {response:?}, expected \
                 {expected:?}"
            ),
        };
        sometimes
            .hit_if(matches!(response, Err(Error::Compacted { .. })), Point::RevisionCompacted);
        match request {
            // The model does not know how large a page of the log is.
            Request::Read { read: Read::Log { .. }, .. } if is_reply_too_large => Ok(()),
            Request::Read { read: read @ Read::Log { after }, .. }
                if let Ok(Reply::Log(page)) = response =>
            {
                let is_allowed = (earliest..=view.applied).contains(&page.head.index)
                    && model.read_as(caller, page.head.index, read).is_ok()
                    && model.allows_log_page(*after, page);
                let is_cut = page.segment.as_ref().is_some_and(|it| it.end != page.head);
                sometimes.hit_if(is_cut, Point::LogPaged);
                if is_allowed { Ok(()) } else { Err(wrong(None)) }
            }
            Request::Read { read, consistency } => {
                let expected = |at| model.read_answered(caller, at, read, response);
                let at = positions(view.applied).rfind(|at| {
                    let expected = expected(*at);
                    model.allows(&expected, response)
                        || model.allows_refused_sort(read, &expected, response)
                });
                let at = at.ok_or_else(|| wrong(Some(expected(view.applied))))?;
                sometimes.hit_if(response.as_ref().is_err_and(is_denial), Point::ReadDenied);
                sometimes.hit_if(at < view.applied, Point::ReadJobOvertaken);
                if let Ok(Reply::Changes(page)) = response {
                    let is_compacted = page.since < model.state(at).compacted;
                    sometimes.hit_if(is_compacted && !page.changes.is_empty(), Point::UndoRead);
                    sometimes
                        .hit_if(page.changes.is_empty() && page.next.is_some(), Point::UndoPaused);
                }
                let is_stale = model.state(at).revision < model.state(model.last()).revision;
                sometimes
                    .hit_if(is_stale && *consistency == Consistency::Local, Point::LocalReadStale);
                Ok(())
            }
            Request::Write { .. } => check_write(&pending, view, response, model, sometimes, wrong),
            Request::Status
            | Request::LogExcerpt { .. }
            | Request::Change { .. }
            | Request::Transfer { .. }
            | Request::Finalize { .. } => Ok(()),
        }
    }
}

/// Checks the response to a valid write. `wrong` describes a failure, given the expected response.
fn check_write(
    pending: &Pending,
    view: &View<'_>,
    response: &Response,
    model: &Model,
    sometimes: &mut Sometimes,
    wrong: impl Fn(Option<Response>) -> CheckFailure,
) -> Check {
    let Pending { node, ref caller, earliest, applied, .. } = *pending;
    let Request::Write { session, write, .. } = &pending.request else { return Ok(()) };
    if *response == Err(Error::OutcomeUnknown) {
        let mut entries =
            (1..earliest.0).flat_map(|at| &model.state(Index(at)).commands).map(Arc::as_ref);
        let is_denied_retry = session.is_some()
            && model.denial(caller, view.applied, write).is_some()
            && entries.any(|(it, result)| it.session == *session && result.is_ok());
        sometimes.hit_if(is_denied_retry, Point::RetryDenied);
        return Ok(());
    }
    let denial = |at| model.denial(caller, Index(at), write);
    let mut denials = (earliest.prev().0..=view.applied.0).filter_map(denial);
    let mut response = response.clone();
    if let Ok(Reply::Txn(TxnResult { receipt: Some(receipt), .. })) = &mut response {
        receipt.replicas = None;
    }
    // A call deducts the delay of a renewal's answer. The Lease check judges by how much.
    let is_left_of =
        |left: u64, ttl: u64| left == ttl || (pending.is_call && (1..ttl).contains(&left));
    let allows = |at: Index, expected: &Response| match (expected, &response) {
        (Ok(Reply::Lease(expected)), Ok(Reply::Lease(found))) => {
            is_left_of(found.remaining, expected.ttl)
                && *expected == LeaseInfo { remaining: expected.ttl, ..found.clone() }
        }
        // The node reads this reply from its store, which may have moved on.
        (Ok(Reply::Renewed(expected)), Ok(Reply::Renewed(found))) => {
            let Write::KeepAliveBatch(batch) = write else { return false };
            let later = (at.0..=view.applied.0).map(|at| model.state(Index(at)).renewed(batch));
            later.chain([expected.clone()]).any(|expected| {
                let pairs = found.remaining.iter().zip(&expected.remaining);
                (found.revision, found.remaining.len()) == (expected.revision, batch.ids().len())
                    && pairs.into_iter().all(|(left, ttl)| is_left_of(*left, *ttl))
            })
        }
        (Ok(Reply::Txn(txn)), Err(Error::ResultOmitted { revision, succeeded }))
            if pending.lacks_memory =>
        {
            (txn.revision, txn.succeeded) == (*revision, *succeeded)
        }
        _ => {
            model.allows(expected, &response)
                || model.allows_omitted_sort(write, expected, &response)
        }
    };
    // A node that forwards a write without a session lends it one.
    let is_own = |at, command: &Command| {
        let is_own = session.is_none() || command.session == *session;
        // An earlier attempt may have had another token.
        let is_callers = command.caller == *caller
            || (at < earliest && command.caller.name() == caller.name())
            || matches!((caller, &command.caller), (
                Caller::Certificate { name, .. },
                Caller::User { name: logged, password_revision: None },
            ) if name == logged && model.state(applied).cluster_version < ACCESS_VERSION);
        is_own && is_retry(&command.write, write) && is_callers
    };
    let entry = |at| {
        let own = model.state(at).commands.iter().filter(move |it| is_own(at, &it.0));
        own.map(move |it| (at, &it.1))
    };
    let mut entries = (earliest.0..=model.last().0).map(Index).flat_map(entry);
    let first = entries.clone().next().map(|(_, expected)| expected);
    let found = entries.find(|(at, expected)| allows(*at, expected));
    let is_user = |at| model.read_as(caller, at, &Read::Txn(Txn::default())).is_ok();
    let found = match (found, &response) {
        // A denial needs no entry, but must be as recent as a linearizable read.
        (None, Err(error)) if denials.clone().any(|it| it == *error) => {
            let is_lease = matches!(write, Write::KeepAlive { .. } | Write::Revoke { .. });
            sometimes.hit_if(is_user(view.applied), Point::DeniedBeforeLog);
            sometimes.hit_if(is_user(view.applied) && is_lease, Point::LeaseDenied);
            return Ok(());
        }
        // Nor does a retry that has lost its permission. Its session has the outcome.
        (None, _) if session.is_some() && !write.needs_history() && denials.next().is_some() => {
            sometimes.hit(Point::RetryDenied);
            let mut earlier = (1..earliest.0).map(Index).flat_map(entry);
            earlier.find(|(at, it)| it.is_ok() && allows(*at, it))
        }
        (found, _) => found,
    };
    let (at, _) = found.ok_or_else(|| wrong(first.cloned()))?;
    let Ok(reply) = &response else { return Ok(()) };
    let was_denied = at >= earliest && denial(applied.0).is_some();
    sometimes.hit_if(was_denied, Point::PermittedAfterCatchUp);
    let revision = match reply {
        Reply::Done { revision } => *revision,
        Reply::Txn(txn) => txn.revision,
        Reply::Lease(lease) => lease.revision,
        _ => model.state(at).revision,
    };
    let is_old_txn = write.needs_history() && revision < view.store.revision();
    sometimes.hit_if(is_old_txn, Point::TxnResultFromHistory);
    // Local reads are checked against the applied index, so this extends to them.
    let is_blocked = view.disk_is_full || view.is_receiving_snapshot || view.is_unavailable;
    let is_applied = revision <= model.state(view.applied).revision
        || Exemption::FollowerCannotApply.applies_if(is_blocked && view.freshness.lacks_own_writes);
    ensure(is_applied, Property::Model, || {
        format!("node {node} acknowledges entry {at} before its local reads can see it")
    })
}
