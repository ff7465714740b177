//! A virtual DOM: HTML and SVG elements as plain values, which can be built and printed without a
//! browser. `browser::patch` applies them to the page. Text is always escaped.

use crate::view::geometry::Point;
use std::borrow::Cow;

/// An element and its descendants. It is boxed because the builder methods move it many times.
#[derive(Clone, Debug)]
pub struct VNode(pub(crate) Box<Element>);

/// The contents of a [`VNode`].
#[derive(Clone, Debug)]
pub(crate) struct Element {
    /// The HTML or SVG tag name.
    pub(crate) tag: &'static str,
    /// Identifies the element among its siblings, so that it keeps its DOM node and the focus when
    /// others are added or removed. Either all siblings have a key, or none.
    pub(crate) key: Option<u64>,
    /// An SVG translation. It is separate from the attributes because it changes in most frames.
    pub(crate) at: Option<Point>,
    /// The attributes. Names are unique.
    pub(crate) attributes: Vec<(&'static str, Value)>,
    /// The text content. An element has either text or children.
    pub(crate) text: String,
    /// The child elements.
    pub(crate) children: Vec<VNode>,
    /// Whether the element is the same as in the previous frame, except for its translation.
    pub(crate) stays: bool,
}

/// An attribute's value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Text(Cow<'static, str>),
    /// A number in tenths. It is formatted only if it has changed.
    Length(i64),
}

impl Value {
    pub(crate) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Length(tenths) => Cow::Owned(length(*tenths as f64 / 10.0)),
        }
    }
}

impl VNode {
    /// An empty element.
    pub fn new(tag: &'static str) -> Self {
        let (attributes, children) = (Vec::new(), Vec::new());
        let text = String::new();
        let (key, at) = (None, None);
        Self(Box::new(Element { tag, key, at, attributes, text, children, stays: false }))
    }

    /// A placeholder for an element of the previous frame. Only its translation may change.
    pub fn unchanged(tag: &'static str, key: u64) -> Self {
        let mut node = Self::new(tag).key(key);
        node.0.stays = true;
        node
    }

    /// An empty element with a `class`.
    pub fn of(tag: &'static str, class: impl Into<Cow<'static, str>>) -> Self {
        Self::new(tag).set("class", class)
    }

    /// A polygon. Unlike a path, it can change shape without a style recalculation.
    pub fn polygon(class: impl Into<Cow<'static, str>>, corners: &[Point]) -> Self {
        Self::of("polygon", class).set("points", points(corners))
    }

    /// A button that sends `action` to the visible tab.
    pub fn button(action: impl Into<Cow<'static, str>>) -> Self {
        Self::new("button").set("type", "button").set("data-action", action)
    }

    /// Sets the key that identifies the element among its siblings.
    pub fn key(mut self, key: u64) -> Self {
        self.0.key = Some(key);
        self
    }

    /// Adds an attribute.
    pub fn set(mut self, name: &'static str, value: impl Into<Cow<'static, str>>) -> Self {
        self.0.attributes.push((name, Value::Text(value.into())));
        self
    }

    /// Adds the `class` attribute, which must not be set yet.
    pub fn class(self, class: &'static str) -> Self {
        self.set("class", class)
    }

    /// Adds an attribute with the value `true` or `false`.
    pub fn flag(self, name: &'static str, value: bool) -> Self {
        self.set(name, if value { "true" } else { "false" })
    }

    /// Adds one numeric attribute for each of the space-separated `names`.
    pub fn lengths(mut self, names: &'static str, lengths: &[f64]) -> Self {
        self.0.attributes.reserve(lengths.len());
        for (name, value) in names.split_ascii_whitespace().zip(lengths) {
            self.0.attributes.push((name, Value::Length((value * 10.0).round() as i64)));
        }
        self
    }

    /// Translates an SVG element.
    pub fn at(mut self, position: Point) -> Self {
        self.0.at = Some(position);
        self
    }

