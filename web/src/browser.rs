//! The interface to the browser. This module compiles on every target, but runs only in wasm.

pub mod address;
pub mod dom;
pub mod embed;
pub mod files;
pub mod handle;
pub mod notice;
pub mod patch;
pub mod presentation;
pub mod stage;
pub mod storage;
pub mod tab;
pub mod timeline;
