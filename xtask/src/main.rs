//! The project's automation. `cargo xtask help` says what there is; each command is a module.

mod bench;
mod chaos;
mod demo;
mod deny;
mod explore;
mod fuzz;
mod injected;
mod instructions;
mod mutants;
mod run;
mod soak;
mod test;
mod tools;
mod web;

use std::env;
use std::path::Path;
use std::process::ExitCode;

const HELP: &str = "\
usage: cargo xtask COMMAND

  demo         build everything, run three nodes on localhost:8001..8003
  test         everything CI runs
  web          build the page into web/dist
  chaos        real nodes under kill -9, power cuts, full disks, broken links
  explore      everything that can happen to a small cluster, within bounds
  fuzz         any bytes into every reader, for as long as you say
  soak         simulated seeds, for as long as you say
  mutants      a thousand small mistakes in the core: do tests notice?
  injected-bugs  the mistakes of other Rafts: does the simulator catch each?
  bench        how fast it is, beside etcd
  instructions what a request costs the core: has it become slower?
  deny         licences, advisories and duplicates of the dependencies
  help         this, or `cargo xtask help COMMAND`

Exit status: 0 done, 1 failed (the last line says why), 2 unknown command.

  cargo xtask demo
  cargo xtask help soak
";

/// A command.
struct Command {
    name: &'static str,
    help: &'static str,
    run: fn(&[&str]) -> run::Result,
}

const COMMANDS: &[Command] = &[
    Command { name: "demo", help: demo::HELP, run: demo::run },
    Command { name: "test", help: test::HELP, run: test::run },
    Command { name: "web", help: web::HELP, run: web::run },
    Command { name: "chaos", help: chaos::HELP, run: chaos::run },
    Command { name: "explore", help: explore::HELP, run: explore::run },
    Command { name: "fuzz", help: fuzz::HELP, run: fuzz::run },
    Command { name: "soak", help: soak::HELP, run: soak::run },
    Command { name: "mutants", help: mutants::HELP, run: mutants::run },
    Command { name: "injected-bugs", help: injected::HELP, run: injected::run },
    Command { name: "bench", help: bench::HELP, run: bench::run },
    Command { name: "instructions", help: instructions::HELP, run: instructions::run },
    Command { name: "deny", help: deny::HELP, run: deny::run },
];

fn main() -> ExitCode {
    if let Err(error) = to_the_root() {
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
            eprintln!("error: there is no command `{name}`; `cargo xtask help` lists them");
            ExitCode::from(2)
        }
    }
}

/// All paths here are relative to the root of the repository, wherever the command was given.
fn to_the_root() -> run::Result {
    let manifest = env::var("CARGO_MANIFEST_DIR")
        .map_err(|_| "started by hand; start it as `cargo xtask`".to_owned())?;
    let root = Path::new(&manifest).parent().ok_or("no folder above xtask")?;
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
