//! The controller: opens files and samples, moves the cursor, and draws.

use super::filter;
use super::reader::{self, Reader};
use super::replay::{Opening, Output, Replay, STEP_US, time_of};
use super::samples::{self, DOWNLOADS, SAMPLES};
use super::{diagram, findings, scene};
use crate::browser::dom::{self, Result};
use crate::browser::files::{self, Texts};
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::stage::StageView;
use crate::browser::tab::Tab;
use crate::browser::{address, notice};
use crate::render::logs;
use crate::simulation::role::Role;
use crate::view::options::ViewOptions;
use raft_kv_check::ParseError;
use raft_kv_protocol::time::Instant;
use std::rc::Rc;
use wasm_bindgen::JsCast;
use web_sys::js_sys::Reflect;
use web_sys::{DataTransfer, Element, Event};

const STEPS_PER_SECOND: f64 = 12.0;

/// How long a trace is checked before the page draws again.
const CHECK_MS_MAX: f64 = 40.0;

/// The name under which pasted output is shown.
const PASTED: &str = "pasted";

/// The view of a trace, or of how to make one.
pub struct TraceTab {
    root: Element,
    handle: Handle<Self>,
    stage: StageView,
    reader: Reader,
    tests: Region,
    verdict: Region,
    logs: Region,
    current_line: Region,
    opening: Option<Opening>,
    replay: Option<Replay>,
    /// The name of the sample that is open, if it is not the user's file.
    sample: Option<&'static str>,
    /// The number of the line that the address names, until the sample has been checked.
    linked_line: Option<usize>,
    /// During playback, the time of the latest frame in milliseconds.
    played_at_ms: Option<f64>,
}

impl Tab for TraceTab {
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self> {
        let find = |selector| dom::find(&root, selector);
        let region = |selector| find(selector).map(Region::new);
        region("#samples")?.show(samples::links())?;
        region("#tracers")?.show(samples::download_buttons())?;
        region("#log-legend")?.show(logs::legend())?;
        let area = find("#stage")?;
        let scroller = find("#trace-lines")?;
        handle.observe_size(&area, Self::draw)?;
        handle.observe_size(&scroller, Self::draw_lines)?;
        handle.listen(&scroller, "scroll", |tab, _| tab.draw_lines())?;
        handle.listen(&dom::html(), "paste", Self::on_paste)?;
        handle.listen(&find("#trace-filter")?.into(), "input", Self::on_filter)?;
        handle.listen(&find("#trace-test")?.into(), "change", Self::on_test_chosen)?;
        let mut stage = StageView::new(&area)?;
        stage.options.interactive = false;
        stage.options.show_client = false;
        stage.options.show_timers = false;
        Ok(Self {
            reader: Reader::new(&find(".lines-card")?)?,
            tests: region("#trace-test")?,
            verdict: region("#trace-verdict")?,
            logs: region("#logs")?,
            current_line: region("#trace-current")?,
            opening: None,
            replay: None,
            sample: None,
            linked_line: None,
            played_at_ms: None,
            stage,
            handle,
            root,
        })
    }

    fn show(&mut self, path: &str) -> Result {
        let (name, line) = path.split_once('/').unwrap_or((path, ""));
        match SAMPLES.iter().find(|sample| sample.name == name) {
            Some(sample) => {
                self.linked_line = line.parse().ok();
                if self.sample == Some(sample.name) {
                    self.go_to_linked_line();
                } else {
                    self.open(vec![(format!("{name}.jsonl"), sample.text.to_owned())])?;
                    self.sample = Some(sample.name);
                }
            }
            None => {
                // The Back button leads from a sample to the list. The user's own trace stays open.
                if self.sample.take().is_some() {
                    (self.opening, self.replay) = (None, None);
                }
                if !path.is_empty() {
                    notice::show("That example does not exist. Choose one from the list.")?;
                }
            }
        }
        // An element that has been out of the document has lost its scroll position.
        self.reader.follow_cursor();
        self.draw()
    }

    fn hide(&mut self) -> Result {
        self.played_at_ms = None;
        Ok(())
    }

