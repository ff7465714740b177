//! Counts the instructions of the core's workloads, in a release build of `raft-kv-core-bench`.

use crate::callgrind;
use crate::record::Count;
use raft_kv_core_bench::workloads;
use std::path::Path;

/// Runs each workload of `program`, and leaves its profile in the directory `profiles`.
pub(crate) fn measure(program: &Path, profiles: &Path) -> Result<Vec<Count>, String> {
    workloads().map(|name| measure_workload(program, name, profiles)).collect()
}

fn measure_workload(program: &Path, name: &str, profiles: &Path) -> Result<Count, String> {
    let profile = profiles.join(name.to_lowercase().replace(' ', "-"));
    let mut command = callgrind::command(&profile);
    command.arg("--toggle-collect=raft_kv_core_bench::measured").arg(program).arg(name);
    let printed = callgrind::output(&mut command)?;
    let operations: f64 =
        printed.trim().parse().map_err(|_| format!("{command:?} printed `{printed}`"))?;
    let instructions = callgrind::instructions(&profile)?;
    if instructions == 0.0 {
        return Err(format!("{command:?} has counted nothing; the function may have another name"));
    }
    Ok(Count::new(format!("{name}: instructions"), instructions / operations))
}
