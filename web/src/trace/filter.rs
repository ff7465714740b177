//! The text of a test's lines, and those of them that a search shows.

use super::lines::Line;
use super::replay::Replay;
use raft_kv_check::NodeId;

/// The most characters of such a line that are shown and searched.
const CHARS_MAX: usize = 500;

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
