//! Short messages to the user, outside any tab's layout.

use super::dom::{self, Result};

/// Shows a toast, which screen readers also announce. The style sheet hides it after a few seconds.
pub fn show(text: &str) -> Result {
    let toast = dom::document().create_element("p")?;
    toast.set_text_content(Some(text));
    dom::find(&dom::html(), "#notice")?.replace_children_with_node_1(&toast);
    Ok(())
}

/// Removes the toast.
pub fn clear() -> Result {
    dom::find(&dom::html(), "#notice")?.replace_children_with_node_0();
    Ok(())
}

/// Announces a text to screen readers only. A repeat of the previous text is not announced.
pub fn announce(text: &str) -> Result {
    dom::set_text(&dom::find(&dom::html(), "#announcer")?, text);
    Ok(())
}
