//! Names the cluster that a preview or a question is about. A variable or a settings file may have
//! chosen it.

use super::error::CliError;
use super::output::Output;
use super::question::{ask, ask_terminal};
use super::shared::EXIT_OTHER;
use raft_kv_client::Client;

/// The cluster at `addresses`, as the object of a sentence.
pub(super) fn the_cluster(addresses: &[String]) -> String {
    format!("the cluster at {}", addresses.join(","))
}

/// Names the cluster beside a preview that no question follows.
pub(super) fn name_cluster(addresses: &[String], output: &Output) {
    output.info(&format!("This is {}.", the_cluster(addresses)));
}

/// Asks whether to write what a preview has shown. If standard input `is_used` for something else,
/// only the terminal can answer.
pub(super) fn confirm(client: &Client, is_used: bool) -> Result<(), CliError> {
    let ask = if is_used { ask_terminal } else { ask };
    if ask(&format!("Write this to {}?", the_cluster(&client.addresses()))) {
        return Ok(());
    }
    Err(not_confirmed("written"))
}

/// The error after a question that was not answered with yes, so that nothing was `done`.
pub(super) fn not_confirmed(done: &str) -> CliError {
    let message = format!("not confirmed, so nothing was {done}; answer y, or add --yes");
    CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER }
}
