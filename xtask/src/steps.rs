//! Runs the named steps of a command in order.

use crate::run::{self, Result};
use std::time::{Duration, Instant};

pub(crate) struct Step<F = fn() -> Result> {
    pub(crate) name: &'static str,
    pub(crate) run: F,
}

/// Runs the steps named in `selected`, or all if it is empty, and prints how long each took.
pub(crate) fn run_steps<F: Fn() -> Result>(steps: &[Step<F>], selected: &[&str]) -> Result {
    if let Some(unknown) = selected.iter().find(|name| steps.iter().all(|step| step.name != **name))
    {
        return Err(run::bad_arguments(&[unknown]));
    }
    let is_selected = |step: &&Step<F>| selected.is_empty() || selected.contains(&step.name);
    let steps: Vec<&Step<F>> = steps.iter().filter(is_selected).collect();
    let mut times = Vec::new();
    for (number, Step { name, run }) in (1..).zip(&steps) {
        println!("\n=== {number}/{} {name}", steps.len());
        let start = Instant::now();
        let result = run();
        times.push((*name, start.elapsed()));
        if let Err(error) = result {
            print_times(&times);
            return Err(format!("step `{name}`: {error}"));
        }
    }
    print_times(&times);
    println!("All {} steps passed.", steps.len());
    Ok(())
}

fn print_times(times: &[(&str, Duration)]) {
    println!("\n=== summary");
    for (name, time) in times {
        println!("{:>7.1} s  {name}", time.as_secs_f64());
    }
    let total: Duration = times.iter().map(|(_, time)| time).sum();
    println!("{:>7.1} s  total", total.as_secs_f64());
}
