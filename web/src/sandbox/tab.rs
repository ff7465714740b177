//! The controller of the Sandbox tab.

mod challenges;
mod runs;

use super::challenge::{self, Verdict};
use super::lasso::Lasso;
use super::player::{Notice, Player};
use super::screen::{Cause, Screen};
use super::search::SearchWorker;
use super::session::RunId;
use super::{client_form, lab};
use crate::browser::dom::{self, Result};
use crate::browser::embed::Embed;
use crate::browser::handle::Handle;
use crate::browser::storage::Completed;
use crate::browser::tab::Tab;
use crate::browser::{files, notice, presentation, timeline};
use crate::render::format::seconds;
use crate::simulation::branches::Branch;
use crate::simulation::demos::Demo;
use crate::simulation::link::Link;
use crate::simulation::playback::Speed;
use crate::simulation::recipe::{Cluster, Recipe, Timing};
use crate::simulation::search::Progress;
use crate::simulation::selection::Selection;
use crate::simulation::{bugs, trace};
use crate::view::builder::message::tooltip;
use crate::view::input::{self, Input};
use raft_kv_sim::Command;
use raft_kv_sim::options::PLAYGROUND_NODES_MAX;
use wasm_bindgen::JsCast;
use web_sys::{Element, Event, PointerEvent};

/// The key in local storage for the space-separated names of the solved challenges.
const SOLVED_KEY: &str = "raft-kv-solved-challenges";

/// The Sandbox tab.
pub struct SandboxTab {
    handle: Handle<Self>,
    root: Element,
    player: Player,
    screen: Screen,
    /// The loop that is being drawn, or that the last press of a pointer drew.
    lasso: Option<Lasso>,
    search: Option<SearchWorker>,
    solved: Completed,
    /// The verdict that was drawn last.
    verdict: Option<Verdict>,
    /// Whether the user has issued a command in this run. Another's solution is not theirs.
    has_acted: bool,
    /// The link that was opened last, if the file of its challenge is missing.
    unjudged: Option<Link>,
    embed: Embed,
    /// The run in `player`. `None` until the tab is first shown.
    run_id: Option<RunId>,
    /// The run's state when its address was last opened or written.
    addressed: Option<Link>,
    /// Whether a timer is set to update the address.
    is_address_due: bool,
    is_visible: bool,
}

impl Tab for SandboxTab {
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self> {
        let listen = |selector, names, handler| {
            let element = dom::find(&root, selector)?;
            handle.listen(&element, names, handler)
        };
        listen("#stage", "pointerdown", Self::on_pointer_down)?;
        listen("#stage", "pointermove", Self::on_pointer_move)?;
        listen("#stage", "pointerup pointercancel", Self::on_pointer_up)?;
        listen("#stage", "click", Self::on_stage_click)?;
        listen("#timeline", timeline::EVENTS, Self::on_timeline_event)?;
        listen("#speed", "input", Self::on_speed_input)?;
        listen("#lab", "change", Self::on_lab_change)?;
        listen("#lab", "toggle", |tab, _| tab.draw(Cause::Input))?;
        // The forms' buttons have actions, which Enter also triggers.
        listen("#client-forms", "submit", |_, event| {
            event.prevent_default();
            Ok(())
        })?;
        // A phone may discard a page in the background without a `pagehide`.
        handle.listen(&dom::window(), "pagehide visibilitychange", |tab, _| {
            tab.save_run();
            Ok(())
        })?;
        // The banner and the list of branches take their space from the stage.
        handle.observe_size(&dom::find(&root, "#stage")?, Self::resize)?;
        Ok(Self {
            player: Player::new(),
            screen: Screen::new(root.clone())?,
            lasso: None,
            search: None,
            solved: Completed::load(SOLVED_KEY, challenge::ALL.iter().map(|it| it.name)),
            verdict: None,
            has_acted: false,
            unjudged: None,
            embed: Embed::current(),
            run_id: None,
            addressed: None,
            is_address_due: false,
            is_visible: false,
            handle,
            root,
        })
    }

