//! A link that goes out: into the address, and onto the clipboard.

use super::{Page, Result, when_settled};

impl Page {
    /// Makes the address a link to this moment, and copies it if the browser lets the page: not
    /// over plain HTTP from another machine, and not in every frame.
    pub(super) fn share(&self) -> Result<()> {
        let mut state = self.state.borrow_mut();
        let clipboard = state.window.navigator().clipboard();
        if state.attached.is_some() || !state.share()? || clipboard.is_undefined() {
            return Ok(());
        }
        let (page, said) = (self.clone(), state.complaint.clone());
        let copied = clipboard.write_text(&state.window.location().href()?);
        when_settled(
            &copied,
            Box::new(move |is_copied| {
                let mut state = page.state.borrow_mut();
                if is_copied && state.complaint == said {
                    state.complain(&format!("{said} It is copied."))
                } else {
                    Ok(())
                }
            }),
        );
        Ok(())
    }
}
