//! Tests of the `simulation` layer.
#![cfg(not(target_arch = "wasm32"))]

mod branches;
mod events;
mod links;
mod search;
mod seek;
mod support;
