//! The page in a browser: what the visitor does comes in, frames go out. Nothing is decided here.

mod files;
pub mod hunt;
mod live;
mod share;
mod state;

use crate::controls::Action;
use crate::embed::Embed;
use crate::link::Link;
use crate::scene::inside::Picked;
use live::Attached;
use state::State;
use std::cell::RefCell;
use std::rc::Rc;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Error, Promise};
use web_sys::{
    Document, Element, Event, HtmlElement, KeyboardEvent, MessageEvent, MouseEvent, PointerEvent,
    UiEvent,
};

/// The page, shared by its event handlers. Handlers run one at a time.
#[derive(Clone)]
pub struct Page {
    state: Rc<RefCell<State>>,
    frames: Rc<RefCell<Frames>>,
}

/// How frames come.
#[derive(Default)]
struct Frames {
    /// One has been asked for.
    is_coming: bool,
    /// What the browser calls for each.
    on_frame: Option<Closure<dyn FnMut(f64)>>,
    /// Time passes for a cluster that is watched, frames or not.
    is_ticking: bool,
}

type Result<T> = std::result::Result<T, JsValue>;

impl Page {
    /// Brings the page inside `root` to life, paused at the beginning of the session that the
    /// address names. `root` holds what `<body>` of `index.html` holds.
    pub fn mount(root: &Element) -> Result<Self> {
        let window = web_sys::window().ok_or("no window")?;
        let document = window.document().ok_or("no document")?;
        let state = Rc::new(RefCell::new(State::new(root, window)?));
        let page = Self { state, frames: Rc::default() };
        page.listen(&document)?;
        let state = page.state.clone();
        let draw = Closure::<dyn FnMut()>::new(move || report(state.borrow_mut().draw_table()));
        page.state.borrow_mut().table_later = Some((draw.into_js_value().unchecked_into(), 0));
        page.enter()?;
        Ok(page)
    }

    /// Does what a visitor asks for.
    pub fn act(&self, action: Action) -> Result<()> {
        match action {
            Action::Hunt => return self.hunt(),
            Action::Share => return self.share(),
            _ => self.state.borrow_mut().act(action)?,
        }
        self.ask_for_frame()
    }

    /// Runs, unless the visitor's system asks for little motion, there is something to read first,
    /// the link names a moment to look at, or the page is in a frame; there, and of a moment, if
    /// its address says so.
    pub fn begin(&self) -> Result<()> {
        let state = self.state.borrow();
        if state.attached.is_some() {
            return Ok(());
        }
        let Embed { is_embedded, autoplay, .. } = state.embed;
        let is_at_rest = is_embedded || state.stands_at_moment || state.waits_for_reader();
        let waits =
            state.wants_still.matches() || !state.complaint.is_empty() || (is_at_rest && !autoplay);
        drop(state);
        if waits { Ok(()) } else { self.act(Action::Play) }
    }

    /// One frame at a time of the browser's clock, in milliseconds.
    pub fn frame(&self, now_ms: f64) -> Result<()> {
        self.state.borrow_mut().frame(now_ms)?;
        self.ask_for_frame()
    }

    /// Frames come only while time runs and somebody can see it.
    fn ask_for_frame(&self) -> Result<()> {
        let (state, mut frames) = (self.state.borrow(), self.frames.borrow_mut());
        if !state.playing || state.document()?.hidden() || frames.is_coming {
            return Ok(());
        }
        let on_frame = frames.on_frame.get_or_insert_with(|| {
            let page = self.clone();
            Closure::new(move |now_ms| {
                page.frames.borrow_mut().is_coming = false;
                report(page.frame(now_ms));
            })
        });
        state.window.request_animation_frame(on_frame.as_ref().unchecked_ref())?;
        frames.is_coming = true;
        Ok(())
    }

