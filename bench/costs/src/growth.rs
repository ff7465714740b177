//! Counts what requests cost beside data that they did not ask for.

use crate::record::Count;
use raft_kv_core_bench::Scale;
use raft_kv_core_bench::growth::{self, Cost, LISTED_VALUES};

/// Measures each workload at this `scale`.
pub(crate) fn measure(scale: Scale) -> Vec<Count> {
    let mut counts = Vec::new();
    let mut add = |name: &str, dividend: u64, divisor: u64| {
        counts.push(Count::new(name, dividend as f64 / divisor as f64));
    };
    for (order, scattered) in [("", false), (", scattered", true)] {
        let [whole, pages, hash] = growth::cold_lists_and_hash(scale, scattered);
        for (list, Cost { count, traffic }) in [("cold list", whole), ("cold pages", pages)] {
            let name = format!("{list}{order}: disk reads per 60,000 values");
            add(&name, traffic.reads * LISTED_VALUES, count);
            add(&format!("{list}{order}: bytes read per value"), traffic.read_bytes, count);
        }
        if scattered {
            add("HashKV of cold values: bytes read", hash.traffic.read_bytes, 1);
        }
    }
    add("small range, listed 30 times: disk reads", growth::repeated_range(scale).reads, 1);

    let [written, read] = growth::history(scale);
    add("small change: bytes of journal", written.traffic.written_bytes, written.count);
    add("history: disk reads per 10,000 other changes", read.traffic.reads * 10_000, read.count);
    add("history: bytes read per other change", read.traffic.read_bytes, read.count);

    let Cost { count, traffic } = growth::restore(scale);
    add("restore: disk reads per 1,000 keys", traffic.reads * 1_000, count);
    add("restore: bytes read per key", traffic.read_bytes, count);

    for (name, has_later_changes) in [("old page", false), ("old page beside later changes", true)]
    {
        let mut allocations = 0;
        let pages = growth::old_pages(has_later_changes, &mut |work| {
            allocations += allocation_counter::measure(work).count_total;
        });
        add(&format!("{name}: allocations"), allocations, pages);
    }
    add("revision filter, 10 keys: units of work", growth::revision_filter(scale) as u64, 1);
    growth::user_change(scale, &mut |work| {
        let bytes = allocation_counter::measure(work).bytes_total;
        add("new user beside many: bytes allocated", bytes, 1);
    });
    add("revocation beside many watches: watches checked", growth::revocation(scale), 1);
    counts
}
