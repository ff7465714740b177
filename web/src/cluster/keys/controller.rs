//! Connects the key browser to the DOM, a timer and a node.

use super::bulk::Bulk;
use super::editor::{Editor, Failure, Operation};
use super::location::Location;
use super::model::{Action, Model};
use super::{past, view};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::{address, files, notice};
use crate::cluster::connection::{self, Connection, LoginState, Pool};
use crate::cluster::keys::client::TICKS_PER_SECOND;
use crate::cluster::model::format::Clock;
use crate::cluster::source;
use raft_kv_admin::escape;
use raft_kv_admin::health::capitalize;
use raft_kv_admin::history::folder_length;
use raft_kv_protocol::time::UnixTime;
use wasm_bindgen::JsCast;
use web_sys::js_sys::{Date, Math};
use web_sys::{Element, Event, HtmlDialogElement};

/// The key browser. It is connected only while it is visible.
pub struct KeyBrowser {
    handle: Handle<Self>,
    root: Element,
    dialog: HtmlDialogElement,
    regions: Vec<Region>,
    /// The actions of the buttons on the screen.
    actions: Vec<Action>,
    model: Model,
    /// The location that the address names.
    linked: Location,
    pool: Option<Pool>,
    connection: Option<Connection>,
    is_ticking: bool,
    /// Whether the last draw left the dialog open.
    is_dialog_shown: bool,
}

impl KeyBrowser {
    /// Takes over the element `#keys` within `tab`.
    pub fn mount(tab: &Element) -> Result<Handle<Self>> {
        let root = dom::find(tab, "#keys")?;
        Handle::new(|handle: Handle<Self>| {
            let find = |selector| dom::find(&root, selector);
            let (dialog, search) = (find("dialog")?, find("#keys-search")?);
            let encoding = find("#editor-encoding")?;
            handle.listen(&search, "submit", Self::on_jump)?;
            handle.listen(&find("#keys-find")?.into(), "click", Self::on_search)?;
            handle.listen(&find("#keys-travel")?.into(), "submit", Self::on_travel)?;
            handle.listen(&find("#keys-narrow")?.into(), "submit", Self::on_filter)?;
            handle.listen(&dom::window(), "beforeunload", Self::on_unload)?;
            handle.listen(&dialog, "submit", Self::on_submit)?;
            handle.listen(&dialog, "close", |keys, _| keys.draw())?;
            handle.listen(&encoding, "change", Self::on_encoding_changed)?;
            let regions = view::REGIONS.iter().map(|selector| find(selector).map(Region::new));
            Ok(Self {
                handle,
                regions: regions.collect::<Result<_>>()?,
                root,
                dialog: dialog.unchecked_into(),
                actions: Vec::new(),
                model: new_model(),
                linked: Location::default(),
                pool: None,
                connection: None,
                is_ticking: false,
                is_dialog_shown: false,
            })
        })
    }

    /// Discards all but the location, and uses `pool` from the next [`KeyBrowser::set_visible`] on.
    pub fn attach(&mut self, pool: Option<Pool>) -> Result {
        // After a log-out, the address must not name a key.
        if pool.is_none() && self.connection.is_some() {
            self.linked = Location::default();
            address::replace("cluster/keys");
        }
        if let Some(pool) = &pool {
            let handle = self.handle.clone();
            pool.on_login_change(Box::new(move || handle.update(Self::on_login_change)));
        }
        (self.pool, self.connection, self.model) = (pool, None, new_model());
        self.model.open(self.linked.clone());
        self.clear_fields()
    }

    fn on_login_change(&mut self) -> Result {
        match self.pool.as_ref().map(Pool::login_state) {
            None | Some(LoginState::Accepted) => self.draw_dialog(),
            Some(LoginState::Required | LoginState::Expired) => {
                self.model.forget();
                self.draw()
            }
            // No log-in at this page can bring a draft back.
            Some(LoginState::Ended(_)) => {
                self.model.perform(Action::CloseDialog);
                self.model.drafts.clear();
                self.model.forget();
                self.clear_fields()
            }
        }
    }

    fn clear_fields(&mut self) -> Result {
        for field in
            ["#keys-prefix", "#keys-moment", "#keys-filter", "#editor-key", "#editor-value"]
        {
            dom::set_value(&self.find(field)?, "")?;
        }
        self.draw()
    }

    /// Shows what an address names. `link` is the untrusted text after `#cluster/keys`.
    pub fn open(&mut self, link: &str) -> Result {
        let location = Location::parse(link);
        if location.is_none() {
            notice::show("This link is incomplete, or from another version of the page.")?;
        }
        self.linked = location.unwrap_or_default();
        self.model.open(self.linked.clone());
        self.flush()
    }

