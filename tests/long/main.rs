//! Exhaustive explorations, and the manual's procedures on real nodes.

mod explore;
mod runbook;
