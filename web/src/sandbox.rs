//! The Sandbox tab: a simulated cluster that the user can write to, break and rewind.
//!
//! `player` holds the run, `screen` draws it, and `tab` connects both to the user's input.
//! A [`challenge`] gives the run a goal.

pub mod challenge;
mod client_form;
mod headline;
mod lab;
mod lasso;
mod menu;
mod player;
mod screen;
mod search;
mod session;
mod stored;
pub mod tab;
