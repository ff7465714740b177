//! The Learn tab: lessons that script the simulator. web/lessons/README.md describes their format.
//!
//! [`parser`] reads a file into a [`lesson::Lesson`]. Running a step's script yields a
//! [`clip::Clip`], which the [`player::Player`] replays at the reader's pace.

pub mod catalog;
pub mod clip;
mod illustration;
pub mod lesson;
mod menu;
pub mod narrator;
pub mod panels;
pub mod parser;
pub mod player;
pub mod progress;
mod store_panels;
pub mod tab;
