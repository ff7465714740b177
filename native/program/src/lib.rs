//! The program `raft-kv`. The node is in `raft-kv-server`, and this adds what belongs to a process:
//! flags and configuration files, signals, output, and the subcommands that need no node.
//!
//! It is a library so that a new page or manual, which the binaries embed, does not rebuild it. To
//! embed a node, use `raft-kv-server`.

mod command_line;
mod console;
mod demo;
mod error;
mod page;
mod process;
mod signals;

pub use command_line::{
    AutoCertificate, DemoArgs, LogFormat, Logging, Parsed, Task, parse, parse_with_environment,
};
pub use error::ExitError;
pub use process::main;
