//! A picture as a value: elements, attributes, text. Nothing here knows a browser, so a picture can
//! be made, tested and printed anywhere; `dom` turns it into elements that live on.

use crate::view::layout::Point;
use std::borrow::Cow;

/// One element of a picture, with what is inside it. As small as a pointer: a picture is made by
/// handing its elements on and on.
#[derive(Clone, Debug)]
pub struct VNode(pub(crate) Box<Element>);

/// What an element is.
#[derive(Clone, Debug)]
pub(crate) struct Element {
    /// Its name in SVG or HTML.
    pub(crate) tag: &'static str,
    /// Names the element among its siblings, so that it stays the same element, and keeps the
    /// focus, when others come and go. Siblings have either all a key or none.
    pub(crate) key: Option<u64>,
    /// Where its origin is, if it has one of its own: nothing changes as often.
    pub(crate) at: Option<Point>,
    /// The attributes, each name once.
    pub(crate) attributes: Vec<(&'static str, Value)>,
    /// The text inside; an element has text or children, not both.
    pub(crate) text: String,
    /// The elements inside.
    pub(crate) children: Vec<VNode>,
    /// Whether all but its origin is as it was in the last picture.
    pub(crate) stays: bool,
}

/// What an attribute says.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Words(Cow<'static, str>),
    /// In tenths. Most are as in the last picture, and never become text.
    Length(i64),
}

impl Value {
    pub(crate) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Words(words) => Cow::Borrowed(words),
            Self::Length(tenths) => Cow::Owned(length(*tenths as f64 / 10.0)),
        }
    }
}

impl VNode {
    /// An element with nothing in it.
    pub fn new(tag: &'static str) -> Self {
        let (attributes, children) = (Vec::new(), Vec::new());
        let text = String::new();
        let (key, at) = (None, None);
        Self(Box::new(Element { tag, key, at, attributes, text, children, stays: false }))
    }

    /// An element that was in the last picture, and of which nothing has changed but, at most, its
    /// origin.
    pub fn unchanged(tag: &'static str, key: u64) -> Self {
        let mut mark = Self::new(tag).key(key);
        mark.0.stays = true;
        mark
    }

    /// The same, with a `class`, which is all most elements have.
    pub fn of(tag: &'static str, class: impl Into<Cow<'static, str>>) -> Self {
        Self::new(tag).set("class", class)
    }

    /// A shape with these corners. Unlike a path's, they change without the browser working out its
    /// style again.
    pub fn polygon(class: impl Into<Cow<'static, str>>, corners: &[Point]) -> Self {
        Self::of("polygon", class).set("points", points(corners))
    }

    /// A button that does what [`Action::of_element`](crate::sandbox::controls::Action::of_element) reads in
    /// `act`.
    pub fn button(act: impl Into<Cow<'static, str>>) -> Self {
        Self::new("button").set("type", "button").set("data-action", act)
    }

    /// The element under a key.
    pub fn key(mut self, key: u64) -> Self {
        self.0.key = Some(key);
        self
    }

    /// The element with one more attribute.
    pub fn set(mut self, name: &'static str, value: impl Into<Cow<'static, str>>) -> Self {
        self.0.attributes.push((name, Value::Words(value.into())));
        self
    }

    /// The element with this class, if it has none yet.
    pub fn class(self, class: &'static str) -> Self {
        self.set("class", class)
    }

    /// The element with an attribute that says whether something is so.
    pub fn flag(self, name: &'static str, is_so: bool) -> Self {
        self.set(name, if is_so { "true" } else { "false" })
    }

    /// The element with an attribute for each length, in units of the picture; a space stands
    /// between their names.
    pub fn lengths(mut self, names: &'static str, lengths: &[f64]) -> Self {
        self.0.attributes.reserve(lengths.len());
        for (name, value) in names.split_ascii_whitespace().zip(lengths) {
            self.0.attributes.push((name, Value::Length((value * 10.0).round() as i64)));
        }
        self
    }

    /// The element with its origin at this place.
    pub fn at(mut self, place: Point) -> Self {
        self.0.at = Some(place);
        self
    }

    /// The element with this text in it.
    pub fn text(mut self, text: impl Into<String>) -> Self {
        self.0.text = text.into();
        self
    }

    /// The element with one more child.
    pub fn child(mut self, child: Self) -> Self {
        self.0.children.push(child);
        self
    }

    /// The element with more children.
    pub fn children(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        for child in children {
            self.0.children.push(child);
        }
        self
    }

    /// The element as SVG or HTML text.
    pub fn print(&self) -> String {
        let mut out = String::new();
        self.print_to(&mut out);
        out
    }

    /// Writes the element to the end of a text.
    pub(crate) fn print_to(&self, out: &mut String) {
        let Element { tag, at, attributes, text, children, .. } = &*self.0;
        out.push('<');
        out.push_str(tag);
        if let Some(at) = at {
            out.push_str(&format!(" transform=\"translate({at})\""));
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

/// A length with one decimal, enough for a screen.
pub fn length(value: f64) -> String {
    decimal(value, 1)
}

/// A number with so many decimals, and no more than it needs. Unlike `format!`, this omits
/// trailing zeros and never writes `-0`.
pub fn decimal(value: f64, places: u32) -> String {
    let mut out = String::new();
    push_decimal(value, places, &mut out);
    out
}

/// The corners of a line or a polygon, as its attribute `points` has them.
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
    // From the last digit to the first.
    let (mut digits, mut count) = ([0; 20], 0);
    let (mut rest, mut place) = (rounded.unsigned_abs(), 0);
    while rest > 0 || place <= places {
        if place == places && count > 0 {
            digits[count] = b'.';
            count += 1;
        }
        // Zeros at the end of decimals say nothing.
        if rest % 10 != 0 || place >= places || count > 0 {
            digits[count] = b'0' + (rest % 10) as u8;
            count += 1;
        }
        (rest, place) = (rest / 10, place + 1);
    }
    digits[..count].iter().rev().for_each(|digit| out.push(char::from(*digit)));
}

fn escape(mut text: &str, out: &mut String) {
    while let Some(place) = text.bytes().position(|byte| matches!(byte, b'<' | b'>' | b'&' | b'"'))
    {
        out.push_str(&text[..place]);
        out.push_str(match text.as_bytes()[place] {
            b'<' => "&lt;",
            b'>' => "&gt;",
            b'&' => "&amp;",
            _ => "&quot;",
        });
        text = &text[place + 1..];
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
    fn text_and_attributes_cannot_break_out_of_the_picture() {
        let mark = VNode::of("text", "a\"b").text("<script>&");
        assert_eq!(mark.print(), "<text class=\"a&quot;b\">&lt;script&gt;&amp;</text>");
    }
}
