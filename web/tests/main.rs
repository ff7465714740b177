//! The tests of the page. Those in `page` need a browser, and some others need files.

mod challenges;
mod cluster;
mod lessons;
mod page;
mod render;
mod simulation;
mod timeline;
mod traces;
mod view;
mod whatif;
