//! Reads the past from a node that reaches far enough back.
//!
//! Each node keeps its own undo history. One that was resynced, or has a corrupt file, reaches less
//! far than the others.

use super::survey::{Contact, Survey};
use raft_kv_client::{Client, ClientError, Error, Monitor};
use raft_kv_protocol::api::Read;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Reply;

/// The source of the pages of one read.
pub(super) struct Furthest<'a> {
    client: &'a Client,
    /// The node that has answered in place of the client's.
    node: Option<Monitor>,
    /// The nodes that were not asked yet, once they are known. The last reaches furthest.
    others: Option<Vec<Contact>>,
}

impl<'a> Furthest<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, node: None, others: None }
    }

    /// Reads a page. Asks the nodes that reach further if the read is too old for the present one,
    /// or if `cut_at` returns the oldest revision of a page that might go on at another node.
    pub(super) async fn read<T: TryFrom<Reply, Error = Error>>(
        &mut self,
        read: Read,
        cut_at: impl Fn(&T) -> Option<Revision>,
    ) -> Result<T, ClientError> {
        let limit_of = |result: &Result<T, ClientError>| match result {
            Ok(page) => cut_at(page),
            Err(error) => compacted_at(error),
        };
        let mut best = self.ask(&read).await;
        // The first revision has no changes.
        while let Some(oldest) = limit_of(&best).filter(|oldest| *oldest > Revision(1))
            && let Some(mut other) = self.reaching_before(oldest).await
        {
            let result = other.call(read.clone()).await;
            if limit_of(&result).map_or(result.is_ok(), |it| it < oldest) {
                (best, self.node) = (result, Some(other));
            }
        }
        best
    }

    async fn ask<T: TryFrom<Reply, Error = Error>>(
        &mut self,
        read: &Read,
    ) -> Result<T, ClientError> {
        if let Some(node) = &mut self.node {
            match node.call(read.clone()).await {
                Err(error) if compacted_at(&error).is_none() => {
                    (self.node, self.others) = (None, None);
                }
                result => return result,
            }
        }
        self.client.call(read.clone()).await
    }

    /// The next node that claims to reach further back than `oldest`.
    async fn reaching_before(&mut self, oldest: Revision) -> Option<Monitor> {
        let (client, reach) = (self.client, |it: &Contact| it.status.store.oldest_revision);
        if self.others.is_none() {
            let survey =
                Survey::open(&client.addresses(), client.options(), client.timeout()).await;
            let nodes = survey.into_iter().flat_map(|survey| survey.nodes);
            let mut contacts: Vec<Contact> = nodes.filter_map(|node| node.result.ok()).collect();
            contacts.sort_by_key(|contact| std::cmp::Reverse(reach(contact)));
            self.others = Some(contacts);
        }
        let mut monitor = self.others.as_mut()?.pop_if(|other| reach(other) < oldest)?.monitor;
        monitor.timeout = client.timeout();
        Some(monitor)
    }
}

/// The oldest revision of a node that has refused a read as too old.
pub(super) fn compacted_at(error: &ClientError) -> Option<Revision> {
    let ClientError::Api(Error::Compacted { compact_revision }) = error else { return None };
    Some(*compact_revision)
}
