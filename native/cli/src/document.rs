//! The files of settings that `export` writes and `apply` reads.
//!
//! Each format converts between its text and a list of [`Entry`]. Whatever a format writes, it
//! reads back unchanged, and it refuses what it could not. `docs/configuration.md` describes them
//! for users.
//!
//! An update of a nested format has two steps. [`update`] decides what the file must mean, and
//! [`editor`] or [`toml`] changes the text to that.

pub(crate) mod directory;
mod editor;
mod entry;
mod env;
mod flat;
mod foreign;
mod format;
pub(crate) mod json;
mod lines;
mod properties;
mod splice;
mod syntax;
mod toml;
mod tree;
mod types;
mod update;
mod yaml;

pub(crate) use entry::{BYTES_MAX, Document, Entry};
pub(crate) use format::{Format, UNKNOWN_FORMAT};
pub(crate) use tree::{Kind, Node};
pub(crate) use update::is_placeholder;

use entry::{Unfit, twice};
use flat::Assignment;
use raft_kv_protocol::bytes::Bytes;

/// An export in a format with comments starts with the first of these lines, and ends with the
/// second. A file in such a format is valid wherever it is cut.
const START: &str =
    "# Written by raft-cli export. Keep the last line, which shows that the file is whole.";
const END: &str = "# End of the export.";

/// The error for an export without its end. Even the last value that it has may be cut.
const CUT: &str = "this export has been cut off, because it lacks its last line; export it again";

/// A file after an update.
#[derive(Debug)]
pub(crate) struct Updated {
    pub(crate) text: String,
    /// What it has now, in order.
    pub(crate) entries: Vec<Entry>,
    /// The names whose type or nesting the old file did not tell.
    pub(crate) guessed: Vec<Bytes>,
}

/// Whether `stored` is the list `written` with other spacing, which no file can keep.
pub(crate) fn is_same_list(stored: &[u8], written: &[u8]) -> bool {
    let list = str::from_utf8(stored).ok().and_then(json::list);
    list.is_some_and(|list| list.to_json().as_bytes() == written)
}

/// The comments up to the first mark of an export, its settings, and the comments from its last
/// mark on. A mark that is missing, or that has settings beyond it, gives an empty part.
fn split_at_marks(text: &str) -> [&str; 3] {
    fn bytes_up_to<'a>(mark: &str, lines: impl Iterator<Item = &'a str>) -> usize {
        let mut bytes = 0;
        for line in lines.take_while(|it| it.trim().is_empty() || it.trim().starts_with('#')) {
            bytes += line.len();
            if line.trim_end() == mark {
                return bytes;
            }
        }
        0
    }
    let (head, rest) = text.split_at(bytes_up_to(START, text.split_inclusive('\n')));
    let (body, tail) =
        rest.split_at(rest.len() - bytes_up_to(END, rest.split_inclusive('\n').rev()));
    [head, body, tail]
}

impl Format {
    /// Reads the settings for `prefix`. An error says where the text is wrong, and what to do.
    pub(crate) fn read(self, text: &str, prefix: &[u8]) -> Result<Document, String> {
        // An editor on Windows must not change the values that have several lines.
        let text = if self.is_nested() { &text.replace("\r\n", "\n") } else { text };
        let flat = |assignments: Vec<Assignment>| {
            let entries = assignments.into_iter().map(|it| it.entry).collect();
            Document { entries, ..Document::default() }
        };
        let mut document = match self {
            Self::Json => {
                let root = json::parse(text)?;
                foreign::read(&root, text, prefix).unwrap_or_else(|| tree::flatten(root, text))?
            }
            Self::Yaml => tree::flatten(yaml::parse(text)?, text)?,
            Self::Toml => tree::flatten(toml::parse(text)?, text)?,
            Self::Env => flat(env::read(text)?),
            Self::Properties => flat(properties::read(text)?),
            Self::Jsonl => lines::read(text, prefix)?,
        };
        document.entries.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some([one, other]) = document.entries.array_windows().find(|[a, b]| a.name == b.name)
        {
            return Err(twice(&one.name, text, [one.offset, other.offset]));
        }
        let has_line = |wanted| text.lines().any(|line| line.trim() == wanted);
        if self.has_comments() && has_line(START) && !has_line(END) {
            return Err(format!("{CUT}, or add the line \"{END}\" if nothing else is missing"));
        } else if self.has_comments() && !text.trim_end_matches([' ', '\t']).ends_with('\n') {
            document.doubt = Some("its last line has no line break");
        }
        Ok(document)
    }

