//! Runs the system's tools.

use std::process::{Command, Stdio};

/// Runs a command to completion. On failure, returns the first line of its standard error.
pub(crate) fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{name}: {}", stderr.lines().next().unwrap_or("failed")))
    }
}
