//! Compares two values line by line.

use super::compare::compare;
use super::{DECODED_BYTES_MAX, Format, Line, Value, line_ends};
use crate::escape;
use similar::{DiffOp, DiffTag, group_diff_ops};

/// How many unchanged lines are shown around a change.
const CONTEXT_LINES: usize = 2;
const CONTEXT_BYTES_MAX: usize = 120;

/// A diff ends after this many rows, and a longer line takes several.
const ROWS_MAX: usize = 1_000;
const ROW_BYTES_MAX: usize = 1_000;

/// Larger values get no summary, because a page of the history has one for each version.
const SUMMARIZED_BYTES_MAX: usize = 64 << 10;

/// What a row of a diff is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Context,
    Removed,
    Added,
    /// A gap between changes, or a remark.
    Note,
}

/// The rows of a unified diff.
pub type Rows = Vec<(Mark, String)>;

/// Compares two values in `format`. One to which that does not apply has its most readable format.
pub fn rows(old: Value<'_>, new: Value<'_>, format: Option<Format>) -> Rows {
    let note = |text: &str| (Mark::Note, text.to_owned());
    if old.bytes == new.bytes {
        return vec![note("The values are equal.")];
    }
    if old.bytes.len().max(new.bytes.len()) > DECODED_BYTES_MAX {
        return vec![note("The values differ, but are too large to compare. Show each by itself.")];
    }
    // If one version is a secret, the other may be a corrupt copy of it.
    let is_masked = old.is_masked || new.is_masked;
    let are_crlf = line_ends::are_crlf(old.bytes) && line_ends::are_crlf(new.bytes);
    let [old, new] = [old, new].map(|value| {
        let value = Value { is_masked: is_masked && !value.bytes.is_empty(), ..value };
        let format = value.applicable(format);
        // Line ends are shown only if they differ.
        let bytes = if are_crlf && format == Format::Text {
            &line_ends::to_lf(value.bytes)
        } else {
            value.bytes
        };
        wrap(Value { bytes, ..value }.lines(format))
    });
    let mut rows = Vec::new();
    for hunk in group_diff_ops(compare(&old, &new), CONTEXT_LINES) {
        rows.extend((!rows.is_empty()).then(|| note("⋯")));
        for (tag, removed, added) in hunk.iter().map(DiffOp::as_tag_tuple) {
            let room = ROWS_MAX.saturating_sub(rows.len());
            if tag == DiffTag::Equal {
                rows.extend(old[removed].iter().take(room).map(context));
                continue;
            }
            // The old lines must not crowd out the new ones.
            let old_rows = removed.len().min(room - added.len().min(room / 2));
            let sides = [
                (Mark::Removed, &old[removed], old_rows),
                (Mark::Added, &new[added], room - old_rows),
            ];
            for (mark, lines, count) in sides {
                rows.extend(lines.iter().take(count).map(|line| (mark, line.text.clone())));
            }
        }
        if rows.len() >= ROWS_MAX {
            rows.push(note("The values have more differences than can be shown here."));
            break;
        }
    }
    if rows.is_empty() {
        rows.push(note("The values differ only in bytes that this format does not show."));
    }
    rows
}

/// A long unchanged line is cut, so that it cannot push the change out of view.
fn context(line: &Line) -> (Mark, String) {
    let shown = &line.text[..line.text.floor_char_boundary(CONTEXT_BYTES_MAX)];
    (Mark::Context, [shown, if shown.len() < line.text.len() { "…" } else { "" }].concat())
}

/// The first changed field of a structured value, such as `replicas: 3 → 5`. Kubernetes changes the
/// metadata in most writes, so other changes come first.
pub fn summary(old: Value<'_>, new: Value<'_>) -> Option<String> {
    let lines = |value: Value<'_>| {
        let format = (value.bytes.len() <= SUMMARIZED_BYTES_MAX).then(|| value.formats()[0])?;
        matches!(format, Format::Decoded | Format::Json).then(|| value.lines(format))
    };
    let (old, new) = lines(old).zip(lines(new)).filter(|_| old.is_masked == new.is_masked)?;
    first_change(&without_metadata(&old), &without_metadata(&new))
        .or_else(|| first_change(&old, &new))
}

fn first_change(old: &[Line], new: &[Line]) -> Option<String> {
    let mut changes = compare(old, new);
    changes.retain(|change| change.tag() != DiffTag::Equal);
    let (_, removed, added) = changes.first()?.as_tag_tuple();
    let text = |line: &Line| escape::preview(line.text.trim().trim_end_matches(',').as_bytes());
    let first = match (old[removed].first().map(text), new[added].first().map(text)) {
        (Some(old), Some(new)) if old == new => format!("{new} changed"),
        (Some(old), Some(new)) => match (old.split_once(": "), new.split_once(": ")) {
            (Some((name, _)), Some((same, value))) if name == same => format!("{old} → {value}"),
            _ => format!("{old} → {new}"),
        },
        (None, new) => format!("+ {}", new?),
        (old, None) => format!("− {}", old?),
    };
    let lines = changes.iter().map(|it| it.old_range().len().max(it.new_range().len()));
    Some(match lines.sum::<usize>() - 1 {
        0 => first,
        others => format!("{first}, and {others} more"),
    })
}

fn without_metadata(lines: &[Line]) -> Vec<Line> {
    let starts = ["metadata:", "  \"metadata\": {"];
    let indent = |line: &Line| line.text.len() - line.text.trim_start().len();
    let mut lines = lines.to_vec();
    if let Some(start) = lines.iter().position(|line| starts.contains(&&*line.text)) {
        let fields = lines[start + 1..].iter().take_while(|it| indent(it) > indent(&lines[start]));
        lines.drain(start..=start + fields.count());
    }
    lines
}

fn wrap(lines: Vec<Line>) -> Vec<Line> {
    let mut wrapped = Vec::with_capacity(lines.len());
    for Line { text, masked_hash } in lines {
        let mut rest = &text[..];
        while rest.len() > ROW_BYTES_MAX {
            let row;
            (row, rest) = rest.split_at(rest.floor_char_boundary(ROW_BYTES_MAX));
            wrapped.push(Line::new(row.to_owned()));
        }
        wrapped.push(Line { text: rest.to_owned(), masked_hash });
    }
    wrapped
}
