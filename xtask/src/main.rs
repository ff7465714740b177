//! Project automation. `cargo xtask help` lists the commands.

mod bench;
mod chaos;
mod checks;
mod compat;
mod costs;
mod debian;
mod demo;
mod deny;
mod dist;
mod explore;
mod fuzz;
mod host_tests;
mod injected;
mod lints;
mod mutants;
mod one_crate;
mod package;
mod project;
mod recipes;
mod release;
mod run;
mod shared_build;
mod site;
mod soak;
mod steps;
mod store_bugs;
mod tools;
mod traces;
mod tutorial;
mod upgrade;
mod web;

use std::env;
use std::path::Path;
use std::process::ExitCode;

const HELP: &str = "\
usage: cargo xtask COMMAND

  demo           build everything and run three nodes on localhost:8001..8003
  test           everything that CI runs, or the checks of one crate
  verify         the long checks: a bounded run of most commands below
  web            build the page into web/dist
  dist           build the binaries, the Debian package and the image into target/archive
  package        package the crates for a registry into target/package
  site           build the documentation site into target/site
  release        draft a release on GitHub from target/archive

  soak           simulate random seeds for a given time
  explore        model-check small clusters exhaustively, within bounds
  injected-bugs  check that the simulator catches known Raft bugs
  store-bugs     check that the simulator catches known bugs of other stores
  chaos          run real nodes under crashes, power loss, full disks, partitions or overload
  compat         run etcdctl, Kubernetes, Patroni and other etcd clients on real nodes
  mutants        mutation-test the core
  fuzz           fuzz every decoder
  deny           check the dependencies' licences and advisories

  bench          measure throughput and latency against etcd
  costs          count instructions, allocations and bytes, and compare with the record

`cargo xtask help COMMAND` describes one command.
Exit status: 0 success, 1 failure (the last line says why), 2 unknown command.
";

struct Command {
    name: &'static str,
    help: &'static str,
    run: fn(&[&str]) -> run::Result,
}

const COMMANDS: &[Command] = &[
    Command { name: "demo", help: demo::HELP, run: demo::run },
    Command { name: "test", help: checks::TEST_HELP, run: checks::test },
    Command { name: "verify", help: checks::VERIFY_HELP, run: checks::verify },
    Command { name: "web", help: web::HELP, run: web::run },
    Command { name: "dist", help: dist::HELP, run: dist::run },
    Command { name: "package", help: package::HELP, run: package::run },
    Command { name: "site", help: site::HELP, run: site::run },
    Command { name: "release", help: release::HELP, run: release::run },
    Command { name: "chaos", help: chaos::HELP, run: chaos::run },
    Command { name: "compat", help: compat::HELP, run: compat::run },
    Command { name: "explore", help: explore::HELP, run: explore::run },
    Command { name: "fuzz", help: fuzz::HELP, run: fuzz::run },
    Command { name: "soak", help: soak::HELP, run: soak::run },
    Command { name: "mutants", help: mutants::HELP, run: mutants::run },
    Command { name: "injected-bugs", help: injected::HELP, run: injected::run },
    Command { name: "store-bugs", help: store_bugs::HELP, run: store_bugs::run },
    Command { name: "bench", help: bench::HELP, run: bench::run },
    Command { name: "costs", help: costs::HELP, run: costs::run },
    Command { name: "deny", help: deny::HELP, run: deny::run },
];

fn main() -> ExitCode {
    if let Err(error) = enter_repository_root() {
        return fail(&error);
    }
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (name, is_help, rest) = match arguments.as_slice() {
        [] | ["help" | "--help" | "-h"] => return help(HELP),
        ["help", name] | [name, "--help" | "-h"] => (*name, true, &[][..]),
        [name, rest @ ..] => (*name, false, rest),
    };
    match COMMANDS.iter().find(|command| command.name == name) {
        Some(command) if is_help => help(command.help),
        Some(command) => {
            (command.run)(rest).map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS)
        }
        None => {
            eprintln!("error: unknown command `{name}`; `cargo xtask help` lists the commands");
            ExitCode::from(2)
        }
    }
}

/// Changes to the repository root, to which all paths in this crate are relative.
fn enter_repository_root() -> run::Result {
    let manifest = env::var("CARGO_MANIFEST_DIR")
        .map_err(|_| "CARGO_MANIFEST_DIR is not set; run this as `cargo xtask`".to_owned())?;
    let root = Path::new(&manifest).parent().ok_or("xtask has no parent directory")?;
    env::set_current_dir(root).map_err(|error| format!("cannot enter {}: {error}", root.display()))
}

fn help(text: &str) -> ExitCode {
    print!("{text}");
    ExitCode::SUCCESS
}

fn fail(error: &str) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::FAILURE
}
