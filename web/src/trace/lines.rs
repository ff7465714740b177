//! The lines of a test's output in the order of its replay.

use raft_kv_check::Trace;
use raft_kv_protocol::order::Order as _;

/// The most lines of other output that are listed, which bounds the memory.
const OTHER_LINES_MAX: usize = 2_000_000;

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
    pub(super) offset: Option<u32>,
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
        // A line may hold several events.
        events.dedup();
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
