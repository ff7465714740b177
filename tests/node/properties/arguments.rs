//! Any command line of `raft-kv` or `raft-cli` is either parsed, or rejected with a one-line error
//! that suggests a fix.

use crate::edit::edit;
use crate::tape::Tape;
use raft_kv_cli::shared::EXIT_USAGE;
use raft_kv_server::BootstrapMode;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

/// Flags and values used for both programs.
const COMMON_WORDS: [&str; 20] = [
    "--cluster",
    "--help",
    "--version",
    "-h",
    "--",
    "--cluster=a:1,b:2",
    "0",
    "1",
    "2",
    "50",
    "0.5",
    "18446744073709551615",
    "-1",
    "localhost:8001",
    "a:1,b:2,c:3",
    "[::1]:8001",
    "a:1,a:1",
    "",
    "; ",
    "\n\n",
];

const NODE_WORDS: [&str; 6] =
    ["--id", "--id=1", "--join", "--listen", "--data-dir", "--lease-reads"];

const CLIENT_WORDS: [&str; 30] = [
    "set",
    "get",
    "delete",
    "list",
    "status",
    "member",
    "transfer",
    "completions",
    "help",
    "add",
    "promote",
    "remove",
    "replace",
    "--dry-run",
    "--learner",
    "--if-absent",
    "--if-value",
    "--if-value=v",
    "--if-revision",
    "--if-revision=7",
    "--limit",
    "--limit=3",
    "--keys-only",
    "--timeout",
    "--timeout=5",
    "--json",
    "--raw",
    "bash",
    "key",
    "value",
];

/// Parses a command line of known words, some of them mutated.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    match tape.below(2) {
        0 => node(&line("raft-kv", &NODE_WORDS, &mut tape)),
        _ => client(&line("raft-cli", &CLIENT_WORDS, &mut tape)),
    }
}

fn line(program: &str, own: &[&str], tape: &mut Tape) -> Vec<OsString> {
    let words = [own, &COMMON_WORDS].concat();
    let mut line = vec![OsString::from(program)];
    while !tape.is_empty() && line.len() < 16 {
        let mut word = tape.pick(&words).as_bytes().to_vec();
        for _ in 0..tape.below(8).saturating_sub(4) {
            edit(&mut word, tape);
        }
        line.push(OsString::from_vec(word));
    }
    line
}

fn node(line: &[OsString]) {
    match raft_kv_program::parse(line.to_vec()) {
        Ok(raft_kv_program::Parsed::Run { options, .. }) => {
            assert!(options.id.0 > 0, "{line:?}");
            if let BootstrapMode::Cluster(addresses) = options.mode {
                let position = addresses.iter().position(|it| *it == options.address);
                let index = Some(options.id.0 as usize - 1).filter(|it| *it < addresses.len());
                assert_eq!(position, index, "{line:?}");
            }
        }
        Ok(raft_kv_program::Parsed::Demo(_) | raft_kv_program::Parsed::Task(_)) => {}
        Ok(raft_kv_program::Parsed::Print(text)) => {
            assert!(!text.to_string().is_empty(), "{line:?}");
        }
        Err(error) => {
            assert_eq!(error.exit, EXIT_USAGE, "{line:?}: {error:?}");
            assert_usage_error(&error.message, line);
        }
    }
}

fn client(line: &[OsString]) {
    match raft_kv_cli::testing::parse(line.to_vec()) {
        Ok(raft_kv_cli::testing::Parsed::Command(_)) => {}
        Ok(raft_kv_cli::testing::Parsed::Print(text)) => {
            assert!(!text.to_string().is_empty(), "{line:?}");
        }
        Err(error) => assert_usage_error(&error, line),
    }
}

fn assert_usage_error(sentence: &str, line: &[OsString]) {
    assert!(!sentence.contains('\n') && sentence.contains("; "), "{line:?}: {sentence}");
}
