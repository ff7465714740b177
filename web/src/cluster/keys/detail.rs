//! The selected key: its value and its history, kept current by a watch.

use super::client::{Client, unexpected_reply};
use super::feed::Feed;
use super::query::Query;
use super::value::{Format, Formatted};
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::request::Reply;
use raft_core::store::command::{History, Read};
use raft_core::store::range::{Item, KeyRange};

const PAGE_VERSIONS: usize = 10;

pub(super) struct Versions {
    /// `None` if the key does not exist.
    pub current: Option<Item>,
    pub history: History,
}

pub(super) struct Detail {
    pub key: Bytes,
    pub versions: Query<Versions>,
    pub feed: Feed,
    /// The history starts below this revision, or else at the newest version.
    pub before: Option<Revision>,
    /// The value of [`Detail::shown`].
    pub value: Option<Formatted>,
    /// The earlier version that the user has selected.
    pinned: Option<Item>,
    format: Option<Format>,
    part: usize,
}

impl Detail {
    pub(super) fn new(client: &Client, key: Bytes) -> Self {
        Self {
            feed: Feed::new(client, KeyRange::Key(key.clone())),
            key,
            versions: Query::default(),
            before: None,
            value: None,
            pinned: None,
            format: None,
            part: 0,
        }
    }

    pub(super) fn current(&self) -> Option<&Item> {
        self.versions.value()?.current.as_ref()
    }

    /// The version whose value is shown.
    pub(super) fn shown(&self) -> Option<&Item> {
        self.pinned.as_ref().or(self.current())
    }

    /// Shows an earlier version, or follows the current one.
    pub(super) fn pin(&mut self, version: Option<Item>) {
        self.pinned = version;
        self.set_part(0);
    }

    pub(super) fn set_format(&mut self, format: Format) {
        self.format = Some(format);
        self.format_value();
    }

    pub(super) fn set_part(&mut self, part: usize) {
        self.part = part;
        self.format_value();
    }

    pub(super) fn set_history_page(&mut self, before: Option<Revision>) {
        self.before = before;
        self.versions.restart();
    }

    pub(super) fn poll(&mut self, client: &Client) {
        if self.versions.poll(|| Box::pin(load(client.clone(), self.key.clone(), self.before))) {
            self.format_value();
        }
    }

    fn format_value(&mut self) {
        let value = self.shown().and_then(|item| item.value.as_ref());
        self.value = value.map(|value| Formatted::new(value, self.format, self.part));
    }
}

async fn load(client: Client, key: Bytes, before: Option<Revision>) -> Result<Versions, Error> {
    let reply = client.read(Read::History { key: key.clone(), before }).await?;
    let Reply::History(mut history) = reply else { return Err(unexpected_reply()) };
    if history.items.len() > PAGE_VERSIONS {
        history.items.truncate(PAGE_VERSIONS);
        history.next = history.items.last().map(|item| item.mod_revision);
    }
    let current = match before {
        Some(_) => client.get(key).await?,
        None => history.items.first().filter(|item| item.version > 0).cloned(),
    };
    Ok(Versions { current, history })
}
