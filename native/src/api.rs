//! The client-facing API.

pub mod hosts;
pub mod http;
pub mod observers;
pub mod page;
pub mod websocket;