    fn show(&mut self, path: &str) -> Result {
        self.is_visible = true;
        match path.split_once('/').unwrap_or((path, "")) {
            ("challenges", name) => self.show_challenges(name.trim_end_matches('/')),
            _ => self.show_run(path),
        }
    }

    fn hide(&mut self) -> Result {
        self.save_run();
        self.is_visible = false;
        self.end_search("")
    }

    fn action(&mut self, verb: &str, argument: &str) -> Result {
        let player = &mut self.player;
        match verb {
            "play" => player.toggle_playing(),
            "faster" => player.playback.speed = player.playback.speed.faster(),
            "slower" => player.playback.speed = player.playback.speed.slower(),
            "step" => show_notice(player.step_forward())?,
            "back" => player.pause().step_back(),
            "next-key-event" => show_notice(player.seek_next_key_event())?,
            "previous-key-event" => player.pause().seek_previous_key_event(),
            "start" => player.seek(0),
            "end" => player.seek_end(),
            "go" => player.seek(argument.parse().unwrap_or(player.run().steps())),
            "play-from" => {
                player.seek(argument.parse().unwrap_or(player.run().steps()));
                player.toggle_playing();
            }
            "branch" => self.switch_branch(argument),
            "zoom" => self.screen.timeline.zoom(argument),
            "panel" => self.screen.set_panel(argument),
            "more" => self.screen.popover.shows_advanced ^= true,
            "present" => presentation::toggle(&self.root)?,
            "write" | "read" | "delete" | "compare-and-set" => self.send_request(verb, argument)?,
            "new-seed" => self.start_seed(lab::random_seed())?,
            "protocol" => self.set_protocol(argument)?,
            "challenge" => self.start_challenge(argument)?,
            "leave-challenge" => self.navigate(&Link::new(Recipe::default()))?,
            "hint" => {
                player.attempt.iter_mut().for_each(|attempt| attempt.show_hints(1));
                self.update_address();
            }
            "replay" => player.replay_attempt(),
            "bug" => self.set_bug(argument)?,
            "demo" => self.start_demo(argument)?,
            "search" => self.toggle_search()?,
            "save" => self.save(argument)?,
            "open-full-page" => self.open_full_page()?,
            _ => {
                let scene = self.screen.stage.scene();
                let input = scene.and_then(|scene| input::from_action(verb, argument, scene));
                return input.map_or(Ok(()), |input| self.apply(input));
            }
        }
        self.draw(Cause::Input)
    }

    fn key(&mut self, key: &str) -> Result<bool> {
        let (verb, argument) = match key {
            " " => ("play", ""),
            "ArrowRight" => ("step", ""),
            "ArrowLeft" => ("back", ""),
            "Shift+ArrowRight" => ("next-key-event", ""),
            "Shift+ArrowLeft" => ("previous-key-event", ""),
            // Presentation remotes send these two keys.
            "PageDown" if presentation::is_on(&self.root) => ("next-key-event", ""),
            "PageUp" if presentation::is_on(&self.root) => ("previous-key-event", ""),
            "Escape" if presentation::is_on(&self.root) && self.player.selection.is_none() => {
                ("present", "")
            }
            "Home" => ("start", ""),
            "End" => ("end", ""),
            "[" => ("zoom", "out"),
            "]" => ("zoom", "in"),
            "+" | "=" => ("faster", ""),
            "-" => ("slower", ""),
            "w" => ("write", ""),
            "r" => ("read", ""),
            "n" if self.player.attempt.is_none() => ("new-seed", ""),
            _ => {
                let input = self.screen.stage.scene().and_then(|scene| input::from_key(key, scene));
                return input.map_or(Ok(false), |input| self.apply(input).map(|()| true));
            }
        };
        self.action(verb, argument).map(|()| true)
    }

    fn resize(&mut self) -> Result {
        self.draw(Cause::Input)
    }

