//! The address bar. An address is a URL fragment of the form `#tab` or `#tab/path`.

use super::dom::{self, Result};
use wasm_bindgen::JsValue;

/// The current fragment, without its `#`.
pub fn current() -> String {
    dom::window().location().hash().unwrap_or_default().trim_start_matches('#').to_owned()
}

/// Replaces the fragment without notifying any tab. Returns whether the browser accepted it:
/// WebKit allows only 100 changes in 10 seconds, which a held key can exceed.
pub fn replace(fragment: &str) -> bool {
    replace_entry(fragment, &JsValue::NULL)
}

/// Like [`replace`], but also labels the history entry. A reload, Back and Forward keep the label,
/// whereas following a link to the same address does not.
pub fn replace_with_label(fragment: &str, label: &str) -> bool {
    replace_entry(fragment, &label.into())
}

/// The label of the current history entry, if it has one.
pub fn label() -> Option<String> {
    dom::window().history().ok()?.state().ok()?.as_string()
}

fn replace_entry(fragment: &str, state: &JsValue) -> bool {
    let url = format!("#{fragment}");
    let history = dom::window().history();
    history.and_then(|it| it.replace_state_with_url(state, "", Some(&url))).is_ok()
}

/// Adds a history entry, so that the Back button returns to the current address after a
/// [`replace`]. Does nothing if the browser rejects it.
pub fn duplicate_history_entry() {
    let _ = dom::window().history().and_then(|history| history.push_state(&JsValue::NULL, ""));
}

/// Goes to a fragment, as a click on a link does.
pub fn navigate(fragment: &str) -> Result {
    dom::window().location().set_hash(fragment)
}

/// Whether a node serves this page, rather than a static web server.
pub fn is_served_by_node() -> bool {
    dom::html().has_attribute("data-served-by-node")
}
