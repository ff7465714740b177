//! Asks the operator for a confirmation.

use std::io::{self, Write as _};

/// Asks `question` on standard error, and returns whether standard input answers with yes.
pub(super) fn ask(question: &str) -> bool {
    let (_, mut answer) = (write!(io::stderr(), "{question} [y/N] "), String::new());
    if io::stdin().read_line(&mut answer).unwrap_or(0) == 0 {
        let _ = writeln!(io::stderr());
    }
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}
