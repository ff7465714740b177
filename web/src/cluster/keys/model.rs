//! The key browser's state. Its inputs are actions, frames and ticks, and its output is frames.

use super::bulk::{Bulk, Order};
use super::client::{self, Client, Task};
use super::detail::{Detail, Selection};
use super::editor::{Editor, Operation};
use super::export::{self, Export};
use super::feed::Feed;
use super::folder::{Column, Folder};
use super::heartbeat::Heartbeat;
use super::leases::{self, LeaseFilter, LeasePage};
use super::location::Location;
use super::past;
use super::plan::Plan;
use super::query::Query;
use super::recent::{Scope, parse_filter};
use super::search::{self, End, Search};
use crate::cluster::model::format::{self, Clock};
use raft_kv_admin::history::folder_length;
use raft_kv_admin::value::Format;
use raft_kv_protocol::api::{Item, Moment};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::UnixTime;
use raft_kv_protocol::wire::Frame;

/// What a button does.
#[derive(Clone)]
pub(super) enum Action {
    Go(Location),
    ShowLeases(LeaseFilter),
    /// Lists the keys with this prefix.
    Browse(Bytes),
    Select(Bytes),
    /// Lists the keys with this prefix, or searches for it if there have been none.
    Jump(Bytes),
    /// Shows the keys as they were at a moment. The second field is the current time.
    Travel(Moment, UnixTime),
    NextPage,
    PreviousPage,
    TogglePause,
    StopSearch,
    Export,
    SortBy(Column),
    SetFormat(Format),
    ShowPart(usize),
    /// Shows the versions below this revision, or the newest.
    ShowHistory(Option<Revision>),
    Reveal(bool),
    Create,
    /// Opens the editor on the version that was on the screen.
    Modify(Operation, Item),
    Rebase,
    RevealConflict,
    /// Opens the dialog on the draft with this index, or drops that draft.
    ResumeDraft(usize),
    DiscardDraft(usize),
    /// Closes the dialog without keeping its draft.
    DiscardEdit,
    /// Opens the preview of a change to many keys.
    Preview(Order),
    SavePlan,
    /// These two apply to the last unfinished plan.
    ReopenPlan,
    DiscardPlan,
    CloseDialog,
}

pub(super) struct Model {
    pub client: Client,
    pub clock: Clock,
    /// The time at which the view is drawn.
    pub now: UnixTime,
    pub heartbeat: Heartbeat,
    /// Determines the next four fields.
    pub location: Location,
    pub folder: Folder,
    pub search: Option<Search>,
    pub detail: Option<Detail>,
    pub leases: Option<Query<LeasePage>>,
    /// The dialog shows one of these two.
    pub editor: Option<Editor>,
    pub bulk: Option<Bulk>,
    /// The edits whose dialog was closed before they were saved. They may be secrets, so they are
    /// kept only in memory.
    pub drafts: Vec<Editor>,
    /// The order of a folder's parts.
    pub sorted_by: Column,
    /// The plans whose dialog was closed halfway. Each may have the only copy of its values.
    pub unfinished: Vec<Bulk>,
    /// A message for the controller to take and show.
    pub notice: Option<String>,
    /// The name and the text of a file, for the controller to take and save.
    pub download: Option<(&'static str, String)>,
    /// Finds the location for typed text.
    destination: Option<Task<Location>>,
    export: Option<Task<Export>>,
}

impl Model {
    /// `seed` is as for [`Client::new`].
    pub(super) fn new(seed: u64, clock: Clock) -> Self {
        let client = Client::new(seed);
        Self {
            folder: Folder::new(&client, Bytes::new(), None),
            client,
            clock,
            now: UnixTime(0),
            heartbeat: Heartbeat::default(),
            location: Location::default(),
            search: None,
            detail: None,
            leases: None,
            editor: None,
            bulk: None,
            drafts: Vec::new(),
            sorted_by: Column::Size,
            unfinished: Vec::new(),
            notice: None,
            download: None,
            destination: None,
            export: None,
        }
    }

    pub(super) fn on_opened(&mut self, commit_index: Index) {
        self.reload();
        // The search of a link fails until the user has logged in.
        if let Some(Search { end: Some(End::Failed(_)), .. }) = self.search {
            self.navigate(self.location.clone());
        }
        self.client.on_opened(commit_index);
        self.heartbeat.on_opened(&self.client);
        self.for_each_feed(Feed::start);
    }

    pub(super) fn on_closed(&mut self) {
        self.client.on_closed();
        self.for_each_feed(Feed::interrupt);
    }

    /// Drops all keys and values that it has read, because the user's access has ended. The
    /// location, the drafts and the work in the dialog stay.
    pub(super) fn forget(&mut self) {
        let location = std::mem::take(&mut self.location);
        self.folder = Folder::new(&self.client, Bytes::new(), None);
        (self.search, self.detail, self.leases, self.export) = (None, None, None, None);
        self.editor.iter_mut().filter(|editor| !editor.is_writing()).for_each(Editor::set_aside);
        self.navigate(location);
    }

