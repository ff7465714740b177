use super::diff::{self, Mark};
use super::*;
use crate::samples::{DEPLOYMENTS, SECRET_JSON, SECRETS};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;

fn item(key: &str, value: impl AsRef<[u8]>) -> Item {
    let (key, value) = (key.into(), Some(Bytes::copy_from_slice(value.as_ref())));
    let revision = Revision(2);
    Item { key, value, create_revision: revision, mod_revision: revision, version: 1, lease: None }
}

fn format(value: impl AsRef<[u8]>, preferred: Option<Format>, part: usize) -> Formatted {
    Value::of(&item("k", value)).format(preferred, part)
}

/// The removed and added rows of a diff.
fn changes(old: impl AsRef<[u8]>, new: impl AsRef<[u8]>) -> Vec<(Mark, String)> {
    let mut rows = diff::rows(Value::of(&item("k", old)), Value::of(&item("k", new)), None);
    rows.retain(|(mark, _)| matches!(mark, Mark::Removed | Mark::Added));
    rows
}

/// A protobuf field with these bytes.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let length = [0, 7, 14].map(|shift| (bytes.len() >> shift) as u8 & 0x7f);
    [&[number << 3 | 2, length[0] | 0x80, length[1] | 0x80, length[2]], bytes].concat()
}

fn envelope(kind: &str, object: &[u8]) -> Vec<u8> {
    let of = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
    [crate::kubernetes::MAGIC, &field(1, &of), &field(2, object)].concat()
}

