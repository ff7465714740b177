//! Opens runs, and keeps them in the address and in the [session](crate::sandbox::session).

use super::SandboxTab;
use crate::browser::dom::{self, Result};
use crate::browser::{address, notice};
use crate::sandbox::player::{CHALLENGE, HINTS};
use crate::sandbox::screen::Cause;
use crate::sandbox::session::RunId;
use crate::sandbox::{client_form, stored};
use crate::simulation::link::{Link, STEPS_MAX};
use crate::simulation::recipe::Recipe;

/// The extra field of a link for the panel of the details card.
const PANEL: &str = "panel";

/// An extra field of a saved link, which says that the run is the user's own work.
const ACTED: &str = "acted";

/// An extra field of a saved link, which says that the user had played beyond its moment.
const LATER: &str = "later";

/// How long the address may lag behind a paused run. WebKit allows 100 changes in 10 seconds.
const ADDRESS_DELAY_MS: i32 = 300;

impl SandboxTab {
    /// Shows the run of the current history entry, whose address has this path.
    pub(super) fn show_run(&mut self, path: &str) -> Result {
        self.save_run();
        if RunId::of_history_entry().map_or(Ok(false), |id| self.resume(id))? {
            self.update_address();
        } else if path.is_empty() {
            self.resume_latest()?;
            self.update_address();
        } else {
            match Link::parse_with_extras(path, &[PANEL, CHALLENGE, HINTS]) {
                Ok(link) => {
                    let id = RunId::random();
                    // The address stays as the user has given it, until the run changes.
                    id.set_address(path);
                    self.open(id, &link)?;
                }
                Err(error) => {
                    self.resume_latest()?;
                    notice::show(&error)?;
                }
            }
        }
        self.draw(Cause::Input)
    }

    /// Returns to a run where the user has left it. Returns false if it is not known any more.
    fn resume(&mut self, id: RunId) -> Result<bool> {
        if self.run_id.as_ref() == Some(&id) {
            return Ok(true);
        }
        let extras = [PANEL, CHALLENGE, HINTS, ACTED, LATER];
        let link = id.load().and_then(|text| Link::parse_with_extras(&text, &extras).ok());
        let Some(link) = link else { return Ok(false) };
        self.open(id, &link)?;
        self.has_acted = link.extra(ACTED).is_some();
        client_form::continue_numbering(&self.root, self.player.run().sim())?;
        if link.extra(LATER).is_some() {
            notice::show("The run was too long to restore in full. Press Play to see the rest.")?;
        }
        Ok(true)
    }

    /// Returns to the user's latest run, or else starts the default one.
    fn resume_latest(&mut self) -> Result {
        let saved = || RunId::latest().filter(|_| !self.embed.is_embedded);
        match self.run_id.clone().or_else(saved) {
            Some(id) if self.resume(id.clone())? => Ok(()),
            _ => self.open(RunId::random(), &Link::new(Recipe::default())),
        }
    }

    pub(super) fn open(&mut self, id: RunId, link: &Link) -> Result {
        const UNJUDGED: &str = "This link is for a challenge from a file. Drop that file on the \
                                page to have the run judged.";
        let is_missing = link.extra(CHALLENGE).is_some_and(|name| stored::find(name).is_none());
        self.unjudged = is_missing.then(|| link.clone());
        let warning = self.player.open(link).or(is_missing.then_some(UNJUDGED));
        self.screen.reset(&self.player)?;
        self.screen.set_panel(link.extra(PANEL).unwrap_or_default());
        (self.run_id, self.has_acted) = (Some(id), false);
        self.addressed = Some(self.player.link_to_moment());
        let is_new = link.moment.is_none() && link.extra(CHALLENGE).is_none();
        let autoplays = self.embed.autoplay || (is_new && !self.embed.is_embedded);
        self.player.playback.set_playing(autoplays && !dom::prefers_reduced_motion());
        warning.map_or(Ok(()), notice::show)
    }

    /// Opens another run. The browser's Back button returns to the current moment.
    pub(super) fn navigate(&mut self, link: &Link) -> Result {
        if self.player.branches.all().len() > 1 {
            notice::show("This is a new run. The Back button returns to your branches.")?;
        }
        self.update_address();
        address::duplicate_history_entry();
        self.open(RunId::random(), link)?;
        self.update_address();
        Ok(())
    }

    pub(super) fn link_to_moment(&self) -> Link {
        self.player.link_to_moment().with_extra(PANEL, &self.screen.panel())
    }

    /// Saves the current moment in the session. An embedding page decides what its frame shows.
    pub(super) fn save_run(&self) {
        let Some(id) = self.run_id.as_ref().filter(|_| !self.embed.is_embedded) else { return };
        let mut link = self.player.link_to_nearest_moment().with_extra(PANEL, &self.screen.panel());
        let is_later = self.player.run().steps() > STEPS_MAX;
        for (name, _) in [(ACTED, self.has_acted), (LATER, is_later)].iter().filter(|it| it.1) {
            link = link.with_extra(name, "1");
        }
        id.save(&self.unchanged_unjudged().unwrap_or(link).to_string());
    }

    /// The link of a challenge whose file is missing. No link of the player names that challenge.
    fn unchanged_unjudged(&self) -> Option<Link> {
        self.unjudged.clone().filter(|_| !self.has_acted)
    }

    /// Puts the run in the address. One that has not begun gets a link that plays it.
    pub(super) fn update_address(&mut self) {
        let has_begun = self.player.run().record().steps() > 0;
        let link = if has_begun { self.link_to_moment() } else { self.player.link_to_start() };
        self.set_address(&self.unchanged_unjudged().unwrap_or(link));
    }

    /// Lets the address follow a seek or a pause. A held key or a drag makes many of those.
    pub(super) fn update_address_soon(&mut self) -> Result {
        if std::mem::replace(&mut self.is_address_due, true) {
            return Ok(());
        }
        self.handle.after(ADDRESS_DELAY_MS, |tab| {
            tab.is_address_due = false;
            // The user may have gone to another address meanwhile.
            if RunId::of_history_entry() == tab.run_id
                && !tab.player.playback.is_playing()
                && tab.addressed != Some(tab.player.link_to_moment())
            {
                tab.update_address();
            }
            Ok(())
        })
    }

    pub(super) fn set_address(&mut self, link: &Link) -> bool {
        self.save_run();
        self.addressed = Some(self.player.link_to_moment());
        self.run_id.as_ref().is_some_and(|id| id.set_address(&link.to_string()))
    }

    pub(super) fn switch_branch(&mut self, index: &str) {
        let Ok(index) = index.parse() else { return };
        self.player.pause();
        self.player.branches.switch(index);
        self.update_address();
    }

    pub(super) fn open_full_page(&self) -> Result {
        let window = dom::window();
        let url = format!("{}#sandbox/{}", window.location().pathname()?, self.link_to_moment());
        window.open_with_url_and_target(&url, "_blank").map(drop)
    }
}
