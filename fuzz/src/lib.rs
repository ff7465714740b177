//! Entry points for coverage-guided fuzzing. The modules `properties` in tests/core and tests/node
//! run the same checks on seeded random input.

#[path = "../../tests/core/properties/archives.rs"]
mod archives;
#[path = "../../tests/node/properties/arguments.rs"]
mod arguments;
#[path = "../../tests/core/properties/checkpoints.rs"]
mod checkpoints;
#[path = "../../tests/common/cluster.rs"]
mod cluster;
#[path = "../../tests/core/properties/commands.rs"]
mod commands;
#[path = "../../tests/common/disk.rs"]
mod disk;
#[path = "../../tests/common/edit.rs"]
mod edit;
#[path = "../../tests/node/properties/etcd_snapshots.rs"]
mod etcd_snapshots;
#[path = "../../tests/core/properties/frames.rs"]
mod frames;
#[path = "../../tests/common/heap.rs"]
mod heap;
#[path = "../../tests/node/properties/http.rs"]
mod http;
#[path = "../../tests/core/properties/logs.rs"]
mod logs;
#[path = "../../tests/core/properties/peers.rs"]
mod peers;
#[path = "../../tests/common/samples.rs"]
#[allow(dead_code, reason = "some samples are used only by the format tests")]
mod samples;
#[path = "../../tests/core/properties/snapshots.rs"]
mod snapshots;
#[path = "../../tests/common/tape.rs"]
mod tape;

/// Fuzzes the decoder and the replay of an archive's segments.
pub fn archives(bytes: &[u8]) {
    archives::check(bytes);
}

/// Fuzzes the command-line parsers.
pub fn arguments(bytes: &[u8]) {
    arguments::check(bytes);
}

/// Fuzzes the readers of manifests, journal files and value files.
pub fn checkpoints(bytes: &[u8]) {
    checkpoints::check(bytes);
}

/// Fuzzes the command decoder and the store.
pub fn commands(bytes: &[u8]) {
    commands::check(bytes);
}

/// Fuzzes the reader and the writer of etcd's snapshots.
pub fn etcd_snapshots(bytes: &[u8]) {
    etcd_snapshots::check(bytes);
}

/// Fuzzes the binary and JSON frame decoders.
pub fn frames(bytes: &[u8]) {
    frames::check(bytes);
}

/// Fuzzes a node's HTTP and WebSocket listener.
pub fn http(bytes: &[u8]) {
    http::check(bytes);
}

/// Fuzzes WAL replay.
pub fn logs(bytes: &[u8]) {
    logs::check(bytes);
}

/// Fuzzes a cluster with messages from a Byzantine peer.
pub fn peers(bytes: &[u8]) {
    peers::check(bytes);
}

/// Fuzzes the snapshot decoder.
pub fn snapshots(bytes: &[u8]) {
    snapshots::check(bytes);
}
