//! A variable that is unset or empty never makes a command do more than it was meant to.

use crate::auth::{cli, ok};
use crate::harness::{Cluster, CommandOutput, binary};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

/// Each command that changes a cluster. A word with `$` stands for a variable with that value. With
/// all its variables, none of these lines touches the key `other`, its lease or its history.
const LINES: &str = "\
set $app/a $1 --if-value $1
set $app/a $1 --if-revision $2
set $app/a $1 --ttl $60
set $app/a $1 --lease $ff
delete $app/a
delete $app/ --prefix
apply $app/ $FILE --prune --yes
undo $2.. --under $app/ --overwrite --yes
undo $2.. --match $app/* --overwrite --yes
undo $2.. --exclude $other* --overwrite --yes
undo $2.. --namespace $shop --overwrite --yes
undo $2.. --by $ann --overwrite --yes
undo --resume $FILE --yes
revert $app/ --prefix --revision $2 --yes
revert $app/a --revision $2 --yes
purge $app/a --yes
purge $app/ --prefix --yes
lease revoke $ff
lease revoke --owner $ann
lease grant $2
lease keep-alive $ff --once
lock $app/lock --wait $0 -- true
role add $new
role delete $new
role grant $reader $read $app/ --prefix
role grant $reader $read $p --from-key
role grant $reader $read $p $q
role revoke $reader $app/ --prefix
user add $bob --no-password
user passwd $bob --no-password
user grant-role $bob $reader
user revoke-role $bob $reader
user delete $bob
member remove $7
member promote $7
member replace $7 $localhost:1
member update $7 $localhost:1
member add $localhost:1
member set $localhost:1 --dry-run
recover empty $7 --yes
recover writes $7 $app/ --overwrite --yes
restore $FILE
backup --erase $FILE --yes";

/// The commands for which an omission cannot widen a change.
const HARMLESS: [(&str, &str); 5] = [
    (
        "they only read",
        "get list watch export render exec history diff status doctor ui top usage events bundle \
         import-etcd manual completions",
    ),
    ("they have no argument", "txn init upgrade auth alarm"),
    ("they need every argument, and write only their own key", "edit register elect bench"),
    ("they change no cluster", "certs"),
    (
        "their default destroys nothing, as the undo history outlasts a compaction",
        "transfer compact",
    ),
];

/// What no line may change.
fn bystanders(cluster: &Cluster) -> [String; 5] {
    let role = ok(cluster, "role show reader");
    // Whatever the lines grant starts with these letters.
    let wider = role.lines().filter(|line| !line.contains(['/', 'p', 'q']));
    [
        ok(cluster, "list other"),
        ok(cluster, "history other"),
        ok(cluster, "user show ann"),
        ok(cluster, "member list"),
        wider.collect(),
    ]
}

#[test]
fn unset_or_empty_variable_never_selects_more() {
    let cluster = Cluster::start_with_size(1, 0);
    let file = cluster.dir().join("settings.json");
    fs::write(&file, r#"{"a": "2"}"#).unwrap();
    let lease = ok(&cluster, "lease grant 600");
    for line in ["set app/a 1", "set other old", "set other new", "role add reader"] {
        ok(&cluster, line);
    }
    ok(&cluster, &format!("set other/leased 1 --lease {}", lease.trim()));
    ok(&cluster, "user add ann --no-password");
    let before = bystanders(&cluster);

    let mut successes = 0;
    for line in LINES.lines() {
        let words = Vec::from_iter(line.split(' '));
        let variables = (0..words.len()).filter(|index| words[*index].starts_with('$'));
        let omissions = variables.flat_map(|index| [(Some(index), None), (Some(index), Some(""))]);
        for (omitted, replacement) in omissions.chain([(None, None)]) {
            // The address of a new member is tried until the timeout.
            let timeout = if line.contains("localhost") { "0.2" } else { "50" };
            let mut arguments = vec!["--timeout", timeout];
            for (index, word) in words.iter().enumerate() {
                match word.trim_start_matches('$') {
                    _ if Some(index) == omitted => arguments.extend(replacement),
                    "FILE" => arguments.push(file.to_str().unwrap()),
                    word => arguments.push(word),
                }
            }
            let output = cluster.cli(&arguments);
            successes += usize::from(omitted.is_none() && output.code == 0);
            // A usage error comes before any write.
            if output.code != 2 {
                assert_eq!(bystanders(&cluster), before, "{arguments:?}: {output:?}");
            }
        }
    }
    assert!(successes >= 20, "only {successes} lines work with all their variables");
    assert_eq!(bystanders(&cluster), before);
    // The widest acts have a word of their own.
    assert_eq!(cli(&cluster, "recover writes 1 --yes").code, 2);
    ok(&cluster, "role grant reader read --all");
    assert_ne!(bystanders(&cluster)[4], before[4]);
    assert!(ok(&cluster, "revert --all --revision 3 --dry-run").contains("change\tother"));
}

#[test]
fn every_command_is_tried_or_harmless() {
    let help = CommandOutput::run(Command::new(binary("raft-cli")).arg("--help")).stdout;
    let commands = help.split("Global options").next().unwrap().lines();
    let commands = commands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let tried = LINES.lines().filter_map(|line| line.split(' ').next());
    let harmless = HARMLESS.iter().flat_map(|(_, names)| names.split_whitespace());
    assert_eq!(BTreeSet::from_iter(commands), tried.chain(harmless).collect());
}
