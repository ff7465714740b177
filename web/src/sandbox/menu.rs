//! Buttons for the scene's menus, and the popover with the selection's menu.

use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::render::message;
use crate::render::vnode::{VNode, length};
use crate::view::geometry::Point;
use crate::view::scene::Scene;
use crate::view::scene::menu::{Item, Menu, Section};
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement};

/// The distance between the popover and the selected object, in pixels.
const GAP: f64 = 14.0;

/// One button for each item of a menu.
pub(super) fn buttons(menu: &Menu) -> Vec<VNode> {
    menu.items.iter().map(button).collect()
}

fn button(item: &Item) -> VNode {
    let shortcut = item.shortcut.map(|key| {
        VNode::new("kbd").flag("aria-hidden", true).text(key.to_ascii_uppercase().to_string())
    });
    // Unlike `disabled`, `aria-disabled` lets the button keep the focus.
    let button = VNode::button(item.action.clone())
        .set("title", item.description)
        .flag("aria-disabled", !item.enabled)
        .child(VNode::new("span").text(item.label.clone()))
        .children(shortcut);
    match item.pressed {
        Some(is_pressed) => button.flag("aria-pressed", is_pressed),
        None => button,
    }
}

/// The selection's menu, beside the selected node, link or message.
pub(super) struct Popover {
    element: HtmlElement,
    content: Region,
    pub(super) is_open: bool,
    pub(super) shows_advanced: bool,
}

impl Popover {
    pub(super) fn new(element: Element) -> Self {
        let content = Region::new(element.clone());
        Self { element: element.unchecked_into(), content, is_open: false, shows_advanced: false }
    }

    /// Draws the menu of the scene that `stage` shows.
    pub(super) fn draw(&mut self, stage: &StageView) -> Result {
        let scene = stage.scene().filter(|it| self.is_open && !it.selection_menu.items.is_empty());
        dom::set_hidden(&self.element, scene.is_none())?;
        let Some(scene) = scene else { return Ok(()) };
        self.content.show(self.sections(scene))?;
        // A group's menu stays in a corner, so that it does not move while nodes are toggled.
        let anchored = scene.selection.filter(|_| scene.group().is_none());
        self.position(anchored.and_then(|selection| stage.anchor(selection)))
    }

    fn sections(&self, scene: &Scene) -> Vec<VNode> {
        let menu = &scene.selection_menu;
        let section = |section| menu.section(section).map(button);
        let close = VNode::button("deselect").class("icon").set("aria-label", "Close").text("✕");
        let more = menu.section(Section::Advanced).next().map(|_| {
            VNode::button("more")
                .class("muted")
                .flag("aria-expanded", self.shows_advanced)
                .text(if self.shows_advanced { "Less" } else { "More…" })
        });
        vec![
            VNode::new("header").child(VNode::new("h3").text(menu.title.clone())).child(close),
            VNode::of("div", "contents")
                .children(scene.selected_message.as_ref().and_then(message::fields)),
            VNode::of("div", "members").children(section(Section::Members)),
            VNode::of("div", "items").children(section(Section::Common)).children(more),
            VNode::of("div", "items advanced")
                .children(section(Section::Advanced).filter(|_| self.shows_advanced)),
        ]
    }

    /// Puts the popover beside a circle, on its outer side if it fits there.
    fn position(&self, anchor: Option<(Point, f64)>) -> Result {
        let area = self.element.parent_element().ok_or("the popover has no parent")?;
        let area_width = f64::from(area.client_width());
        let width = f64::from(self.element.offset_width());
        let height = f64::from(self.element.offset_height());
        let (x_max, y_max) = (area_width - width, f64::from(area.client_height()) - height);
        let (x, y) = anchor.map_or((0.0, y_max), |(center, radius)| {
            let (left, right) = (center.x - radius - GAP - width, center.x + radius + GAP);
            let is_left = right > x_max || (center.x < area_width / 2.0 && left >= 0.0);
            (if is_left { left } else { right }, center.y - height / 2.0)
        });
        let style = self.element.style();
        style.set_property("--x", &format!("{}px", length(x.min(x_max).max(0.0))))?;
        style.set_property("--y", &format!("{}px", length(y.min(y_max).max(0.0))))
    }
}