    /// Writes `entries`, which are in order. An error names the key under `prefix` that this format
    /// cannot hold.
    pub(crate) fn write(self, entries: &[Entry], prefix: &[u8]) -> Result<String, String> {
        let text = match self {
            Self::Json => json::write(entries),
            Self::Yaml => tree::nest(entries, |it| types::guess(self, it)).map(yaml::write),
            Self::Toml => toml::write(entries),
            Self::Env => env::write(entries),
            Self::Properties => properties::write(entries),
            Self::Jsonl => Ok(lines::write(entries)),
        };
        let text = text.map_err(|unfit: Unfit| unfit.describe("this format", prefix))?;
        Ok(if self.has_comments() { format!("{START}\n{text}{END}\n") } else { text })
    }

    /// Whether [`Format::write`] has to guess the type of `entry`, or the nesting of its name.
    pub(crate) fn must_guess(self, entry: &Entry) -> bool {
        self.is_nested() && types::is_ambiguous(self, &entry.name, &entry.value)
    }

    /// Changes `text`, which has the `old` entries, so that it has the `stored` ones. Both are in
    /// order.
    pub(crate) fn update(
        self,
        text: &str,
        old: &[Entry],
        stored: &[Entry],
        prefix: &[u8],
    ) -> Result<Updated, String> {
        let line_break = splice::line_break(text);
        // New keys belong between the marks of an export.
        let [head, body, tail] =
            if self.has_comments() { split_at_marks(text) } else { ["", text, ""] };
        let unfit = |unfit: Unfit| {
            format!("{}; change or delete that key", unfit.cause("this file", prefix))
        };
        let flat = |text| Updated { text, entries: stored.to_vec(), guessed: Vec::new() };
        let mut updated = match self {
            Self::Env => flat(env::edit(body, &env::read(body)?, stored).map_err(unfit)?),
            Self::Properties => {
                flat(properties::edit(body, &properties::read(body)?, stored).map_err(unfit)?)
            }
            Self::Jsonl => flat(lines::write(stored)),
            Self::Json | Self::Yaml | Self::Toml => {
                let body = body.replace("\r\n", "\n");
                let root = self.parse_for_update(&body, prefix)?;
                let (new, guessed) = update::tree(self, &root, old, stored).map_err(unfit)?;
                let text = match self {
                    Self::Json => editor::edit_json(&body, new.clone())?,
                    Self::Toml => toml::edit(&body, &root, &new)?,
                    _ => editor::edit_yaml(&body, new.clone())?,
                };
                let mut entries = tree::flatten(new, &text)?.entries;
                entries.sort_by(|one, other| one.name.cmp(&other.name));
                Updated { text: text.replace('\n', line_break), entries, guessed }
            }
        };
        updated.text = format!("{head}{}{tail}", updated.text);
        // A layout that the editors do not know must never cost a user the file.
        if !self.read(&updated.text, prefix).is_ok_and(|read| read.entries == updated.entries) {
            return Err("its layout does not allow this change; edit it by hand, with the \
                        differences that raft-cli apply --prune --check shows"
                .to_owned());
        }
        Ok(updated)
    }

    fn parse_for_update(self, text: &str, prefix: &[u8]) -> Result<Node, String> {
        match self {
            Self::Yaml => yaml::parse(text),
            Self::Toml => toml::parse(text),
            _ => {
                match json::parse(text)? {
                    root if foreign::read(&root, text, prefix).is_none() => Ok(root),
                    _ => Err("it is an export of Consul or etcdctl; export the keys to a new file"
                        .into()),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
