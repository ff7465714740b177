//! Where the keyboard goes: through the page in the order in which it is seen, and into sheets and
//! out of them.

use super::{Result, State, find};
use crate::dom;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlDetailsElement, HtmlElement};

/// The elements whose children have another `order` on some screens, never one below 0.
const PARENTS: [&str; 3] = [".top", "main", ".transport"];

/// The children of all [`PARENTS`], as `index.html` has them.
pub(super) fn as_written(root: &Element) -> Result<Vec<Element>> {
    let mut children = Vec::new();
    for parent in PARENTS {
        let first = find(root, parent)?.first_element_child();
        children.extend(std::iter::successors(first, Element::next_element_sibling));
    }
    Ok(children)
}

impl State {
    /// Puts the elements in the order that the style sheets give them: Tab and screen readers
    /// follow the elements (WCAG 2.4.3). `reading-flow` is meant for this, but with it Chromium
    /// skips whole parts while time runs.
    pub(super) fn follow_order(&self) -> Result<()> {
        let document = self.document()?;
        let focused = document.active_element();
        for parent in PARENTS {
            let parent = find(&self.root, parent)?;
            let mut seen: Vec<(u64, &Element)> = Vec::new();
            let is_child = |it: &&Element| it.parent_element().as_ref() == Some(&parent);
            for child in self.as_written.iter().filter(is_child) {
                let style = self.window.get_computed_style(child)?;
                let order = style.and_then(|it| it.get_property_value("order").ok()?.parse().ok());
                let order = order.unwrap_or_default();
                seen.insert(seen.partition_point(|(other, _)| *other <= order), (order, child));
            }
            dom::put_in_order(&parent, &mut seen.into_iter().map(|(_, child)| child))?;
        }
        match focused.filter(|focused| document.active_element().as_ref() != Some(focused)) {
            Some(moved) => moved.unchecked_into::<HtmlElement>().focus(),
            None => Ok(()),
        }
    }

    /// Opens a sheet and goes to a part of it, or closes it.
    pub(super) fn open_sheet(&self, id: &str, part: &str) -> Result<()> {
        let sheet: HtmlDetailsElement = find(&self.root, id)?.dyn_into()?;
        self.close_sheets(Some(&sheet))?;
        sheet.set_open(!sheet.open());
        find(&sheet, part)?.dyn_into::<HtmlElement>()?.focus()
    }

    /// Closes all sheets but one, and says whether any was open. The focus does not go with what
    /// was in one.
    pub(crate) fn close_sheets(&self, except: Option<&Element>) -> Result<bool> {
        let mut closes = false;
        for id in ["#share", "#hunt", "#checks", "#whatif", "#help"] {
            let sheet = find(&self.root, id)?;
            if except == Some(&sheet) || !sheet.has_attribute("open") {
                continue;
            }
            if sheet.contains(self.document()?.active_element().as_deref()) {
                find(&sheet, "summary")?.dyn_into::<HtmlElement>()?.focus()?;
            }
            sheet.remove_attribute("open")?;
            closes = true;
        }
        Ok(closes)
    }
}
