//! The controller: opens files and samples, moves the cursor, and draws.

use super::replay::{Replay, STEP_US, time_of};
use super::samples::SAMPLES;
use super::{panels, scene};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::browser::tab::Tab;
use crate::browser::timeline::{self, TimelineView};
use crate::browser::{address, notice};
use crate::render::logs;
use crate::render::vnode::VNode;
use crate::simulation::role::Role;
use crate::view::options::ViewOptions;
use crate::view::scene::timeline::Window;
use raft_kv_core::time::Instant;
use std::time::Duration;
use web_sys::{Element, Event};

const STEPS_PER_SECOND: f64 = 12.0;

/// The timeline's window when a trace opens, and the shortest one.
const FIRST_WINDOW: Duration = Duration::from_micros(80 * STEP_US);
const SHORTEST_WINDOW: Duration = Duration::from_micros(20 * STEP_US);

/// The view of a trace, or of how to make one.
pub struct TraceTab {
    root: Element,
    handle: Handle<Self>,
    stage: StageView,
    timeline: TimelineView,
    verdict: Region,
    logs: Region,
    steps: Region,
    notes: Region,
    replay: Option<Replay>,
    /// The name of the sample that is open, if it is not the user's file.
    sample: Option<&'static str>,
    /// During playback, the time of the latest frame in milliseconds.
    played_at_ms: Option<f64>,
}

impl Tab for TraceTab {
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self> {
        let region = |selector| dom::find(&root, selector).map(Region::new);
        region("#samples")?.show(panels::samples())?;
        region("#log-legend")?.show(logs::legend())?;
        let (area, slider) = (dom::find(&root, "#stage")?, dom::find(&root, "#timeline")?);
        handle.listen(&slider, timeline::EVENTS, Self::on_timeline_event)?;
        handle.observe_size(&area, Self::draw)?;
        let mut stage = StageView::new(&area)?;
        let options = &mut stage.options;
        (options.interactive, options.show_client, options.show_timers) = (false, false, false);
        Ok(Self {
            timeline: TimelineView::new(&slider)?,
            verdict: region("#trace-verdict")?,
            logs: region("#logs")?,
            steps: region("#trace-steps")?,
            notes: region("#trace-notes ul")?,
            replay: None,
            sample: None,
            played_at_ms: None,
            stage,
            handle,
            root,
        })
    }

    fn show(&mut self, path: &str) -> Result {
        match SAMPLES.iter().find(|sample| sample.name == path) {
            Some(sample) if self.sample != Some(sample.name) => {
                self.open(&[(&format!("{path}.jsonl"), sample.text)])?;
                self.sample = Some(sample.name);
            }
            // The Back button leads from a sample to the list. The user's own trace stays open.
            None if self.sample.take().is_some() => self.replay = None,
            _ => {}
        }
        self.draw()
    }

    fn hide(&mut self) -> Result {
        self.played_at_ms = None;
        Ok(())
    }

    fn action(&mut self, verb: &str, argument: &str) -> Result {
        let Some(replay) = &mut self.replay else { return Ok(()) };
        let (step, was_playing) = (replay.step(), self.played_at_ms.take().is_some());
        match verb {
            "back" => replay.seek(time_of(step.saturating_sub(1))),
            "step" => replay.seek(time_of(step + 1)),
            "go" => replay.seek(time_of(argument.parse::<u32>().map_or(step, |it| it as usize))),
            "zoom" => self.timeline.zoom(argument),
            "play" if !was_playing => {
                if replay.now() == replay.end() {
                    replay.seek(Instant(0));
                }
                self.played_at_ms = Some(dom::now_ms());
            }
            "close-file" => {
                (self.replay, self.sample) = (None, None);
                address::replace("trace");
            }
            _ => {}
        }
        self.draw()
    }

    fn key(&mut self, key: &str) -> Result<bool> {
        let (verb, argument) = match key {
            _ if self.replay.is_none() => return Ok(false),
            " " => ("play", ""),
            "ArrowLeft" => ("back", ""),
            "ArrowRight" => ("step", ""),
            "]" => ("zoom", "in"),
            "[" => ("zoom", "out"),
            _ => return Ok(false),
        };
        self.action(verb, argument).map(|()| true)
    }

    fn resize(&mut self) -> Result {
        self.draw()
    }

