//! The page in a frame of another page, and in a theme that its address names.

use super::{Result, State};
use crate::draw::panels;
use crate::embed::{Embed, Theme};
use crate::scene::Scene;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{CssMediaRule, CssStyleSheet, HtmlElement};

impl State {
    /// Shows the page as its address says.
    pub(super) fn put_in_frame(&self) -> Result<()> {
        let Embed { is_embedded, panels, theme, .. } = &self.embed;
        self.root.class_list().toggle_with_force("embedded", *is_embedded)?;
        let panels = panels.iter().fold(String::new(), |all, panel| all + " " + panel);
        self.root.set_attribute("data-panels", panels.trim())?;
        let Some(theme) = theme else { return Ok(()) };
        let (name, dark_is) = match theme {
            // Colours that the system forces decide it all the same: ours have to be seen on them.
            Theme::Light => ("light", "(forced-colors: active) and (prefers-color-scheme: dark)"),
            Theme::Dark => ("dark", "(forced-colors: none), (prefers-color-scheme: dark)"),
        };
        let document = self.document()?;
        let html = document.document_element().and_then(|html| html.dyn_into::<HtmlElement>().ok());
        html.map_or(Ok(()), |html| html.style().set_property("color-scheme", name))?;
        // The style sheets say what is dark once, for those whose system prefers it.
        let sheets = document.style_sheets();
        let sheets = (0..sheets.length()).filter_map(|number| sheets.item(number));
        for sheet in sheets.filter_map(|sheet| sheet.dyn_into::<CssStyleSheet>().ok()) {
            let rules = sheet.css_rules()?;
            let rules = (0..rules.length()).filter_map(|number| rules.item(number));
            for rule in rules.filter_map(|rule| rule.dyn_into::<CssMediaRule>().ok()) {
                if rule.media().media_text().contains("prefers-color-scheme: dark") {
                    rule.media().set_media_text(dark_is);
                }
            }
        }
        Ok(())
    }

    /// Tells the page round this one how it is, if that has changed. docs/reference.md has what is told.
    pub(super) fn tell_parent(&mut self, scene: &Scene) -> Result<()> {
        if !self.embed.is_embedded {
            return Ok(());
        }
        let (plays, events, height) = (self.playing, scene.events, self.root.scroll_height());
        let seconds = panels::seconds(scene.now);
        let news = format!(
            r#"{{"plays":{plays},"events":{events},"seconds":{seconds},"height":{height}}}"#
        );
        if news != self.told {
            // Nothing in it is a secret: whoever frames the page may know.
            let parent = self.window.parent()?.ok_or("no window round this one")?;
            parent.post_message(&JsValue::from(&*news), "*")?;
            self.told = news;
        }
        Ok(())
    }

    /// Opens the whole page at this moment, beside the one that frames this one.
    pub(super) fn open_whole(&self) -> Result<()> {
        let address = format!("{}#{}", self.window.location().pathname()?, self.moment().print());
        self.window.open_with_url_and_target(&address, "_blank").map(drop)
    }
}
