//! Fixed workloads for measuring what the core costs. They run the real replica, frame codec and
//! file formats in memory, without sockets, disks, threads or a real clock, so every run does
//! exactly the same work. `cargo xtask costs` compares their counts with the recorded ones.
//!
//! The workloads act as clients do: they send requests, and read a node's status. Only `node` and
//! `disk` know the [driver contract](raft_kv_replica#the-driver-contract), so a change to the
//! storage should have to adapt only those two.

mod cluster;
mod disk;
pub mod growth;
mod node;
pub mod objects;
pub mod requests;

pub use cluster::Cluster;
pub use disk::Traffic;
pub use node::Scale;

/// Runs a part of a workload that is to be measured. The preparation happens outside these calls.
pub type Meter<'a> = &'a mut dyn FnMut(&mut dyn FnMut());

/// The names of the workloads whose instructions are counted.
pub fn workloads() -> impl Iterator<Item = &'static str> {
    let requests = requests::Requests::ALL.map(requests::Requests::name);
    let updates = objects::Updates::ALL.map(objects::Updates::name);
    requests.into_iter().chain(updates).chain(growth::ROLES.map(|(name, _)| name))
}
