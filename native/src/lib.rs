//! The command line of the `raft-kv` binary: flags, variables, configuration files, etcd's
//! settings, and the subcommands that need no node.
//!
//! It is a library only so that tests can call the parser. To embed a node, use `raft-kv-server`.

mod command_line;
mod error;

pub use command_line::{
    AutoCertificate, DemoArgs, LogFormat, Logging, Parsed, Task, parse, parse_with_environment,
};
pub use error::ExitError;
