//! The hunt and the kit for labrpc, on the labs in check/tests/traces/labs.
//!
//! These tests need Go, so they are ignored. `cargo xtask test hunt` runs those in `quick`, and
//! `cargo xtask verify traces` all but the measurement. Each leaves its lab in target/tmp/labs.

#![expect(clippy::disallowed_methods, reason = "the tests write labs to files")]

mod course;
mod hunt;
mod kit;
mod quick;
