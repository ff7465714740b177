//! Shows the cluster's health in the banner, the document's title and the favicon.

use super::panels::banner;
use crate::browser::dom::{self, Result};
use crate::browser::patch::Region;
use raft_kv_admin::health::{Health, Level};
use web_sys::Element;

/// The three places that show the health.
pub(super) struct HealthIndicator {
    banner: Region,
    icon: Element,
    default_icon: String,
    default_title: String,
    /// The level, the title, the detail and the cluster's name.
    shown: Option<(Level, String, String, Option<String>)>,
}

impl HealthIndicator {
    /// Takes over the banner inside the tab, and remembers the current title and favicon.
    pub(super) fn new(tab: &Element) -> Result<Self> {
        let icon = dom::find(&dom::html(), "link[rel=icon]")?;
        Ok(Self {
            banner: Region::new(dom::find(tab, "#health")?),
            default_icon: icon.get_attribute("href").unwrap_or_default(),
            default_title: dom::document().title(),
            icon,
            shown: None,
        })
    }

    /// Shows `health`, and returns whether it has changed. A recording keeps the default favicon,
    /// so that it is not mistaken for a live cluster.
    pub(super) fn show(
        &mut self,
        health: &Health,
        name: Option<String>,
        is_live: bool,
    ) -> Result<bool> {
        let shown = (health.level, health.title.clone(), health.detail.clone(), name);
        if self.shown.as_ref() == Some(&shown) {
            return Ok(false);
        }
        self.banner.show(vec![banner::draw(health)])?;
        let prefix = if is_live { "" } else { "Recording · " };
        let name = shown.3.as_ref().map_or(String::new(), |name| format!("{name} · "));
        dom::document().set_title(&format!("{prefix}{} · {name}raft-kv", health.title));
        if is_live {
            dom::set_attribute(&self.icon, "href", &banner::favicon(health.level))?;
        }
        self.shown = Some(shown);
        Ok(true)
    }

    /// Restores the title and the favicon.
    pub(super) fn reset(&mut self) -> Result {
        self.shown = None;
        dom::document().set_title(&self.default_title);
        dom::set_attribute(&self.icon, "href", &self.default_icon)
    }
}
