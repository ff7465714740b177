//! The key browser's state. Its inputs are actions, frames and ticks, and its output is frames.

use super::client::Client;
use super::detail::Detail;
use super::editor::{Editor, Operation};
use super::feed::Feed;
use super::heartbeat::Heartbeat;
use super::leases::{self, LeaseFilter, LeasePage};
use super::listing::{Listing, Row, folder_length};
use super::query::Query;
use super::value::Format;
use raft_core::bytes::Bytes;
use raft_core::id::{Index, Revision};
use raft_core::store::auth::Name;
use raft_core::store::range::Item;
use raft_core::wire::Frame;

/// What a button does.
#[derive(Clone)]
pub(super) enum Action {
    ShowKeys,
    ShowLeases(LeaseFilter),
    /// Lists the keys with this prefix.
    Browse(Bytes),
    /// Lists the keys with this prefix, and selects the key that equals it, if there is one.
    Jump(Bytes),
    NextPage,
    PreviousPage,
    TogglePause,
    Select(Bytes),
    /// Shows an earlier version of the selected key, or the current one.
    Pin(Option<Item>),
    SetFormat(Format),
    ShowPart(usize),
    /// Shows the versions below this revision, or the newest.
    ShowHistory(Option<Revision>),
    Create,
    /// Opens the editor on the version that was on the screen.
    Modify(Operation, Item),
    Rebase,
    CloseEditor,
}

pub(super) struct Model {
    pub client: Client,
    pub heartbeat: Heartbeat,
    pub listing: Listing,
    pub detail: Option<Detail>,
    /// Set while leases are shown in place of keys.
    pub leases: Option<(LeaseFilter, Query<LeasePage>)>,
    pub editor: Option<Editor>,
    /// A message for the controller to take and show.
    pub notice: Option<String>,
    user: Option<Name>,
    /// The key to select if the listing that is being loaded begins with it.
    jump_target: Option<Bytes>,
}

impl Model {
    /// `seed` is as for [`Client::new`].
    pub(super) fn new(seed: u64) -> Self {
        let client = Client::new(seed);
        Self {
            listing: Listing::new(&client, Bytes::new()),
            client,
            heartbeat: Heartbeat::default(),
            detail: None,
            leases: None,
            editor: None,
            notice: None,
            user: None,
            jump_target: None,
        }
    }

    /// `user` has logged in with a password.
    pub(super) fn on_opened(&mut self, user: Option<Name>, commit_index: Index) {
        self.user = user;
        self.reload();
        self.client.on_opened(commit_index);
        self.heartbeat.on_opened(&self.client);
        self.for_each_feed(Feed::start);
    }

    pub(super) fn on_closed(&mut self) {
        self.client.on_closed();
        self.for_each_feed(Feed::interrupt);
    }

    pub(super) fn on_frame(&mut self, frame: Frame) {
        match frame {
            Frame::Response { id, response } => self.client.on_response(id, response),
            Frame::Watched(response) => {
                if self.listing.feed.on_response(&response) {
                    self.listing.page.invalidate();
                }
                if let Some(detail) = &mut self.detail
                    && detail.feed.on_response(&response)
                {
                    detail.versions.invalidate();
                }
            }
            _ => {}
        }
    }

    /// Advances the clock. Returns whether to try another node.
    pub(super) fn tick(&mut self) -> bool {
        self.for_each_feed(Feed::tick);
        self.listing.page.tick();
        if let Some(detail) = &mut self.detail {
            detail.versions.tick();
        }
        if let Some((_, page)) = &mut self.leases {
            // Leases cannot be watched.
            page.invalidate();
            page.tick();
        }
        self.client.tick() || (self.client.is_open() && self.heartbeat.tick(&self.client))
    }

    pub(super) fn perform(&mut self, action: Action) {
        match (action, &mut self.detail) {
            (Action::ShowKeys, _) => self.leases = None,
            (Action::ShowLeases(filter), _) => self.leases = Some((filter, Query::default())),
            (Action::Browse(prefix), _) => {
                (self.listing, self.leases) = (Listing::new(&self.client, prefix), None);
            }
            (Action::Jump(key), _) => {
                self.perform(Action::Browse(key.clone()));
                self.jump_target = Some(key);
            }
            (Action::NextPage, _) => self.listing.next_page(),
            (Action::PreviousPage, _) => self.listing.previous_page(),
            (Action::TogglePause, _) => self.listing.feed.is_paused ^= true,
            (Action::Select(key), _) => self.select(key),
            (Action::Create, _) => {
                let prefix = &self.listing.prefix;
                let folder = prefix.slice(0..folder_length(prefix));
                self.editor = Some(Editor::new(Operation::Create, folder, None));
            }
            (Action::Modify(operation, item), _) => {
                self.editor = Some(Editor::new(operation, item.key.clone(), Some(&item)));
            }
            (Action::Rebase, _) => self.editor.iter_mut().for_each(Editor::rebase),
            (Action::CloseEditor, _) => self.close_editor(),
            (Action::Pin(version), Some(detail)) => detail.pin(version),
            (Action::SetFormat(format), Some(detail)) => detail.set_format(format),
            (Action::ShowPart(part), Some(detail)) => detail.set_part(part),
            (Action::ShowHistory(before), Some(detail)) => detail.set_history_page(before),
            (_, None) => {}
        }
    }

    /// Advances all requests, and returns the frames to send. Must follow every input.
    pub(super) fn poll(&mut self) -> Vec<Frame> {
        self.heartbeat.poll(&self.client);
        self.poll_editor();
        self.listing.poll(&self.client, self.user.as_ref());
        if let Some(page) = self.listing.page.value()
            && let Some(key) = self.jump_target.take()
            && matches!(page.rows.first(), Some(Row::Key(item)) if item.key == key)
        {
            self.select(key);
        }
        if let Some(detail) = &mut self.detail {
            detail.poll(&self.client);
        }
        if let Some((filter, page)) = &mut self.leases {
            page.poll(|| Box::pin(leases::load(self.client.clone(), *filter)));
        }
        self.client.take_frames()
    }

    fn poll_editor(&mut self) {
        let Some(revision) = self.editor.as_mut().and_then(Editor::poll) else { return };
        let Some(Editor { operation, key, .. }) = self.editor.take() else { return };
        let verb = if operation == Operation::Delete { "Deleted" } else { "Saved" };
        self.notice = Some(format!("{verb} at revision {revision}."));
        if operation == Operation::Create {
            self.select(key);
        }
        self.reload();
    }

    fn close_editor(&mut self) {
        if self.editor.take().is_some_and(|editor| editor.is_writing()) {
            self.notice = Some("The write was already sent, and may still take effect.".into());
        }
    }

    fn select(&mut self, key: Bytes) {
        (self.detail, self.leases) = (Some(Detail::new(&self.client, key)), None);
    }

    fn reload(&mut self) {
        self.listing.page.restart();
        if let Some(detail) = &mut self.detail {
            detail.versions.restart();
        }
        if let Some((_, page)) = &mut self.leases {
            page.restart();
        }
    }

    fn for_each_feed(&mut self, update: fn(&mut Feed)) {
        update(&mut self.listing.feed);
        if let Some(detail) = &mut self.detail {
            update(&mut detail.feed);
        }
    }
}
