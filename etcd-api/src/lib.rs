//! The messages, gRPC servers and gRPC clients of the etcd v3 API. This crate has no logic.
//!
//! The code is generated from the files in `proto`. They declare the part of etcd 3.5's API that
//! raft-kv serves, with the same paths, field numbers, types and field names. The modules are named
//! after the protobuf packages, which are part of the gRPC paths.
//!
//! ```
//! use prost::Message as _;
//! use raft_kv_etcd_api::etcdserverpb::PutRequest;
//!
//! // `etcdserverpb::kv_client::KvClient::put` sends this to a node.
//! let put = PutRequest { key: "name".into(), value: "Alice".into(), ..PutRequest::default() };
//! assert_eq!(put.encode_to_vec(), b"\x0a\x04name\x12\x05Alice");
//! ```

#![allow(clippy::all, clippy::use_self, unused_qualifications, reason = "generated code")]

mod codec;

/// The encoded `FileDescriptorSet` of all packages, for conversion to and from JSON.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Permissions and the options of users.
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// Keys and events.
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// The services KV, Watch, Lease, Cluster, Maintenance and Auth.
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// The Lock service.
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// The Election service.
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// The standard gRPC health service.
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}
