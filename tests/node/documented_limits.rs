//! Checks the table in docs/reference/limits.md against the code.

use raft_kv_launcher::binary;
use raft_kv_protocol::{api, config, time};
use raft_kv_server::{NodeOptions, testing};
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

/// It is read at run time, so that an edit does not rebuild these tests.
static PAGE: LazyLock<String> = LazyLock::new(|| {
    fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/limits.md"))
        .unwrap()
});

#[derive(Debug, PartialEq)]
enum Value {
    Count(u64),
    Bytes(u64),
    Time(Duration),
}

#[test]
fn the_table_has_every_limit_once_and_with_its_value() {
    let mut actual = BTreeMap::from_iter(limits());
    for (name, documented, _) in rows() {
        let Some(value) = actual.remove(name) else {
            panic!(
                "the row `{name}` is repeated, or tests/node/documented_limits.rs does not know it"
            );
        };
        assert_eq!(parse(documented), value, "correct the row `{name}`");
    }
    assert!(actual.is_empty(), "add a row for each of {actual:?}");
}

#[test]
fn every_flag_in_the_table_exists() {
    for (name, _, flag) in rows().filter(|(_, _, flag)| !flag.is_empty()) {
        let (subcommand, flag) = flag.rsplit_once(' ').unwrap_or(("", flag));
        let is_in_cli = describe(&format!("raft-cli {subcommand}"), flag).is_some();
        let is_in_node = subcommand.is_empty() && describe("raft-kv", flag).is_some();
        assert!(is_in_cli || is_in_node, "the row `{name}` names the unknown flag {flag}");
    }
}

/// The name of each row, and its value in the code.
fn limits() -> Vec<(&'static str, Value)> {
    use Value::{Bytes, Count, Time};
    let count = |count: usize| Count(count as u64);
    let bytes = |bytes: usize| Bytes(bytes as u64);
    let node = NodeOptions::initial_member(1, &["localhost:8001"], "data");
    let (limits, timing, history) =
        (config::Limits::default(), &node.timing, node.history_retention);
    vec![
        ("request-size", bytes(node.request_bytes_max)),
        ("request-size-ceiling", bytes(config::REQUEST_BYTES_CEILING)),
        ("txn-operations", count(node.txn_ops_max)),
        ("txn-operations-ceiling", count(config::TXN_OPS_CEILING)),
        ("txn-elements", count(api::ELEMENTS_MAX)),
        ("txn-count", count(api::TXNS_MAX)),
        ("txn-depth", count(api::DEPTH_MAX)),
        ("txn-overlap", count(api::OVERLAP_MAX)),
        ("compared-size", bytes(raft_kv_store::COMPARED_BYTES_MAX)),
        ("sorted-size", bytes(raft_kv_store::SORTED_BYTES_MAX)),
        ("page-keys", count(limits.list_keys_max)),
        ("page-size", bytes(limits.list_bytes_max)),
        ("small-value-size", bytes(limits.values.inline_bytes_max)),
        ("history-age", Time(history.age.unwrap())),
        ("history-size", Bytes(history.bytes.unwrap())),
        ("history-age-min", Time(history.age_min.unwrap())),
        ("undo-retention", Time(node.undo_retention)),
        ("lease-ttl-min", Time(Duration::from_secs(api::TTL_MIN))),
        ("lease-ttl-max", Time(Duration::from_secs(api::TTL_MAX))),
        ("sessions", count(limits.sessions_max)),
        ("alarms", count(api::ALARMS_MAX)),
        ("name-size", bytes(api::NAME_BYTES_MAX)),
        ("auth-size", bytes(raft_kv_store::auth::AUTH_BYTES_MAX)),
        ("token-lifetime", Time(node.admission.token_lifetime)),
        ("bcrypt-cost-max", Count(u64::from(*raft_kv_net::password::BCRYPT_COSTS.end()))),
        ("members", count(limits.members_max)),
        ("address-size", bytes(limits.address_bytes_max)),
        ("promotion-lag", Count(limits.promotion_lag_max)),
        ("election-timeout", Time(timing.election_timeout_min)),
        ("heartbeat-interval", Time(timing.heartbeat_interval)),
        ("request-timeout", Time(timing.request_timeout)),
        ("call-timeout", Time(timing.call_timeout())),
        ("lag-limit", Time(timing.lag_limit())),
        ("clock-tolerance", Time(time::CLOCK_TOLERANCE)),
        ("state-check-interval", Time(timing.state_check_interval.unwrap())),
        ("memory-min", Bytes(testing::MEMORY_BYTES_MIN)),
        ("log-space", Bytes(raft_kv_log::space::LOG_BYTES)),
        ("wal-dir-size", wal_dir_size()),
        ("watch-progress-interval", Time(node.watch_progress_interval)),
        ("slow-request", Time(Duration::from_millis(node.slow_request_ms))),
        ("requests-in-flight", count(testing::IN_FLIGHT_MAX)),
        ("pending-connections", count(testing::PENDING_MAX)),
        ("anonymous-connection-age", Time(testing::ANONYMOUS_AGE_MAX)),
        ("client-timeout", default_time("raft-cli", "--timeout", "s")),
        ("lock-ttl", default_time("raft-cli lock", "--ttl", "s")),
        ("register-ttl", default_time("raft-cli register", "--ttl", "s")),
        ("full-backup-interval", default_time("raft-cli backup", "--full-interval", "")),
        ("archive-retention", default_time("raft-cli backup", "--retention", "")),
        ("archive-lag", Time(raft_kv_admin::health::ARCHIVE_AGE_MAX)),
        ("certificate-lifetime", default_time("raft-cli certs init", "--days", "d")),
    ]
}