    fn prepare_link(&mut self) -> Result<bool> {
        self.player.pause();
        self.draw(Cause::Input)?;
        let link = self.link_to_moment();
        let problem = if link.moment.is_none() || Recipe::from_link(&link.recipe.to_link()).is_err()
        {
            "This run is too long for a link. The Lab can save it as a picture or a recording."
        } else if !self.set_address(&link) {
            "The browser limits how often the address may change. Try again in a few seconds."
        } else if !self.player.branches.all().iter().all(Branch::fits_in_link) {
            "The link is in the address bar, without the branches that begin too late in the run."
        } else {
            return Ok(true);
        };
        notice::show(problem).map(|()| false)
    }

    fn open_file(&mut self, _name: &str, text: &str) -> Result {
        self.open_challenge(text)?;
        self.draw(Cause::Input)
    }
}

/// Drawing and playback.
impl SandboxTab {
    fn draw(&mut self, cause: Cause) -> Result {
        if !self.is_visible {
            return Ok(());
        }
        self.judge(cause)?;
        self.screen.draw(&self.player, cause)?;
        if self.embed.is_embedded {
            self.post_status()?;
        }
        if self.player.playback.is_playing() {
            self.handle.request_frame(Self::on_frame)
        } else {
            self.update_address_soon()
        }
    }

    fn on_frame(&mut self) -> Result {
        if !self.is_visible || !self.player.playback.is_playing() {
            return Ok(());
        }
        show_notice(self.player.advance(&dom::now_ms))?;
        self.draw(if self.player.playback.is_playing() { Cause::Frame } else { Cause::Input })
    }

    /// Sends the status that docs/learn/playground.md describes to the parent page. It has no
    /// secrets.
    fn post_status(&self) -> Result {
        let sim = self.player.run().sim();
        let status = format!(
            r#"{{"playing":{},"events":{},"seconds":{},"height":{}}}"#,
            self.player.playback.is_playing(),
            sim.counters().events,
            seconds(sim.now()),
            dom::html().scroll_height(),
        );
        dom::window().parent()?.map_or(Ok(()), |parent| parent.post_message(&status.into(), "*"))
    }

    fn on_timeline_event(&mut self, event: &Event) -> Result {
        let Some(time) = self.screen.timeline.on_event(event)? else { return Ok(()) };
        self.player.pause().seek_time(time);
        self.draw(Cause::Input)
    }

    fn on_speed_input(&mut self, _: &Event) -> Result {
        let notch = dom::value(&dom::find(&self.root, "#speed")?).parse().unwrap_or_default();
        self.player.playback.speed = Speed::from_notch(notch);
        self.draw(Cause::Input)
    }
}

/// Selections and commands.
impl SandboxTab {
    fn apply(&mut self, input: Input) -> Result {
        dom::close_popovers()?;
        let previous = self.player.selection;
        let has_focus = dom::find(&self.root, ":is(.stage-area, #details):focus-within").is_ok();
        match input {
            Input::Select(selection) => {
                self.player.select(selection);
                self.screen.popover.is_open = true;
                // The rules are filtered by the selected node, so they stay in view.
                if selection.is_some() && self.screen.panel() != "rules" {
                    self.screen.set_panel("inspector");
                }
            }
            Input::Run(commands) => {
                self.issue(commands)?;
                // The menu would hide the command's effect.
                self.screen.popover.is_open = false;
            }
        }
        self.draw(Cause::Input)?;
        if has_focus { self.move_focus(previous) } else { Ok(()) }
    }

    /// Moves the keyboard focus into the menu that has opened, or out of the one that has closed.
    fn move_focus(&self, previous: Option<Selection>) -> Result {
        let find = |selector: &str| dom::find(&self.root, selector);
        let target = match (find("#menu:not([hidden])"), previous) {
            (Ok(menu), Some(Selection::Group(_))) if menu.matches(":focus-within")? => {
                return Ok(());
            }
            (Ok(menu), _) => Ok(menu),
            (Err(_), Some(Selection::Node(id))) => find(&format!(".node[data-node='{id}']")),
            (Err(_), _) => find("#play"),
        };
        target.map_or(Ok(()), |target| dom::focus(&target))
    }

    fn issue(&mut self, commands: Vec<Command>) -> Result {
        self.has_acted = true;
        show_notice(self.player.issue(commands))?;
        self.update_address();
        Ok(())
    }