    fn action(&mut self, verb: &str, argument: &str) -> Result {
        if let Some(file) = DOWNLOADS.iter().find(|file| verb == "save" && file.name == argument) {
            return files::save_text(file.name, file.text);
        }
        if verb == "check-text" {
            let text = dom::value(&dom::find(&self.root, "#trace-paste")?);
            return self.open(vec![(PASTED.to_owned(), text)]);
        }
        let Some(replay) = &mut self.replay else { return Ok(()) };
        let was_playing = self.played_at_ms.take().is_some();
        let number = argument.parse::<u32>().ok().map(|number| number as usize);
        let row = match verb {
            "back" | "step" => self.reader.neighbour(replay, verb == "step"),
            "row" => number,
            "go" => {
                let step = number.filter(|step| *step < replay.trace().steps.len());
                step.map(|step| replay.lines.row_of(step))
            }
            "failure" => {
                let failure = replay.trace().test.failure.as_ref();
                failure.and_then(|failure| replay.lines.find(Some(failure.file), failure.line))
            }
            "play" if !was_playing => {
                self.played_at_ms = Some(dom::now_ms());
                (replay.now() == replay.end()).then_some(0)
            }
            "close-file" => {
                self.replay = None;
                self.sample = None;
                address::replace("trace");
                return self.draw();
            }
            _ => None,
        };
        if let Some(row) = row {
            replay.seek_row(row);
        }
        if matches!(verb, "go" | "failure") {
            if self.reader.hides_cursor(replay) {
                self.reader.clear_filter()?;
            }
            // In one column, the lines are below the findings.
            if !dom::is_wide() {
                dom::find(&self.root, ".lines-card")?.scroll_into_view();
            }
        }
        self.reader.follow_cursor();
        self.draw()
    }