    fn listen(&self, document: &Document) -> Result<()> {
        let (root, window) = {
            let state = self.state.borrow();
            (state.root.clone(), state.window.clone())
        };
        self.on(&root, "click", Self::on_click)?;
        self.on(&root, "contextmenu", Self::on_menu)?;
        self.on(&root, "focusin", Self::on_focus)?;
        self.on(&root, "keydown", Self::on_key)?;
        for name in ["pointerdown", "pointermove", "pointerup", "pointercancel"] {
            self.on(&root, name, Self::on_pointer)?;
        }
        // WebKit would select the words of the page that a pointer passes on its way along the
        // timeline.
        let scrub = state::find(&root, "#scrub")?;
        self.on(&scrub, "selectstart", |_, event| {
            event.prevent_default();
            Ok(())
        })?;
        self.on(&root, "input", Self::on_input)?;
        self.on(&root, "change", Self::on_change)?;
        self.on(&root, "submit", Self::on_submit)?;
        for name in ["dragover", "dragleave", "drop"] {
            self.on(&root, name, Self::on_drop)?;
        }
        self.on(document, "visibilitychange", |page, _| page.on_visibility())?;
        self.on(&window, "popstate", |page, _| page.on_address())?;
        self.on(&window, "message", Self::on_message)?;
        self.on(&window, "resize", |page, _| page.state.borrow_mut().measure())
    }

    fn on(
        &self,
        target: &web_sys::EventTarget,
        name: &str,
        handle: fn(&Self, Event) -> Result<()>,
    ) -> Result<()> {
        let page = self.clone();
        let closure = Closure::<dyn FnMut(Event)>::new(move |event| report(handle(&page, event)));
        target.add_event_listener_with_callback(name, closure.as_ref().unchecked_ref())?;
        // The page lives as long as its document.
        closure.forget();
        Ok(())
    }

    fn on_click(&self, event: Event) -> Result<()> {
        let Some(target) = target(&event) else { return Ok(()) };
        let by_pointer = event.dyn_ref::<UiEvent>().is_some_and(|event| event.detail() > 0);
        // WebKit clicks what a loop began and ended on, whoever has the pointer.
        if by_pointer && self.state.borrow().has_looped && target.closest("#stage")?.is_some() {
            return self.drop_focus();
        }
        let in_sheet = target.closest(".drop")?;
        self.state.borrow().close_sheets(in_sheet.as_ref())?;
        if target.closest(".to-live")?.is_some() {
            // The browser's way back leads to this moment.
            self.state.borrow().write_moment()?;
        }
        let message = self.state.borrow().in_crowd(&target, &event)?;
        if let Some(message) = message.filter(|_| by_pointer) {
            self.act(Action::Pick(message))?;
        } else if let Some(element) = target.closest("[data-act]")? {
            self.act_of(&element)?;
        }
        if by_pointer { self.drop_focus() } else { Ok(()) }
    }

    /// What a pointer has pressed keeps no focus: the space bar is for time, and not for pressing
    /// it again.
    fn drop_focus(&self) -> Result<()> {
        let focused = self.state.borrow().document()?.active_element();
        match focused {
            Some(focused) if focused.matches("button, summary, #stage [data-act]")? => {
                focused.unchecked_into::<HtmlElement>().blur()
            }
            _ => Ok(()),
        }
    }

    /// Whoever leaves a sheet by the keyboard has it closed: it would hide where they are.
    fn on_focus(&self, event: Event) -> Result<()> {
        let target = target(&event);
        // Focus that the page itself moves, while it does something, is not the visitor's.
        let (Some(target), Ok(state)) = (target, self.state.try_borrow()) else { return Ok(()) };
        state.close_sheets(target.closest(".drop")?.as_ref()).map(drop)
    }

