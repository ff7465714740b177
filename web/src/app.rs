//! The application shell: shows the tab that the address names, and routes input to it.

mod file_kind;
mod keyboard;
mod route;

use crate::browser::dom::{self, Result};
use crate::browser::embed::Embed;
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::tab::Tab;
use crate::browser::{address, files, notice};
use crate::cluster::tab::ClusterTab;
use crate::learn::tab::LearnTab;
use crate::render::legend;
use crate::sandbox::tab::SandboxTab;
use crate::trace::tab::TraceTab;
use file_kind::FileKind;
use route::TabId;
use wasm_bindgen::closure::Closure;
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{
    DragEvent, Element, Event, FileList, HtmlElement, HtmlInputElement, HtmlTemplateElement,
    MessageEvent, UiEvent,
};

/// Starts the page in a document that contains the body of index.html. Called by `boot.js`.
#[wasm_bindgen]
pub fn run() -> Result {
    dom::install_panic_hook();
    Handle::new(App::new)?.update(App::follow_address);
    Ok(())
}

struct App {
    handle: Handle<Self>,
    /// The tabs that have been shown so far. The last one is visible.
    tabs: Vec<MountedTab>,
}

type TabCall = Box<dyn FnOnce(&mut dyn Tab) -> Result>;

struct MountedTab {
    id: TabId,
    root: Element,
    call: Box<dyn Fn(TabCall)>,
}

impl MountedTab {
    fn new<T: Tab + 'static>(id: TabId) -> Result<Self> {
        let template: HtmlTemplateElement =
            dom::find(&dom::html(), &format!("#{}-template", id.name()))?.unchecked_into();
        let root = template.content().first_element_child().ok_or("the template is empty")?;
        dom::find(&dom::html(), "main")?.replace_with_with_node_1(&root)?;
        let handle = Handle::new(|handle| T::mount(root.clone(), handle))?;
        Ok(Self { id, root, call: Box::new(move |call| handle.update(|tab| call(tab))) })
    }
}

impl App {
    fn new(handle: Handle<Self>) -> Result<Self> {
        let (window, html) = (dom::window(), dom::html());
        handle.listen(&window, "hashchange", |app, _| app.follow_address())?;
        handle.listen(&window, "resize", |app, _| app.with_tab(|tab| tab.resize()))?;
        handle.listen(&html, "click", Self::on_click)?;
        handle.listen(&html, "keydown", Self::on_key)?;
        handle.listen(&html, "dragover dragleave drop", Self::on_drag)?;
        let file_input = dom::find(&html, "#file")?;
        handle.listen(&file_input, "change", Self::on_file_chosen)?;
        Region::new(dom::find(&html, "#message-legend")?).show(legend::messages())?;
        let embed = Embed::current();
        if embed.is_embedded {
            html.set_attribute("data-embed", &embed.panels.join(" "))?;
            handle.listen(&window, "message", Self::on_message)?;
        }
        Ok(Self { handle, tabs: Vec::new() })
    }

    /// Calls the visible tab.
    fn with_tab(&self, call: impl FnOnce(&mut dyn Tab) -> Result + 'static) -> Result {
        (self.tabs.last().ok_or("no tab is shown")?.call)(Box::new(call));
        Ok(())
    }

    fn follow_address(&mut self) -> Result {
        let fragment = address::current();
        let route = route::parse(&fragment);
        let home = if address::is_served_by_node() { TabId::Cluster } else { TabId::Learn };
        let (id, path) = route.unwrap_or((home, ""));
        dom::close_popovers()?;
        self.switch_to(id)?;
        if route.is_none() && !fragment.is_empty() {
            notice::show("This link is incomplete, or from another version of the page.")?;
        }
        let path = path.to_owned();
        self.with_tab(move |tab| tab.show(&path))
    }

    fn switch_to(&mut self, id: TabId) -> Result {
        match self.tabs.last() {
            Some(visible) if visible.id == id => return Ok(()),
            Some(_) => self.with_tab(|tab| tab.hide())?,
            None => {}
        }
        let html = dom::html();
        html.set_attribute("data-tab", id.name())?;
        for tab in TabId::ALL {
            let link = dom::find(&html, &format!(".tabs [href='#{}']", tab.name()))?;
            link.set_attribute("aria-current", if tab == id { "page" } else { "false" })?;
            if tab == id {
                dom::document()
                    .set_title(&(link.text_content().unwrap_or_default() + " · raft-kv"));
            }
        }
        let tab = match (self.tabs.iter().position(|tab| tab.id == id), id) {
            (Some(index), _) => {
                dom::find(&html, "main")?.replace_with_with_node_1(&self.tabs[index].root)?;
                self.tabs.remove(index)
            }
            (None, TabId::Learn) => MountedTab::new::<LearnTab>(id)?,
            (None, TabId::Sandbox) => MountedTab::new::<SandboxTab>(id)?,
            (None, TabId::Cluster) => MountedTab::new::<ClusterTab>(id)?,
            (None, TabId::Trace) => MountedTab::new::<TraceTab>(id)?,
        };
        self.tabs.push(tab);
        Ok(())
    }

    fn on_click(&mut self, event: &Event) -> Result {
        // A clicked control gives up the focus, so that Space and Enter stay the tab's shortcuts.
        let is_pointer = event.dyn_ref::<UiEvent>().is_some_and(|event| event.detail() > 0);
        if is_pointer && let Some(control) = dom::closest(event, "[data-action], .tabs a, #theme") {
            control.unchecked_ref::<HtmlElement>().blur()?;
        }
        self.activate(event)
    }

