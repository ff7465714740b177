//! Lets a value with CRLF be shown and edited as lines. A text area turns every line end into LF.

use super::Line;
use super::compare::compare;
use similar::DiffTag;
use std::collections::BTreeMap;

/// Whether `bytes` have line ends, and all of them are CRLF.
pub(super) fn are_crlf(bytes: &[u8]) -> bool {
    let mut ended = bytes.split_inclusive(|byte| *byte == b'\n').filter(|it| it.ends_with(b"\n"));
    bytes.contains(&b'\n') && ended.all(|line| line.ends_with(b"\r\n"))
}

/// `bytes` with LF in place of each CRLF.
pub(super) fn to_lf(bytes: &[u8]) -> Vec<u8> {
    let kept = (0..bytes.len()).filter(|index| !bytes[*index..].starts_with(b"\r\n"));
    kept.map(|index| bytes[index]).collect()
}

/// Gives the lines of `edited` the ends that they had in `original`. A changed line gets the end of
/// the one that it replaces, and a new line that of the line before.
pub fn restore(original: &str, edited: &str) -> String {
    let ((old, old_ends), (new, new_ends)) = (split(original), split(edited));
    let mut text = String::with_capacity(edited.len());
    let mut end = old_ends.first().copied().filter(|end| !end.is_empty()).unwrap_or("\n");
    for change in compare(&old, &new) {
        let (tag, removed, added) = change.as_tag_tuple();
        // A long replacement can contain lines that were not edited.
        let mut unedited = BTreeMap::<&str, Vec<usize>>::new();
        for index in removed.clone().rev().filter(|_| tag == DiffTag::Replace) {
            unedited.entry(&old[index].text).or_default().push(index);
        }
        for (offset, index) in added.enumerate() {
            let line = &*new[index].text;
            let source = unedited.get_mut(line).and_then(Vec::pop);
            let source = source.or(removed.clone().nth(offset)).map(|source| old_ends[source]);
            end = source.filter(|end| !end.is_empty()).unwrap_or(end);
            text += line;
            text += if new_ends[index].is_empty() { "" } else { end };
        }
    }
    text
}

/// The lines, and the end of each. That of the last may be empty.
fn split(text: &str) -> (Vec<Line>, Vec<&str>) {
    let lines = text.split_inclusive('\n').map(|line| {
        let content = line.lines().next().unwrap_or_default();
        (Line::new(content.to_owned()), &line[content.len()..])
    });
    lines.unzip()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_ends_and_new_ones_follow_their_neighbours() {
        for (original, edited, saved) in [
            ("a\r\nb\r\n", "a\nb\n", "a\r\nb\r\n"),
            ("a\r\nb", "0\na\nB\nc", "0\r\na\r\nB\r\nc"),
            ("a\r\nb\nc\r\n\n", "a\nB\nc\n\n", "a\r\nB\nc\r\n\n"),
            ("a\r\nb\nc\r\n", "b\nnew\nc", "b\nnew\nc"),
            ("a\nb\r\nc\n", "new\na\nb\nc\n", "new\na\nb\r\nc\n"),
            ("a", "a\nb\n", "a\nb\n"),
            ("", "a\n", "a\n"),
            ("a\r\n", "", ""),
        ] {
            assert_eq!(restore(original, edited), saved, "{original:?}");
        }
    }

    #[test]
    fn mixed_ends_survive_between_edits_that_are_too_far_apart_to_compare() {
        let line = |number: usize| format!("{number}{}", ["\r\n", "\n", "\n"][number % 3]);
        let middle = String::from_iter((0..9_000).map(line));
        let edited = format!("X\n{}Y", middle.replace('\r', ""));
        assert_eq!(restore(&format!("x\ngone\n{middle}y"), &edited), format!("X\n{middle}Y"));
    }
}