    /// A right click, a long press or the menu key on something that can be picked: what can be
    /// done with it.
    fn on_menu(&self, event: Event) -> Result<()> {
        let Some(target) = target(&event) else { return Ok(()) };
        let by_pointer =
            event.dyn_ref::<MouseEvent>().is_some_and(|it| it.button() == 2 || it.ctrl_key())
                || event.dyn_ref::<PointerEvent>().is_some_and(|it| it.pointer_type() == "touch");
        let state = self.state.borrow();
        let act = target.closest("#stage [data-act]")?.and_then(|it| it.get_attribute("data-act"));
        let there = match act.and_then(|act| Action::of_element(&act, &state.scene())) {
            Some(Action::Pick(picked)) => Some(picked),
            _ => None,
        };
        let picked = match state.picked() {
            _ if by_pointer => state.in_crowd(&target, &event)?.or(there),
            _ if target.matches("input, a")? => None,
            // These are picked by keys and never have the focus.
            picked @ Some(Picked::Message(_) | Picked::Link(..)) => picked,
            picked => there.or(picked),
        };
        drop(state);
        let Some(picked) = picked else { return Ok(()) };
        event.prevent_default();
        self.act(Action::Open(picked))?;
        if by_pointer { self.drop_focus() } else { Ok(()) }
    }

    fn act_of(&self, element: &Element) -> Result<()> {
        // What cannot be done now keeps its place, and the focus, and does nothing.
        if element.has_attribute("aria-disabled") {
            return Ok(());
        }
        let act = element.get_attribute("data-act").unwrap_or_default();
        let action = Action::of_element(&act, &self.state.borrow().scene());
        action.map_or(Ok(()), |action| self.act(action))
    }

    /// Draws the moment along the timeline, or a loop on the stage.
    fn on_pointer(&self, event: Event) -> Result<()> {
        let Some(event) = event.dyn_ref::<PointerEvent>() else { return Ok(()) };
        let target = target(event);
        match &*event.type_() {
            "pointerdown" => {
                self.state.borrow_mut().has_looped = false;
                let Some(target) = target.filter(|_| event.button() == 0) else { return Ok(()) };
                let is_loop = (event.pointer_type() != "touch"
                    || self.state.borrow().is_grouping())
                    && target.closest("#stage")?.is_some()
                    && target.closest(".node, .message, .client")?.is_none();
                if is_loop {
                    return self.state.borrow_mut().begin_loop(event.client_x(), event.client_y());
                }
                let Some(scrub) = target.closest("#scrub")? else { return Ok(()) };
                if target.closest("[data-act]")?.is_some() {
                    return Ok(());
                }
                // The pointer may leave the timeline on its way.
                let _ = scrub.set_pointer_capture(event.pointer_id());
                self.state.borrow_mut().scrubs = Some((event.client_x(), event.client_y()));
                // A finger may only want to scroll the page: it is a tap when it is lifted.
                if event.pointer_type() == "touch" {
                    return Ok(());
                }
            }
            "pointermove" => self.state.borrow().point_at(target.as_ref(), event)?,
            name => {
                let mut state = self.state.borrow_mut();
                let taps = name == "pointerup" && event.pointer_type() == "touch";
                match state.scrubs.take() {
                    Some(_) if taps => state.scrub(event.client_x(), event.client_y())?,
                    // A screen reader is told where it has ended.
                    Some(_) => state.draw(true)?,
                    None => {}
                }
                state.close_loop(name == "pointerup")?;
            }
        }
        let mut state = self.state.borrow_mut();
        if state.scrubs.is_some() {
            return state.scrub(event.client_x(), event.client_y());
        }
        if state.go_on_with_loop(event.client_x(), event.client_y())? {
            // What it ends on is not clicked.
            let frame = state::find(&state.root, "#frame")?;
            let _ = frame.set_pointer_capture(event.pointer_id());
        }
        Ok(())
    }

