//! Keeps a node's reports readable for the clients and peers of an older release.

use crate::api::Item;
use crate::error::Error;
use crate::id::Revision;
use crate::request::Reply;
use crate::wire::Frame;
use raft_kv_consensus::NotReady;

impl Frame {
    /// Removes from a node's frame what the protocol `version` of its connection cannot express.
    /// The other side would fail to decode the whole frame.
    pub fn downgrade(&mut self, version: u8) {
        if version >= 10 {
            return;
        }
        for reason in self.status_mut().into_iter().flat_map(|status| &mut status.not_ready) {
            match reason {
                NotReady::OldCopy => *reason = NotReady::Unconfirmed,
                NotReady::Refused | NotReady::Replaced => *reason = NotReady::LostWrites,
                _ => {}
            }
        }
        if version >= 9 {
            return;
        }
        if let Some(status) = self.status_mut() {
            status.undo = None;
        }
        // The other side would take a purged item for a delete.
        if let Self::Response { response, .. } = self
            && let Some(revision) = response.as_ref().ok().and_then(first_purged)
        {
            *response = Err(Error::LostChange { revision });
        }
    }
}

/// The revision of the first change in `reply` that has a purged item.
fn first_purged(reply: &Reply) -> Option<Revision> {
    let item = match reply {
        Reply::History(page) => page.items.iter().find(|item| item.is_purged()),
        Reply::Changes(page) => page.changes.iter().find_map(|change| {
            change
                .previous
                .iter()
                .chain([&change.item])
                .any(Item::is_purged)
                .then_some(&change.item)
        }),
        _ => None,
    };
    item.map(|item| item.mod_revision)
}
