use super::Format::{Env, Json, Jsonl, Toml, Yaml};
use super::*;
use raft_kv_backup::Progress;
use raft_kv_protocol::text::display;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

fn pairs(entries: &[Entry]) -> Vec<String> {
    entries.iter().map(|it| format!("{}={}", display(&it.name), display(&it.value))).collect()
}

fn read(format: Format, text: &str) -> Vec<String> {
    pairs(&format.read(text, b"app/").unwrap().entries)
}

fn error(format: Format, text: &str) -> String {
    format.read(text, b"app/").unwrap_err()
}

#[test]
fn values_stay_as_they_were_written() {
    let expected = ["a=007", "b=1.10", "c=no", "d=12345678901234567890"];
    for (format, text) in [
        (Json, r#"{"a": "007", "b": 1.10, "c": "no", "d": 12345678901234567890}"#),
        (Yaml, "a: 007\nb: 1.10\nc: no\nd: 12345678901234567890"),
        (Toml, "a = '007'\nb = 1.10\nc = 'no'\nd = 12345678901234567890"),
        (Env, "a=007\nb=1.10\nexport c = no # or yes\nd=\"12345678901234567890\""),
    ] {
        assert_eq!(read(format, text), expected, "{format:?}");
        assert_eq!(read(format, &text.replace('\n', "\r\n")), expected, "{format:?}");
    }
    assert_eq!(read(Toml, "a = 1_000\nb = 2027-03-01"), ["a=1_000", "b=2027-03-01"]);
    assert_eq!(
        read(Env, "a=#fff\nb=\\\\host\\new\nc='$x\\n'\nd=\"${x}\\n\"\ne= # none\nf=it's so"),
        ["a=#fff", "b=\\\\host\\new", "c=$x\\n", "d=${x}\n", "e=", "f=it's so"]
    );
}

#[test]
fn list_is_one_value_and_null_is_empty() {
    let expected = [r#"a/list=[1.10,"007",null,{"z":true,"b":"1"}]"#, "a/map={}", "a/none="];
    let yaml = "a:\n  none:\n  map: {}\n  list:\n  - 1.10\n  - 007\n  - ~\n  - {z: true, b: '1'}\n";
    let json =
        r#"{"a": {"none": null, "map": {}, "list": [1.10, "007", null, {"z": true, "b": "1"}]}}"#;
    assert_eq!([read(Yaml, yaml), read(Json, json)], [expected, expected]);
    assert_eq!(read(Toml, "[[a]]\nz = 1\nb = 'x'"), [r#"a=[{"z":1,"b":"x"}]"#]);
}

#[test]
fn yaml_has_quotes_exactly_where_a_reader_would_change_a_value() {
    let values = ["80", "false", "0.5", "007", "1.10", "no", "2027-03-01", "12345678901234567890"];
    for (index, value) in values.into_iter().enumerate() {
        let quote = if index < 3 { "" } else { "\"" };
        let text = Yaml.write(&[Entry::new("a", value)], b"").unwrap();
        assert_eq!(text.lines().nth(1), Some(&*format!("a: {quote}{value}{quote}")));
    }
}

#[test]
fn two_entries_for_one_key_are_an_error_with_both_places() {
    for (format, text) in [
        (Json, "{\"a\": 1,\n\n\"a\": 2}"),
        (Json, "{\"a\": {\"b\": 1},\n\n\"a/b\": 2}"),
        (Yaml, "a: {b: 1}\n\na: {c: 2}"),
        (Toml, "a = 1\n\na = 2"),
        (Toml, "[a]\nb = 1\n[a]"),
        (Env, "a=1\n\nexport a=2"),
        (Jsonl, "{\"name\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"app/a\",\"value\":\"1\"}"),
    ] {
        let error = error(format, text);
        assert!(error.contains("twice, at line 1,") && error.contains("at line 3,"), "{error}");
    }
}

#[test]
fn yaml_expands_aliases_within_a_limit_and_drops_nothing_in_silence() {
    let text = "---\nbase: &base {a: 1, b: 2}\nown:\n  <<: *base\n  b: 3\n---\n";
    assert_eq!(read(Yaml, text), ["base/a=1", "base/b=2", "own/a=1", "own/b=3"]);
    let profiles = Yaml.read("a: 1\n---\na: 2\n", b"").unwrap().entries;
    assert_eq!(pairs(&profiles), ["---2/a=2", "a=1"]);
    assert!(Yaml.write(&profiles, b"").unwrap().contains("\na: 1\n---\na: 2\n"));
    let doubled = (1..60).map(|n| format!("k{n}: &k{n} [*k{0}, *k{0}]\n", n - 1));
    let bomb = "k0: &k0 x\n".to_owned() + &String::from_iter(doubled);
    for (text, cause) in [
        (&*bomb, "aliases make the file"),
        ("a: !vault x", "the tag !vault"),
        ("a: {{ x }}", "in quotes"),
        (&("- ".repeat(200) + "x"), "too deeply"),
    ] {
        assert!(error(Yaml, text).contains(cause), "{}", error(Yaml, text));
    }
}

#[test]
fn exports_of_other_programs_keep_their_bytes_and_leave_out_leased_keys() {
    let consul = r#"[{"key": "app/a", "flags": 0, "value": "/wAB"}]"#;
    let etcdctl = r#"{"header": {"cluster_id": 7, "revision": 3}, "count": 2, "kvs": [
        {"key": "YXBwL2E=", "value": "/wAB"}, {"key": "YXBwL2I=", "lease": 9}]}"#;
    let page = r#"{"key":"app/a","value":{"base16":"ff0001"},"version":1,"lease":null}"#;
    for (format, text) in [(Json, consul), (Json, etcdctl), (Jsonl, page)] {
        assert_eq!(read(format, text), ["a=0xff0001"]);
        assert!(format.read(text, b"other/").unwrap_err().contains("app/a is not under other/"));
    }
}

#[test]
fn export_that_is_cut_anywhere_is_malformed_doubted_or_empty() {
    let entries = ["a", "b", "c"].map(|name| Entry::new(name, "12"));
    for format in [Json, Yaml, Toml, Env, Jsonl] {
        let text = format.write(&entries, b"").unwrap();
        assert_eq!(format.read(&text, b"").unwrap().doubt, None);
        for end in 0..text.trim_end().len() {
            let is_noticed = |it: Document| it.doubt.is_some() || it.entries.is_empty();
            assert!(format.read(&text[..end], b"").ok().is_none_or(is_noticed), "{}", &text[..end]);
        }
    }
}

#[test]
fn export_without_its_end_and_a_list_of_keys_are_not_taken_for_values() {
    let text = Yaml.write(&[Entry::new("a", "34567")], b"").unwrap();
    assert!(error(Yaml, &text[..text.find("567").unwrap()]).contains("has been cut off"));
    let keys_only = r#"{"header": {"cluster_id": 7, "revision": 3}, "kvs": [{"key": "YQ=="}]}"#;
    assert!(Json.read(keys_only, b"").unwrap().may_lack_values);
}

#[test]
fn env_has_no_line_that_is_misread_or_run() {
    assert!(error(Env, "# comment\rA=1\rB=2\r").contains("carriage return"));
    assert_eq!(read(Env, "A: b\n"), ["A=b"]);
    let text = Env.write(&["1x", "a.b", "c"].map(|name| Entry::new(name, "1")), b"").unwrap();
    assert!(text.contains("\nexport 1x=1\nexport a.b=1\nc=1\n"), "{text}");
}

#[test]
fn annotations_of_kubernetes_keep_their_names_and_stay_strings() {
    let text = "grafana.ini:\n  debug: true\npodAnnotations:\n  prometheus.io/scrape: \"true\"\n";
    let written = Yaml.write(&Yaml.read(text, b"").unwrap().entries, b"").unwrap();
    assert!(written.contains(text), "{written}");
}

#[test]
fn whatever_is_written_is_read_back_and_only_json_lines_take_everything() {
    let pieces = [
        "a",
        "b",
        "/",
        "/",
        ".",
        "-",
        " ",
        "0",
        "1",
        "e",
        "\n",
        "\r",
        "\t",
        "'",
        "\"",
        "\\",
        "#",
        ": ",
        "$",
        "`",
        "~",
        "<<",
        "é",
        "\u{85}",
        "\u{2028}",
        "\u{feff}",
        "\0",
        "true",
        "null",
        "{}",
        "[]",
        "[1.0,null]",
        r#"["a\n",{"":-0}]"#,
        "---2/",
        "---",
        "...",
        "export",
        START,
        END,
    ];
    let (mut random, mut written) = (Pcg32::seed_from_u64(1), [0; 6]);
    let progress = Progress::new(false);
    for round in 0..3_000 {
        let mut below = |bound: usize| random.next_u32() as usize % bound;
        let mut word = |range: usize| {
            let text = String::from_iter((0..below(5)).map(|_| pieces[below(range)]));
            [text.as_bytes(), if below(60) == 0 { b"\xff" } else { b"" }].concat()
        };
        let range = [2, 6, pieces.len()][round % 3];
        let map = BTreeMap::from_iter((0..round % 7).map(|_| (word(range), word(pieces.len()))));
        let entries = Vec::from_iter(map.into_iter().map(|(name, value)| Entry::new(name, value)));
        for (index, format) in [Json, Yaml, Toml, Env, Jsonl].into_iter().enumerate() {
            let Ok(text) = format.write(&entries, b"") else { continue };
            let document = format.read(&text, b"").unwrap_or_else(|it| panic!("{it}\n{text}"));
            assert_eq!(
                (pairs(&document.entries), document.doubt),
                (pairs(&entries), None),
                "{text}"
            );
            written[index] += 1;
        }
        let dir = tempfile::tempdir().unwrap();
        if round % 10 == 0 && directory::write(dir.path(), &entries, b"", &progress).is_ok() {
            let mut found = directory::read(dir.path(), &progress).unwrap().entries;
            found.sort_by(|one, other| one.name.cmp(&other.name));
            assert_eq!(pairs(&found), pairs(&entries));
            written[5] += 10;
        }
    }
    assert!(written.iter().all(|count| *count > 500) && written[4] == 3_000, "{written:?}");
}

#[test]
fn directory_never_leads_outside_itself() {
    let (dir, progress) = (tempfile::tempdir().unwrap(), Progress::new(false));
    let write = |name: &str| directory::write(dir.path(), &[Entry::new(name, "x")], b"", &progress);
    for name in ["../a", "/a", ".git/config", "a/.GIT/x"] {
        assert!(write(name).unwrap_err().contains("a file cannot have its name"), "{name}");
    }
    write("a").unwrap();
    assert!(write("b").unwrap_err().contains("is not a key"));
    std::os::unix::fs::symlink("a", dir.path().join("link")).unwrap();
    assert!(write("link").unwrap_err().contains("is a link"));
    assert!(directory::read(dir.path(), &progress).unwrap_err().contains("is a link"));
}

#[test]
fn format_follows_from_the_name() {
    let of = |name: &str| Format::of(Path::new(name));
    assert_eq!([".env", ".env.prod", "a/prod.env"].map(of), [Some(Env); 3]);
    assert_eq!(
        ["A.YML", ".env.json", "json", "a.ini"].map(of),
        [Some(Yaml), Some(Json), None, None]
    );
}
