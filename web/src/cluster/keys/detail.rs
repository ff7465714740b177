//! The selected key: its value, its history and the differences between its versions, kept current
//! by a watch.

use super::client::Client;
use super::feed::Feed;
use super::location::{Base, Location};
use super::query::Query;
use raft_kv_admin::history;
use raft_kv_admin::value::{Format, Formatted, Value, diff};
use raft_kv_protocol::api::{Item, KeyHistory, KeyRange, Read, Stamp};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;

const PAGE_VERSIONS: usize = 10;

/// A list of versions stops after this many empty pages, and lets the user continue.
const SEARCHED_PAGES_MAX: usize = 8;

/// A put or a delete.
#[derive(Clone)]
pub(super) struct Version {
    pub item: Item,
    pub stamp: Stamp,
}

pub(super) struct Versions {
    /// `None` if the key does not exist.
    pub current: Option<Item>,
    /// The version at the selected revision, if the key had one.
    pub shown: Option<Version>,
    /// The other version of the diff, if there is one.
    pub base: Option<Version>,
    /// A page of the history, newest first, with a summary of each version. Secrets stay masked.
    pub page: Vec<(Version, String)>,
    /// The cursor of the next page, if any.
    pub next: Option<Revision>,
    pub oldest: Revision,
}

/// The shown version, prepared for the screen.
pub(super) struct Content {
    pub value: Formatted,
    pub diff: Option<diff::Rows>,
    /// Whether the value or the diff has a mask, unless it is revealed.
    pub is_secret: bool,
}

/// Which versions to load.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Selection {
    /// The key is shown as of this revision, or else as it is now.
    pub revision: Option<Revision>,
    pub base: Option<Base>,
    /// The history starts below this revision, or else at the newest version.
    pub before: Option<Revision>,
}

pub(super) struct Detail {
    pub key: Bytes,
    pub selection: Selection,
    pub versions: Query<Versions>,
    pub feed: Feed,
    pub content: Option<Content>,
    pub is_revealed: bool,
    format: Option<Format>,
    part: usize,
}

impl Detail {
    pub(super) fn new(client: &Client, key: Bytes) -> Self {
        Self {
            feed: Feed::new(client, KeyRange::Key(key.clone())),
            key,
            selection: Selection::default(),
            versions: Query::default(),
            content: None,
            is_revealed: false,
            format: None,
            part: 0,
        }
    }

    /// Shows the versions that `location` selects.
    pub(super) fn follow(&mut self, location: &Location) {
        let (revision, base) = (location.version.or(location.at), location.diff);
        self.select(Selection { revision, base, ..self.selection });
    }

    pub(super) fn select(&mut self, selection: Selection) {
        if selection != self.selection {
            (self.selection, self.part) = (selection, 0);
            self.versions.restart();
        }
    }

    pub(super) fn set_format(&mut self, format: Format) {
        self.format = Some(format);
        self.prepare();
    }

    pub(super) fn set_part(&mut self, part: usize) {
        self.part = part;
        self.prepare();
    }

    pub(super) fn set_revealed(&mut self, is_revealed: bool) {
        self.is_revealed = is_revealed;
        self.prepare();
    }

    pub(super) fn poll(&mut self, client: &Client) {
        if self.versions.poll(|| Box::pin(load(client.clone(), self.key.clone(), self.selection))) {
            self.prepare();
        }
    }

    fn prepare(&mut self) {
        self.content = self.versions.value().and_then(|Versions { shown, base, .. }| {
            let shown = &shown.as_ref()?.item;
            let value = |item| Value::of(item).reveal_if(self.is_revealed);
            let base = base.as_ref().map(|base| &base.item);
            let diff = base.map(|base| {
                let is_older = base.mod_revision < shown.mod_revision;
                let (old, new) = if is_older { (base, shown) } else { (shown, base) };
                diff::rows(value(old), value(new), self.format)
            });
            let is_secret = base.into_iter().chain([shown]).any(|it| Value::of(it).is_masked());
            Some(Content { value: value(shown).format(self.format, self.part), diff, is_secret })
        });
    }
}

async fn load(client: Client, key: Bytes, selection: Selection) -> Result<Versions, Error> {
    let read = async |before| -> Result<KeyHistory, Error> {
        client.read(Read::History { key: key.clone(), before }).await?.try_into()
    };
    // A search in the undo history pauses now and then.
    let search = async |before, pages_max| -> Result<KeyHistory, Error> {
        let mut history = read(before).await?;
        for _ in 1..pages_max {
            if !history.items.is_empty() || history.next.is_none() {
                break;
            }
            history = read(history.next).await?;
        }
        Ok(history)
    };
    let history = search(selection.before, SEARCHED_PAGES_MAX).await?;
    let (oldest, cursor) = (history.oldest, history.next);
    let mut versions = versions_of(history);
    let version_before = async |before: Option<Revision>| -> Result<Option<Version>, Error> {
        let limit = |before: Option<Revision>| before.unwrap_or(Revision(u64::MAX));
        let in_page = versions.iter().find(|it| it.item.mod_revision < limit(before));
        match in_page.filter(|_| limit(before) <= limit(selection.before)) {
            Some(version) => Ok(Some(version.clone())),
            // The current version is in memory, so it needs no search.
            None if before.is_none() => Ok(versions_of(read(None).await?).into_iter().next()),
            None => {
                let mut found = versions_of(search(before, usize::MAX).await?).into_iter().next();
                // Only the later versions lead to one that is older than the undo history.
                let mut next = Some(None);
                while let Some(cursor) = next.filter(|_| found.is_none()) {
                    let history = read(cursor).await?;
                    next = history.next.filter(|it| *it >= limit(before)).map(Some);
                    found = versions_of(history)
                        .into_iter()
                        .find(|it| it.item.mod_revision < limit(before));
                }
                Ok(found)
            }
        }
    };
    let current = version_before(None).await?.map(|it| it.item).filter(|it| it.value.is_some());
    let shown = version_before(selection.revision.map(Revision::next)).await?;
    let base = match (selection.base, &shown) {
        (Some(Base::Previous), Some(shown)) => {
            version_before(Some(shown.item.mod_revision)).await?
        }
        (Some(Base::At(revision)), Some(_)) => version_before(Some(revision.next())).await?,
        _ => None,
    };
    let has_more = versions.len() > PAGE_VERSIONS;
    versions.truncate(PAGE_VERSIONS + 1);
    let summarized = |(index, version): (usize, &Version)| {
        (version.clone(), summarize(&version.item, versions.get(index + 1).map(|it| &it.item)))
    };
    let page: Vec<_> = versions.iter().take(PAGE_VERSIONS).enumerate().map(summarized).collect();
    let next = page.last().filter(|_| has_more).map(|(last, _)| last.item.mod_revision).or(cursor);
    Ok(Versions { current, shown, base, page, next, oldest })
}

fn versions_of(KeyHistory { items, stamps, .. }: KeyHistory) -> Vec<Version> {
    items.into_iter().zip(stamps).map(|(item, stamp)| Version { item, stamp }).collect()
}

fn summarize(item: &Item, previous: Option<&Item>) -> String {
    if item.is_delete() {
        return "Deleted".to_owned();
    }
    history::detail(Value::of(item), previous.map(Value::of))
}
