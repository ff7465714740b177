use crate::document::Format::{self, Env, Json, Properties, Toml, Yaml};
use crate::document::{Entry, Updated, is_placeholder};
use raft_kv_protocol::bytes::Bytes;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

/// Updates `text` after the `changes` to its keys: `name=value` sets a key, and `name` deletes it.
fn try_update(format: Format, text: &str, changes: &[&str]) -> Result<Updated, String> {
    let old = format.read(text, b"").unwrap().entries;
    let mut keys = BTreeMap::from_iter(old.iter().map(|it| (it.name.clone(), it.value.clone())));
    for change in changes {
        match change.split_once('=') {
            Some((name, value)) => keys.insert(name.into(), value.into()),
            None => keys.remove(&Bytes::from(*change)),
        };
    }
    let stored = Vec::from_iter(keys.into_iter().map(|(name, value)| Entry::new(name, value)));
    format.update(text, &old, &stored, b"")
}

#[track_caller]
fn check(format: Format, text: &str, changes: &[&str], expected: &str) {
    assert_eq!(try_update(format, text, changes).unwrap().text, expected);
}

const YAML: &str = "\
# The head
base: &base
  image: web:1   # pinned
  debug: no
  env: &env {A: '1', B: two}
volumes:
  data:
limits:
  nvidia.com/gpu: 1
resources: {}
  # cpu: 1
web:
  <<: *base
  port: \"5432\"
  args:
  # first
  - a
  - name: x   # second
    mode: 0644
  - [1, off]
  script: |
    one
      two

  more: *env
  ports: !override [80]
jobs: [*env, {<<: *env, C: !!str 3}]
---
port: 2
";

const JSON: &str = r#"// The head
{
    "strict": false, // on purpose
    "port": "80",
    "none": null,
    "files": ["a", "b"],
    "options": {},
    "inline": { "a": 1, "b": 2.50 },
    "dependencies": {
        "@angular/core": "^1",
        "left": [
            {"a": 1}
        ]
    }
}
"#;

const TOML: &str = r#"# The head
width = 80 # columns
name = 'x'
day = 2027-03-01
a.b = 1_000
inline = { a = 1, b = "2" }
list = [
    "a", # first
    "b",
]

[empty]

[tool.x]
"a/b" = true

[[bin]]
name = "one" # first

[[bin]]
name = "two"
"#;

const ENV: &str = "# The head\nexport A=1 # one\nB=\"${A} x\"\nC='a\nb'\n\nD=\nE: 5\n";

const PROPERTIES: &str = "# C:\\users\na.b = 1\nlong: one, \\\n    two\nurl=http://x\nflag\n";

const SAMPLES: [(Format, &str); 5] =
    [(Yaml, YAML), (Json, JSON), (Toml, TOML), (Env, ENV), (Properties, PROPERTIES)];

