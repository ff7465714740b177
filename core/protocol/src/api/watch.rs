//! The messages on a watch stream.
//!
//! A client opens a *stream* and creates any number of *watches* on it. Each watch delivers every
//! change in its range once and in order, or ends with [`WatchEvent::Compacted`].

use crate::api::range::{Item, KeyRange};
use crate::error::Error;
use crate::id::Revision;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What [`WatchResponse::size`] counts for a response apart from its events.
pub const RESPONSE_OVERHEAD_BYTES: usize = 64;

/// Identifies a watch within its stream. The client chooses it.
pub type WatchId = u64;

/// A message on a watch stream. The first one opens the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchRequest {
    /// Starts a watch. The response is [`WatchEvent::Created`] or [`WatchEvent::Rejected`].
    Create {
        /// An ID that is not in use on this stream.
        id: WatchId,
        /// What to watch.
        watch: Watch,
    },
    /// Ends a watch. The response is [`WatchEvent::Canceled`], even if the ID is not in use.
    Cancel {
        /// The watch.
        id: WatchId,
    },
    /// Requests a [`WatchEvent::Progress`].
    ///
    /// The response for the whole stream waits until its watches have caught up, and several
    /// requests may share one. There is none if the stream has no watch, if a watch starts in the
    /// future, or if the request is for one watch and that watch is lagging.
    Progress {
        /// One watch, or `None` for the whole stream.
        id: Option<WatchId>,
    },
    /// Flow control: responses of this total [size](WatchResponse::size) have been consumed.
    Acknowledge {
        /// The number of bytes.
        bytes: usize,
    },
    /// Ends the stream and all its watches. There is no response.
    Close,
}

/// What a watch delivers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Watch {
    /// The keys to watch.
    pub keys: KeyRange,
    /// The first revision to deliver, which may be in the past or the future. The default is the
    /// one after the revision of the [`WatchEvent::Created`] response.
    #[serde(default)]
    pub from_revision: Option<Revision>,
    /// Whether events include the previous item.
    #[serde(default)]
    pub previous: bool,
    /// Whether to leave out puts.
    #[serde(default)]
    pub no_puts: bool,
    /// Whether to leave out deletes.
    #[serde(default)]
    pub no_deletes: bool,
}

impl Watch {
    /// Watches all future changes to `keys`.
    pub fn new(keys: KeyRange) -> Self {
        Self { keys, from_revision: None, previous: false, no_puts: false, no_deletes: false }
    }
}

/// A put or delete of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The new item. For a delete, only `key` and `mod_revision` are set.
    pub item: Item,
    /// The previous item, if the watch asked for it and the key existed. It is absent at the
    /// compacted revision, because the revision before that is gone.
    pub previous: Option<Item>,
}

impl KeyChange {
    /// The approximate size in bytes, in memory or encoded.
    pub fn size(&self) -> usize {
        self.item.size() + self.previous.as_ref().map_or(0, Item::size)
    }
}

/// A message from the node on a watch stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchResponse {
    /// With changes and in a progress report, the revision after which the watch can resume, once
    /// the last piece of that revision has arrived. Otherwise, the node's current revision.
    pub revision: Revision,
    /// The content.
    pub event: WatchEvent,
}

/// The content of a [`WatchResponse`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchEvent {
    /// The watch has started. This precedes all its other responses.
    Created {
        /// The watch.
        id: WatchId,
    },
    /// The watch was not created.
    Rejected {
        /// The requested ID.
        id: WatchId,
        /// The reason.
        error: Error,
    },
    /// Changes in revision order, and within a revision in the order of its operations.
    Changes {
        /// The watch.
        id: WatchId,
        /// The changes. Watches on the same key share them.
        changes: Vec<Arc<KeyChange>>,
        /// Whether these changes are of one revision, which may continue in the watch's next
        /// response. That can be empty, and has no other revision.
        /// A client that resumes by revision must hold these changes back until then.
        partial: bool,
    },
    /// Every change up to [`WatchResponse::revision`] has been delivered.
    Progress {
        /// One watch, or `None` for all watches of the stream.
        id: Option<WatchId>,
    },
    /// The watch has ended, because the changes that it needs next are no longer retained.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The lowest revision at which a new watch can start.
        compact_revision: Revision,
    },
    /// The watch has ended at the client's request.
    Canceled {
        /// The watch.
        id: WatchId,
    },
    /// The watch has ended, because its creator may no longer read its keys, because a response
    /// is too large for the node's memory or, if the error is retriable, because the node cannot
    /// serve it now.
    Ended {
        /// The watch.
        id: WatchId,
        /// The reason.
        error: Error,
    },
}

impl WatchEvent {
    /// The watch that the event is about, or `None` if it is about the whole stream.
    pub fn id(&self) -> Option<WatchId> {
        match *self {
            Self::Created { id }
            | Self::Rejected { id, .. }
            | Self::Changes { id, .. }
            | Self::Compacted { id, .. }
            | Self::Canceled { id }
            | Self::Ended { id, .. } => Some(id),
            Self::Progress { id } => id,
        }
    }
}

impl WatchResponse {
    /// The bytes that this response takes of its stream's window until it is acknowledged.
    pub fn size(&self) -> usize {
        let changes = match &self.event {
            WatchEvent::Changes { changes, .. } => &changes[..],
            _ => &[],
        };
        RESPONSE_OVERHEAD_BYTES + changes.iter().map(|change| change.size()).sum::<usize>()
    }
}
