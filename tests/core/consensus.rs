//! Tests of `raft-kv-consensus` through its public interface.

mod contract;
mod misuse;
