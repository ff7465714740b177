//! Runs the named steps of a command.

use crate::run::{self, Result};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) struct Step<F = fn() -> Result> {
    pub(crate) name: &'static str,
    pub(crate) run: F,
}

/// Steps that run one after another.
pub(crate) type Lane<'a, F = fn() -> Result> = &'a [Step<F>];

/// Lanes that run at the same time.
pub(crate) type Stage<'a, F = fn() -> Result> = &'a [Lane<'a, F>];

/// Runs the steps named in `selected` in order, or all if it is empty.
pub(crate) fn run_steps<F: Fn() -> Result + Sync>(steps: &[Step<F>], selected: &[&str]) -> Result {
    run_stages(&[&[steps]], selected)
}

/// Runs the steps named in `selected`, or all if it is empty, and prints how long each took. A
/// failure ends its lane, and no later stage begins.
pub(crate) fn run_stages<F: Fn() -> Result + Sync>(
    stages: &[Stage<'_, F>],
    selected: &[&str],
) -> Result {
    if let Some(unknown) = selected.iter().find(|name| !has_step(stages, name)) {
        return Err(run::bad_arguments(&[unknown]));
    }
    let start = Instant::now();
    let (times, errors) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let run_lane = |lane: Lane<'_, F>| {
        for step in lane.iter().filter(|it| selected.is_empty() || selected.contains(&it.name)) {
            println!("\n=== {}", step.name);
            let began_at = start.elapsed();
            let result = (step.run)();
            times.lock().expect("no step panics").push((began_at, start.elapsed(), step.name));
            if let Err(error) = result {
                errors
                    .lock()
                    .expect("no step panics")
                    .push(format!("step `{}`: {error}", step.name));
                return;
            }
        }
    };
    for stage in stages {
        thread::scope(|scope| {
            for lane in *stage {
                scope.spawn(|| run_lane(lane));
            }
        });
        if !errors.lock().expect("no step panics").is_empty() {
            break;
        }
    }

    let mut times = times.into_inner().expect("no step panics");
    times.sort();
    print_times(&times, start.elapsed());
    let errors = errors.into_inner().expect("no step panics");
    if !errors.is_empty() {
        return Err(errors.join("\nerror: "));
    }
    println!("All {} steps passed.", times.len());
    Ok(())
}

pub(crate) fn has_step<F>(stages: &[Stage<'_, F>], name: &str) -> bool {
    stages.iter().copied().flatten().copied().flatten().any(|step| step.name == name)
}

fn print_times(times: &[(Duration, Duration, &str)], total: Duration) {
    println!("\n=== summary");
    for (began_at, ended_at, name) in times {
        let seconds = (*ended_at - *began_at).as_secs_f64();
        println!("{seconds:>7.1} s  {name}, from {} s", began_at.as_secs());
    }
    println!("{:>7.1} s  total", total.as_secs_f64());
}
