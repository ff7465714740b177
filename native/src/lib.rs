//! The core on a real machine: the node `raft-kv` ([`node`]), the command-line client `raft-cli` ([`cli`]), the client library
//! ([`client`]) and a generator of load ([`mod@bench`]).

#[cfg(injected_bugs)]
compile_error!(
    "a node cannot be built with `--cfg injected_bugs`: it would make the mistakes of others"
);

pub mod api;
pub mod background;
pub mod bench;
pub mod cli;
pub mod client;
pub mod console;
pub mod error;
pub mod net;
pub mod node;
pub mod storage;
pub mod transport;
