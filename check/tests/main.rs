//! The tests of the checker and of `raft-check`. `traces` is a workspace of its own, with the labs.

mod example;
mod input;
mod labs;
mod rules;
mod script;
mod stalls;
mod suites;
