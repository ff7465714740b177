//! How a text in YAML or JSON writes its tree, with aliases and merge keys not yet expanded.

use super::splice::line_end;
use super::tree::Node;
use std::ops::Range;

pub(super) struct Syntax {
    pub(super) form: Form,
    /// The [`Node::offset`] of an element of a list.
    pub(super) offset: usize,
    /// The end of what introduces the node: its colon or dash, its anchor and its tag.
    pub(super) head: usize,
    /// The node itself. It is empty if nothing follows the head.
    pub(super) span: Range<usize>,
    /// Whether it has YAML's block style, and so takes whole lines.
    pub(super) is_block: bool,
    pub(super) anchor: Option<usize>,
    /// A tag that describes this very value, and so must go with it.
    pub(super) tag: Option<Range<usize>>,
}

pub(super) enum Form {
    Scalar(Node),
    Alias(usize),
    List(Vec<Element>),
    Map(Vec<Member>),
}

pub(super) struct Element {
    /// Where its dash is, in a block list.
    pub(super) start: usize,
    pub(super) value: Syntax,
}

pub(super) struct Member {
    pub(super) name: Name,
    /// Where the name is.
    pub(super) start: usize,
    pub(super) value: Syntax,
}

pub(super) enum Name {
    Own(String),
    /// YAML's `<<`, with the map or the list of maps that it merges in.
    Merge(Node),
}

/// Skips white space and comments. `at` is between two tokens, so a comment of YAML cannot be taken
/// for a token of JSON, or the reverse, if the caller expects punctuation.
pub(super) fn next_token(text: &str, mut at: usize) -> usize {
    loop {
        let rest = text[at..].trim_ascii_start();
        at = text.len() - rest.len();
        if rest.starts_with('#') || rest.starts_with("//") {
            at = line_end(text, at);
        } else if let Some((comment, _)) =
            rest.strip_prefix("/*").and_then(|it| it.split_once("*/"))
        {
            at += comment.len() + "/**/".len();
        } else {
            return at;
        }
    }
}

/// Where the token `sign` is, if it is the next one after `at`.
pub(super) fn find_sign(text: &str, at: usize, sign: char) -> Option<usize> {
    let next = next_token(text, at);
    if text[next..].starts_with(sign) { Some(next) } else { None }
}
