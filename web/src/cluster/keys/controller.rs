//! Connects the key browser to the DOM, a timer and a node.

use super::editor::{Draft, Failure, Operation};
use super::model::{Action, Model};
use super::query::TICKS_PER_SECOND;
use super::{escape, view};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use crate::browser::notice;
use crate::browser::patch::Region;
use crate::cluster::connection::{self, Connection, LoginState, Pool};
use wasm_bindgen::JsCast;
use web_sys::js_sys::Math;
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
            handle.listen(&search, "submit", Self::on_search)?;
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
                model: Model::new(random_seed()),
                pool: None,
                connection: None,
                is_ticking: false,
                is_dialog_shown: false,
            })
        })
    }

    /// Discards everything shown, and uses `pool` from the next [`KeyBrowser::set_visible`] on.
    pub fn attach(&mut self, pool: Option<Pool>) -> Result {
        (self.pool, self.connection, self.model) = (pool, None, Model::new(random_seed()));
        for field in ["#keys-prefix", "#editor-key", "#editor-value"] {
            dom::set_value(&self.find(field)?, "")?;
        }
        self.draw()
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
        self.model.perform(action.clone());
        self.flush()?;
        self.draw()?;
        match action {
            Action::Browse(prefix) => {
                dom::set_value(&self.find("#keys-prefix")?, &escape::key(&prefix))?;
            }
            Action::NextPage | Action::PreviousPage => {
                self.find(".key-tree ul").iter().for_each(|rows| rows.set_scroll_top(0));
            }
            Action::ShowPart(_) => {
                self.find(".key-detail pre").iter().for_each(|value| value.set_scroll_top(0));
            }
            // On a phone, the value is below the list.
            Action::Select(_) if dom::is_narrow() => self.find(".key-detail")?.scroll_into_view(),
            _ => {}
        }
        Ok(())
    }

    fn on_connection_event(&mut self, event: connection::Event) -> Result {
        match event {
            connection::Event::Opened { commit_index } => {
                self.model.on_opened(self.pool.as_ref().and_then(Pool::user), commit_index);
            }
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

    fn on_search(&mut self, event: &Event) -> Result {
        event.prevent_default();
        match escape::parse_key(&dom::value(&self.find("#keys-prefix")?)) {
            Ok(prefix) => self.perform(Action::Jump(prefix.into())),
            Err(message) => notice::show(message),
        }
    }

    fn on_submit(&mut self, event: &Event) -> Result {
        event.prevent_default();
        let draft = self.read_draft()?;
        if let Some(editor) = &mut self.model.editor {
            editor.submit(&self.model.client, &draft);
        }
        self.flush()
    }

    fn on_encoding_changed(&mut self, _: &Event) -> Result {
        let mut draft = self.read_draft()?;
        // The value is still in the previous encoding.
        draft.is_hex = !draft.is_hex;
        let failure = draft.toggle_hex().err().map(|reason| Failure::Rejected(reason.to_owned()));
        if let Some(editor) = &mut self.model.editor {
            editor.failure = failure;
        }
        self.write_draft(&draft)?;
        self.flush()
    }

    fn read_draft(&self) -> Result<Draft> {
        Ok(Draft {
            key: dom::value(&self.find("#editor-key")?),
            value: dom::value(&self.find("#editor-value")?),
            is_hex: dom::value(&self.find("#editor-encoding")?) == "Hex",
        })
    }

    fn write_draft(&self, draft: &Draft) -> Result {
        dom::set_value(&self.find("#editor-key")?, &draft.key)?;
        dom::set_value(&self.find("#editor-value")?, &draft.value)?;
        dom::set_value(&self.find("#editor-encoding")?, if draft.is_hex { "Hex" } else { "Text" })
    }

    /// Sends the model's frames, and schedules a redraw.
    fn flush(&mut self) -> Result {
        let frames = self.model.poll();
        if let Some(connection) = &self.connection {
            frames.iter().for_each(|frame| connection.send(frame));
        }
        self.handle.request_frame(Self::draw)
    }

    fn draw(&mut self) -> Result {
        // The browser closes the dialog on Escape.
        if self.is_dialog_shown && !self.dialog.open() {
            self.model.perform(Action::CloseEditor);
        }
        let screen = view::render(&self.model);
        self.actions = screen.actions;
        for (region, nodes) in self.regions.iter_mut().zip(screen.regions) {
            region.show(nodes)?;
        }
        self.model.notice.take().map_or(Ok(()), |text| notice::show(&text))?;
        self.draw_dialog()
    }

    fn draw_dialog(&mut self) -> Result {
        // A modal dialog would block the log-in form. The draft returns after the log-in.
        let needs_login = !self.model.client.is_open()
            && self.pool.as_ref().is_some_and(|pool| pool.login_state() != LoginState::Accepted);
        let editor =
            self.model.editor.as_mut().filter(|_| self.connection.is_some() && !needs_login);
        let was_shown = std::mem::replace(&mut self.is_dialog_shown, editor.is_some());
        let Some(editor) = editor else {
            self.dialog.close();
            return Ok(());
        };
        if was_shown {
            return Ok(());
        }
        let operation = editor.operation;
        if let Some(draft) = editor.initial_draft.take() {
            self.write_draft(&draft)?;
        }
        let key = self.find("#editor-key")?;
        key.toggle_attribute_with_force("readonly", operation != Operation::Create)?;
        dom::set_hidden(&self.find("#editor-content")?, operation == Operation::Delete)?;
        self.dialog.show_modal()?;
        dom::focus(&self.find(match operation {
            Operation::Create => "#editor-key",
            Operation::Edit => "#editor-value",
            Operation::Delete => "#editor-buttons button",
        })?)
    }

    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.root, selector)
    }
}

fn random_seed() -> u64 {
    Math::random().to_bits() ^ Math::random().to_bits().rotate_left(32)
}