    /// Whether closing the page would lose a draft, or a plan that is half written.
    pub(super) fn has_unsaved_work(&self) -> bool {
        let mut plans = self.bulk.iter().chain(&self.unfinished);
        plans.any(|bulk| bulk.is_writing() || bulk.is_unfinished())
            || self.editor.iter().chain(&self.drafts).any(Editor::has_work)
    }

    pub(super) fn on_frame(&mut self, frame: Frame) {
        match frame {
            Frame::Response { id, response } => self.client.on_response(id, response),
            Frame::Watched(response) => {
                if self.folder.feed.on_response(&response) {
                    self.folder.invalidate();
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
        self.folder.tick();
        if let Some(detail) = &mut self.detail {
            detail.versions.tick();
        }
        if let Some(page) = &mut self.leases {
            // Leases cannot be watched.
            page.invalidate();
            page.tick();
        }
        self.client.tick() || (self.client.is_open() && self.heartbeat.tick(&self.client))
    }

    /// Follows a link. It masks a revealed secret, so that it cannot choose which version is seen.
    pub(super) fn open(&mut self, location: Location) {
        self.perform(Action::Reveal(false));
        self.navigate(location);
    }

    pub(super) fn perform(&mut self, action: Action) {
        let (client, location) = (self.client.clone(), self.location.clone());
        match (action, &mut self.detail) {
            (Action::Go(location), _) => self.navigate(location),
            (Action::ShowLeases(filter), _) => {
                self.navigate(Location { leases: Some(filter), ..location.travel(None) });
            }
            (Action::Browse(prefix), _) => self.navigate(location.browse(prefix)),
            (Action::Select(key), _) => self.navigate(location.select(key)),
            (Action::Jump(text), _) => {
                self.destination = Some(Box::pin(search::destination(client, location, text)));
            }
            (Action::Travel(Moment::Revision(at), _), _) => {
                self.navigate(location.travel(Some(at)));
            }
            (Action::Travel(moment, now), _) => {
                self.destination = Some(Box::pin(travel(client, location, moment, now)));
            }
            (Action::NextPage, _) => self.folder.listing.next_page(),
            (Action::PreviousPage, _) => self.folder.listing.previous_page(),
            (Action::TogglePause, _) => self.folder.is_paused ^= true,
            (Action::StopSearch, _) => self.search.iter_mut().for_each(Search::stop),
            (Action::Export, _) => {
                self.notice = Some("Reading the keys…".to_owned());
                self.export = Some(Box::pin(export::load(client, location)));
            }
            (Action::Create, _) => {
                let folder = location.prefix.slice(0..folder_length(&location.prefix));
                self.edit(Editor::new(Operation::Create, folder, None));
            }
            (Action::Modify(operation, item), _) => {
                self.edit(Editor::new(operation, item.key.clone(), Some(item)));
            }
            (Action::Rebase, _) => self.editor.iter_mut().for_each(Editor::rebase),
            (Action::RevealConflict, _) => self.editor.iter_mut().for_each(Editor::reveal),
            (Action::ResumeDraft(index), _) => self.editor = self.take_draft(index),
            (Action::DiscardDraft(index), _) => drop(self.take_draft(index)),
            (Action::DiscardEdit, _) => self.editor = None,
            (Action::SortBy(column), _) => self.sorted_by = column,
            (Action::Preview(order), _) => self.bulk = Some(Bulk::new(&client, order)),
            (Action::SavePlan, _) => {
                let plan = self.bulk.as_ref().and_then(Bulk::plan);
                self.download = plan.map(|plan| ("undo.plan", plan.file()));
                let text = "raft-cli undo --resume finishes this file. Its secrets are not masked.";
                self.notice = Some(text.to_owned());
            }
            (Action::ReopenPlan, _) => self.bulk = self.unfinished.pop(),
            (Action::DiscardPlan, _) => drop(self.unfinished.pop()),
            (Action::CloseDialog, _) => self.close_dialog(),
            (Action::SetFormat(format), Some(detail)) => detail.set_format(format),
            (Action::ShowPart(part), Some(detail)) => detail.set_part(part),
            (Action::ShowHistory(before), Some(detail)) => {
                detail.select(Selection { before, ..detail.selection });
            }
            (Action::Reveal(is_revealed), Some(detail)) => detail.set_revealed(is_revealed),
            (_, None) => {}
        }
    }

    /// Advances all requests, and returns the frames to send. Must follow every input.
    pub(super) fn poll(&mut self) -> Vec<Frame> {
        self.heartbeat.poll(&self.client);
        self.poll_editor();
        self.poll_bulk();
        self.poll_export();
        match client::poll(&mut self.destination) {
            Some(Ok(location)) => self.navigate(location),
            Some(Err(error)) => self.notice = Some(client::describe(&error)),
            None => {}
        }
        self.folder.poll(&self.client, self.now);
        self.search.iter_mut().for_each(Search::poll);
        if let Some(detail) = &mut self.detail {
            detail.poll(&self.client);
        }
        if let Some((filter, page)) = self.location.leases.zip(self.leases.as_mut()) {
            page.poll(|| Box::pin(leases::load(self.client.clone(), filter)));
        }
        self.client.take_frames()
    }

    /// Loads what differs at `location`, and keeps the rest.
    fn navigate(&mut self, location: Location) {
        let (old, new) = (std::mem::replace(&mut self.location, location), &self.location);
        self.destination = None;
        let is_other_folder = (&old.prefix, old.at) != (&new.prefix, new.at);
        if is_other_folder {
            self.folder = Folder::new(&self.client, new.prefix.clone(), new.at);
        }
        let filter = parse_filter(new.filter.as_deref().unwrap_or_default());
        self.folder.show_changes(Scope { prefix: new.prefix.clone(), filter, until: new.until });
        // Submitting a search again repeats it.
        if is_other_folder || old.search != new.search || old == *new {
            self.search = new.search.clone().map(|text| Search::new(&self.client, new, text));
        }
        if old.selected() != new.selected() {
            self.detail = new.selected().map(|key| Detail::new(&self.client, key.clone()));
        }
        self.detail.iter_mut().for_each(|detail| detail.follow(new));
        if old.leases != new.leases {
            self.leases = new.leases.map(|_| Query::default());
        }
    }

    /// Opens the dialog on the draft of the same key, if there is one, and otherwise on `new`.
    fn edit(&mut self, new: Editor) {
        let index = self.drafts.iter().rposition(|draft| draft.has_subject_of(&new));
        self.editor = index.and_then(|index| self.take_draft(index)).or(Some(new));
    }

    fn take_draft(&mut self, index: usize) -> Option<Editor> {
        (index < self.drafts.len()).then(|| self.drafts.remove(index))
    }

    fn poll_editor(&mut self) {
        let Some(revision) = self.editor.as_mut().and_then(Editor::poll) else { return };
        let Some(Editor { operation, key, .. }) = self.editor.take() else { return };
        let verb = if operation == Operation::Delete { "Deleted" } else { "Saved" };
        self.notice = Some(format!("{verb} at revision {revision}."));
        self.show_write(self.location.select(key));
    }

    fn poll_bulk(&mut self) {
        let Some(result) = self.bulk.as_mut().and_then(|it| it.poll(&self.client)) else { return };
        if self.bulk.take_if(|bulk| !bulk.plan().is_some_and(Plan::needs_attention)).is_some() {
            self.notice = Some(result);
        }
        self.show_write(self.location.clone());
    }

    fn poll_export(&mut self) {
        self.notice = Some(match client::poll(&mut self.export) {
            None => return,
            Some(Err(error)) => client::describe(&error),
            Some(Ok(Export { text, keys, secrets })) => {
                self.download = Some(("keys.jsonl", text));
                let (keys, left_out) =
                    (format::count(keys, "key"), format::count(secrets, "secret"));
                match secrets {
                    0 => format!("Exported {keys}."),
                    _ => format!("Exported {keys}, and left out {left_out}."),
                }
            }
        });
    }

    fn close_dialog(&mut self) {
        if self.editor.as_ref().is_some_and(Editor::is_writing) {
            self.notice = Some("The write was already sent, and may still take effect.".into());
        }
        if let Some(mut editor) = self.editor.take().filter(Editor::has_work) {
            editor.set_aside();
            editor.is_resumed = true;
            self.drafts.push(editor);
        }
        if self.bulk.as_mut().is_some_and(Bulk::interrupt) {
            let text = "Stopped. What was written stays, and the last write may still take effect.";
            self.notice = Some(text.into());
        }
        self.unfinished.extend(self.bulk.take().filter(Bulk::is_unfinished));
    }

    /// Returns to the present, where the user's own write can be seen.
    fn show_write(&mut self, location: Location) {
        self.navigate(Location { until: None, ..location.travel(None) });
        self.reload();
    }

    fn reload(&mut self) {
        self.folder.restart();
        if let Some(detail) = &mut self.detail {
            detail.versions.restart();
        }
        self.leases.iter_mut().for_each(Query::restart);
    }

    fn for_each_feed(&mut self, update: fn(&mut Feed)) {
        update(&mut self.folder.feed);
        if let Some(detail) = &mut self.detail {
            update(&mut detail.feed);
        }
    }
}

/// The location at a time. It names a revision, so that its link means the same on any clock.
async fn travel(
    client: Client,
    from: Location,
    moment: Moment,
    now: UnixTime,
) -> Result<Location, Error> {
    let revision = match past::resolve(client, from.prefix.clone(), moment).await {
        // The view explains a compacted revision, and offers the oldest one.
        Err(Error::Compacted { compact_revision }) if compact_revision > Revision(1) => {
            compact_revision.prev()
        }
        result => moment
            .exact(&result?, now)
            .and_then(|revision| moment.check_written(revision).map(|()| revision))
            .map_err(|reason| Error::Invalid { reason: format!("{reason}; enter a revision") })?,
    };
    Ok(from.travel(Some(revision)))
}
