//! The files of settings that `export` writes and `apply` reads.
//!
//! Each format converts between its text and a list of [`Entry`]. Whatever a format writes, it
//! reads back unchanged, and it refuses what it could not. `docs/configuration.md` describes them
//! for users.

pub(crate) mod directory;
mod entry;
mod env;
mod foreign;
pub(crate) mod json;
mod lines;
mod toml;
mod tree;
mod yaml;

pub(crate) use entry::{BYTES_MAX, Document, Entry};
pub(crate) use tree::{Kind, Node};

use entry::{Unfit, twice};
use std::path::Path;

/// An export in a format with comments starts with the first of these lines, and ends with the
/// second. A file in such a format is valid wherever it is cut.
const START: &str =
    "# Written by raft-cli export. Keep the last line, which shows that the file is whole.";
const END: &str = "# End of the export.";

/// The error for an export without its end. Even the last value that it has may be cut.
const CUT: &str = "this export has been cut off, because it lacks its last line; export it again";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    #[value(alias = "yml")]
    Yaml,
    Toml,
    #[value(alias = "dotenv")]
    Env,
    #[value(alias = "ndjson")]
    Jsonl,
}

impl Format {
    /// The format that the name of a file stands for.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_string_lossy().to_lowercase();
        let by_extension = clap::ValueEnum::from_str(name.rsplit_once('.')?.1, false).ok();
        by_extension.or(name.starts_with(".env.").then_some(Self::Env))
    }

    fn has_comments(self) -> bool {
        matches!(self, Self::Yaml | Self::Toml | Self::Env)
    }

    /// Reads the settings for `prefix`. An error says where the text is wrong, and what to do.
    pub(crate) fn read(self, text: &str, prefix: &[u8]) -> Result<Document, String> {
        // An editor on Windows must not change the values that have several lines.
        let text = &text.replace("\r\n", "\n");
        let mut document = match self {
            Self::Json => {
                let root = json::parse(text)?;
                foreign::read(&root, text, prefix).unwrap_or_else(|| tree::flatten(root, text))?
            }
            Self::Yaml => tree::flatten(yaml::parse(text)?, text)?,
            Self::Toml => tree::flatten(toml::parse(text)?, text)?,
            Self::Env => env::read(text)?,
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
            Self::Yaml => yaml::write(entries),
            Self::Toml => toml::write(entries),
            Self::Env => env::write(entries),
            Self::Jsonl => Ok(lines::write(entries)),
        };
        let text = text.map_err(|unfit: Unfit| unfit.describe("this format", prefix))?;
        Ok(if self.has_comments() { format!("{START}\n{text}{END}\n") } else { text })
    }
}

#[cfg(test)]
mod tests;
