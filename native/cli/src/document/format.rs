//! The formats, and the names of their files.

use std::path::Path;

/// The error for a file whose name is not known to [`Format::of`].
pub(crate) const UNKNOWN_FORMAT: &str = "its name does not tell its format; add --format if it is \
    json, yaml, toml, env, properties or jsonl, and otherwise convert it";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    #[value(alias = "yml")]
    Yaml,
    Toml,
    #[value(alias = "dotenv")]
    Env,
    Properties,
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

    pub(super) fn has_comments(self) -> bool {
        matches!(self, Self::Yaml | Self::Toml | Self::Env | Self::Properties)
    }

    pub(super) fn is_nested(self) -> bool {
        matches!(self, Self::Json | Self::Yaml | Self::Toml)
    }
}
