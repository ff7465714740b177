//! The question between a preview and its writes.

use super::error::CliError;
use super::question::{ask, ask_terminal};
use super::shared::EXIT_OTHER;

/// Asks whether to write what a preview has shown. If standard input `is_used` for something else,
/// only the terminal can answer.
pub(super) fn confirm(is_used: bool) -> Result<(), CliError> {
    let ask = if is_used { ask_terminal } else { ask };
    if ask("Write this?") {
        return Ok(());
    }
    let message = "not confirmed, so nothing was written; answer y, or add --yes".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}
