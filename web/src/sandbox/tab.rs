//! The controller of the Sandbox tab.

use crate::browser::dom::Result;
use crate::browser::handle::Handle;
use crate::browser::tab::Tab;
use web_sys::Element;

/// The Sandbox tab.
pub struct SandboxTab;

impl Tab for SandboxTab {
    fn mount(_: Element, _: Handle<Self>) -> Result<Self> {
        Ok(Self)
    }

    fn show(&mut self, _: &str) -> Result {
        Ok(())
    }

    fn hide(&mut self) -> Result {
        Ok(())
    }

    fn action(&mut self, _: &str, _: &str) -> Result {
        Ok(())
    }

    fn resize(&mut self) -> Result {
        Ok(())
    }
}
