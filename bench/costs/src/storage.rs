//! Counts bytes and allocations. These workloads run in this process, and are exactly repeatable.

use crate::record::Count;
use raft_kv_core_bench::Scale;
use raft_kv_core_bench::objects::{self, Cost, Updates};

/// Measures updates, a compaction and cold reads on one node of this `scale`.
pub(crate) fn measure(scale: Scale) -> Vec<Count> {
    let mut counts = Vec::new();
    let mut written_without_idle_keys = 0;
    for updates in Updates::ALL {
        let mut allocations = 0;
        let cost = updates.run(scale, &mut |work| {
            allocations += allocation_counter::measure(work).count_total;
        });
        let name = updates.name();
        counts.push(ratio(format!("{name}: allocations per update"), allocations, cost.operations));
        counts.extend(bytes_per_byte(name, cost));
        let written = cost.traffic.written_bytes;
        if updates.has_idle_keys {
            let name = format!("{name}: bytes written, against none");
            counts.push(ratio(name, written, written_without_idle_keys));
        } else {
            written_without_idle_keys = written;
        }
    }

    counts.extend(bytes_per_byte("compaction", objects::compaction(scale)));

    let Cost { operations, traffic, .. } = objects::cold_reads(scale);
    counts.push(ratio("cold get: bytes read".into(), traffic.read_bytes, operations));
    counts.push(ratio(
        "cold get: bytes decompressed".into(),
        traffic.decompressed_bytes,
        operations,
    ));
    counts
}

fn bytes_per_byte(name: &str, Cost { value_bytes, traffic, .. }: Cost) -> [Count; 4] {
    [
        ("written", traffic.written_bytes),
        ("read", traffic.read_bytes),
        ("compressed", traffic.compressed_bytes),
        ("decompressed", traffic.decompressed_bytes),
    ]
    .map(|(verb, bytes)| ratio(format!("{name}: bytes {verb} per byte"), bytes, value_bytes))
}

fn ratio(name: String, dividend: u64, divisor: u64) -> Count {
    Count::new(name, dividend as f64 / divisor as f64)
}
