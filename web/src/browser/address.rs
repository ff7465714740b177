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
    let url = format!("#{fragment}");
    let history = dom::window().history();
    history.and_then(|it| it.replace_state_with_url(&JsValue::NULL, "", Some(&url))).is_ok()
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
