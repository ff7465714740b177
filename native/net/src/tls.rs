//! TLS for clients and nodes, built on rustls.
//!
//! A client dials with a [`Connector`]. A node accepts and dials with its [`NodeTls`], whose
//! certificates can be replaced while it runs. Both yield a [`Stream`]. `issue` creates
//! certificates. This module takes PEM text and reads no files.

mod certificate;
mod check;
mod connector;
mod error;
#[cfg(feature = "grpc")]
mod grpc;
#[cfg(feature = "issue")]
pub mod issue;
mod node;
mod pem;
mod policy;
mod stream;
mod tenure;
mod trust;

pub use certificate::{RemoteCertificate, Validity};
pub use check::{Uses, check};
pub use connector::Connector;
pub use error::{TlsError, explain, explain_accept};
pub use node::{Audience, Expiry, NodeTls, TrustWatch};
pub use pem::install_provider;
pub use pem::{KeyPairPem, NodeFiles, Pem, PemFiles};
pub use policy::{Policy, Version};
pub use stream::Stream;
