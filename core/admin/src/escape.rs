//! Shows untrusted bytes as text in which nothing is invisible or reorders its surroundings.

use raft_kv_protocol::text::escape;

/// How much of a key or value a label shows.
const LABEL_BYTES_MAX: usize = 200;

/// The most tags that name the region of an emoji flag, with the one that ends them.
const FLAG_TAGS_MAX: u8 = 8;

/// Whether `c` is a control, bidirectional, zero-width or unusual space character.
fn is_hidden(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_control();
    }
    c.is_control()
        || (c.is_whitespace() && c != ' ')
        || matches!(u32::from(c), 0xad | 0x34f | 0x61c | 0x115f | 0x1160 | 0x180e | 0x3164 | 0xfeff)
        || matches!(u32::from(c), 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0xffa0)
        || matches!(u32::from(c), 0xfff9..=0xfffb | 0xe0000..=0xe0fff)
}

/// Selects the hidden characters of a text, which it must be given in order. Persian, the scripts
/// of India and emoji need their joiners, which follow a visible character beyond ASCII.
fn hidden_in_order() -> impl FnMut(char) -> bool {
    let mut can_join = false;
    move |c| {
        let is_joiner = can_join && matches!(c, '\u{200c}' | '\u{200d}');
        can_join = !c.is_ascii() && !is_hidden(c);
        is_hidden(c) && !is_joiner
    }
}

fn escaped_in_text() -> impl FnMut(char) -> bool {
    let mut is_hidden = hidden_in_order();
    move |c| is_hidden(c) && !matches!(c, '\n' | '\t')
}

/// Like [`escaped_in_text`], but it also lets pass what typography puts after a visible character
/// beyond ASCII: spaces, word boundaries, direction marks, variants, and the tags of a flag.
fn escaped_in_prose() -> impl FnMut(char) -> bool {
    let (mut is_escaped, mut previous, mut tags_left) = (escaped_in_text(), ' ', 0_u8);
    move |c| {
        let is_typography = !previous.is_ascii()
            && !is_hidden(previous)
            && matches!(
                u32::from(c),
                0xa0 | 0x34f | 0x61c | 0x180e | 0x200b | 0x200e | 0x200f | 0x202f | 0x3000 | 0xe0100
                    ..=0xe01ef
            );
        let is_flag = tags_left > 0 && matches!(u32::from(c), 0xe0020..=0xe007f);
        tags_left = match c {
            '🏴' => FLAG_TAGS_MAX,
            _ if is_flag => tags_left - 1,
            _ => 0,
        };
        previous = c;
        is_escaped(c) && !is_typography && !is_flag
    }
}

/// A whole key on one line. [`parse_key`] reverses this.
pub fn key(bytes: &[u8]) -> String {
    let mut is_hidden = hidden_in_order();
    escape(bytes, |c| is_hidden(c) || c == '\\')
}

/// Names the first character of a file's `text` that its author cannot see, as a clause that goes
/// on a parser's error. Empty if there is none.
pub fn first_hidden(text: &str) -> String {
    let mut lines = (1..).zip(text.lines());
    let found = lines.find_map(|(number, line)| {
        let mut is_escaped = escaped_in_text();
        Some((number, line.chars().find(|c| is_escaped(*c))?.escape_default()))
    });
    found.map_or_default(|(number, c)| {
        format!(", and line {number} has the invisible character {c}")
    })
}

/// Lines of JSON with the same meaning, and no hidden character.
pub fn json(lines: &[u8]) -> String {
    let (mut needs_escape, mut json) = (escaped_in_text(), String::new());
    for c in String::from_utf8_lossy(lines).chars() {
        if needs_escape(c) {
            json.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            json.push(c);
        }
    }
    json
}

/// As [`key`], but shortened in the middle if it is long.
pub fn label(bytes: &[u8]) -> String {
    if bytes.len() <= LABEL_BYTES_MAX {
        return key(bytes);
    }
    let head = char_start(bytes, LABEL_BYTES_MAX / 2);
    let tail = char_start(bytes, bytes.len() - LABEL_BYTES_MAX / 2);
    format!("{}…{}", key(&bytes[..head]), key(&bytes[tail..]))
}

/// A value, with its line breaks, tabs and backslashes left as they are.
pub fn text(bytes: &[u8]) -> String {
    escape(bytes, escaped_in_text())
}

/// As [`text`], for a value that is read as a whole, in whatever script.
pub fn prose(bytes: &[u8]) -> String {
    escape(bytes, escaped_in_prose())
}

/// Whether [`prose`] escapes anything but the line ends of `text`.
pub fn has_invisible(text: &str) -> bool {
    text.lines().any(|line| line.chars().any(escaped_in_prose()))
}

/// The start of a value.
pub fn preview(bytes: &[u8]) -> String {
    let end = char_start(bytes, LABEL_BYTES_MAX);
    text(&bytes[..end]) + if end < bytes.len() { "…" } else { "" }
}

/// The value as a string, if a text area would return it unchanged apart from its
/// [line ends](crate::value::line_ends).
pub fn editable_text(bytes: &[u8]) -> Option<&str> {
    let has_control = |line: &str| line.chars().any(|c| c.is_control() && c != '\t');
    str::from_utf8(bytes).ok().filter(|text| !text.lines().any(has_control))
}

