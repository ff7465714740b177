//! Small helpers around the DOM. The setters write only if the value differs, because every write
//! makes the browser recompute styles.

use wasm_bindgen::{JsCast, JsValue};
use web_sys::js_sys::{Reflect, global};
use web_sys::{Document, Element, Event, HtmlElement, Node, Window};

/// The result of a browser call. An error is a bug in the page, and goes to [`report`].
pub type Result<T = ()> = std::result::Result<T, JsValue>;

/// The page's window. Panics in a worker, which has none.
pub fn window() -> Window {
    web_sys::window().expect("the page has a window")
}

/// The page's document.
pub fn document() -> Document {
    window().document().expect("the window has a document")
}

/// The `<html>` element.
pub fn html() -> Element {
    document().document_element().expect("the document has a root")
}

/// The first descendant of `root` that matches `selector`. Fails if there is none.
pub fn find(root: &Element, selector: &str) -> Result<Element> {
    root.query_selector(selector)?.ok_or_else(|| format!("the page has no {selector}").into())
}

/// The event's target or its nearest ancestor that matches `selector`.
pub fn closest(event: &Event, selector: &str) -> Option<Element> {
    event.target()?.dyn_into::<Element>().ok()?.closest(selector).ok()?
}

/// Sets the text of an element that has no child elements.
pub fn set_text(element: &Element, text: &str) {
    // Reusing the text node is cheaper than replacing it.
    match element.first_child().filter(|node| node.node_type() == Node::TEXT_NODE) {
        Some(node) if node.node_value().as_deref() == Some(text) => {}
        Some(node) if !text.is_empty() => node.set_node_value(Some(text)),
        _ => element.set_text_content(Some(text)),
    }
}

/// Sets an attribute.
pub fn set_attribute(element: &Element, name: &str, value: &str) -> Result {
    if element.get_attribute(name).as_deref() == Some(value) {
        return Ok(());
    }
    element.set_attribute(name, value)
}

/// Sets an attribute such as `aria-pressed` to `true` or `false`.
pub fn set_flag(element: &Element, name: &str, value: bool) -> Result {
    set_attribute(element, name, if value { "true" } else { "false" })
}

/// Adds or removes a class.
pub fn set_class(element: &Element, class: &str, is_present: bool) -> Result {
    element.class_list().toggle_with_force(class, is_present).map(drop)
}

/// Adds or removes the `hidden` attribute.
pub fn set_hidden(element: &Element, is_hidden: bool) -> Result {
    element.toggle_attribute_with_force("hidden", is_hidden).map(drop)
}

/// The value of an `<input>`, `<select>` or `<textarea>`.
pub fn value(field: &Element) -> String {
    Reflect::get(field, &"value".into()).ok().and_then(|it| it.as_string()).unwrap_or_default()
}

/// Sets the value of an `<input>`, `<select>` or `<textarea>`.
pub fn set_value(field: &Element, value: &str) -> Result {
    Reflect::set(field, &"value".into(), &value.into()).map(drop)
}

/// Moves the keyboard focus to an HTML or SVG element.
pub fn focus(element: &Element) -> Result {
    element.unchecked_ref::<HtmlElement>().focus()
}

/// Closes every open popover.
pub fn close_popovers() -> Result {
    while let Some(popover) = html().query_selector(":popover-open")? {
        popover.unchecked_ref::<HtmlElement>().hide_popover()?;
    }
    Ok(())
}

/// Whether the style sheets use their phone layout.
pub fn is_narrow() -> bool {
    matches_media("(max-width: 719px)")
}

/// Whether the style sheets have room for two columns.
pub fn is_wide() -> bool {
    matches_media("(min-width: 1000px)")
}

/// Whether the user has asked the system for less animation.
pub fn prefers_reduced_motion() -> bool {
    matches_media("(prefers-reduced-motion: reduce)")
}

fn matches_media(query: &str) -> bool {
    window().match_media(query).ok().flatten().is_some_and(|list| list.matches())
}

/// A monotonic clock, in milliseconds since the page was loaded.
pub fn now_ms() -> f64 {
    window().performance().map_or(0.0, |performance| performance.now())
}

/// Prints a handler's error to the browser's console.
pub fn report(result: Result) {
    if let Err(error) = result {
        web_sys::console::error_1(&error);
    }
}

/// Makes panics print their message to the console and store it in the global `raftPanic`.
///
/// A panic aborts the module, and JavaScript sees only a `RuntimeError` without the message.
/// `boot.js` and `search.js` read the global to show the message in their failure notices.
pub fn install_panic_hook() {
    std::panic::set_hook(Box::new(|info| {
        let message = JsValue::from(info.to_string().replace('\n', " "));
        web_sys::console::error_1(&message);
        // If this fails, the console still has the message.
        let _ = Reflect::set(&global(), &"raftPanic".into(), &message);
    }));
}
