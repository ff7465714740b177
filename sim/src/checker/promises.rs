//! Checks of a node's output. A message may be sent only once the state it reports is durable, and
//! a client response only once its entry is committed and applied.

use crate::checker::disk_model::DiskModel;
use crate::checker::exemption::Exemption;
use crate::checker::view::View;
use crate::checker::violation::{Check, Property, ensure};
use raft_kv_consensus::{AppendResult, Body, Configuration, Message, VoteRejection};
use raft_kv_protocol::api::Receipt;
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_protocol::request::Response;

/// Checks that the term, vote or entries that a message to `to` reports are on the sender's disk.
pub(super) fn check_message(
    view: &View<'_>,
    disk: &DiskModel,
    to: NodeId,
    message: &Message,
) -> Check {
    let Message { term, body, .. } = message;
    let (node, durable) = (view.node, disk.hard_state);
    ensure(*term <= durable.term, Property::DurablePromises, || {
        format!("node {node} sends a message in term {term}, but its disk holds {disk}")
    })?;
    match body {
        Body::RequestVote { election_term, pre_vote: false, .. } => {
            let has_voted = durable.term > *election_term || durable.vote == Some(node);
            ensure(has_voted, Property::DurablePromises, || {
                format!("node {node} requests votes, but its disk holds {disk}")
            })
        }
        Body::RequestVoteReply {
            election_term,
            pre_vote: false,
            rejection: None | Some(VoteRejection::Unconfirmed),
            ..
        } => {
            let has_voted = durable.term > *election_term || durable.vote == Some(to);
            ensure(has_voted, Property::DurablePromises, || {
                format!(
                    "node {node} votes for node {to} in term {election_term}, but its disk \
                     holds {disk}"
                )
            })
        }
        Body::AppendEntriesReply {
            result: AppendResult::Matched { match_index } | AppendResult::Full { match_index },
            ..
        } => {
            ensure(*match_index <= disk.highest_index_in(*term), Property::DurablePromises, || {
                format!(
                    "node {node} acknowledges entries up to {match_index} in term {term}, but its \
                 disk holds {disk}"
                )
            })
        }
        _ => Ok(()),
    }
}

/// Checks the log index in a response to a client or to a forwarding node. A leader must have
/// applied it. A follower that relays the response may lag, so there it need only be committed.
pub(super) fn check_response(view: &View<'_>, index: Option<Index>, committed: Index) -> Check {
    let Some(index) = index else {
        return Ok(());
    };
    let is_relayed = Exemption::RelayedResponse.applies_if(view.followers.is_none());
    let known = if is_relayed { committed } else { view.applied };
    ensure(index <= known, Property::DurablePromises, || {
        format!(
            "node {} responds with entry {index}, which is not yet committed and applied",
            view.node
        )
    })
}

/// A node that serves a linearizable read must have applied all `committed` entries that were
/// committed when the read arrived, whichever keys they touch. It must also have had proof of
/// that, and not merely luck: `is_confirmed` (thesis §6.4).
pub(super) fn check_read(
    view: &View<'_>,
    response: &Response,
    committed: Index,
    is_confirmed: bool,
) -> Check {
    let is_served = response.is_ok();
    ensure(!is_served || view.applied >= committed, Property::FreshReads, || {
        let View { node, applied, .. } = view;
        format!(
            "node {node} serves a read at entry {applied}, but {committed} entries were committed \
             when the read arrived"
        )
    })?;
    ensure(!is_served || is_confirmed, Property::FreshReads, || {
        format!(
            "node {} serves a read although no quorum has answered a message that the leader sent \
             after the read arrived (thesis §6.4)",
            view.node
        )
    })
}

/// The replica count that a leader reports for a write must not exceed the number of voters whose
/// disks hold it, or acknowledged it before they were lost. Counts up to the entry `relayed` may
/// come from an earlier leader, to which this node forwarded the write. `configuration_at` returns
/// the configuration in effect at an entry.
pub(super) fn check_replica_count<'a>(
    view: &View<'_>,
    receipt: Option<Receipt>,
    relayed: Index,
    has: impl Fn(NodeId, Index) -> bool,
    configuration_at: impl Fn(EntryId) -> &'a Configuration,
) -> Check {
    let Some(Receipt { index, replicas: Some(reported), .. }) = &receipt else {
        return Ok(());
    };
    let count = |configuration: &Configuration| {
        let voters = || configuration.all_voters();
        (voters().filter(|voter| has(*voter, *index)).count(), voters().count())
    };
    let agrees = |(actual, total): (usize, usize)| {
        reported.durable as usize <= actual && reported.voters as usize == total
    };
    let mut since_write = (index.0..view.log.last_index().0)
        .map(Index)
        .filter_map(|index| Some(EntryId { index, term: view.log.entry(index)?.term }));
    let (actual, total) = count(view.configuration);
    let holds = agrees((actual, total))
        || Exemption::RelayedResponse.applies_if(*index <= relayed)
        || Exemption::ConfigurationChangedSinceCount
            .applies_if(since_write.any(|id| agrees(count(configuration_at(id)))));
    ensure(holds, Property::DurablePromises, || {
        format!(
            "leader {} reports entry {index} on {} of {} voters, actually {actual} of {total}",
            view.node, reported.durable, reported.voters
        )
    })
}
