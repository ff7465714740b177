//! Text and CSS classes that several renderers share.

use raft_kv_protocol::id::{Index, Term};
use raft_kv_protocol::time::Instant;

/// The CSS class that gives an element a term's colour. The colours repeat, so the term's number
/// must be shown too.
pub fn term_class(term: Term) -> &'static str {
    const CLASSES: [&str; 5] = ["term-1", "term-2", "term-3", "term-4", "term-5"];
    term.0.checked_sub(1).map_or("term-0", |term| CLASSES[(term % CLASSES.len() as u64) as usize])
}

/// A time in seconds with three decimals, without the unit.
pub fn seconds(at: Instant) -> String {
    format!("{}.{:03}", at.0 / 1_000_000, at.0 / 1_000 % 1_000)
}

/// An index in at most five characters. A longer one keeps its last digits, which change most.
pub(super) fn short_index(index: Index) -> String {
    if index.0 < 100_000 { index.to_string() } else { format!("…{:03}", index.0 % 1_000) }
}

/// A class list: `base`, and each optional class whose condition holds.
pub(super) fn classes(base: &[&str], optional: &[(&str, bool)]) -> String {
    let mut list = base.join(" ");
    for (class, _) in optional.iter().filter(|(_, is_present)| *is_present) {
        list.push(' ');
        list.push_str(class);
    }
    list
}

/// Shortens text to `columns` characters, including an ellipsis.
pub(super) fn truncate(text: &str, columns: usize) -> String {
    if text.chars().count() <= columns {
        return text.to_owned();
    }
    text.chars().take(columns.saturating_sub(1)).chain(['…']).collect()
}

/// Breaks text at spaces, since SVG does not. Text that still does not fit is truncated.
pub(super) fn wrap(text: &str, columns: usize, lines_max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let is_last = lines.len() == lines_max;
        match lines.last_mut() {
            Some(line) if is_last || line.chars().count() + word.chars().count() < columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.iter().map(|line| truncate(line, columns)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_consecutive_terms_have_different_colours() {
        for term in 0..20 {
            assert!((1..4).all(|later| term_class(Term(term)) != term_class(Term(term + later))));
        }
    }

    #[test]
    fn wrapping_counts_characters_and_truncates_the_overflow() {
        assert_eq!(wrap("äö üß next", 5, 2), ["äö üß", "next"]);
        assert_eq!(wrap("overlong a b c d", 5, 2), ["over…", "a b …"]);
    }

    #[test]
    fn long_index_keeps_its_last_digits() {
        assert_eq!([99_999, 1_234_007].map(Index).map(short_index), ["99999", "…007"]);
    }
}
