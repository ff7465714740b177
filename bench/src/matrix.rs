//! The feature matrix: times each feature through each interface, at two sizes, beside etcd.
//!
//! A feature is a list of [calls](call::Call), mostly in etcd's messages, each with the count that
//! its answer must have. Each [link](link::Link) translates the calls that its interface offers, so
//! a feature is written once, in [`scenes`].

mod call;
#[cfg(test)]
mod coverage;
mod data;
mod feature;
mod link;
mod meter;
mod rpc;
mod scenes;
mod stage;
mod table;

use crate::Arguments;
use crate::cluster::{Programs, System};
use crate::report::Machine;
use feature::{Feature, Interface, Scene};
use stage::Stage;
use std::time::Instant;
use std::{fs, path};
use table::Row;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Measures the selected rows, prints them, and saves their table. Fails if any row has failed.
pub(crate) async fn run(
    programs: &Programs,
    arguments: &Arguments,
    machine: &Machine,
) -> std::result::Result<(), String> {
    let scenes = scenes::all();
    let mut selected = Vec::from_iter(scenes.iter().map(|it| (it, select(it, &arguments.only))));
    selected.retain(|(_, features)| !features.is_empty());
    if selected.is_empty() {
        return Err("--only matches no row; rows have names such as `lease/grant gRPC`".to_owned());
    }
    let dir = path::absolute(&arguments.dir).map_err(|error| format!("--dir: {error}"))?;
    let (start, mut rows) = (Instant::now(), Vec::new());
    for (number, (scene, features)) in (1..).zip(&selected) {
        for size in scene.sizes {
            let mut measured = Vec::new();
            for &system in arguments.systems() {
                let work = work_of(system, scene, features);
                if work.is_empty() {
                    continue;
                }
                let (seconds, scenes) = (start.elapsed().as_secs(), selected.len());
                let title = format!("{}, {size} {}", scene.name, scene.unit);
                println!("[{number}/{scenes}, {seconds} s] {title}: {}", system.name());
                let mut stage = Stage::start(system, programs, &dir, scene, size).await;
                for (feature, interface) in work {
                    let cost = match &mut stage {
                        Ok(stage) => stage.measure(feature, interface).await,
                        Err(error) => Err(format!("the setup has failed: {error}").into()),
                    };
                    let cost = cost.map_err(|error| format!("{}: {error}", system.name()));
                    if let Err(error) = &cost {
                        println!("    {} {interface} has failed on {error}", feature.name);
                    }
                    measured.push(((system, feature.name, interface), cost));
                }
            }
            let cost = |key| measured.iter().find(|it| it.0 == key).map(|it| it.1.clone());
            rows.extend(features.iter().map(|&(feature, interface)| Row {
                feature: format!("{}/{}", scene.name, feature.name),
                interface,
                size,
                unit: scene.unit,
                ours: cost((System::RaftKv, feature.name, interface)).expect("it was measured"),
                etcd: cost((System::Etcd, feature.name, interface.rival())),
            }));
        }
    }
    println!("\n{}", table::listing(&rows));
    let path = dir.join("matrix.md");
    fs::write(&path, format!("{machine}.\n\n{}", table::markdown(&rows)))
        .map_err(|error| format!("cannot write {} ({error})", path.display()))?;
    println!("written after {} s: {}", start.elapsed().as_secs(), path.display());
    match rows.iter().filter(|row| row.failure().is_some()).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} rows have failed; see the top of the table")),
    }
}

/// Each feature with each of our interfaces that offers it, if it matches one of the `patterns`.
fn select<'a>(scene: &'a Scene, patterns: &[String]) -> Vec<(&'a Feature, Interface)> {
    let mut selected = Vec::new();
    for feature in &scene.features {
        for interface in link::offering(System::RaftKv, scene, feature) {
            let name = format!("{}/{} {interface}", scene.name, feature.name);
            let matches = |it: &String| it.split_whitespace().all(|word| name.contains(word));
            if patterns.is_empty() || patterns.iter().any(matches) {
                selected.push((feature, interface));
            }
        }
    }
    selected
}

/// What must be measured on `system`. Several of our interfaces share one measurement of etcd.
fn work_of<'a>(
    system: System,
    scene: &Scene,
    selected: &[(&'a Feature, Interface)],
) -> Vec<(&'a Feature, Interface)> {
    if system == System::RaftKv {
        return selected.to_vec();
    }
    let mut work = Vec::new();
    for rows in selected.chunk_by(|a, b| a.0.name == b.0.name) {
        let feature = rows[0].0;
        let mut rivals = link::offering(system, scene, feature);
        rivals.retain(|rival| rows.iter().any(|(_, ours)| ours.rival() == *rival));
        work.extend(rivals.into_iter().map(|rival| (feature, rival)));
    }
    work
}
