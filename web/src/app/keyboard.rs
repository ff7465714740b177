//! Decides which key presses are shortcuts.

use crate::browser::dom;
use web_sys::KeyboardEvent;

/// The name of the pressed key, or `None` if the browser or the focused element needs the key.
pub(super) fn shortcut(event: &KeyboardEvent) -> Option<String> {
    let key = name(event);
    // Many layouts need AltGr for brackets, which browsers report as Alt, or as Control and Alt.
    let is_bracket = event.alt_key() && matches!(&*key, "[" | "]");
    let is_chord = (event.ctrl_key() || event.meta_key() || event.alt_key()) && !is_bracket;
    if is_chord || event.default_prevented() || event.is_composing() {
        return None;
    }
    let is_in = |selector| dom::closest(event, selector).is_some();
    let exists = |selector| dom::find(&dom::html(), selector).is_ok();
    let is_reserved = match &*key {
        "Escape" => exists(":popover-open, dialog[open]"),
        _ if is_in("input:not([type=range]), select, textarea, dialog, [popover]") => true,
        " " => is_in("button, summary"),
        "Enter" => is_in("button, summary, a"),
        // WCAG 2.1.4: users must be able to turn off shortcuts that are a single character.
        _ if key.chars().count() == 1 => !exists("#single-keys:checked"),
        _ => is_in("input, .scroll"),
    };
    (!is_reserved).then_some(key)
}

fn name(event: &KeyboardEvent) -> String {
    match event.key() {
        // A letter of a non-Latin script counts as the key in the same position of a US keyboard.
        key if matches!(key.chars().next(), Some('\u{370}'..'\u{1e00}')) => match &*event.code() {
            "BracketLeft" => "[".to_owned(),
            "BracketRight" => "]".to_owned(),
            code => code.strip_prefix("Key").unwrap_or_default().to_ascii_lowercase(),
        },
        key if event.shift_key() && key.starts_with("Arrow") => format!("Shift+{key}"),
        key if key.len() == 1 => key.to_ascii_lowercase(),
        key => key,
    }
}