#[test]
fn changed_key_keeps_its_type_and_all_else_stays() {
    for (format, text) in SAMPLES {
        check(format, text, &[], text);
    }
    for (format, text, change, before, after) in [
        (Yaml, YAML, "web/port=6543", "\"5432\"", "\"6543\""),
        (Yaml, YAML, "limits/nvidia.com/gpu=2", "gpu: 1", "gpu: 2"),
        (Yaml, YAML, "volumes/data=x", "data:", "data: x"),
        (Yaml, YAML, "web/script=1\n2\n", "one\n      two", "1\n    2"),
        (Yaml, YAML, "web/ports=[80, 81]", "[80]", "[80, 81]"),
        (Yaml, YAML, "---2/port=3", "port: 2", "port: 3"),
        (Yaml, "a: no\n", "a=yes", "no", "yes"),
        (Yaml, "a: 0644\n", "a=0600", "0644", "0600"),
        (Yaml, "a: web:1 # c\n", "a=web:2", "web:1", "web:2"),
        (Yaml, "a: v1\n", "a=1.10", "v1", "\"1.10\""),
        (Yaml, "a: 8080:80\n", "a=22:22", "8080:80", "\"22:22\""),
        (Yaml, "a: x\n", "a=b #c", "x", "\"b #c\""),
        (Yaml, "a: 'x'\n", "a=true", "'x'", "'true'"),
        (Yaml, "a: x\r\nb: 1\r\n", "a=y\nz", "x", "|-\r\n  y\r\n  z"),
        (Json, JSON, "strict=true", "false", "true"),
        (Json, JSON, "port=81", "\"80\"", "\"81\""),
        (Json, JSON, "inline/b=3.10", "2.50", "3.10"),
        (Json, JSON, r#"files=["a","c","b"]"#, r#"["a", "b"]"#, r#"["a", "c", "b"]"#),
        (Toml, TOML, "width=100", "80", "100"),
        (Toml, TOML, "day=2028-01-01", "2027-03-01", "2028-01-01"),
        (Toml, TOML, "inline/b=3", "\"2\"", "\"3\""),
        (Toml, TOML, r#"bin=[{"name":"1"},{"name":"two"}]"#, "\"one\"", "\"1\""),
        (Toml, TOML, r#"list=["a","b","c"]"#, "\"b\",\n", "\"b\",\n    \"c\",\n"),
        (Env, ENV, "E=a b", "5", "'a b'"),
        (Env, "A=1 # c\r\n", "A=", "1", "''"),
        (Properties, PROPERTIES, "long=ü", "one, \\\n    two", "\\u00fc"),
        (Properties, PROPERTIES, "flag=1", "flag", "flag=1"),
    ] {
        let updated = try_update(format, text, &[change]).unwrap();
        assert_eq!(updated.text, text.replacen(before, after, 1));
        assert_eq!(updated.guessed.is_empty(), change != "volumes/data=x", "{change}");
    }
}

#[test]
fn value_that_does_not_fit_its_type_is_reported_as_a_guess() {
    let updated = try_update(Json, r#"{"a": 1}"#, &["a=auto", "b=2", "c=x"]).unwrap();
    assert_eq!(updated.text, r#"{"a": "auto", "b": 2, "c": "x"}"#);
    assert_eq!(updated.guessed, ["a", "b"].map(Bytes::from));
}

#[test]
fn keys_come_and_go_in_the_style_of_their_map() {
    let yaml =
        "a:\n    x: 1 # one\n    y:\n      z: 2\n      # about z\n# about b\nb: {p: 1, q: 2}\n";
    let expected = "a:\n    x: 1 # one\n    w:\n      v: u\n# about b\nb: {q: 2, r: s}\nc: d\n";
    check(Yaml, yaml, &["a/y/z", "a/w/v=u", "b/p", "b/r=s", "c=d"], expected);
    let json = "{\n\t\"a\": 1, // one\n\t\"b\": 2 // two\n}";
    check(Json, json, &["b"], "{\n\t\"a\": 1 // one\n}");
    let expected = "{\n\t\"b\": 2, // two\n\t\"c\": {\n\t\t\"d\": \"e\"\n\t}\n}";
    check(Json, json, &["a", "c/d=e"], expected);
    check(Json, r#"{"@a/b": "1"}"#, &["@c/d=x"], r#"{"@a/b": "1", "@c/d": "x"}"#);
    check(Yaml, ".: {a: b}\n./c: {a: b}\n", &["./c/d=e"], ".: {a: b}\n./c: {a: b, d: e}\n");
    let expected = "b = 2\nc = \"x\"\n\n[d]\ne = \"f\"\n";
    check(Toml, "a = 1\nb = 2\n", &["a", "c=x", "d/e=f"], expected);
    check(Toml, "[a]\nb = 1\n", &["a/b", "a=2"], "a = 2\n");
    check(Properties, "a=1,\\\n", &["b=2"], "a=1,\\\n\nb=2\n");
    check(Env, "A=1\r\nB=2", &["A", "C=3"], "B=2\r\nC=3\r\n");
    check(Properties, "a=1\\\n  2\nb=2\n", &["a", "c d= x"], "b=2\nc\\ d=\\ x\n");
}

#[test]
fn empty_map_of_a_chart_is_filled() {
    let expected = "a: # none\n  b:\n    c: d\n  # b: 1\nz:\n  x: w\n";
    check(Yaml, "a: {} # none\n  # b: 1\nz:\n", &["a/b/c=d", "z/x=w"], expected);
    check(Yaml, expected, &["a={}", "z="], expected);
    assert!(try_update(Yaml, expected, &["a=1"]).unwrap_err().contains("a map has its name"));
}

#[test]
fn list_keeps_the_types_and_comments_of_its_elements() {
    let text = "a:\n- no # one\n- mode: 0644 # two\n  80: x\n- gone\n";
    let expected = "a:\n- first\n- no # one\n- mode: 0600 # two\n  80: x\n";
    check(Yaml, text, &[r#"a=["first","no",{"mode":"0600","80":"x"}]"#], expected);
    check(Yaml, "a: [{80: no}]\n", &[r#"a=[{"80":"no"},"on"]"#], "a: [{80: no}, \"on\"]\n");
}

/// Checks the text after one `change`, and whether a warning names its key.
#[track_caller]
fn check_guess(format: Format, text: &str, change: &str, expected: &str, is_guess: bool) {
    let updated = try_update(format, text, &[change]).unwrap();
    assert_eq!((&*updated.text, !updated.guessed.is_empty()), (expected, is_guess), "{change}");
}

#[test]
fn edited_element_is_modelled_on_the_one_that_it_resembles() {
    let (a, b) = ("- name: a\n  mode: 0644\n  x: no\n", "- name: b\n  mode: \"0755\"\n  x: 'no'\n");
    let text = format!("c:\n{a}{b}");
    let change = r#"c=[{"name":"b2","mode":"0755","x":"no"}]"#;
    check_guess(Yaml, &text, change, &format!("c:\n{}", b.replace(": b", ": b2")), false);
    let change = r#"c=[{"name":"z"},{"name":"a2","mode":"0644","x":"no"}]"#;
    let expected = format!("c:\n- name: z\n{}", a.replace(": a", ": a2"));
    check_guess(Yaml, &text, change, &expected, false);
    let change = r#"c=[{"name":"b","mode":"0700","x":"no"},{"name":"a","mode":"0600","x":"no"}]"#;
    let expected = format!("c:\n{}{}", b.replace("755", "700"), a.replace("644", "600"));
    let updated = try_update(Yaml, &text, &[change]).unwrap();
    assert_eq!(updated.text, expected);
    let text = "[[c]]\nn = 1\n\n[[c]]\nn = 2\n";
    let change = r#"c=[{"n":1},{"n":2},{"n":3}]"#;
    check_guess(Toml, text, change, &format!("{text}\n[[c]]\nn = 3\n"), false);
}

#[test]
fn ambiguous_scalar_without_a_clear_model_is_reported() {
    check_guess(Yaml, "c: [0644]\n", r#"c=["0600"]"#, "c: [0600]\n", false);
    check_guess(Yaml, "c: [no, 'no']\n", r#"c=["no"]"#, "c: [no]\n", true);
    let change = r#"c=[{"m":"0644"},{"m":"0600"}]"#;
    check_guess(Yaml, "c: [{m: 0644}]\n", change, "c: [{m: 0644}, {m: \"0600\"}]\n", true);
}

#[test]
fn value_fits_only_if_the_readers_of_the_old_one_agree() {
    for (before, value, after, is_guess) in [
        ("true", "n", "\"n\"", true),
        ("true", "tRUE", "\"tRUE\"", true),
        ("true", "no", "no", true),
        ("no", "true", "true", false),
        ("5", "08", "\"08\"", true),
        ("5", "010", "\"010\"", true),
        ("5", "1e3", "\"1e3\"", true),
        ("5", "1.50", "1.50", true),
        ("0644", "0855", "\"0855\"", true),
        ("1e3", "2e3", "2e3", false),
        ("2027-01-01", "2027-02-28", "2027-02-28", false),
        ("2027-01-01", "2027-02-30", "\"2027-02-30\"", true),
        ("!!int \"3\"", "4", "!!int 4", false),
        ("!!int \"3\"", "auto", "auto", true),
        ("!!float 3", "4", "!!float 4", false),
        ("!!str 3", "4", "!!str \"4\"", false),
    ] {
        let [text, expected] = [before, after].map(|it| format!("a: {it}\n"));
        check_guess(Yaml, &text, &format!("a={value}"), &expected, is_guess);
    }
    check_guess(Toml, "a = 1\n", "a=1.5", "a = 1.5\n", true);
    check_guess(Toml, "a = 1.5\n", "a=2", "a = 2\n", true);
    check_guess(Json, r#"{"a": 1}"#, "a=1.5", r#"{"a": 1.5}"#, false);
}

#[test]
fn documents_come_and_go_and_the_others_keep_their_numbers() {
    let (two, three) = ("a/z: 1\n---\nb: 2\n", "a/z: 1\n---\nb: 2\n---\nc: w\n");
    let gap = "a/z: 1\n---\n---\nc: w\n";
    check_guess(Yaml, two, "---3/c=w", three, false);
    check(Yaml, three, &["---3/c"], two);
    check(Yaml, three, &["---2/b"], gap);
    check(Yaml, gap, &["---2/b=2"], three);
    check(Yaml, "a/z: 1\n", &["---3/c=w"], gap);
    check(Yaml, "'---2': {b: 1}\n", &["---2/b=2"], "'---2': {b: 2}\n");
    let export = Yaml.write(&[Entry::new("---3/c", "w"), Entry::new("a", "1")], b"").unwrap();
    assert!(export.contains("a: 1\n---\n---\nc: w\n"), "{export}");
}

#[test]
fn comments_stay_when_their_neighbours_change() {
    check(Toml, "# Licence\n\n# About a\na = 1\nb = 2\n", &["a"], "# Licence\n\nb = 2\n");
    check(Toml, "# Licence\n\n[a]\nx = 1\n\n[b]\nx = 2\n", &["a/x"], "# Licence\n\n[b]\nx = 2\n");
    let text = "c:\n- a: 1 # one\n  # two\n  b: 2\n";
    check(Yaml, text, &[r#"c=[{"a":1,"b":2,"d":3}]"#], &format!("{text}  d: 3\n"));
    check(Yaml, text, &[r#"c=[{"a":1}]"#], "c:\n- a: 1 # one\n  # two\n");
    check(Yaml, text, &[r#"c=[{"a":1,"d":3,"b":2}]"#], &text.replace("one\n", "one\n  d: 3\n"));
    let toml = "[[c]]\n# one\na = 1\nb = 2 # two\n";
    check(Toml, toml, &[r#"c=[{"a":1,"d":3,"b":2}]"#], &toml.replace("b =", "d = 3\nb ="));
    let toml = "a = 1\n\n# Network\n\n# About b\nb = 2\nc = 3\n";
    check(Toml, toml, &["b"], "a = 1\n\n# Network\n\nc = 3\n");
    check(Yaml, "c: [a: 1]\n", &[r#"c=[{"a":1,"b":2}]"#], "c: [{a: 1, b: 2}]\n");
}

#[test]
fn key_changes_alone_although_others_share_its_node() {
    let text = "a: &a\n  x: no\n  y: 1\nb: *a\nc:\n  <<: *a\n";
    check(Yaml, text, &["a/y=2", "b/y=2", "c/y=2"], &text.replace('1', "2"));
    check(Yaml, text, &["c/y=2"], &format!("{text}  y: 2\n"));
    let expected = "a: &a\n  x: no\n  y: 2\nb:\n  x: no\n  y: 1\nc:\n  <<: *a\n  y: 1\n";
    check(Yaml, text, &["a/y=2"], expected);
    check(Yaml, text, &["c/y"], &text.replace("<<: *a", "x: no"));
    check(Yaml, text, &["a/x", "a/y"], "b:\n  x: no\n  y: 1\nc:\n  x: no\n  y: 1\n");
    check(Env, "A=1\nB=${A}\n", &["A=2"], "A=2\nB=1\n");
    check(Env, "A=1\nB=${A}\n", &["A=2", "B=2"], "A=2\nB=${A}\n");
}

#[test]
fn export_keeps_its_marks_at_both_ends() {
    for format in [Yaml, Json, Toml, Env, Properties] {
        let export = |entries: &[Entry]| format.write(entries, b"").unwrap();
        check(format, &export(&[]), &["a=x"], &export(&[Entry::new("a", "x")]));
        if format.has_comments() {
            let noted = |entries: &[Entry]| format!("# Above\n{}\n# Below\n", export(entries));
            check(format, &noted(&[]), &["a=x"], &noted(&[Entry::new("a", "x")]));
        }
    }
}

#[test]
fn any_changes_give_a_file_that_has_the_stored_keys() {
    let values = [
        "",
        "1",
        "no",
        "x y",
        "a: b, #c",
        "it's \"$A\" \\",
        "é\n  two\n",
        " one\n\n",
        "{}",
        "[]",
        r#"["a",{"name":"x","mode":"0600"},[1,"off"],"z\n"]"#,
        r#"[{"name":"x","new":{"a":"no\n"},"mode":"0644","z":[1]},{"n":1,"name":"one"}]"#,
        r#"[{"mode":"0644"},{"name":"one","t":{"u":1},"v":2},{"A":"1","B":"two","D":1}]"#,
        r#"[{"name":"two"},{"B":"two","A":"1"},{"name":"one"}]"#,
    ];
    let mut random = Pcg32::seed_from_u64(1);
    let mut below = |bound: usize| random.next_u32() as usize % bound;
    for round in 0..400 {
        let (format, text) = SAMPLES[[0, 0, 0, 1, 2, 3, 4][round % 7]];
        let mut text = text.to_owned();
        for _ in 0..4 {
            let old = format.read(&text, b"").unwrap().entries;
            let mut keys = BTreeMap::from_iter(old.iter().map(|it| (it.name.clone(), it.clone())));
            for number in 0..=below(3) {
                let Some(Entry { name, .. }) = old.get(below(old.len().max(1))) else { break };
                let new = |sign| format!("{}{sign}{round}n{number}", str::from_utf8(name).unwrap());
                let name: Bytes = match below(6) {
                    0 => {
                        keys.remove(name);
                        continue;
                    }
                    1 => new('_').as_str().into(),
                    2 if format.is_nested() => new('/').as_str().into(),
                    _ => name.clone(),
                };
                keys.insert(name.clone(), Entry::new(name, values[below(values.len())]));
            }
            let mut stored = Vec::from_iter(keys.into_values());
            let updated = format.update(&text, &old, &stored, b"");
            let updated = updated.unwrap_or_else(|it| panic!("{it}\n{text}\n{stored:?}"));
            let has = |name: &[u8]| updated.entries.iter().any(|it| it.name.starts_with(name));
            stored.retain(|it| {
                let is_filled = is_placeholder(&it.value) && has(&[&it.name[..], b"/"].concat());
                !is_filled || updated.entries.contains(it)
            });
            assert_eq!(format.read(&updated.text, b"").unwrap().entries, stored, "{text}");
            text = updated.text;
        }
    }
}
