//! `raft-sim --acts`: the exhaustive search over an operator's acts, on all cores.

use raft_kv_sim::disasters::search::{self, Act, Beginning};
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;

/// Plays all sequences of up to `depth` acts, and prints those that fail.
pub(crate) fn search(depth: usize, is_traced: bool) -> ExitCode {
    let starts = Beginning::ALL.into_iter().flat_map(|it| Act::ALL.map(|first| (it, first)));
    let (starts, results) = (Mutex::new(starts), Mutex::new(Vec::new()));
    let next = || starts.lock().expect("no thread has panicked").next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((beginning, first)) = next() {
                    let result = search::search(beginning, first, depth);
                    match &result {
                        Ok(0) => {}
                        Ok(count) => eprintln!("{beginning:?}, then {first:?}: {count} sequences"),
                        Err(finding) => println!("{finding}"),
                    }
                    results.lock().expect("no thread has panicked").push(result);
                }
            });
        }
    });
    let results = results.into_inner().expect("no thread has panicked");
    let findings = results.iter().filter_map(|result| result.as_ref().err());
    let Some(shortest) = findings.min_by_key(|finding| finding.acts.len()) else {
        let count: u64 = results.iter().flatten().sum();
        println!("all {count} sequences of up to {depth} acts have passed");
        return ExitCode::SUCCESS;
    };
    if is_traced {
        let _ = search::play(shortest.beginning, &shortest.acts, &|line| println!("{line}"));
    }
    eprintln!("error: {shortest}");
    ExitCode::FAILURE
}
