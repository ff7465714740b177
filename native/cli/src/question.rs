//! Asks the operator for a confirmation.

use super::error::CliError;
use super::shared::EXIT_OTHER;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write as _};

/// Asks `question` on standard error, and returns whether standard input answers with yes.
pub(super) fn ask(question: &str) -> bool {
    ask_in(io::stdin().lock(), question)
}

fn ask_in(mut input: impl BufRead, question: &str) -> bool {
    let (_, mut answer) = (write!(io::stderr(), "{question} [y/N] "), String::new());
    if input.read_line(&mut answer).unwrap_or(0) == 0 {
        let _ = writeln!(io::stderr());
    }
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

/// Asks whether to write what a preview has shown. If standard input `is_used` for something else,
/// only the terminal can answer.
pub(super) fn confirm(is_used: bool) -> Result<(), CliError> {
    let question = "Write this?";
    let in_terminal =
        || File::open("/dev/tty").is_ok_and(|it| ask_in(BufReader::new(it), question));
    if if is_used { in_terminal() } else { ask(question) } {
        return Ok(());
    }
    let message = "not confirmed, so nothing was written; answer y, or add --yes".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}
