//! A short notation for traces.

use raft_kv_check::Suite;

/// Expands lines such as `1 state 2 leader "log":[1]` and `1 recv 2 RequestVote 3`, in which the
/// last plain number is the term. A line that starts with no number is other output.
pub(crate) fn expand(script: &str) -> String {
    String::from_iter(script.lines().map(expand_line))
}

fn expand_line(line: &str) -> String {
    let line = line.trim().trim_end_matches('!');
    if !line.starts_with(|first: char| first.is_ascii_digit()) {
        return format!("{line}\n");
    }
    let (head, fields) = line.split_at(line.find('"').unwrap_or(line.len()));
    let head = Vec::from_iter(head.split_whitespace());
    let known = match head[1..] {
        ["state", term, role] => format!(r#","term":{term},"role":"{role}""#),
        ["send", to, kind, term] => format!(r#","to":{to},"type":"{kind}","term":{term}"#),
        ["recv", from, kind, term] => format!(r#","from":{from},"type":"{kind}","term":{term}"#),
        _ => String::new(),
    };
    // A script leaves out the fields of a request that are zero or empty.
    let defaults = match head.get(3) {
        Some(&"AppendEntries") => r#""entries":[],"leaderCommit":0,"#,
        Some(&"RequestVote") => r#""lastLogIndex":0,"#,
        _ => "",
    };
    let comma = if fields.is_empty() { "" } else { "," };
    let node = head[0];
    let event = head[1];
    format!("{{{defaults}\"node\":{node},\"event\":\"{event}\"{known}{comma}{fields}}}\n")
}

#[track_caller]
pub(crate) fn check(script: &str) -> Suite {
    Suite::check(&[("t", &expand(script))], &[]).expect("the script is a trace")
}