    /// Sets the text content.
    pub fn text(mut self, text: impl Into<String>) -> Self {
        self.0.text = text.into();
        self
    }

    /// Appends a child.
    pub fn child(mut self, child: Self) -> Self {
        self.0.children.push(child);
        self
    }

    /// Appends several children.
    pub fn children(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        for child in children {
            self.0.children.push(child);
        }
        self
    }

    /// Returns the element as markup.
    pub fn print(&self) -> String {
        let mut out = String::new();
        self.print_to(&mut out);
        out
    }

    /// Appends the element's markup to `out`.
    pub(crate) fn print_to(&self, out: &mut String) {
        let Element { tag, at, attributes, text, children, .. } = &*self.0;
        out.push('<');
        out.push_str(tag);
        if let Some(at) = at {
            out.push_str(&format!(" transform=\"translate({})\"", points(&[*at])));
        }
        for (name, value) in attributes {
            out.push(' ');
            out.push_str(name);
            out.push_str("=\"");
            escape(&value.text(), out);
            out.push('"');
        }
        out.push('>');
        escape(text, out);
        children.iter().for_each(|child| child.print_to(out));
        out.push_str("</");
        out.push_str(tag);
        out.push('>');
    }
}

/// Formats a coordinate with at most one decimal.
pub fn length(value: f64) -> String {
    decimal(value, 1)
}

/// Formats a number with at most `places` decimals. Unlike `format!`, this omits trailing zeros and
/// never writes `-0`.
pub fn decimal(value: f64, places: u32) -> String {
    let mut out = String::new();
    push_decimal(value, places, &mut out);
    out
}

/// Formats the `points` attribute of a polyline or polygon.
pub fn points(corners: &[Point]) -> String {
    let mut out = String::with_capacity(12 * corners.len());
    for corner in corners {
        for length in [corner.x, corner.y] {
            push_decimal(length, 1, &mut out);
            out.push(' ');
        }
    }
    out.pop();
    out
}

fn push_decimal(value: f64, places: u32, out: &mut String) {
    let rounded = (value * f64::from(10_u32.pow(places))).round() as i64;
    if rounded < 0 {
        out.push('-');
    }
    // Digits are produced from least to most significant.
    let (mut digits, mut count) = ([0; 20], 0);
    let (mut rest, mut position) = (rounded.unsigned_abs(), 0);
    while rest > 0 || position <= places {
        if position == places && count > 0 {
            digits[count] = b'.';
            count += 1;
        }
        // Skip trailing zeros of the fraction.
        if rest % 10 != 0 || position >= places || count > 0 {
            digits[count] = b'0' + (rest % 10) as u8;
            count += 1;
        }
        (rest, position) = (rest / 10, position + 1);
    }
    digits[..count].iter().rev().for_each(|digit| out.push(char::from(*digit)));
}

fn escape(mut text: &str, out: &mut String) {
    while let Some(position) =
        text.bytes().position(|byte| matches!(byte, b'<' | b'>' | b'&' | b'"'))
    {
        out.push_str(&text[..position]);
        out.push_str(match text.as_bytes()[position] {
            b'<' => "&lt;",
            b'>' => "&gt;",
            b'&' => "&amp;",
            _ => "&quot;",
        });
        text = &text[position + 1..];
    }
    out.push_str(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_no_more_decimals_than_they_need() {
        for (value, text) in [(0.0, "0"), (3.0, "3"), (2.26, "2.3"), (-0.04, "0"), (-7.5, "-7.5")] {
            assert_eq!(length(value), text);
        }
        for (value, text) in [(0.5, "0.5"), (-0.0312, "-0.031"), (0.999_9, "1"), (12.02, "12.02")] {
            assert_eq!(decimal(value, 3), text);
        }
    }

    #[test]
    fn text_and_attributes_are_escaped() {
        let node = VNode::of("text", "a\"b").text("<script>&");
        assert_eq!(node.print(), "<text class=\"a&quot;b\">&lt;script&gt;&amp;</text>");
    }
}