    fn key(&mut self, key: &str) -> Result<bool> {
        match key {
            _ if self.replay.is_none() => return Ok(false),
            " " => self.action("play", "")?,
            "ArrowLeft" => self.action("back", "")?,
            "ArrowRight" => self.action("step", "")?,
            "/" => dom::focus(&dom::find(&self.root, "#trace-search")?)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn resize(&mut self) -> Result {
        self.draw()
    }

    fn prepare_link(&mut self) -> Result<bool> {
        let Some(replay) = &self.replay else { return Ok(true) };
        let Some(sample) = self.sample else {
            notice::show("Your trace stays on your computer, so no link can show it.")?;
            return Ok(false);
        };
        address::replace(&format!("trace/{sample}/{}", replay.lines.all[replay.row()].number));
        self.played_at_ms = None;
        self.draw().map(|()| true)
    }

    fn open_traces(&mut self, files: Texts) -> Result {
        self.open(files)
    }
}

impl TraceTab {
    fn open(&mut self, files: Texts) -> Result {
        self.replay = None;
        self.sample = None;
        dom::window().scroll_to_with_x_and_y(0.0, 0.0);
        match Opening::new(files) {
            Ok(opening) => self.opening = Some(opening),
            Err(error) => return self.show_status("", Some(error)),
        }
        self.check_slice()
    }

    fn check_slice(&mut self) -> Result {
        let Some(mut opening) = self.opening.take() else { return Ok(()) };
        let deadline_ms = dom::now_ms() + CHECK_MS_MAX;
        loop {
            match opening.advance() {
                Ok(Some(output)) => return self.show_output(output),
                Ok(None) if dom::now_ms() < deadline_ms => {}
                Ok(None) => break,
                Err(error) => return self.show_status("", Some(error)),
            }
        }
        self.show_status(&format!("Checking the trace: {} %", opening.percent()), None)?;
        self.opening = Some(opening);
        self.handle.after(0, Self::check_slice)
    }

    /// Shows the progress or the error above the instructions, unless a trace is open.
    fn show_status(&mut self, progress: &str, error: Option<ParseError>) -> Result {
        if error.is_some() {
            self.opening = None;
        }
        let error = error.map(|error| format!("The trace cannot be read. {error}"));
        dom::set_text(&dom::find(&self.root, "#trace-error")?, &error.unwrap_or_default());
        dom::set_text(&dom::find(&self.root, "#trace-progress")?, progress);
        self.draw()
    }

    fn show_output(&mut self, output: Output) -> Result {
        let test = output.suite.leading();
        let choice = dom::find(&self.root, "#trace-test")?;
        self.tests.show(findings::tests(&output.suite))?;
        dom::set_value(&choice, &test.to_string())?;
        dom::set_hidden(&choice, output.suite.runs.len() == 1)?;
        self.open_test(Rc::new(output), test)?;
        self.go_to_linked_line();
        dom::set_value(&dom::find(&self.root, "#trace-paste")?, "")?;
        self.show_status("", None)
    }

    fn go_to_linked_line(&mut self) {
        if let Some(replay) = &mut self.replay
            && let Some(row) = self.linked_line.take().and_then(|it| replay.lines.find(None, it))
        {
            replay.seek_row(row);
        }
    }

    fn open_test(&mut self, output: Rc<Output>, test: usize) -> Result {
        let replay = Replay::new(output, test);
        self.played_at_ms = None;
        // New elements forget which sections the user has unfolded.
        self.verdict.show(Vec::new())?;
        self.verdict.show(findings::verdict(&replay))?;
        self.reader.open(&replay)?;
        let name_width = 8.0 * reader::name_chars(&replay) as f64;
        reader::set_length(&self.root, "--name-width", name_width)?;
        self.replay = Some(replay);
        Ok(())
    }

    fn draw(&mut self) -> Result {
        dom::set_class(&self.root, "replaying", self.replay.is_some())?;
        let Some(replay) = self.replay.as_ref().filter(|_| self.root.is_connected()) else {
            return Ok(());
        };
        let is_playing = self.played_at_ms.is_some();
        let mut options = ViewOptions::DEFAULT;
        self.stage.measure(&mut options);
        let scene = scene::scene(replay, &options, is_playing);
        self.logs.show(logs::draw(&scene, false))?;
        // The stage would otherwise make a claim about the disk.
        let down = scene.nodes.iter().filter(|node| node.role == Role::Down);
        self.stage.options.captions = down.map(|node| (node.id, "crashed".to_owned())).collect();
        self.stage.draw(scene, is_playing)?;
        self.current_line.show(diagram::current_line(replay))?;
        dom::set_text(&dom::find(&self.root, "#clock")?, &replay.place());
        dom::set_flag(&dom::find(&self.root, "#play")?, "data-playing", is_playing)?;
        if !is_playing {
            notice::announce(&filter::text(replay, &replay.lines.all[replay.row()]))?;
        }
        self.draw_lines()
    }

    fn draw_lines(&mut self) -> Result {
        let Some(replay) = self.replay.as_ref().filter(|_| self.root.is_connected()) else {
            return Ok(());
        };
        let is_searching = self.reader.draw(replay)?;
        if is_searching || self.played_at_ms.is_some() {
            self.handle.request_frame(Self::on_frame)?;
        }
        Ok(())
    }

    /// Goes on with a search. During playback, plays on, and pauses at the first finding.
    fn on_frame(&mut self) -> Result {
        let (Some(replay), Some(since_ms)) = (&mut self.replay, self.played_at_ms) else {
            return self.draw_lines();
        };
        let now_ms = dom::now_ms();
        // A hidden page gets no frames, and must not jump ahead afterwards.
        let steps = (now_ms - since_ms).min(250.0) / 1e3 * STEPS_PER_SECOND;
        let lead = replay.run().report.lead().map(time_of);
        let stop = lead.filter(|time| *time > replay.now()).unwrap_or(replay.end());
        replay.seek(Instant(replay.now().0 + (steps * STEP_US as f64) as u64).min(stop));
        self.played_at_ms = (replay.now() < stop).then_some(now_ms);
        self.reader.follow_cursor();
        self.draw()
    }

    fn on_filter(&mut self, _: &Event) -> Result {
        let number = self.reader.read_filter()?;
        if let Some(replay) = &mut self.replay
            && let Some(row) = number.and_then(|number| replay.lines.find(None, number))
        {
            replay.seek_row(row);
        }
        self.draw()
    }

    fn on_test_chosen(&mut self, _: &Event) -> Result {
        let test = dom::value(&dom::find(&self.root, "#trace-test")?).parse();
        if let (Some(replay), Ok(test)) = (self.replay.take(), test) {
            self.open_test(replay.into_output(), test)?;
        }
        self.draw()
    }

    /// Takes the text before the browser inserts it, because a field is slow with megabytes.
    fn on_paste(&mut self, event: &Event) -> Result {
        if !self.root.is_connected() || self.replay.is_some() {
            return Ok(());
        }
        event.prevent_default();
        let clipboard: DataTransfer =
            Reflect::get(event, &"clipboardData".into())?.unchecked_into();
        self.open_traces(vec![(PASTED.to_owned(), clipboard.get_data("text/plain")?)])
    }
}
