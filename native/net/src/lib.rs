//! What the client and the server of raft-kv both need: addresses, TLS and its files, WebSocket
//! framing, the page's files and a clock.
//!
//! Applications use `raft-kv-client` or `raft-kv-server` instead.
//!
//! ```
//! use raft_kv_net::address::{Addresses, host_and_port};
//!
//! let Addresses(cluster) = "db1:8001,db2:8002".parse()?;
//! assert_eq!(host_and_port(&cluster[1]), ("db2", 8002));
//! # Ok::<(), String>(())
//! ```
//!
//! | Feature | Adds |
//! |---|---|
//! | `grpc` | [`tls::Connector`] as a connector for tonic |
//! | `issue` | A certificate authority in `tls::issue`, and the writing of its files |
//! | `passwords` | Argon2id and bcrypt in `password` |

#![warn(missing_docs)]

pub mod address;
pub mod certificates;
pub mod clock;
pub mod json;
pub mod page;
#[cfg(feature = "passwords")]
pub mod password;
pub mod tls;
pub mod websocket;
