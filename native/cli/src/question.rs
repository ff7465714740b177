//! Asks the operator for a confirmation.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write as _};

/// Asks `question` on standard error, and returns whether standard input answers with yes.
pub(super) fn ask(question: &str) -> bool {
    ask_in(io::stdin().lock(), question)
}

/// Like [`ask`], but the terminal answers, if there is one.
pub(super) fn ask_terminal(question: &str) -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| ask_in(BufReader::new(terminal), question))
}

fn ask_in(mut input: impl BufRead, question: &str) -> bool {
    let (_, mut answer) = (write!(io::stderr(), "{question} [y/N] "), String::new());
    if input.read_line(&mut answer).unwrap_or(0) == 0 {
        let _ = writeln!(io::stderr());
    }
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}