#[test]
fn json_is_indented_with_its_tokens_unchanged() {
    let shown = format(r#" {"z":[1.50e+99, null],"a\", [" : { }} "#, None, 0);
    let expected = "{\n  \"z\": [\n    1.50e+99,\n    null\n  ],\n  \"a\\\", [\": {}\n}";
    assert_eq!((shown.format, &*shown.text), (Format::Json, expected));
}

#[test]
fn other_values_fall_back_to_text_or_hex() {
    for text in ["", "7", "[section]", "[1 2]", "[1]]", "[[1]", "[\"a\\"] {
        let shown = format(text, Some(Format::Json), 0);
        assert_eq!((shown.format, &*shown.text), (Format::Text, text));
    }
    let shown = format(b"a\xff", None, 0);
    assert_eq!(shown.text, format!("000000  {:49}a.\n", "61 ff"));
}

#[test]
fn crlf_is_a_line_break_unless_it_makes_a_difference() {
    let shown = format("a\r\nb\r\n", None, 0);
    assert_eq!((&*shown.text, shown.is_crlf), ("a\nb\n", true));
    assert_eq!(format("a\r\nb\n", None, 0).text, "a\\r\nb\n");
    let rows =
        |old: &str, new: &str| [(Mark::Removed, old.to_owned()), (Mark::Added, new.to_owned())];
    assert_eq!(changes("a\r\nb\r\n", "a\r\nB\r\n"), rows("b", "B"));
    assert_eq!(changes("a\r\n", "a\n"), rows(r"a\r", "a"));
}

#[test]
fn parts_cover_the_value_without_splitting_characters() {
    let euros = "€".repeat(20_000);
    let value = format!("[\"{euros}\"]");
    let join = |it| -> String { (0..4).map(|part| format(&value, Some(it), part).text).collect() };
    assert_eq!(join(Format::Text).as_bytes(), value.as_bytes());
    assert_eq!(join(Format::Json), format!("[\n  \"{euros}\"\n]"));
    assert_eq!(format(&value, None, 9).part, 3);
}

#[test]
fn deep_json_has_bounded_output() {
    let value = "[".repeat(750_000) + &"]".repeat(750_000);
    let shown = format(value, None, 40);
    assert!(shown.format == Format::Json && shown.text.len() < 1 << 20);
}

#[test]
fn deployment_has_its_fields_by_name() {
    let text = format(DEPLOYMENTS[1], None, 0).text;
    for part in [
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\n  namespace: default\n",
        "\n  creationTimestamp: 2027-01-01T10:10:00Z\n  labels:\n    app: web\n",
        "\nspec:\n  replicas: 5\n",
        "\n      containers:\n      - name: nginx\n        image: nginx:1.27\n",
        "\n      maxSurge: 25%\n",
        "\n  paused: false\n",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
}

#[test]
fn unknown_kind_has_named_metadata_and_numbered_fields() {
    let spec =
        [&[0x08, 7][..], &field(2, b"hi"), &field(3, &field(1, b"a\nb")), &field(4, &[0xff])];
    let object = [field(1, &field(1, b"one")), field(2, &spec.concat())].concat();
    let expected = "apiVersion: v1\nkind: Widget\nmetadata:\n  name: one\n2:\n  1: 7\n  2: hi\n  \
                    3:\n    1: |\n      a\n      b\n  4: 0xff (1 bytes)";
    assert_eq!(format(envelope("Widget", &object), None, 0).text, expected);
}

#[test]
fn hostile_protobuf_has_bounded_output() {
    let deep = (0..5_000).fold(Vec::new(), |inner, _| field(2, &inner));
    assert!(format(envelope("Widget", &deep), None, 0).text.lines().count() < 30);
    let wide = envelope("Widget", &[0x10, 0].repeat(1_000_000));
    assert!(format(wide, None, usize::MAX).text.ends_with("Show the value as hex."));
    for index in 0..DEPLOYMENTS[0].len() {
        let mut corrupt = DEPLOYMENTS[0].to_vec();
        corrupt[index] ^= 0x82;
        assert!(!format(&corrupt, None, 0).text.is_empty());
    }
}

#[test]
fn summary_names_the_changed_field_rather_than_the_metadata() {
    let summary = |old: &[u8], new: &[u8]| {
        diff::summary(Value::of(&item("k", old)), Value::of(&item("k", new)))
    };
    assert_eq!(summary(DEPLOYMENTS[0], DEPLOYMENTS[1]).unwrap(), "replicas: 3 → 5");
    assert_eq!(summary(SECRETS[0], SECRETS[1]).unwrap(), format!("password: {MASK} changed"));
    let (old, new) =
        (br#"{"metadata":{"n":1},"a":1,"b":1}"#, br#"{"metadata":{"n":2},"a":2,"b":2}"#);
    assert_eq!(summary(old, new).unwrap(), r#""a": 1 → 2, and 1 more"#);
    assert_eq!(summary(b"plain", b"text"), None);
}

#[test]
fn diff_has_only_the_changed_lines_and_is_bounded() {
    let expected = [(Mark::Removed, "b".to_owned()), (Mark::Added, "B".to_owned())];
    assert_eq!(changes("a\nb\nc", "a\nB\nc"), expected);
    let lines =
        |parity| (0..100_000).map(|it| format!("{}\n", 2 * it + parity)).collect::<String>();
    let replaced = changes(lines(0), lines(1));
    assert_eq!(
        (replaced.len(), replaced[499].0, replaced[500].0),
        (1_000, Mark::Removed, Mark::Added)
    );
    let edited = lines(0).replace("\n10\n", "\nten\nnew\n").replace("\n190000\n", "\n");
    let texts = Vec::from_iter(changes(lines(0), edited).into_iter().map(|(_, text)| text));
    assert_eq!(texts, ["10", "ten", "new", "190000"]);
    let long = "€".repeat(100_000);
    let rows = changes(long.clone() + "a", long + "b");
    assert!(rows.len() == 2 && rows[1].1.ends_with("€b") && rows[1].1.len() <= 1_000);
}

#[test]
fn secret_is_masked_in_every_encoding_and_format() {
    let yaml = "kind: Secret\nstringData:\n  password: swordfish";
    let embedded = serde_json::json!({ "kind": "Job", "manifest": yaml }).to_string();
    let config_map =
        envelope("ConfigMap", &field(2, &[field(1, b"a"), field(2, yaml.as_bytes())].concat()));
    let mut values = vec![item("app/secrets/db", "swordfish"), item("k", config_map)];
    // A field's length can be a letter or a digit.
    values.extend((0..100).map(|padding| {
        let padded = format!("{yaml}{}", " ".repeat(padding));
        item("k", envelope("ConfigMap", &field(2, &field(2, padded.as_bytes()))))
    }));
    // The manifest is an argument of a container.
    values.push(item("k", envelope("Pod", &field(2, &field(2, &field(4, yaml.as_bytes()))))));
    values.extend([SECRET_JSON, yaml.as_bytes(), embedded.as_bytes()].map(|it| item("k", it)));
    values.extend((30..=SECRETS[1].len()).map(|length| item("k", &SECRETS[1][..length])));
    for item in &values {
        let value = Value::of(item);
        let mut shown = value.preview();
        for format in [Format::Decoded, Format::Json, Format::Text, Format::Hex] {
            shown += &value.format(Some(format), 0).text;
            shown += &format!("{:?}", diff::rows(value, Value::of(&values[0]), Some(format)));
        }
        // The password as text, in base64 and as hex.
        for secret in ["swordfish", "c3dvcmRmaXNo", "73 77 6f", "73776f"] {
            assert!(!shown.contains(secret), "{shown}");
        }
    }
    for value in [SECRETS[1], SECRET_JSON] {
        let text = format(value, None, 0).text;
        for part in ["  name: db\n", "    app: web\n", &format!("  password: {MASK}\n")] {
            assert!(text.contains(part), "{part:?} is not in {text}");
        }
    }
}

#[test]
fn reference_to_a_secret_is_not_masked() {
    let reference = r#"{"metadata":{},"certificateRefs":[{"kind":"Secret","name":"tls"}]}"#;
    assert!(!Value::of(&item("app/secrets", reference)).is_masked());
}
