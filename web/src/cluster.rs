//! The Cluster tab: an operator's console for a real cluster.
//!
//! A live `feed` or a [`recording`] fills the [`model`]. [`panels`] and [`scene`] turn it into
//! markup for the widgets `indicator`, `dashboard` and `player`. [`keys`] and [`login`] are
//! independent, and share only the [`connection`] pool.

pub mod connection;
mod dashboard;
mod feed;
pub mod fork;
mod indicator;
pub mod keys;
pub mod login;
pub mod model;
pub mod panels;
mod player;
pub mod recording;
mod route;
pub mod scene;
pub mod seed;
mod source;
pub mod tab;
pub mod traffic;
