//! What undo knows about Kubernetes: its keys, its objects, and what its controllers do to objects
//! that return. The planner in the core knows none of this.
//!
//! A driver passes each step of a new plan through a [`Review`], which skips the steps that would
//! do harm, puts the others in a safe order, and writes the preview's warnings.
//!
//! | Module | Subject |
//! |---|---|
//! | `key`, `object` | Reading keys and values, in protobuf and in JSON |
//! | `order` | The layers in which objects return |
//! | `services` | Cluster IPs and node ports that another Service has taken |
//! | `volumes` | What has become of the volumes of claims |
//! | `risks` | The text of the warnings |

mod key;
mod object;
mod order;
mod review;
mod risks;
mod services;
mod volumes;

pub(crate) use key::{NAMESPACES, namespace_of};
pub(crate) use object::{Envelope, Fate, MAGIC, fate, is_object};
pub(crate) use services::Addresses;

pub use key::namespace;
pub use object::marks_namespace;
pub use order::Placement;
pub use review::Review;

#[cfg(test)]
mod tests;
