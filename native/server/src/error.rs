//! The errors that stop a node or a command, and their exit codes.

use std::{fmt, io};

/// Exit code for errors without a more specific code.
pub const EXIT_OTHER: u8 = 1;

/// Exit code for an unknown flag or a bad value.
pub const EXIT_USAGE: u8 = 2;

/// Exit code for a wrong cluster, node identity or version.
pub const EXIT_IDENTITY: u8 = 9;

/// An error that keeps a program from starting or ends a node. A rejected start changes nothing
/// on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartupError {
    /// The code with which `raft-kv` exits after this error.
    pub exit: u8,
    /// One line of the form `what happened; what to do`.
    pub message: String,
}

impl StartupError {
    /// An error with exit code [`EXIT_OTHER`].
    pub fn other(message: String) -> Self {
        Self { exit: EXIT_OTHER, message }
    }

    /// The error for a thread or a runtime that cannot be created.
    pub fn cannot_start(error: io::Error) -> Self {
        Self::other(format!("cannot start threads and timers ({error}); free some resources"))
    }

    /// An error with exit code [`EXIT_USAGE`].
    pub fn usage(message: String) -> Self {
        Self { exit: EXIT_USAGE, message }
    }

    /// Condenses clap's error into one line, with clap's tip or a pointer to `program --help`.
    pub fn from_clap(error: &clap::Error, program: &str) -> Self {
        let text = error.to_string();
        let mut paragraphs = text.split("\n\n").map(str::trim);
        let problem = paragraphs.next().unwrap_or_default().trim_start_matches("error: ");
        let problem = problem.split_whitespace().collect::<Vec<&str>>().join(" ");
        let tip = paragraphs.find_map(|paragraph| paragraph.strip_prefix("tip: "));
        Self::usage(match tip {
            _ if problem.contains("; ") => problem,
            Some(tip) => format!("{problem}; {}", tip.lines().next().unwrap_or_default()),
            None => format!("{problem}; see {program} --help"),
        })
    }

    /// An error with exit code [`EXIT_IDENTITY`].
    pub fn identity(message: String) -> Self {
        Self { exit: EXIT_IDENTITY, message }
    }
}

impl fmt::Display for StartupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for StartupError {}
