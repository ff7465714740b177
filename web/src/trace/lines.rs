//! The lines of a test's output in the order of its replay, and those of them that a filter shows.

use super::replay::Replay;
use raft_kv_check::{NodeId, Trace};
use raft_kv_protocol::order::Order as _;

/// The most lines of other output that are listed, which bounds the memory.
const OTHER_LINES_MAX: usize = 2_000_000;

/// The most characters of such a line that are shown and searched.
const CHARS_MAX: usize = 500;

/// One line of a file. Files are smaller than 4 GiB.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// The file's position among the trace's files.
    pub file: u32,
    /// The line number, from 1.
    pub number: u32,
    /// The line's step, or else the latest step before it, or else the first.
    pub step: u32,
    /// Where the line begins in its file, in bytes. `None` if the line is a step.
    offset: Option<u32>,
}

impl Line {
    /// Whether this is an event of the trace, and not the program's other output.
    pub fn is_event(&self) -> bool {
        self.offset.is_none()
    }
}

/// The steps of a trace, with the program's other lines between them.
#[derive(Debug, Default)]
pub struct Lines {
    /// The lines. A position in this list is called a *row*.
    pub all: Vec<Line>,
    /// The row of each step.
    rows: Vec<u32>,
}

impl Lines {
    /// `texts` has the contents of the trace's files.
    pub fn new(trace: &Trace, texts: &[String]) -> Self {
        let mut others = other_lines(trace, texts);
        let mut lines = Self::default();
        for (position, step) in trace.steps.iter().enumerate() {
            let number = step.line as u32;
            let previous = position.saturating_sub(1) as u32;
            while let Some(other) = others[step.file].pop_if(|other| other.number < number) {
                lines.all.push(Line { step: previous, ..other });
            }
            lines.rows.push(lines.all.len() as u32);
            let file = step.file as u32;
            lines.all.push(Line { file, number, step: position as u32, offset: None });
        }
        let last = trace.steps.len() as u32 - 1;
        let rest = others.iter().flat_map(|file| file.iter().rev());
        lines.all.extend(rest.map(|other| Line { step: last, ..*other }));
        lines
    }

    /// The row of a step.
    pub fn row_of(&self, step: usize) -> usize {
        self.rows[step] as usize
    }

    /// The row of the first line from `number` on. `file` is a position among the trace's files,
    /// or `None` for any file.
    pub fn find(&self, file: Option<usize>, number: usize) -> Option<usize> {
        let is_candidate = |(_, line): &(usize, &Line)| {
            line.number as usize >= number && file.is_none_or(|file| file == line.file as usize)
        };
        let candidates = self.all.iter().enumerate().filter(is_candidate);
        candidates.min_by_key(|(_, line)| line.number).map(|(row, _)| row)
    }
}

/// For each file, the test's lines that are neither steps nor empty, the last one first.
fn other_lines(trace: &Trace, texts: &[String]) -> Vec<Vec<Line>> {
    let mut events = vec![Vec::new(); texts.len()];
    trace.steps.iter().for_each(|step| events[step.file].push(step.line));
    let mut room = OTHER_LINES_MAX;
    let mut files = Vec::new();
    for (file, (text, mut events)) in texts.iter().zip(events).enumerate() {
        events.order();
        let mut events = events.into_iter().peekable();
        let mut lines = Vec::new();
        let mut offset = 0;
        let numbers = &trace.lines[file];
        for (number, line) in (1..numbers.end).zip(text.split_inclusive('\n')) {
            let is_event = events.next_if_eq(&number).is_some();
            if !is_event && numbers.contains(&number) && room > 0 && !line.trim().is_empty() {
                let offset = Some(offset as u32);
                lines.push(Line { file: file as u32, number: number as u32, step: 0, offset });
                room -= 1;
            }
            offset += line.len();
        }
        lines.reverse();
        files.push(lines);
    }
    files
}

/// An event as a sentence, or the beginning of another line without control characters.
pub fn text(replay: &Replay, line: &Line) -> String {
    let Some(offset) = line.offset else { return replay.trace().describe(line.step as usize) };
    let rest = replay.text(line.file as usize)[offset as usize..].chars();
    let shown = rest.take_while(|character| *character != '\n').take(CHARS_MAX);
    shown.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// The rows that match a search and a node. It fills in slices, so that a long trace does not
/// freeze the page.
#[derive(Debug, Default)]
pub struct Filter {
    /// The words that a line must contain, in lower case.
    words: Vec<String>,
    /// The node whose events are wanted. The program's other lines name no node, and always stay.
    node: Option<NodeId>,
    /// The matching rows so far, in ascending order.
    pub rows: Vec<u32>,
    examined: usize,
}

impl Filter {
    /// A filter that has examined no line yet. Commas in `search` separate phrases, and a line must
    /// contain each of them, in any case.
    pub fn new(search: &str, node: Option<NodeId>) -> Self {
        let words = search.split(',').map(|phrase| phrase.trim().to_ascii_lowercase());
        Self { words: words.filter(|phrase| !phrase.is_empty()).collect(), node, ..Self::default() }
    }

    /// Whether it leaves out any line.
    pub fn is_active(&self) -> bool {
        self.node.is_some() || !self.words.is_empty()
    }

    /// Whether it has examined all lines.
    pub fn is_complete(&self, replay: &Replay) -> bool {
        self.examined == replay.lines.all.len()
    }

    /// Examines more lines. It searches the text of at most `texts_max` of them.
    pub fn advance(&mut self, replay: &Replay, texts_max: usize) {
        let trace = replay.trace();
        let count = if self.words.is_empty() { usize::MAX } else { texts_max };
        for line in replay.lines.all[self.examined..].iter().take(count) {
            let step = line.is_event().then_some(line.step as usize);
            let has_node =
                self.node.zip(step).is_none_or(|(node, step)| trace.steps[step].node == node);
            let has_words = || {
                let mut text = text(replay, line);
                text.extend(step.and_then(|step| trace.source(step)).map(|at| format!(" {at}")));
                text.make_ascii_lowercase();
                self.words.iter().all(|word| text.contains(word))
            };
            if has_node && (self.words.is_empty() || has_words()) {
                self.rows.push(self.examined as u32);
            }
            self.examined += 1;
        }
    }

    /// The position of a row among the matching ones, or else where it would be inserted.
    pub fn position(&self, row: usize) -> Result<usize, usize> {
        self.rows.binary_search(&(row as u32))
    }
}
