//! Presentation mode: a tab hides the header and uses large type, for a projector.

use super::dom::{self, Result};
use web_sys::Element;

/// Whether the tab with this root element is in presentation mode.
pub fn is_on(root: &Element) -> bool {
    root.class_list().contains("presenting")
}

/// Starts or ends the mode, and updates the tab's `#present` button.
pub fn toggle(root: &Element) -> Result {
    dom::set_class(root, "presenting", !is_on(root))?;
    dom::set_flag(&dom::find(root, "#present")?, "aria-pressed", is_on(root))
}