    fn prepare_link(&mut self) -> Result<bool> {
        let is_private = self.replay.is_some() && self.sample.is_none();
        if is_private {
            notice::show("Your trace stays on your computer, so no link can show it.")?;
        }
        Ok(!is_private)
    }

    fn open_traces(&mut self, files: &[(String, String)]) -> Result {
        self.open(&Vec::from_iter(files.iter().map(|(name, text)| (&**name, &**text))))?;
        self.draw()
    }
}

impl TraceTab {
    fn open(&mut self, files: &[(&str, &str)]) -> Result {
        (self.replay, self.sample, self.played_at_ms) = (None, None, None);
        let (find, result) = (|selector| dom::find(&self.root, selector), Replay::open(files));
        let error = result.as_ref().err().map(|error| format!("This is not a trace. {error}"));
        dom::set_text(&find("#trace-error")?, &error.unwrap_or_default());
        let Ok(replay) = result else { return Ok(()) };
        let notes = panels::notes(&replay);
        dom::set_hidden(&find("#trace-notes")?, notes.is_empty())?;
        dom::set_text(
            &find("#trace-notes summary")?,
            &format!("Not checked, and notes ({})", notes.len()),
        );
        self.notes.show(notes.into_iter().map(|note| VNode::new("li").text(note)).collect())?;
        self.verdict.show(panels::verdict(&replay))?;
        let before = FIRST_WINDOW.as_micros() as u64 * 3 / 4;
        let from = Instant(replay.now().0.saturating_sub(before));
        self.timeline.zoom_to(Window { from, length: FIRST_WINDOW });
        self.replay = Some(replay);
        Ok(())
    }

    fn draw(&mut self) -> Result {
        dom::set_class(&self.root, "sandbox", self.replay.is_some())?;
        let Some(replay) = self.replay.as_ref().filter(|_| self.root.is_connected()) else {
            return Ok(());
        };
        let (is_playing, mut options) = (self.played_at_ms.is_some(), ViewOptions::DEFAULT);
        self.stage.measure(&mut options);
        let times = [replay.now(), replay.end()];
        let build = |window| scene::timeline(replay, window);
        self.timeline.draw(times, SHORTEST_WINDOW, &build, is_playing)?;
        let scene = scene::scene(replay, &options, is_playing);
        self.logs.show(logs::draw(&scene, false))?;
        // The stage would otherwise make a claim about the disk.
        let down = scene.nodes.iter().filter(|node| node.role == Role::Down);
        self.stage.options.captions = down.map(|node| (node.id, "crashed".to_owned())).collect();
        self.stage.draw(scene, is_playing)?;
        self.steps.show(panels::steps(replay))?;
        let (trace, step) = (&replay.trace, replay.step());
        dom::set_text(&dom::find(&self.root, "#clock")?, &trace.place(step));
        dom::set_flag(&dom::find(&self.root, "#play")?, "data-playing", is_playing)?;
        if is_playing {
            self.handle.request_frame(Self::on_frame)
        } else {
            notice::announce(&trace.describe(step))
        }
    }

    /// Plays on, and pauses at the step that breaks a rule.
    fn on_frame(&mut self) -> Result {
        let (Some(replay), Some(since_ms)) = (&mut self.replay, self.played_at_ms) else {
            return Ok(());
        };
        let now_ms = dom::now_ms();
        // A hidden page gets no frames, and must not jump ahead afterwards.
        let steps = (now_ms - since_ms).min(250.0) / 1e3 * STEPS_PER_SECOND;
        let broken = replay.report.violation.as_ref().map(|violation| time_of(violation.step));
        let stop = broken.filter(|time| *time > replay.now()).unwrap_or(replay.end());
        replay.seek(Instant(replay.now().0 + (steps * STEP_US as f64) as u64).min(stop));
        self.played_at_ms = (replay.now() < stop).then_some(now_ms);
        self.draw()
    }

    fn on_timeline_event(&mut self, event: &Event) -> Result {
        let (Some(time), Some(replay)) = (self.timeline.on_event(event)?, &mut self.replay) else {
            return Ok(());
        };
        replay.seek(Instant((time.0 + STEP_US / 2) / STEP_US * STEP_US));
        self.played_at_ms = None;
        self.draw()
    }
}
