//! Changes parts of a text, and leaves all other bytes as they are.

use std::ops::Range;

pub(super) const BLANKS: [char; 2] = [' ', '\t'];

/// Changes to a text, by their offsets in the original. They must not overlap.
#[derive(Default)]
pub(super) struct Splices(Vec<(Range<usize>, String)>);

impl Splices {
    pub(super) fn replace(&mut self, range: Range<usize>, text: impl Into<String>) {
        self.0.push((range, text.into()));
    }

    /// Texts that are inserted at one offset keep their order.
    pub(super) fn insert(&mut self, at: usize, text: impl Into<String>) {
        self.replace(at..at, text);
    }

    pub(super) fn remove(&mut self, range: Range<usize>) {
        self.replace(range, "");
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Takes back all changes but the first `count`.
    pub(super) fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }

    pub(super) fn apply(mut self, text: &str) -> String {
        self.0.sort_by_key(|(range, _)| (range.start, range.end));
        let mut result = String::with_capacity(text.len());
        let mut copied = 0;
        for (range, replacement) in &self.0 {
            result.push_str(&text[copied..range.start.max(copied)]);
            result.push_str(replacement);
            copied = range.end.max(copied);
        }
        result + &text[copied..]
    }
}

/// The line break that the first line of `text` has.
pub(super) fn line_break(text: &str) -> &'static str {
    if text[..line_end(text, 0)].ends_with('\r') { "\r\n" } else { "\n" }
}

pub(super) fn line_start(text: &str, at: usize) -> usize {
    text[..at].rfind('\n').map_or(0, |end| end + 1)
}

/// The offset of the line break that follows `at`, or of the end of the text.
pub(super) fn line_end(text: &str, at: usize) -> usize {
    text[at..].find('\n').map_or(text.len(), |length| at + length)
}

pub(super) fn next_line(text: &str, at: usize) -> usize {
    text.len().min(line_end(text, at) + 1)
}

/// The blanks before `at`, if its line has nothing else before it.
pub(super) fn indentation(text: &str, at: usize) -> Option<&str> {
    let before = text[..at].trim_end_matches(BLANKS);
    if before.is_empty() || before.ends_with('\n') { Some(&text[before.len()..at]) } else { None }
}
