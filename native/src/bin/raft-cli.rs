//! The command-line client. See `raft-cli --help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    raft_cli::main()
}
