//! Updates the formats that have one assignment after the other: `.env` and `.properties`.

use super::entry::{Entry, Unfit};
use super::splice::{Splices, line_break, line_start, next_line};
use std::collections::BTreeMap;
use std::ops::Range;

/// An entry of the file, and where the text has its value.
pub(super) struct Assignment {
    pub(super) entry: Entry,
    pub(super) value: Range<usize>,
}

/// Changes `text`, which has the `old` assignments, so that it has the `entries`.
///
/// `rewrite` is called in order for each assignment that stays, with its new entry. It returns the
/// new text of the value, if that needs one. `write` gives the lines of the entries that are new.
pub(super) fn edit(
    text: &str,
    old: &[Assignment],
    entries: &[Entry],
    mut rewrite: impl FnMut(&Assignment, &Entry) -> Result<Option<String>, Unfit>,
    write: impl Fn(&Entry) -> Result<String, Unfit>,
) -> Result<String, Unfit> {
    let mut left = BTreeMap::from_iter(entries.iter().map(|entry| (&entry.name, entry)));
    let mut splices = Splices::default();
    for assignment in old {
        let Assignment { entry, value } = assignment;
        match left.remove(&entry.name) {
            Some(new) => {
                if let Some(written) = rewrite(assignment, new)? {
                    splices.replace(value.clone(), written);
                }
            }
            None => splices.remove(line_start(text, entry.offset)..next_line(text, value.end)),
        }
    }
    let line_break = line_break(text);
    let mut text = splices.apply(text);
    for entry in left.into_values() {
        if !text.is_empty() && !text.ends_with('\n') {
            text.push_str(line_break);
        }
        // In a `.properties` file, a last line with a backslash would take in the new one.
        if text.strip_suffix(line_break).is_some_and(|text| text.ends_with('\\')) {
            text.push_str(line_break);
        }
        text.extend([&write(entry)?, line_break]);
    }
    Ok(text)
}
