//! The controller of the Learn tab.

use super::illustration::Illustration;
use super::lesson::Task;
use super::player::{Phase, Player};
use super::progress::Progress;
use super::{catalog, menu, narrator};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::storage::{self, Completed};
use crate::browser::tab::Tab;
use crate::browser::{address, notice, presentation};
use crate::simulation::link::Link;
use raft_kv_protocol::id::NodeId;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement};

/// The key in local storage for the space-separated names of the completed lessons.
const COMPLETED_KEY: &str = "raft-kv-completed-lessons";

/// The key in local storage for the path of the step that the reader saw last.
const PLACE_KEY: &str = "raft-kv-current-step";

/// The key in local storage for the reader's [`Progress`].
const READ_KEY: &str = "raft-kv-read-steps";

/// The Learn tab.
pub struct LearnTab {
    handle: Handle<Self>,
    root: Element,
    player: Player,
    /// The lessons of which the reader has read every step.
    completed: Completed,
    read: Progress,
    illustration: Illustration,
    narration: Region,
    progress: Region,
    menu: Region,
}

impl Tab for LearnTab {
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self> {
        let region = |selector| dom::find(&root, selector).map(Region::new);
        let place = storage::load(PLACE_KEY).and_then(|path| Player::from_path(&path));
        Ok(Self {
            handle,
            player: place.unwrap_or_else(|| Player::new(&catalog::core_course()[0], 0)),
            completed: Completed::load(COMPLETED_KEY, catalog::lessons().map(|it| it.name)),
            read: Progress::parse(&storage::load(READ_KEY).unwrap_or_default()),
            illustration: Illustration::new(&root)?,
            narration: region("#narration")?,
            progress: region("#progress")?,
            menu: region("#lesson-menu")?,
            root,
        })
    }

    fn show(&mut self, path: &str) -> Result {
        match Player::from_path(path) {
            Some(player) => self.player = player,
            None if path.is_empty() => {}
            None => notice::show("That step does not exist. Choose a lesson from the menu.")?,
        }
        // Closing the menu returns the focus to its button, where Space would open it again.
        if self.find("#lesson-button:focus").is_ok() {
            dom::focus(&self.find("#next")?)?;
        }
        self.present_step()
    }

    fn hide(&mut self) -> Result {
        self.player.pause();
        Ok(())
    }

    fn action(&mut self, verb: &str, argument: &str) -> Result {
        match (verb, argument.parse::<usize>()) {
            ("next", _) => {
                if !self.forward() {
                    self.present_step()?;
                    return self
                        .find("#lesson-menu")?
                        .unchecked_ref::<HtmlElement>()
                        .show_popover();
                }
            }
            ("back", _) => self.player.back(),
            ("task", _) => self.player.start_task(),
            ("answer", Ok(index)) => self.player.choose(index),
            ("select", Ok(id)) => self.player.click_node(NodeId(id as u64)),
            ("toggle", _) => {
                // This is an explicit request for the animation, so reduced motion does not apply.
                self.player.toggle();
                return self.draw();
            }
            ("message", _) => {
                self.player.select_message(argument.parse().ok());
                return self.present_message();
            }
            ("present", _) => {
                presentation::toggle(&self.root)?;
                return self.draw();
            }
            ("sandbox", _) => return self.open_in_sandbox(),
            _ => return Ok(()),
        }
        self.present_step()
    }

    fn key(&mut self, key: &str) -> Result<bool> {
        match (key, key.parse::<usize>()) {
            (" " | "Enter" | "ArrowRight" | "PageDown", _) => self.action("next", ""),
            ("ArrowLeft" | "PageUp", _) => self.action("back", ""),
            ("m", _) => {
                self.player.select_next_message();
                self.present_message()
            }
            ("Escape", _) if presentation::is_on(&self.root) => self.action("present", ""),
            ("r", _) => self.action("toggle", ""),
            (_, Ok(1..)) if self.player.step().choices.is_empty() => self.action("select", key),
            (_, Ok(number @ 1..)) => self.action("answer", &(number - 1).to_string()),
            _ => return Ok(false),
        }?;
        Ok(true)
    }