    fn on_key(&self, event: Event) -> Result<()> {
        let Some(event) = event.dyn_ref::<KeyboardEvent>() else { return Ok(()) };
        // Many keyboards have the brackets behind AltGr, which is Alt, or Control and Alt.
        let is_bracket = event.alt_key() && matches!(&*event.key(), "[" | "]");
        let is_chord = (event.ctrl_key() || event.meta_key() || event.alt_key()) && !is_bracket;
        if is_chord || event.default_prevented() || event.is_composing() {
            return Ok(());
        }
        let key = match event.key() {
            // A letter of another script, from Greek on, means what a Latin keyboard has in its
            // place.
            other if matches!(other.chars().next(), Some('\u{370}'..'\u{1e00}')) => {
                match &*event.code() {
                    "BracketLeft" => "[",
                    "BracketRight" => "]",
                    "Comma" => ",",
                    "Period" => ".",
                    code => code.strip_prefix("Key").unwrap_or_default(),
                }
                .to_owned()
            }
            arrow if event.shift_key() && arrow.starts_with("Arrow") => format!("Shift+{arrow}"),
            key => key,
        };
        let target = target(event);
        if let Some(target) = &target {
            let is_field =
                target.closest("input:not([type=range], [type=checkbox]), select")?.is_some();
            let keeps_arrows = target.closest("input, .scroll, #story")?.is_some();
            if let (Some(_), "PageUp" | "PageDown") = (target.closest("#scrub")?, &*key) {
                event.prevent_default();
                return self.state.borrow_mut().page(key == "PageUp");
            }
            let keeps_space = target.closest("button, summary, input:not([type=range])")?.is_some();
            if (is_field && key != "Escape")
                || (keeps_arrows && (key.contains("Arrow") || key == "Home" || key == "End"))
                || (key == " " && keeps_space)
            {
                return Ok(());
            }
            // Things on the stage are buttons; SVG does not press them by itself.
            let node = target.closest("#stage [data-act]")?;
            if let (Some(node), " " | "Enter") = (node, &*key) {
                event.prevent_default();
                return self.act_of(&node);
            }
        }
        let single = key.chars().count() == 1 && key != " ";
        let action = {
            let state = self.state.borrow();
            if single && !state.input("#single-keys")?.checked() {
                return Ok(());
            }
            Action::of_key(&key, &state.scene())
        };
        let Some(action) = action else { return Ok(()) };
        event.prevent_default();
        // The menu key and the space bar mean the node that has the focus.
        if let (Action::Pick(Picked::Node(id)), Some(target)) = (&action, target)
            && target.matches("#stage .node")?
        {
            let node = format!("#stage [data-act='select:{id}']");
            let node = state::find(&self.state.borrow().root, &node)?;
            node.unchecked_into::<HtmlElement>().focus()?;
        }
        self.act(action)
    }

    fn on_input(&self, event: Event) -> Result<()> {
        let is_speed = target_id(&event) == "speed";
        if is_speed {
            let mut state = self.state.borrow_mut();
            state.notch = state.input("#speed")?.value().parse().unwrap_or_default();
            state.draw(true)?;
        }
        Ok(())
    }

    fn on_change(&self, event: Event) -> Result<()> {
        if self.state.try_borrow_mut().is_err() {
            // The page itself took the focus from a field, in the middle of something: that comes
            // first.
            let (page, window) = (self.clone(), web_sys::window().ok_or("no window")?);
            let later = Closure::once_into_js(move || report(page.on_change(event)));
            let later = later.unchecked_ref();
            return window
                .set_timeout_with_callback_and_timeout_and_arguments_0(later, 0)
                .map(drop);
        }
        match &*target_id(&event) {
            "pause" => self.state.borrow_mut().choose_pause()?,
            "trace" => self.on_chosen_file()?,
            "nodes" | "seed" => self.state.borrow_mut().open_form()?,
            _ => {}
        }
        self.ask_for_frame()
    }

    fn on_submit(&self, event: Event) -> Result<()> {
        event.prevent_default();
        let focused = self.state.borrow().document()?.active_element();
        match &*target_id(&event) {
            "write" if focused.is_some_and(|focused| focused.id() == "old") => {
                self.act(Action::Swap)
            }
            "write" => self.act(Action::Write),
            _ => Ok(()),
        }
    }

    fn on_visibility(&self) -> Result<()> {
        self.state.borrow_mut().frame_at = None;
        self.ask_for_frame()
    }