    /// Connects or disconnects. The position in the tree and any draft are kept.
    pub fn set_visible(&mut self, is_visible: bool) -> Result {
        match self.pool.as_ref().filter(|_| is_visible) {
            Some(_) if self.connection.is_some() => {}
            Some(pool) => {
                let handle = self.handle.clone();
                let on_event = move |event| handle.update(|keys| keys.on_connection_event(event));
                self.connection = Some(pool.connect_any(Box::new(on_event)));
            }
            None => {
                self.connection = None;
                if self.model.bulk.as_mut().is_some_and(Bulk::interrupt) {
                    notice::show("Leaving the keys has stopped the writes. Go back for details.")?;
                }
                self.model.on_closed();
                self.draw_dialog()?;
            }
        }
        if self.is_ticking { Ok(()) } else { self.tick() }
    }

    /// Handles a click on an element with `data-action="keys:INDEX"`.
    pub fn action(&mut self, index: usize) -> Result {
        self.actions.get(index).cloned().map_or(Ok(()), |action| self.perform(action))
    }

    fn perform(&mut self, action: Action) -> Result {
        let Location { key: selected, at, .. } = self.model.location.clone();
        self.read_draft()?;
        self.model.perform(action.clone());
        self.flush()?;
        self.draw()?;
        match action {
            Action::NextPage | Action::PreviousPage => {
                self.find(".key-tree ul").iter().for_each(|rows| rows.set_scroll_top(0));
            }
            Action::ShowPart(_) => {
                self.find(".key-detail pre").iter().for_each(|value| value.set_scroll_top(0));
            }
            // On a phone, the value is below the list.
            Action::Select(_) | Action::Go(Location { key: Some(_), .. })
                if dom::is_narrow() && selected != self.model.location.key =>
            {
                self.find(".key-detail").iter().for_each(Element::scroll_into_view);
            }
            // The bar that names the moment is at the top.
            Action::Go(_) if dom::is_narrow() && at != self.model.location.at => {
                self.root.scroll_into_view();
            }
            _ => {}
        }
        Ok(())
    }

    fn on_connection_event(&mut self, event: connection::Event) -> Result {
        match event {
            connection::Event::Opened { commit_index } => self.model.on_opened(commit_index),
            connection::Event::Frame(frame) => self.model.on_frame(frame),
            connection::Event::Closed { .. } => self.model.on_closed(),
        }
        self.flush()
    }

    fn tick(&mut self) -> Result {
        self.is_ticking = self.connection.is_some();
        let Some(connection) = &self.connection else { return Ok(()) };
        if self.model.tick() {
            connection.reconnect();
        }
        self.handle.after(1_000 / TICKS_PER_SECOND as i32, Self::tick)?;
        self.flush()
    }

    fn on_jump(&mut self, event: &Event) -> Result {
        event.prevent_default();
        match escape::parse_key(&dom::value(&self.find("#keys-prefix")?)) {
            Ok(prefix) => self.perform(Action::Jump(prefix.into())),
            Err(message) => notice::show(message),
        }
    }

    fn on_search(&mut self, _: &Event) -> Result {
        let location = &self.model.location;
        let folder = location.prefix.slice(0..folder_length(&location.prefix));
        match escape::parse_key(&dom::value(&self.find("#keys-prefix")?)) {
            Ok(text) if text.is_empty() => notice::show("Type a part of a key’s name first."),
            Ok(text) => {
                let search = Some(text.into());
                self.perform(Action::Go(Location { search, ..location.browse(folder) }))
            }
            Err(message) => notice::show(message),
        }
    }

    /// Whether there is no unsaved work, or the user agrees to lose it.
    pub fn may_discard_work(&mut self) -> Result<bool> {
        self.read_draft()?;
        let question = "This discards your unsaved drafts and unfinished plans. Continue?";
        Ok(!self.model.has_unsaved_work() || dom::window().confirm_with_message(question)?)
    }

    /// Makes the browser ask before it drops unsaved work.
    fn on_unload(&mut self, event: &Event) -> Result {
        self.read_draft()?;
        if self.model.has_unsaved_work() {
            event.prevent_default();
        }
        Ok(())
    }

    fn on_filter(&mut self, event: &Event) -> Result {
        event.prevent_default();
        let text = dom::value(&self.find("#keys-filter")?);
        let filter = Some(text.trim()).filter(|text| !text.is_empty()).map(Into::into);
        let location = self.model.location.clone();
        self.perform(Action::Go(Location { filter, until: None, leases: None, ..location }))
    }

    fn on_travel(&mut self, event: &Event) -> Result {
        event.prevent_default();
        let (field, now) = (self.find("#keys-moment")?, unix_time(Date::now()));
        let text = dom::value(&field);
        let text = text.trim();
        let moment = match past::parse(text, now, self.model.clock) {
            Ok(moment) => moment,
            Err(error) => {
                return notice::show(&format!("{}. A revision works too.", capitalize(&error)));
            }
        };
        dom::set_value(&field, "")?;
        self.perform(Action::Travel(moment, now))
    }

