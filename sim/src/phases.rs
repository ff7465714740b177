//! What acts on a [`Cluster`](crate::cluster::Cluster) from outside: the clients, the operator and
//! the phases of a run. Each owns its state, and borrows the cluster for one event.
//!
//! After the faults come [`liveness`], [`repair_drill`], [`space_drill`] and [`stability`], and
//! then [`sick_node`] or [`link_phase`].

pub(crate) mod clients;
pub(crate) mod cold_tenant;
pub(crate) mod final_checks;
pub(crate) mod fuzz_client;
pub(crate) mod link_phase;
pub(crate) mod liveness;
pub(crate) mod one_shots;
pub(crate) mod operator;
pub(crate) mod repair_drill;
pub(crate) mod sick_node;
pub(crate) mod space_drill;
pub(crate) mod stability;
pub(crate) mod storage_events;
pub(crate) mod upgrade;
pub(crate) mod what_if;
