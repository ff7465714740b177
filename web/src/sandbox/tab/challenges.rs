//! Starts challenges, and keeps the reader's progress in them.

use super::SandboxTab;
use crate::browser::dom::{self, Result};
use crate::browser::notice;
use crate::sandbox::challenge::{self, Attempt, Challenge, Verdict};
use crate::sandbox::lab;
use crate::sandbox::player::{CHALLENGE, with_attempt};
use crate::sandbox::screen::Cause;
use crate::sandbox::session::RunId;
use crate::sandbox::stored;
use crate::simulation::link::Link;
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

impl SandboxTab {
    /// Starts the challenge with this name, or else lists all challenges beside the current run.
    pub(super) fn show_challenges(&mut self, name: &str) -> Result {
        if let Some(challenge) = stored::find(name) {
            self.save_run();
            self.open(RunId::random(), &link_to_setup(&new_attempt(challenge)))?;
            self.update_address();
            return self.draw(Cause::Input);
        }
        self.show_run("")?;
        if !name.is_empty() {
            notice::show("That challenge does not exist. Choose one from the list.")?;
        }
        dom::find(&self.root, "#challenges")?.unchecked_ref::<HtmlElement>().show_popover()
    }

    /// Starts a challenge. If it is the current one, its seed stays.
    pub(super) fn start_challenge(&mut self, name: &str) -> Result {
        let Some(challenge) = Challenge::named(name) else { return Ok(()) };
        let previous = self.player.attempt.as_ref().filter(|it| it.challenge.name == name);
        let link = match previous {
            Some(attempt) => link_to_setup(attempt),
            None => link_to_setup(&new_attempt(challenge)),
        };
        dom::close_popovers()?;
        self.navigate(&link)?;
        // On a phone, the button is far below the challenge.
        dom::window().scroll_to_with_x_and_y(0.0, 0.0);
        Ok(())
    }

    /// Starts the challenge in a file, or judges the run whose link was waiting for that file.
    pub(super) fn open_challenge(&mut self, text: &str) -> Result {
        let name = challenge::file::open(text)?.name;
        stored::save_file(name, text);
        match self.unjudged.take_if(|link| link.extra(CHALLENGE) == Some(name)) {
            Some(link) => {
                self.open(RunId::random(), &link)?;
                self.set_address(&link);
                Ok(())
            }
            None => self.start_challenge(name),
        }
    }

    /// Draws the challenge. When the user has just solved it, the address becomes the solution.
    pub(super) fn judge(&mut self, cause: Cause) -> Result {
        let verdict = self.player.verdict();
        let has_changed = std::mem::replace(&mut self.verdict, verdict) != verdict;
        if !has_changed && cause == Cause::Frame {
            return Ok(());
        }
        if let Some(attempt) = &mut self.player.attempt {
            // Another's solution keeps its own count, and does not show its hints.
            if self.has_acted {
                stored::recall_hints(attempt);
            }
            if matches!(verdict, Some(Verdict::Open(_))) {
                stored::save_hints(attempt);
            }
            if matches!(verdict, Some(Verdict::Solved(_))) && has_changed && self.has_acted {
                self.solved.insert(attempt.challenge.name);
                self.update_address();
            }
        }
        self.screen.draw_challenge(&self.player, verdict, self.solved.names())
    }
}

fn new_attempt(challenge: &'static Challenge) -> Attempt {
    let mut attempt = Attempt::with_seed(challenge, lab::random_seed());
    stored::recall_hints(&mut attempt);
    attempt
}

fn link_to_setup(attempt: &Attempt) -> Link {
    with_attempt(Link::new(attempt.start().recipe().clone()), attempt)
}