    fn send_request(&mut self, verb: &str, side: &str) -> Result {
        let sides = self.screen.stage.scene().map_or(&[][..], |it| &it.side_clients.clients);
        match client_form::request(&self.root, verb, sides, side.parse().ok())? {
            Some(command) => {
                // The client's card has room for only one of the sides' requests.
                if matches!(command, Command::SendOnce { .. }) {
                    self.screen.set_panel("client");
                }
                self.issue(vec![command])
            }
            None => notice::show("Enter a key in the Client panel."),
        }
    }

    fn on_pointer_down(&mut self, event: &Event) -> Result {
        let pointer: &PointerEvent = event.unchecked_ref();
        // A finger scrolls the page, unless a group is being selected.
        let can_draw = pointer.pointer_type() != "touch"
            || matches!(self.player.selection, Some(Selection::Group(_)));
        let is_on_object = dom::closest(event, ".node, .message, .client").is_some();
        let starts = can_draw && pointer.button() == 0 && !is_on_object;
        self.lasso = self.screen.stage.point(event).filter(|_| starts).map(Lasso::new);
        Ok(())
    }

    fn on_pointer_move(&mut self, event: &Event) -> Result {
        let pointer: &PointerEvent = event.unchecked_ref();
        let (stage, element) = (&mut self.screen.stage, dom::find(&self.root, "#stage")?);
        let lasso = self.lasso.as_mut().filter(|_| pointer.buttons() == 1);
        let Some((lasso, point)) = lasso.zip(stage.point(event)) else {
            // Tooltips are made on demand, since those of all messages would slow every frame.
            let text = stage.message_at(event).and_then(|id| tooltip(self.player.run().sim(), id));
            return dom::set_attribute(&element, "title", &text.unwrap_or_default());
        };
        lasso.extend(point);
        let Some(outline) = lasso.outline() else { return Ok(()) };
        element.set_pointer_capture(pointer.pointer_id())?;
        stage.draw_lasso(outline)
    }

    fn on_pointer_up(&mut self, event: &Event) -> Result {
        self.screen.stage.draw_lasso(&[])?;
        match (self.drawn_lasso(), self.screen.stage.scene()) {
            (Some(lasso), Some(scene)) if event.type_() == "pointerup" => {
                self.apply(Input::Select(lasso.selection(scene)))
            }
            _ => Ok(()),
        }
    }

    fn drawn_lasso(&self) -> Option<&Lasso> {
        self.lasso.as_ref().filter(|lasso| lasso.outline().is_some())
    }

    /// Handles the clicks on the stage that do not simply trigger their target's action.
    fn on_stage_click(&mut self, event: &Event) -> Result {
        let ends_lasso = self.lasso.take().is_some_and(|lasso| lasso.outline().is_some());
        let reopens_menu =
            !self.screen.popover.is_open && dom::closest(event, ".selected").is_some();
        let selection = match self.screen.stage.dense_message_at(event) {
            _ if ends_lasso || reopens_menu => self.player.selection,
            Some(id) => Some(Selection::Message(id)),
            None if dom::closest(event, "[data-action]").is_some() => return Ok(()),
            None => None,
        };
        event.stop_propagation();
        self.apply(Input::Select(selection))
    }
}

/// The Lab's actions.
impl SandboxTab {
    fn on_lab_change(&mut self, event: &Event) -> Result {
        self.player.pause_when = self.screen.lab.pause_when();
        if dom::closest(event, "#lab-timing").is_some() {
            return self.set_timing();
        }
        if dom::closest(event, "#nodes, #seed").is_none() {
            return Ok(());
        }
        match self.screen.lab.seed() {
            Some(seed) => self.start_seed(seed)?,
            None => {
                // The form must describe the run, which has not changed.
                self.screen.lab.show_setup(self.player.run())?;
                notice::show("A seed is a whole number, such as 42.")?;
            }
        }
        self.draw(Cause::Input)
    }

    fn start_seed(&mut self, seed: u64) -> Result {
        self.navigate(&Link::new(self.screen.lab.recipe(seed, self.player.run())))
    }