    fn on_submit(&mut self, event: &Event) -> Result {
        event.prevent_default();
        self.read_draft()?;
        if let Some(editor) = &mut self.model.editor {
            editor.submit(&self.model.client);
        } else if let Some(bulk) = &mut self.model.bulk {
            bulk.confirm(&self.model.client);
        }
        self.flush()
    }

    fn on_encoding_changed(&mut self, _: &Event) -> Result {
        self.read_draft()?;
        if let Some(editor) = &mut self.model.editor {
            let failure = editor.draft.toggle_hex().err();
            editor.failure = failure.map(|reason| Failure::Rejected(reason.to_owned()));
        }
        self.write_draft()?;
        self.flush()
    }

    /// Copies the fields into the model, if the dialog shows them.
    fn read_draft(&mut self) -> Result {
        let (key, value) = (self.find("#editor-key")?, self.find("#editor-value")?);
        if let Some(editor) = self.model.editor.as_mut().filter(|_| self.is_dialog_shown) {
            (editor.draft.key, editor.draft.value) = (dom::value(&key), dom::value(&value));
        }
        Ok(())
    }

    fn write_draft(&self) -> Result {
        let Some(Editor { draft, .. }) = &self.model.editor else { return Ok(()) };
        dom::set_value(&self.find("#editor-key")?, &draft.key)?;
        dom::set_value(&self.find("#editor-value")?, &draft.value)?;
        dom::set_value(&self.find("#editor-encoding")?, if draft.is_hex { "Hex" } else { "Text" })
    }

    /// Sends the model's frames, updates the address, and schedules a redraw.
    fn flush(&mut self) -> Result {
        self.model.now = unix_time(Date::now());
        let frames = self.model.poll();
        if let Some(connection) = &self.connection {
            frames.iter().for_each(|frame| connection.send(frame));
            if self.linked != self.model.location {
                self.linked = self.model.location.clone();
                address::duplicate_history_entry();
                address::replace(&format!("cluster/keys{}", self.linked.link()));
            }
        }
        self.handle.request_frame(Self::draw)
    }

    fn draw(&mut self) -> Result {
        // The browser closes the dialog on Escape.
        if self.is_dialog_shown && !self.dialog.open() {
            self.read_draft()?;
            self.model.perform(Action::CloseDialog);
        }
        let screen = view::render(&self.model);
        self.actions = screen.actions;
        for (region, nodes) in self.regions.iter_mut().zip(screen.regions) {
            region.show(nodes)?;
        }
        self.model.notice.take().map_or(Ok(()), |text| notice::show(&text))?;
        if let Some((name, text)) = self.model.download.take() {
            files::save_text(name, &text)?;
        }
        self.draw_dialog()
    }

    fn draw_dialog(&mut self) -> Result {
        // A modal dialog would block the log-in form. The draft returns after the log-in.
        let needs_login =
            self.pool.as_ref().is_some_and(|pool| pool.login_state() != LoginState::Accepted);
        let is_open = self.model.editor.is_some() || self.model.bulk.is_some();
        let is_shown = is_open && self.connection.is_some() && !needs_login;
        if is_shown == self.is_dialog_shown {
            return Ok(());
        }
        self.read_draft()?;
        self.is_dialog_shown = is_shown;
        if !is_shown {
            self.dialog.close();
            // The draft may be a secret.
            return dom::set_value(&self.find("#editor-value")?, "");
        }
        self.write_draft()?;
        let operation = self.model.editor.as_ref().map(|editor| editor.operation);
        let key = self.find("#editor-key")?;
        key.toggle_attribute_with_force("readonly", operation != Some(Operation::Create))?;
        dom::set_hidden(&self.find("#editor-name")?, operation.is_none())?;
        let has_value = matches!(operation, Some(Operation::Create | Operation::Edit));
        dom::set_hidden(&self.find("#editor-content")?, !has_value)?;
        self.dialog.show_modal()?;
        dom::focus(&self.find(match operation {
            Some(Operation::Create) => "#editor-key",
            Some(Operation::Edit) => "#editor-value",
            Some(Operation::Delete) | None => "#editor-buttons button",
        })?)
    }

    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.root, selector)
    }
}

fn new_model() -> Model {
    let seed = Math::random().to_bits() ^ Math::random().to_bits().rotate_left(32);
    Model::new(seed, Clock::Wall(source::local_date))
}

fn unix_time(milliseconds: f64) -> UnixTime {
    UnixTime((milliseconds * 1_000.0) as u64)
}