/// The start of the UTF-8 character at `index`, or the length if `index` is beyond it.
pub(crate) fn char_start(bytes: &[u8], index: usize) -> usize {
    let index = index.min(bytes.len());
    let is_start = |index: &usize| bytes.get(*index).is_none_or(|byte| byte & 0xc0 != 0x80);
    (index.saturating_sub(3)..=index).rfind(is_start).unwrap_or(index)
}

/// Parses a typed key with the escapes `\\`, `\t`, `\n`, `\r`, `\xNN` and `\u{N}`.
pub fn parse_key(text: &str) -> Result<Vec<u8>, &'static str> {
    let (mut bytes, mut rest) = (Vec::new(), text);
    while let Some((literal, escaped)) = rest.split_once('\\') {
        bytes.extend_from_slice(literal.as_bytes());
        rest = parse_escape(escaped, &mut bytes)
            .ok_or(r"Invalid escape in the key. Write a backslash as \\ and a byte as \xff.")?;
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

/// Decodes the escape that follows a backslash, and returns the remaining text.
fn parse_escape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    if let Some(text) = text.strip_prefix('x') {
        let (digits, rest) = text.split_at_checked(2)?;
        bytes.push(*parse_hex(digits)?.first()?);
        Some(rest)
    } else if let Some(text) = text.strip_prefix("u{") {
        let (digits, rest) = text.split_once('}')?;
        let c = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        Some(rest)
    } else {
        let (name, rest) = text.split_at_checked(1)?;
        bytes.push(b"\\\t\n\r"[r"\tnr".find(name)?]);
        Some(rest)
    }
}

/// Pairs of hex digits, 16 to a line.
pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(3 * bytes.len());
    for (index, byte) in bytes.iter().enumerate() {
        for digit in [byte >> 4, byte & 15] {
            text.push(char::from(b"0123456789abcdef"[usize::from(digit)]));
        }
        text.push(if index % 16 == 15 { '\n' } else { ' ' });
    }
    text.pop();
    text
}

/// Parses pairs of hex digits, ignoring white space.
pub fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let mut digits = text.chars().filter(|c| !c.is_whitespace());
    let mut bytes = Vec::new();
    while let Some(high) = digits.next() {
        bytes.push((high.to_digit(16)? << 4 | digits.next()?.to_digit(16)?) as u8);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_and_bidirectional_characters_are_escaped() {
        assert_eq!(key("é\u{202e}\n\\\u{200b}".as_bytes()), r"é\u{202e}\n\\\u{200b}");
        assert_eq!(text(b"a\r\n\\\xff"), "a\\r\n\\\\xFF");
    }

    #[test]
    fn letters_of_any_script_stay_and_so_do_their_joiners() {
        for word in ["café", "日本語", "می\u{200c}خواهم", "क्\u{200d}ष", "👩\u{200d}💻"]
        {
            assert_eq!(key(word.as_bytes()), word);
        }
        assert_eq!(key("ad\u{200d}min é\u{200d}\u{200d}".as_bytes()).matches('\\').count(), 2);
    }

    #[test]
    fn text_in_any_script_is_shown_as_it_is_and_can_be_edited() {
        let scotland = "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
        for text in
            ["می\u{200c}خواهم", "山田\u{3000}太郎", "ไป\u{200b}มา", "שלום\u{200f}!", scotland]
        {
            assert_eq!((&*prose(text.as_bytes()), has_invisible(text)), (text, false));
        }
        for text in ["pass\u{200b}word", "\u{feff}a", "é\u{202e}", "a\u{e0067}", "1\u{a0}0"] {
            assert!(prose(text.as_bytes()).contains(r"\u{") && has_invisible(text), "{text}");
            assert_eq!(editable_text(text.as_bytes()), Some(text));
        }
        assert!(editable_text(b"a\r\n\tb\n").is_some() && !has_invisible("a\r\n"));
        for bytes in [&b"a\rb"[..], b"a\r", b"a\r\r\n", b"\0", b"\x1b[0m", b"\xff"] {
            assert_eq!(editable_text(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({ "a\u{9b}": "é\u{202e}\u{e0041}\x7f\n" });
        let shown = json(value.to_string().as_bytes());
        assert!(!shown.chars().any(is_hidden));
        assert_eq!(shown.parse::<serde_json::Value>().unwrap(), value);
    }

    #[test]
    fn keys_and_hex_round_trip() {
        for pair in 0..=u16::MAX {
            let bytes = [&pair.to_be_bytes()[..], b"x41"].concat();
            assert_eq!(parse_key(&key(&bytes)).as_ref(), Ok(&bytes));
            assert_eq!(parse_hex(&hex(&bytes)), Some(bytes));
        }
    }

    #[test]
    fn malformed_input_is_rejected() {
        for text in ["\\", r"\q", r"\x4", r"\x4é", r"\x  ", r"\u{d800}", r"\u{41"] {
            assert!(parse_key(text).is_err(), "{text}");
        }
        assert_eq!((parse_hex("abc"), parse_hex("0g")), (None, None));
    }

    #[test]
    fn long_label_keeps_both_ends_and_whole_characters() {
        let shown = label(format!("ab{}yz", "€".repeat(1_000)).as_bytes());
        assert_eq!(shown, format!("ab{}…{}yz", "€".repeat(32), "€".repeat(33)));
    }
}
