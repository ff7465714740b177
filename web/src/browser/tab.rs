//! The contract between the application and its tabs.

use super::dom::Result;
use super::files::Texts;
use super::handle::Handle;
use web_sys::Element;

/// One of the page's tabs.
///
/// A tab owns one `<main>` element, made from its `<template>` in index.html. That element is in
/// the document only while the tab is shown, so different tabs may use the same IDs.
pub trait Tab {
    /// Builds the tab inside `root`, the first time that it is shown. [`Tab::show`] follows.
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self>
    where
        Self: Sized;

    /// Called when the tab becomes visible, and when the user changes its address. `path` is the
    /// untrusted text after `#name/`. If it is empty, the tab continues where it was.
    fn show(&mut self, path: &str) -> Result;

    /// Called when another tab replaces this one. The tab must stop drawing, and must not write
    /// the address until it is shown again.
    fn hide(&mut self) -> Result;

    /// Handles a click on an element with `data-action="verb:argument"`. The argument is optional.
    /// Unknown actions are ignored, since an embedding page can send any text.
    fn action(&mut self, verb: &str, argument: &str) -> Result;

    /// Handles a key that the focused element does not need, and returns whether it was used.
    /// `key` is as in `KeyboardEvent.key`; letters are lowercase, and arrows may have `Shift+`.
    fn key(&mut self, _key: &str) -> Result<bool> {
        Ok(false)
    }

    /// Called when the window's size changes.
    fn resize(&mut self) -> Result;

    /// Makes the address describe exactly what is shown, before it is copied. Returns false, after
    /// telling the user why, if no address can.
    fn prepare_link(&mut self) -> Result<bool> {
        Ok(true)
    }

    /// Shows a file that the user has dropped or chosen. Both arguments are untrusted.
    fn open_file(&mut self, _name: &str, _text: &str) -> Result {
        Ok(())
    }

    /// Shows the trace of another Raft. Each file has a name and a text, and both are untrusted.
    fn open_traces(&mut self, _files: Texts) -> Result {
        Ok(())
    }
}
