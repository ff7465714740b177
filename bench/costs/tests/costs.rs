//! The counts that are cheap enough for every test run. `cargo xtask costs` checks all of them.

use std::process::Command;

#[test]
fn bytes_and_allocations_of_the_storage_are_as_recorded() {
    let output = Command::new(env!("CARGO_BIN_EXE_raft-costs")).arg("storage").output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

/// A record can be rewritten, but not beyond what docs/design/testing.md promises.
#[test]
fn recorded_counts_show_that_everything_is_written_once() {
    const CEILINGS: [(&str, f64); 6] = [
        ("random value: bytes written per byte", 2.5),
        ("random value beside idle keys: bytes written, against none", 1.3),
        ("pod beside idle keys: bytes written, against none", 1.3),
        ("compaction: bytes written per byte", 0.25),
        ("pod: bytes compressed per byte", 1.4),
        ("cold get: bytes read", 5_000.0),
    ];
    let record = include_str!("../recorded.txt");
    for (name, ceiling) in CEILINGS {
        let values = record.lines().filter_map(|line| line.strip_prefix(name));
        let values = Vec::from_iter(values.map(|value| value.trim().parse::<f64>().unwrap()));
        assert_eq!(values.len(), 2, "`{name}` is recorded at both scales");
        assert!(values.iter().all(|&value| value <= ceiling), "{name}: {values:?} > {ceiling}");
    }
}
