//! The web page: lessons, a sandbox around the simulator, and a console for real clusters.
//!
//! Each layer imports only the layers below it, and no tab imports another:
//!
//! ```text
//! app                        the header, and routing between the tabs
//! learn, sandbox, cluster    three of the tabs; each owns its state
//! trace                      the fourth tab: the trace of another Raft
//! browser                    DOM patching, events, addresses and files; shared widgets
//! render                     scene -> virtual DOM
//! view                       run -> scene, the view model
//! simulation                 recipes, playback, history, branches and seed search
//! ```
//!
//! Only `app`, `browser` and each tab's controller call browser APIs. The rest is tested natively.

// The unit tests run on the host, so wasm-pack need not compile the page a second time for them.
#![cfg(not(all(test, target_arch = "wasm32")))]

pub mod app;
pub mod browser;
pub mod cluster;
pub mod learn;
pub mod render;
pub mod sandbox;
pub mod simulation;
pub mod trace;
pub mod view;

/// Frames and searches are 4 % faster with this allocator than with the default one.
#[cfg(target_arch = "wasm32")]
#[global_allocator]
static ALLOCATOR: talc::wasm::WasmDynamicTalc = talc::wasm::new_wasm_dynamic_allocator();