    /// Does what the page round this one asks for: what a button does, or a link to open.
    fn on_message(&self, event: Event) -> Result<()> {
        let words = event.dyn_ref::<MessageEvent>().and_then(|event| event.data().as_string());
        let (embed, window) = {
            let state = self.state.borrow();
            (state.embed.is_embedded, state.window.clone())
        };
        let Some(words) = words.filter(|_| embed) else { return Ok(()) };
        if words.starts_with('#') {
            // A link is opened even if its run is there: the visitor may have left that moment.
            return match Link::read(&words) {
                Ok(link) => self.open(link),
                Err(_) => window.location().set_hash(&words),
            };
        }
        let action = Action::of_element(&words, &self.state.borrow().scene());
        action.map_or(Ok(()), |action| self.act(action))
    }

    /// Attaches to a cluster, if that is what the address is about, or goes back to what was
    /// watched there. Returns whether it is.
    fn enter(&self) -> Result<bool> {
        let mut state = self.state.borrow_mut();
        let began_ms = state.window.history()?.state()?.as_f64();
        let door = match live::door(&state.window)? {
            Some(Err(complaint)) => return state.complain(&complaint).map(|()| true),
            Some(Ok(door)) => Some(door),
            None => None,
        };
        let is_it = |attached: &Attached| attached.is_at(door.as_ref(), began_ms);
        if state.attached.as_ref().is_some_and(is_it) {
            state.complaint.clear();
            return state.draw(true).map(|()| true);
        }
        let left = state.left.iter().rposition(is_it);
        let mut attached = match (left, door) {
            (Some(left), _) => state.left.remove(left),
            (None, Some(door)) => Attached::new(door, state.now_ms()?),
            (None, None) => return Ok(false),
        };
        // The way back leads to the moment that was left; a link leads to the present.
        if began_ms.is_none() {
            attached.live.follow();
        }
        drop(state);
        self.attach(attached).map(|()| true)
    }

    fn on_address(&self) -> Result<()> {
        if self.enter()? {
            return Ok(());
        }
        let mut state = self.state.borrow_mut();
        let link = state.window.location().hash()?;
        match Link::read(&link) {
            // What is before the visitor stays as it is, whoever made the link to it, or comes out
            // from behind a trace.
            Ok(link) if state.has(&link) => state.detach().and_then(|()| state.complain("")),
            Ok(link) => {
                drop(state);
                self.open(link)
            }
            Err(complaint) => state.complain(&complaint),
        }
    }

    fn open(&self, link: Link) -> Result<()> {
        let mut state = self.state.borrow_mut();
        let Embed { is_embedded, autoplay, .. } = state.embed;
        state.open(link)?;
        let is_at_rest = state.stands_at_moment || (is_embedded && !autoplay);
        state.playing |= !is_at_rest && state.is_guided() && !state.wants_still.matches();
        drop(state);
        self.ask_for_frame()
    }
}

/// The element in which something happened.
fn target(event: &Event) -> Option<Element> {
    event.target()?.dyn_into().ok()
}

fn target_id(event: &Event) -> String {
    target(event).map_or_else(String::new, |target| target.id())
}

/// Goes on when the browser has done something, or has refused to.
fn when_settled(promise: &Promise, then: Box<dyn FnOnce(bool) -> Result<()>>) {
    let then = Closure::once(|end: JsValue| report(then(!end.is_instance_of::<Error>())));
    drop(promise.then2(&then, &then));
    // The browser has it now, and it ends with its call.
    then.into_js_value();
}

/// What goes wrong in a handler is a bug of the page, and belongs in the browser's console.
fn report(result: Result<()>) {
    if let Err(error) = result {
        web_sys::console::error_1(&error);
    }
}

/// Makes panics print their message to the console and store it in the global `raftPanic`.
///
/// A panic aborts the module, and JavaScript sees only a `RuntimeError` without the message.
/// `boot.js` and `hunt.js` read the global to show the message in their failure notices.
pub(crate) fn install_panic_hook() {
    use web_sys::js_sys::{Reflect, global};
    std::panic::set_hook(Box::new(|info| {
        let message = JsValue::from(info.to_string().replace('\n', " "));
        web_sys::console::error_1(&message);
        // If this fails, the console still has the message.
        let _ = Reflect::set(&global(), &"raftPanic".into(), &message);
    }));
}
