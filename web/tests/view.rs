//! Tests of the view model against real runs of the simulator.
#![cfg(not(target_arch = "wasm32"))]

mod claims;
mod events;
mod fixture;
mod headlines;
mod input;
mod inspector;
mod menus;
mod messages;
mod random;
mod requests;
mod rules;
mod scenes;
