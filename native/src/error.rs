//! Why a node does not start.

use std::fmt;

/// Exit code for anything that has no code of its own.
pub const EXIT_OTHER: u8 = 1;

/// Exit code for an unknown flag or a bad value.
pub const EXIT_USAGE: u8 = 2;

/// Exit code for a wrong cluster, node identity or version.
pub const EXIT_IDENTITY: u8 = 9;

/// Why a node does not start, or not go on: one sentence, and the exit code of its kind. A refused start has changed
/// nothing on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The exit code of the process.
    pub exit: u8,
    /// What happened; what to do.
    pub sentence: String,
}

impl Refusal {
    /// A refusal with [`EXIT_OTHER`].
    pub fn other(sentence: String) -> Self {
        Self { exit: EXIT_OTHER, sentence }
    }

    /// A refusal with [`EXIT_USAGE`].
    pub fn usage(sentence: String) -> Self {
        Self { exit: EXIT_USAGE, sentence }
    }

    /// What is wrong with the arguments of `program`, in one line, and clap's tip if it has one.
    pub fn of_arguments(error: &clap::Error, program: &str) -> Self {
        let text = error.to_string();
        let mut paragraphs = text.split("\n\n").map(str::trim);
        let what = paragraphs.next().unwrap_or_default().trim_start_matches("error: ");
        let what = what.split_whitespace().collect::<Vec<&str>>().join(" ");
        let tip = paragraphs.find_map(|paragraph| paragraph.strip_prefix("tip: "));
        Self::usage(match tip {
            _ if what.contains("; ") => what,
            Some(tip) => format!("{what}; {}", tip.lines().next().unwrap_or_default()),
            None => format!("{what}; see {program} --help"),
        })
    }

    /// A refusal with [`EXIT_IDENTITY`].
    pub fn identity(sentence: String) -> Self {
        Self { exit: EXIT_IDENTITY, sentence }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

impl std::error::Error for Refusal {}