    fn resize(&mut self) -> Result {
        self.handle.request_frame(Self::frame)
    }

    fn prepare_link(&mut self) -> Result<bool> {
        self.player.pause();
        self.draw()?;
        address::replace(&format!("learn/{}", self.player.exact_path()));
        Ok(true)
    }
}

impl LearnTab {
    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.root, selector)
    }

    /// Goes forward, and records the reader's progress. Returns false at the end of the catalog.
    fn forward(&mut self) -> bool {
        let lesson = self.player.lesson();
        let has_moved = self.read.forward(&mut self.player);
        storage::save(READ_KEY, &self.read.to_string());
        if self.read.has_read(lesson) {
            self.completed.insert(lesson.name);
        }
        has_moved
    }

    fn open_in_sandbox(&mut self) -> Result {
        // The browser's Back button then returns to this moment.
        self.prepare_link()?;
        let mut run = self.player.run().fork();
        run.mark_setup();
        address::navigate(&format!("sandbox/{}", Link::to_run(&run)))
    }

    /// Updates the whole tab after the reader's input.
    fn present_step(&mut self) -> Result {
        if dom::prefers_reduced_motion() {
            self.player.skip_animation();
        }
        let lesson = self.player.lesson();
        storage::save(PLACE_KEY, &self.player.path());
        address::replace(&format!("learn/{}", self.player.path()));
        dom::set_text(&self.find("#lesson-title")?, lesson.title);
        self.menu.show(menu::render(lesson, self.completed.names()))?;
        self.progress.show(menu::progress(lesson, self.player.index()))?;
        notice::announce(&narrator::announcement(&self.player))?;
        self.draw()
    }

    fn present_message(&mut self) -> Result {
        notice::announce(&narrator::message_announcement(&self.player))?;
        self.draw()
    }

    fn draw(&mut self) -> Result {
        let has_focus = |root| dom::find(root, ":focus-visible:not([hidden])").is_ok();
        let had_focus = has_focus(&self.root);
        self.narration.show(narrator::render(&self.player))?;
        self.draw_controls()?;
        self.illustration.configure(&self.player)?;
        self.illustration.draw(&self.player)?;
        // A task's control disappears when it is used. Keyboard users continue at Next.
        if had_focus && !has_focus(&self.root) {
            dom::focus(&self.find("#next")?)?;
        }
        // Also needed without an animation: on a phone, drawing the logs resizes the stage.
        self.handle.request_frame(Self::frame)
    }

    fn draw_controls(&self) -> Result {
        let player = &self.player;
        let (next, toggle) = (self.find("#next")?, self.find("#toggle")?);
        dom::set_text(&next, narrator::forward_label(player));
        dom::set_class(
            &next,
            "primary",
            !matches!(player.phase(), Phase::Waiting(Task::Button(_))),
        )?;
        dom::set_flag(&self.find("#back")?, "aria-disabled", !player.can_go_back())?;
        let toggle_label = narrator::toggle_label(player);
        dom::set_text(&toggle, toggle_label.unwrap_or_default());
        dom::set_hidden(&toggle, toggle_label.is_none())?;
        dom::set_hidden(&self.find("#course-end")?, !player.ends_core_course())?;
        dom::set_flag(&self.find("#stage")?, "aria-busy", player.phase() == Phase::Playing)?;
        let fingerprint = format!("{:016x}", player.run().sim().trace_hash());
        dom::set_attribute(&self.root, "data-trace-hash", &fingerprint)
    }

    fn frame(&mut self) -> Result {
        if !self.root.is_connected() {
            return Ok(());
        }
        self.player.tick(dom::now_ms());
        if self.player.phase() == Phase::Playing {
            self.handle.request_frame(Self::frame)?;
        } else {
            // The end of a step may show the fields of a message, which can resize the stage.
            self.narration.show(narrator::render(&self.player))?;
            self.draw_controls()?;
        }
        self.illustration.draw(&self.player)
    }
}