/// The name, the value and the flag of each row of the first table, without its subheadings.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let is_row = |line: &&str| line.starts_with('|');
    let table = PAGE.lines().skip_while(move |line| !is_row(line)).take_while(is_row).skip(2);
    table.filter(|row| !row.starts_with("| **")).map(|row| {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        (cells[1], cells[2], cells[3])
    })
}

/// Parses a value such as `16,384`, `1.5 MiB` or `10 minutes`.
fn parse(text: &str) -> Value {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    let number: f64 = number.replace(',', "").parse().unwrap_or_else(|_| panic!("{text}"));
    let times = |factor: u64| (number * factor as f64).round() as u64;
    let millis = |factor| Value::Time(Duration::from_millis(times(factor)));
    match unit {
        "" => Value::Count(times(1)),
        "bytes" => Value::Bytes(times(1)),
        "MiB" => Value::Bytes(times(1 << 20)),
        "GiB" => Value::Bytes(times(1 << 30)),
        "ms" => millis(1),
        "s" => millis(1_000),
        "minutes" => millis(60_000),
        "hour" | "hours" => millis(3_600_000),
        "days" => millis(86_400_000),
        _ => panic!("`{text}` has an unknown unit"),
    }
}

/// This size is advice, which only the help gives.
fn wal_dir_size() -> Value {
    let help = describe("raft-kv", "--wal-dir").unwrap();
    parse(help.split_once("at least ").unwrap().1)
}

/// The default of a flag for a duration. `unit` is that of a bare number.
fn default_time(command: &str, flag: &str, unit: &str) -> Value {
    let help = describe(command, flag).unwrap_or_else(|| panic!("{command} lacks {flag}"));
    let default = help.split_once("[default: ").and_then(|(_, rest)| rest.split_once(']'));
    let (default, _) = default.unwrap_or_else(|| panic!("{flag} has no default in: {help}"));
    Value::Time(raft_kv_admin::typed::duration(&format!("{default}{unit}")).unwrap())
}

/// What the help of a command says about one of its flags, on one line.
fn describe(command: &str, flag: &str) -> Option<String> {
    let mut words = command.split_whitespace();
    let mut program = Command::new(binary(words.next().unwrap()));
    let output = program.args(words).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{command} --help has failed");
    let help = String::from_utf8(output.stdout).unwrap();
    // A description is indented further than the line that starts it.
    let is_description = |line: &&str| line.is_empty() || line.starts_with("       ");
    let starts_entry = |line: &&str| {
        let mut names = line.split_whitespace().take_while(|word| word.starts_with('-'));
        !is_description(line) && names.any(|name| name == flag)
    };
    let mut lines = help.lines().skip_while(|line| !starts_entry(line));
    let entry = [lines.next()?].into_iter().chain(lines.take_while(is_description));
    Some(Vec::from_iter(entry.flat_map(str::split_whitespace)).join(" "))
}
