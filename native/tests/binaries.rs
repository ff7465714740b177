//! Smoke test of both binaries.
//!
//! Cargo builds a package's binaries for `cargo test` only if the package has an integration test.
//! The tests in the top-level `tests/node` and `web/e2e` run the binaries built for this
//! one.

use std::process::Command;

#[test]
fn both_binaries_print_their_usage() {
    for binary in [env!("CARGO_BIN_EXE_raft-kv"), env!("CARGO_BIN_EXE_raft-cli")] {
        let output = Command::new(binary).arg("--help").output().expect("the binary starts");
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("--cluster"), "{output:?}");
    }
}
