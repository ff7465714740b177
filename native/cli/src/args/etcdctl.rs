//! The commands and flags of etcdctl that `raft-cli` has under another name.

use clap::error::{ContextKind, ErrorKind};
use std::ffi::OsString;

/// Flags that differ only in their name. They cannot be clap's aliases, because `import-etcd` has
/// flags of these names for its connection to etcd.
const RENAMED: [(&str, &str); 5] = [
    ("--endpoints", "--cluster"),
    ("--cacert", "--ca-file"),
    ("--cert", "--cert-file"),
    ("--key", "--key-file"),
    ("--command-timeout", "--timeout"),
];

/// The unknown flag or command that `error` reports.
fn unknown(error: &clap::Error) -> Option<String> {
    let context = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return None,
    };
    Some(error.get(context)?.to_string())
}

/// Returns `command_line` with our name for the unknown flag that `error` reports. Returns `None`
/// if there is none, or if the flag occurs twice, because one occurrence may then be a value.
pub(super) fn rename(
    error: &clap::Error,
    mut command_line: Vec<OsString>,
) -> Option<Vec<OsString>> {
    let unknown = unknown(error)?;
    let (theirs, ours) = RENAMED.into_iter().find(|(theirs, _)| *theirs == unknown)?;
    let is_flag = |word: &str| word.split('=').next() == Some(theirs);
    let options = command_line.iter_mut().take_while(|word| *word != "--");
    let mut found = options.filter(|word| word.to_str().is_some_and(is_flag));
    let (Some(word), None) = (found.next(), found.next()) else { return None };
    *word = word.to_str()?.replacen(theirs, ours, 1).into();
    Some(command_line)
}

/// A usage error that names our equivalent of the unknown flag or command that `error` reports.
pub(super) fn explain(error: &clap::Error) -> Option<String> {
    let unknown = unknown(error)?;
    let advice = match &unknown[..] {
        "snapshot" => "use raft-cli backup FILE, raft-kv inspect FILE or raft-kv restore FILE",
        "inspect" => "use raft-kv inspect FILE",
        "export" => "use raft-cli backup FILE, or raft-kv export on a stopped node",
        "endpoint" => "use raft-cli status --verbose, or raft-cli doctor for the health",
        "move-leader" => "use raft-cli transfer ID, with a decimal ID",
        "defrag" => "use raft-cli compact, which also frees the space",
        "check" => "use raft-cli bench",
        "version" => "use raft-cli --version, or raft-cli status --verbose for the nodes",
        "make-mirror" => "use etcdctl make-mirror, which works with raft-kv",
        "grant-permission" => "use raft-cli role grant",
        "revoke-permission" => "use raft-cli role revoke",
        "-w" | "--write-out" => "use --json",
        "--print-value-only" => "leave it out, because get KEY prints only the value",
        "--consistency" => "use --local for a serializable read",
        "--dial-timeout" => "use --timeout",
        "--password" => "use --user NAME:PASSWORD, or set RAFT_PASSWORD",
        "--from-key" | "--count-only" | "--sort-by" | "--order" => "see raft-cli txn --help",
        _ => return None,
    };
    Some(format!("raft-cli has no '{unknown}' here; {advice}"))
}

#[cfg(test)]
mod tests {
    fn parse(line: &str) -> Result<String, String> {
        let words = ["raft-cli"].into_iter().chain(line.split(' ')).map(Into::into);
        crate::args::parse(words).map(|it| format!("{it:?}"))
    }

    #[test]
    fn spellings_of_etcdctl_mean_the_same_as_ours() {
        for (theirs, ours) in [
            ("put a b --ttl 1m30s", "set a b --ttl 90"),
            ("del a --command-timeout=500ms", "delete a --timeout 0.5"),
            ("--endpoints http://a:1/,b:2 get a --rev 3", "--cluster a:1,b:2 get a --revision 3"),
            ("watch a --rev 3 --cacert c", "watch a --from-revision 3 --ca-file c"),
            ("--key k --cert=c lock a -- x --key", "--key-file k --cert-file c lock a -- x --key"),
            ("lease timetolive 1f", "lease show 1f"),
        ] {
            assert_eq!(parse(theirs), Ok(parse(ours).unwrap()));
        }
    }

    #[test]
    fn usage_error_names_the_equivalent() {
        for (line, advice) in [
            ("snapshot save x", "raft-cli backup"),
            ("endpoint status", "status --verbose"),
            ("get a -w json", "--json"),
            ("set a b --ttl 1500ms", "whole number"),
        ] {
            assert!(parse(line).unwrap_err().contains(advice), "{line}");
        }
    }
}