    /// Starts a playground of the current seed and size, with the named protocol.
    fn set_protocol(&mut self, name: &str) -> Result {
        let Some(extensions) = lab::protocol(name) else { return Ok(()) };
        self.navigate(&Link::new(Recipe { extensions, ..self.playground() }))
    }

    /// Starts a playground of the current seed and size, with the timing in the form.
    fn set_timing(&mut self) -> Result {
        let Some(timing) = self.screen.lab.timing() else { return notice::show(Timing::LIMITS) };
        notice::clear()?;
        self.navigate(&Link::new(Recipe { timing, ..self.playground() }))?;
        self.draw(Cause::Input)
    }

    fn playground(&self) -> Recipe {
        let run = self.player.run();
        let recipe = self.screen.lab.recipe(run.sim().options().seed, run);
        let nodes = run.sim().options().nodes.min(PLAYGROUND_NODES_MAX);
        Recipe { cluster: Cluster::Playground(nodes), ..recipe }
    }

    /// Replays the recipe with the named bug, or without any.
    fn set_bug(&mut self, name: &str) -> Result {
        dom::close_popovers()?;
        let recipe = Recipe { bug: bugs::named(name), ..self.player.run().recipe().clone() };
        self.navigate(&Link::new(recipe))
    }

    fn start_demo(&mut self, name: &str) -> Result {
        let Some(demo) = bugs::named(name).map(Demo::of) else { return Ok(()) };
        dom::close_popovers()?;
        self.navigate(&Link::new(demo.recipe))?;
        self.player.pause().seek_time(demo.start);
        self.player.playback.speed = Speed::nearest(demo.speed);
        self.player.playback.set_playing(true);
        self.screen.set_panel("client");
        Ok(())
    }

    fn toggle_search(&mut self) -> Result {
        if self.search.is_some() {
            return self.end_search("The search was stopped.");
        }
        let Some(task) = self.screen.lab.search_task(self.player.run()) else { return Ok(()) };
        let search = self.search.insert(SearchWorker::start(task)?);
        self.handle.listen(&search.worker, "message error", Self::on_search_progress)?;
        self.screen.lab.show_search_status("Starting…", true)
    }

    fn end_search(&mut self, status: &str) -> Result {
        self.search = None;
        self.screen.lab.show_search_status(status, false)
    }

    fn on_search_progress(&mut self, event: &Event) -> Result {
        let Some(search) = &self.search else { return Ok(()) };
        let progress = SearchWorker::progress(event);
        let mut status = progress.text();
        match &progress {
            Progress::Searching { .. } | Progress::Shrinking { .. } => {
                return self.screen.lab.show_search_status(&status, true);
            }
            Progress::NotFound { .. } | Progress::Failed { .. } => {}
            Progress::Found { link, .. } => {
                status = format!("Found: {}. {status}", search.task.target.description);
                dom::close_popovers()?;
                self.navigate(&Link::parse(link)?)?;
            }
        }
        self.end_search(&status)?;
        notice::show(&status)?;
        self.draw(Cause::Input)
    }

    fn save(&self, kind: &str) -> Result {
        let link = self.player.link_to_nearest_moment().to_string();
        match kind {
            "stage-svg" => files::save_svg("raft-stage.svg", self.screen.stage.svg(), &link),
            "stage-png" => files::save_png("raft-stage.png", self.screen.stage.svg(), &link),
            "timeline" => files::save_svg("raft-timeline.svg", self.screen.timeline.svg(), &link),
            "trace" => {
                let run = self.player.run();
                let (text, is_complete) = trace::write(run.recipe(), run.record().steps());
                if !is_complete {
                    let limit = trace::BYTES_MAX >> 20;
                    notice::show(&format!("The recording was truncated at {limit} MiB."))?;
                }
                files::save_text("raft-recording.jsonl", &text)
            }
            _ => Ok(()),
        }
    }
}

fn show_notice(notice: Notice) -> Result {
    notice.map_or(Ok(()), |text| notice::show(&text))
}