    /// Performs the action of the event's target, if it has one.
    fn activate(&self, event: &Event) -> Result {
        let control = dom::closest(event, "[data-action]")
            .filter(|control| control.get_attribute("aria-disabled").as_deref() != Some("true"));
        let action = control.and_then(|control| control.get_attribute("data-action"));
        action.map_or(Ok(()), |action| self.perform(action))
    }

    fn perform(&self, action: String) -> Result {
        notice::clear()?;
        match &*action {
            "share" => self.with_tab(|tab| if tab.prepare_link()? { copy_link() } else { Ok(()) }),
            "open-file" => {
                dom::find(&dom::html(), "#file")?.unchecked_ref::<HtmlElement>().click();
                Ok(())
            }
            _ => self.with_tab(move |tab| {
                let (verb, argument) = action.split_once(':').unwrap_or((&action, ""));
                tab.action(verb, argument)
            }),
        }
    }

    fn on_key(&mut self, event: &Event) -> Result {
        let Some(key) = event.dyn_ref().and_then(keyboard::shortcut) else { return Ok(()) };
        // SVG has no buttons that the browser would activate itself.
        if matches!(&*key, " " | "Enter") && dom::closest(event, "svg [data-action]").is_some() {
            event.prevent_default();
            return self.activate(event);
        }
        if key == "?" {
            return dom::find(&dom::html(), "#help")?.unchecked_ref::<HtmlElement>().show_popover();
        }
        let event = event.clone();
        self.with_tab(move |tab| {
            if tab.key(&key)? {
                event.prevent_default();
            }
            Ok(())
        })
    }

    /// Handles a message from the embedding page: an address, or an action.
    fn on_message(&mut self, event: &Event) -> Result {
        let Some(text) = event.unchecked_ref::<MessageEvent>().data().as_string() else {
            return Ok(());
        };
        // Any site can embed the page, so its messages must never reach a real cluster.
        let target = match text.strip_prefix('#') {
            Some(fragment) => route::parse(fragment).map(|(id, _)| id),
            None => self.tabs.last().map(|tab| tab.id),
        };
        if !matches!(target, Some(TabId::Learn | TabId::Sandbox)) {
            return Ok(());
        }
        let Some(fragment) = text.strip_prefix('#') else { return self.perform(text) };
        address::replace(fragment);
        self.follow_address()
    }

    fn on_drag(&mut self, event: &Event) -> Result {
        let data = event.unchecked_ref::<DragEvent>().data_transfer();
        let Some(data) = data.filter(|data| data.types().includes(&"Files".into(), 0)) else {
            return Ok(());
        };
        // By default, the browser would leave the page to show the file.
        event.prevent_default();
        dom::set_class(&dom::html(), "dropping", event.type_() == "dragover")?;
        if event.type_() == "drop" { self.read_file(data.files()) } else { Ok(()) }
    }

    fn on_file_chosen(&mut self, _: &Event) -> Result {
        let input: HtmlInputElement = dom::find(&dom::html(), "#file")?.unchecked_into();
        self.read_file(input.files())?;
        // Otherwise choosing the same file again would not be a change.
        input.set_value("");
        Ok(())
    }

    fn read_file(&self, files: Option<FileList>) -> Result {
        let Some(files) = files.filter(|files| files.length() > 0) else { return Ok(()) };
        notice::show("Reading the file…")?;
        let handle = self.handle.clone();
        files::read_texts(&files, Box::new(move |files| handle.update(|app| app.open_files(files))))
    }

    fn open_files(&mut self, mut files: files::Texts) -> Result {
        let visible = self.tabs.last().map(|tab| tab.id);
        let kind = match file_kind::recognize(&files, visible == Some(TabId::Trace)) {
            Ok(kind) => kind,
            Err(message) => return notice::show(&message),
        };
        notice::clear()?;
        let tab = match kind {
            FileKind::Run(path) => return self.go_to(&format!("sandbox/{path}")),
            FileKind::Trace => TabId::Trace,
            FileKind::Challenge => TabId::Sandbox,
            FileKind::Cluster => TabId::Cluster,
        };
        // The Sandbox makes its own history entry for a challenge.
        let is_in_sandbox = visible == Some(tab) && tab == TabId::Sandbox;
        if address::current() != tab.name() && !is_in_sandbox {
            self.go_to(tab.name())?;
        }
        self.with_tab(move |shown| {
            if tab == TabId::Trace {
                return shown.open_traces(files);
            }
            let (name, text) = files.swap_remove(0);
            shown.open_file(&name, &text)
        })
    }

    /// Shows another address at once. The browser's Back button returns to the current one.
    fn go_to(&mut self, fragment: &str) -> Result {
        address::duplicate_history_entry();
        address::replace(fragment);
        self.follow_address()
    }
}

/// Copies the address. Browsers deny this over plain HTTP from another machine, and in some frames.
fn copy_link() -> Result {
    const NOT_COPIED: &str = "The link is in the address bar.";
    let window = dom::window();
    let clipboard = window.navigator().clipboard();
    if clipboard.is_undefined() {
        return notice::show(NOT_COPIED);
    }
    let on_settled = Closure::once(|error: JsValue| {
        dom::report(notice::show(if error.is_undefined() { "Link copied" } else { NOT_COPIED }));
    });
    drop(clipboard.write_text(&window.location().href()?).then2(&on_settled, &on_settled));
    on_settled.into_js_value();
    Ok(())
}
