use super::Format::{Env, Json, Jsonl, Properties, Toml, Yaml};
use super::*;
use raft_kv_backup::Progress;
use raft_kv_protocol::text::display;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;
use std::path::Path;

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
        (Properties, "a=007\nb:1.10\nc no\nd = 1234567890\\\n  1234567890\\"),
        (Env, "a=007\nb=1.10\nexport c = no # or yes\nd=\"12345678901234567890\""),
    ] {
        assert_eq!(read(format, text), expected, "{format:?}");
        assert_eq!(read(format, &text.replace('\n', "\r\n")), expected, "{format:?}");
    }
    assert_eq!(read(Toml, "a = 1_000\nb = 2027-03-01"), ["a=1_000", "b=2027-03-01"]);
}

#[test]
fn env_is_read_as_compose_reads_it() {
    for (line, value) in [
        ("A=$$2y$$05$$hash", "$2y$05$hash"),
        (r#"A="pa$$w\$x 5$ $1""#, "pa$w$x 5$ $1"),
        ("A=#fff", "#fff"),
        ("A= #fff", "#fff"),
        ("A=a\t#b #c", "a\t#b"),
        (r"A=\\host\new", r"\\host\new"),
        (r"A='$x\n\''", r"$x\n'"),
        (r#"A="\`\f\0101\n\\\"""#, "\\`\x0cA\n\\\""),
        ("A=it's so", "it's so"),
        ("A='a\r\nb' # c\r", "a\r\nb"),
        ("b=1\nA:${b}-$b", "1-1"),
    ] {
        assert_eq!(Env.read(line, b"").unwrap().entries[0], Entry::new("A", value), "{line}");
    }
}

#[test]
fn env_line_that_compose_might_read_otherwise_is_refused() {
    let doubled = (1..60).map(|n| format!("k{n}=$k{0}$k{0}\n", n - 1));
    let bomb = "k0=x\n".to_owned() + &String::from_iter(doubled);
    for (text, cause) in [
        ("A=pa$word", "from its environment"),
        ("b=1\nA=${b:-2}", "from its environment"),
        ("A", "NAME=VALUE"),
        (r#"A="\01""#, "octal"),
        ("A='a' B=b", "after the closing quote"),
        ("# comment\rA=1\rB=2\r", "carriage return"),
        (&bomb, "far larger"),
    ] {
        assert!(error(Env, text).contains(cause), "{}", error(Env, text));
    }
}

#[test]
fn properties_are_read_as_java_reads_them() {
    let text = "# C:\\users\ndir=C:\\\\data\ngreeting=Gr\\u00fcße\nroom\\ 1=hall #2\n";
    assert_eq!(read(Properties, text), ["dir=C:\\data", "greeting=Grüße", "room 1=hall #2"]);
    assert!(error(Properties, "a=1\nb=C:\\users\n").starts_with("line 2,"));
}

#[test]
fn yaml_of_compose_is_read() {
    let text = "a:\n  test: [\n    \"CMD\",\n  ]\n  ports: !reset []\n  dns: !override [x]\n";
    assert_eq!(read(Yaml, text), [r#"a/dns=["x"]"#, "a/ports=[]", r#"a/test=["CMD"]"#]);
}

#[test]
fn errors_repeat_no_value() {
    for (format, text) in [
        (Yaml, "a: !7hidden"),
        (Yaml, "a: *7hidden"),
        (Json, r#"{"a": 7hidden}"#),
        (Toml, "a = 7hidden"),
        (Env, "a=$hidden"),
        (Properties, "a=\\uhidden"),
        (Jsonl, r#"{"name": "a", "value": 777}"#),
        (Jsonl, r#""hidden""#),
    ] {
        let error = error(format, text);
        assert!(!error.contains("hidden") && !error.contains("777"), "{error}");
    }
}

#[test]
fn long_name_is_not_copied_into_thousands_of_keys() {
    let members = Vec::from_iter((0..5_000).map(|n| format!("\"k{n}\": 1"))).join(",");
    let text = format!("{{\"{}\": {{{members}}}}}", "x".repeat(100_000));
    assert!(error(Json, &text).contains("far larger than the file"));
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
        ("a: !vault x", "this tag"),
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
    for format in [Json, Yaml, Toml, Env, Properties, Jsonl] {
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
fn env_export_means_the_same_to_compose_and_a_shell_and_runs_nothing() {
    let write = |name: &str, value: &str| Env.write(&[Entry::new(name, value)], b"");
    for (name, value, line) in [
        ("1x", "1", "export 1x=1"),
        ("a.b", "1", "export a.b=1"),
        ("a", "`x`\r\n\\n", "a='`x`\r\n\\n'"),
        ("a", "it's $5\\", r#"a="it's \$5\\""#),
        ("SECONDS", "30", "SECONDS=30"),
        ("ENV", "production", "ENV=production"),
    ] {
        assert_eq!(write(name, value).unwrap(), format!("{START}\n{line}\n{END}\n"));
    }
    for (name, value) in [("PATH", "/x"), ("OPTIND", "a"), ("PS4", "$(x)"), ("a", "it's `x`")] {
        assert!(write(name, value).unwrap_err().contains(name));
    }
}

#[test]
fn export_guesses_no_type_from_a_name_and_knows_when_it_guesses() {
    let text = "appLabels:\n  enabled: false\n  labels:\n    - team\n";
    let written = Yaml.write(&Yaml.read(text, b"").unwrap().entries, b"").unwrap();
    assert!(written.contains(text), "{written}");
    for value in ["", "no", "5432", "0644", "2027-03-01", "[]"] {
        assert!(Yaml.must_guess(&Entry::new("a", value)), "{value}");
        assert!(!Env.must_guess(&Entry::new("a", value)), "{value}");
    }
    assert!(Json.must_guess(&Entry::new("dependencies/@angular/core", "^1")));
    assert!(!Yaml.must_guess(&Entry::new("db/host.name", "10.0.0.1")));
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
    let (mut random, mut written) = (Pcg32::seed_from_u64(1), [0; 7]);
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
        for (index, format) in [Json, Yaml, Toml, Env, Jsonl, Properties].into_iter().enumerate() {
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
            written[6] += 10;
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
