//! Tests of the Cluster tab's logic. Simulated nodes supply the status reports.
#![cfg(not(target_arch = "wasm32"))]

mod files;
mod fork;
mod health;
mod history;
mod logs;
mod releases;
mod support;
