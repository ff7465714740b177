//! Counts what requests cost, and compares the counts with bench/costs/recorded.txt.
//! `cargo xtask costs` builds the programs that are measured, and then runs this one.
//!
//! Counts can gate a change where times cannot: the noise of a benchmark is larger than most
//! regressions, and the small ones add up. See "Recorded costs" in docs/design/testing.md.

mod callgrind;
mod core_instructions;
mod growth;
mod load;
mod node_instructions;
mod profiler;
mod record;
mod storage;

use clap::{Parser, ValueEnum};
use raft_kv_core_bench::Scale;
use record::Count;
use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

/// The file of recorded costs.
const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/recorded.txt");

/// The start of that file.
const HEADER: &str = "\
# What requests cost. `cargo xtask costs` fails if a count has changed by its margin or more, and
# `cargo xtask costs --record` writes this file. See \"Recorded costs\" in docs/design/testing.md.
";

/// Counts what requests cost, and compares that with the record
#[derive(Debug, Parser)]
struct Arguments {
    /// The groups of counts to measure
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<Group>,
    /// Write the counts of these groups to the file, instead of failing if they differ
    #[arg(long)]
    record: bool,
    /// The release build of raft-kv-core-bench
    #[arg(long, value_name = "FILE", default_value = "target/release/raft-kv-core-bench")]
    core: PathBuf,
    /// The release build of raft-kv
    #[arg(long, value_name = "FILE", default_value = "target/release/raft-kv")]
    node: PathBuf,
    /// Directory for callgrind's profiles
    #[arg(long, value_name = "DIR", default_value = "target/costs")]
    profiles: PathBuf,
}

/// The counts that are measured together, and form one section of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Group {
    Storage,
    FullStorage,
    Core,
    Node,
    Load,
}

impl Group {
    fn name(self) -> String {
        self.to_possible_value().expect("no group is hidden").get_name().to_owned()
    }

    fn description(self) -> &'static str {
        match self {
            Self::Storage => {
                "One node at 1/16 of the full scale, with 512 objects and 12,500 idle keys.\n\
                 A pod has about 6 KiB, and a random value 4 KiB. The compaction and the cold gets \
                 are of\nrandom values. \"Per byte\" means per byte of the values that were put or \
                 compacted.\nThe counts from \"cold list\" on have data of their own; see \
                 bench/core/src/growth.rs."
            }
            Self::FullStorage => {
                "The same at the full scale: a node with 512 MiB, 8,192 objects and 200,000 idle \
                 keys."
            }
            Self::Core => {
                "Instructions of the core per request, on x86-64. The first three are small \
                 requests, summed\nover three nodes. Then come the updates of [storage], and the \
                 gets of a user on a bare store."
            }
            Self::Node => "Instructions of a real node per request of a single client, on x86-64.",
            Self::Load => "The leader of three real nodes. Puts and gets come from 256 clients.",
        }
    }

    /// The least change that fails the check, or `None` if the file has ceilings.
    fn margin_percent(self) -> Option<f64> {
        match self {
            Self::Storage | Self::FullStorage | Self::Core => Some(5.0),
            Self::Node => Some(10.0),
            Self::Load => None,
        }
    }

    fn measure(self, arguments: &Arguments) -> Result<Vec<Count>, String> {
        match self {
            Self::Storage => {
                Ok([storage::measure, growth::measure].map(|it| it(Scale::Small)).concat())
            }
            Self::FullStorage => {
                Ok([storage::measure, growth::measure].map(|it| it(Scale::Full)).concat())
            }
            Self::Core => {
                prepare_callgrind(arguments)?;
                core_instructions::measure(&arguments.core, &arguments.profiles)
            }
            Self::Node => {
                prepare_callgrind(arguments)?;
                node_instructions::measure(&arguments.node, &arguments.profiles)
            }
            Self::Load => {
                prepare_callgrind(arguments)?;
                load::measure(&arguments.node, &arguments.profiles)
            }
        }
    }
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    let old_file =
        fs::read_to_string(RECORD).map_err(|error| format!("cannot read {RECORD}: {error}"))?;
    let mut new_file = HEADER.to_owned();
    let mut comparisons = Vec::new();
    for &group in Group::value_variants() {
        let name = group.name();
        let margin = group.margin_percent();
        let mut counts = record::parse(&old_file, &name)
            .map_err(|error| format!("{RECORD}: {error}; correct or delete it"))?;
        if arguments.groups.contains(&group) {
            println!("[{name}]");
            let measured = group.measure(arguments)?;
            for comparison in record::compare(&counts, &measured, margin) {
                println!("{comparison}");
                comparisons.push(comparison);
            }
            if margin.is_some() {
                counts = measured;
            }
        }
        let rule = margin.map_or("These are ceilings, which `--record` keeps.".to_owned(), |it| {
            format!("The margin is {it} %.")
        });
        let description = format!("{}\n{rule}", group.description());
        new_file.push('\n');
        new_file.push_str(&record::format_section(&name, &description, &counts));
    }
    if arguments.record {
        fs::write(RECORD, new_file).map_err(|error| format!("cannot write {RECORD}: {error}"))?;
        println!("Recorded in {RECORD}.");
        return Ok(());
    }
    let names = Vec::from_iter(arguments.groups.iter().map(|group| group.name()));
    record::check(&comparisons, &format!("cargo xtask costs --record {}", names.join(" ")))
}

fn prepare_callgrind(arguments: &Arguments) -> Result<(), String> {
    if (OS, ARCH) != ("linux", "x86_64") {
        return Err("instructions are recorded only for Linux on x86-64; on this machine, run \
                    `cargo xtask costs storage full-storage`"
            .to_owned());
    }
    let profiles = &arguments.profiles;
    fs::create_dir_all(profiles)
        .map_err(|error| format!("cannot create {}: {error}", profiles.display()))
}
