//! The counts that are cheap enough for every test run. `cargo xtask costs` checks all of them.

use std::process::Command;

#[test]
fn bytes_and_allocations_of_the_storage_are_as_recorded() {
    let output = Command::new(env!("CARGO_BIN_EXE_raft-costs")).arg("storage").output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}
