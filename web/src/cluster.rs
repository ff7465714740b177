//! The Cluster tab: an operator's console for a real cluster.
//!
//! A live `feed` or a [`recording`] supplies two kinds of data:
//!
//! ```text
//! statuses    observer -> state -> health, fork
//! histories   history -> events -> elections, roles -> replay
//!             history -> load
//! ```
//!
//! [`panels`] and [`scene`] turn the results into markup for the widgets `indicator`, `dashboard`
//! and `player`. [`keys`] and [`login`] are independent, and share only the [`connection`] pool.

pub mod connection;
mod dashboard;
pub mod elections;
pub mod events;
mod feed;
pub mod fork;
pub mod format;
pub mod health;
pub mod history;
mod indicator;
pub mod keys;
pub mod load;
pub mod login;
pub mod observer;
pub mod panels;
mod player;
pub mod recording;
pub mod replay;
pub mod roles;
pub mod scene;
mod seed;
mod source;
pub mod state;
pub mod tab;
pub mod traffic;
pub mod window;
