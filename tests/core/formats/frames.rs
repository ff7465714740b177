//! Tests of the wire format.

use crate::formats::flip_every_bit;
use crate::formats::golden;
use crate::formats::hex;
use crate::heap::peak_of;
use crate::samples::{
    binary_frames, configuration, frames, reports_of_version_9, requests, responses,
};
use raft_kv_consensus::{Configuration, NotReady};
use raft_kv_protocol::announcement::{ForeignNode, LastWrite, Relation};
use raft_kv_protocol::api::{DEPTH_MAX, ELEMENTS_MAX};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::wire::{
    BASE_VERSION, DecodeError, Frame, HANDSHAKE_VERSION, VERSION, is_handshake,
};
use raft_kv_replica::PeerBody;
use raft_kv_replica::link::{Packet, Part, PeerFrame};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

/// The memory a decoder may use per input byte. Entries and envelopes are large in memory but can
/// be tiny on the wire.
const BYTES_PER_BYTE_MAX: usize = 100;

/// A fixed memory allowance, for what serde preallocates based on a declared length.
const BYTES_MAX: usize = 1 << 20;

#[test]
fn binary_frames_match_the_golden_file() {
    let samples = binary_frames().into_iter().map(|(name, frame)| (name, hex(&frame.encode())));
    golden("frames.golden", &samples.collect::<Vec<_>>());
}

/// The types inside these messages are private, so they are built from JSON.
#[test]
fn repair_frames_match_the_golden_file() {
    let request = r#"{"Request":{"number":3,"applied":901,
        "names":[{"key":"name","position":{"revision":8,"sub":2}}]}}"#;
    let copies = r#"{"Copies":{"number":3,"values":["Alice",null],"may_resync":true}}"#;
    let samples = [("request", request), ("copies", copies)].map(|(name, json)| {
        let body = PeerBody::Repair(serde_json::from_str(json).expect("it is valid"));
        let parts = vec![Part::Message(body)];
        let packet = Packet { position: 300, acknowledged: 20, wants_acknowledgement: true, parts };
        let frame = PeerFrame::Packet(packet);
        assert_eq!(PeerFrame::decode(&frame.encode()).as_ref(), Ok(&frame), "{name}");
        (format!("peer repair {name}"), hex(&frame.encode()))
    });
    golden("repair.golden", &samples);
}

#[test]
fn json_frames_match_the_golden_file() {
    let json = |(name, frame): (String, Frame)| {
        (name, serde_json::to_string(&frame).expect("frames encode"))
    };
    let samples = frames().into_iter().map(json);
    golden("json.golden", &samples.collect::<Vec<_>>());
}

#[test]
fn frames_round_trip() {
    for (name, frame) in binary_frames() {
        assert_eq!(PeerFrame::decode(&frame.encode()).as_ref(), Ok(&frame), "{name}");
        let is_packet = matches!(frame, PeerFrame::Packet(_));
        assert_eq!(Frame::decode(&frame.encode()).is_err(), is_packet, "{name}");
    }
    for (name, frame) in frames() {
        let json = serde_json::to_string(&frame).expect("frames encode");
        assert_eq!(serde_json::from_str::<Frame>(&json).expect("frames decode"), frame, "{name}");
    }
}

#[test]
fn downgraded_report_has_only_what_version_8_knows() {
    for (name, mut frame) in reports_of_version_9() {
        let is_base = |(base, _): &(String, Frame)| name == format!("{base} of version 9");
        let (_, expected) = frames().into_iter().find(is_base).expect("there is a sample");
        assert_eq!(frame.version(), 9);
        frame.downgrade(8);
        assert_eq!(frame, expected, "{name}");
    }
}

#[test]
fn downgraded_status_has_only_the_holds_that_version_9_knows() {
    let mut reports = frames().into_iter().filter_map(|(_, frame)| match frame {
        Frame::StatusReport(report) => Some(report),
        _ => None,
    });
    let sample = reports.next().expect("there is a sample");
    let with = |reason| {
        let mut report = sample.clone();
        report.status.not_ready = vec![reason];
        Frame::StatusReport(report)
    };
    for (reason, known) in [
        (NotReady::OldCopy, NotReady::Unconfirmed),
        (NotReady::Refused, NotReady::LostWrites),
        (NotReady::Replaced, NotReady::LostWrites),
    ] {
        let mut frame = with(reason);
        frame.downgrade(10);
        assert_eq!(frame, with(reason));
        frame.downgrade(9);
        assert_eq!(frame, with(known));
    }
}

/// Support bundles of release 0.4 hold these.
#[test]
fn foreign_node_without_a_relation_is_of_another_cluster() {
    let json = r#"{"node":4,"address":"db4:8001","cluster":"6","has_leader":false}"#;
    let node: ForeignNode = serde_json::from_str(json).expect("it decodes");
    assert_eq!((node.relation, node.last_write), (Relation::Other, LastWrite::default()));
}

#[test]
fn omitted_json_fields_get_their_defaults() {
    for (short, sample) in [
        (r#"{"write":{"write":{"set":{"key":"name","value":"Alice"}}}}"#, "set"),
        (r#"{"read":{"read":{"get":{"key":"name"}}}}"#, "get"),
        (
            concat!(
                r#"{"change":{"change":{"add":{"member":"#,
                r#"{"id":4,"address":"h4:8000","incarnation":"4"}}}}}"#
            ),
            "add",
        ),
        (r#"{"change":{"change":{"remove":4}}}"#, "remove"),
        (r#"{"transfer":{}}"#, "transfer"),
        (
            r#"{"write":{"write":{"txn":{"success":[{"put":{"key":"name","value":"Alice"}}]}}}}"#,
            "put",
        ),
        (r#"{"write":{"write":{"grant":{"ttl":60}}}}"#, "grant"),
        (r#"{"read":{"read":{"range":{"keys":{"prefix":"n"}}}}}"#, "range"),
    ] {
        let expected = requests().into_iter().find(|(name, _)| *name == sample);
        let decoded = serde_json::from_str(short).expect("it is a request");
        assert_eq!(Some((sample, decoded)), expected);
    }
}

#[test]
fn truncated_frames_and_trailing_bytes_are_rejected() {
    assert_eq!(Frame::decode(&[]), Err(DecodeError::Empty));
    for (name, frame) in binary_frames() {
        let mut bytes = frame.encode();
        let is_packet = matches!(frame, PeerFrame::Packet(_));
        let checksum_start = bytes.len() - if is_packet { size_of::<u32>() } else { 0 };
        for length in 1..bytes.len() {
            let error =
                if length < checksum_start { DecodeError::Malformed } else { DecodeError::Corrupt };
            assert_eq!(PeerFrame::decode(&bytes[..length]), Err(error), "{name}");
        }
        bytes.push(0);
        let error = if is_packet { DecodeError::Corrupt } else { DecodeError::Trailing };
        assert_eq!(PeerFrame::decode(&bytes), Err(error), "{name}");
    }
}

#[test]
fn other_versions_are_rejected_with_a_version_error() {
    for (_, frame) in binary_frames() {
        let mut bytes = frame.encode();
        let own = bytes[0];
        for version in (0..=u8::MAX)
            .filter(|version| *version != own && !(BASE_VERSION..=VERSION).contains(version))
        {
            bytes[0] = version;
            assert_eq!(PeerFrame::decode(&bytes), Err(DecodeError::Version(version)));
        }
    }
}

#[test]
fn unsorted_or_duplicate_keys_in_sets_and_maps_are_rejected() {
    // The encoded fields of a configuration: two sets of node IDs, then two maps by node ID.
    let element = |field: usize, id: u8| match field {
        0 | 1 => vec![id],
        2 => vec![id, 0],
        _ => vec![id, id, 0, 0],
    };
    for field in 0..4 {
        for (first, second) in [(1, 2), (2, 1), (1, 1)] {
            let mut fields = vec![vec![0]; 8];
            fields[field] = [vec![2], element(field, first), element(field, second)].concat();
            let decoded = postcard::from_bytes::<Configuration>(&fields.concat());
            assert_eq!(decoded.is_ok(), first < second, "field {field}: {first}, {second}");
        }
    }
    let json = serde_json::to_string(&configuration()).expect("it encodes");
    assert!(serde_json::from_str::<Configuration>(&json).is_ok());
    for (sorted, unsorted) in [("[1,2]", "[2,1]"), (r#""3":"#, r#""9":"#)] {
        let json = json.replacen(sorted, unsorted, 1);
        assert!(serde_json::from_str::<Configuration>(&json).is_err(), "{json}");
    }
}

#[test]
fn bit_flips_are_decoded_in_bounded_memory() {
    for (name, frame) in binary_frames() {
        flip_every_bit(&frame.encode(), |offset, bytes| {
            let _ = decode_within_bounds(&format!("{name}, byte {offset}"), bytes);
        });
    }
}

#[test]
fn random_mutations_are_decoded_in_bounded_memory() {
    let mut rng = Pcg32::seed_from_u64(1);
    let samples: Vec<Vec<u8>> = binary_frames().iter().map(|(_, frame)| frame.encode()).collect();
    for round in 0..20_000 {
        let mut bytes = samples[rng.next_u32() as usize % samples.len()].clone();
        for _ in 0..1 + rng.next_u32() % 8 {
            let offset = rng.next_u32() as usize % bytes.len();
            match rng.next_u32() % 4 {
                // 0xff makes varints large or unterminated.
                0 => bytes[offset] = 0xff,
                1 => bytes.insert(offset, 0xff),
                2 => bytes.truncate(offset.max(1)),
                _ => bytes[offset] = rng.next_u32() as u8,
            }
        }
        bytes[0] = if is_handshake(&bytes) { HANDSHAKE_VERSION } else { BASE_VERSION };
        let _ = decode_within_bounds(&format!("round {round}"), &bytes);
    }
}

/// The worst case for memory: each unbounded list filled with its smallest possible element.
#[test]
fn many_tiny_elements_are_decoded_in_bounded_memory() {
    const MANY: usize = 100_000;
    let count = |n: usize| postcard::to_vec(&(n as u64)).expect("numbers encode");
    let peer = |body: &[u8]| [&[BASE_VERSION, 3, 0, 0, 0, 1, 0][..], body].concat();
    // An AppendEntries with term 1, cluster incarnation 1 and all other numbers 0, up to its
    // entries.
    let append = peer(&[0, 1, 1, 0, 2, 0, 0, 0, 0, 0, 0]);
    let page: &[u8] = &[BASE_VERSION, 5, 7, 0, 4, 1];
    for (name, head, small) in [
        ("parts", vec![BASE_VERSION, 3, 0, 0, 0], &[0, 3][..]),
        ("entries", append, &[1, 0, 0][..]),
        ("items", page.to_vec(), &[0; 6][..]),
        // A write without a session, of a transaction without comparisons.
        ("operations", vec![BASE_VERSION, 4, 7, 0, 0, 0, 0], &[3, 0, 0, 0][..]),
    ] {
        let many = if name == "operations" { ELEMENTS_MAX } else { MANY };
        let mut bytes = [head, count(many), small.repeat(many)].concat();
        if matches!(name, "items" | "operations") {
            bytes.extend([0, 0]);
        } else {
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        }
        let frame = decode_within_bounds(name, &bytes);
        if name == "parts" {
            assert!(frame.is_err(), "a packet has a limited number of parts");
        } else {
            assert!(frame.is_ok(), "{name}: the test frame must be valid: {frame:?}");
        }
    }
}

#[test]
fn truncated_or_deeply_nested_json_is_rejected() {
    for (name, response) in responses() {
        let json = serde_json::to_string(&Frame::Response { id: 1, response }).expect("encodes");
        for length in (0..json.len()).filter(|length| json.is_char_boundary(*length)) {
            assert!(serde_json::from_str::<Frame>(&json[..length]).is_err(), "{name}");
        }
    }
    let deep = "[".repeat(100_000);
    assert!(serde_json::from_str::<Frame>(&deep).is_err());
}

#[test]
fn json_shorthands_decode_to_transactions_and_ranges() {
    let decode = |kind: &str, json: &str| {
        serde_json::from_str::<Request>(&format!(r#"{{"{kind}": {{"{kind}": {json}}}}}"#))
    };
    for (kind, short, full) in [
        ("read", r#"{"get": {"key": "k"}}"#, r#"{"range": {"keys": {"key": "k"}}}"#),
        (
            "read",
            r#"{"list": {"prefix": "a", "after": "ab", "limit": 5000}}"#,
            r#"{"range": {"keys": {"between": {"start": "ab\u0000", "end": "b"}},
                "limit": 1000, "bytes_max": 1048576, "skip_count": true}}"#,
        ),
        (
            "read",
            r#"{"scan": {"keys": {"from": "a"}, "revision": 3, "limit": 2, "keys_only": true}}"#,
            r#"{"range": {"keys": {"from": "a"}, "revision": 3, "keys_only": true,
                "limit": 2, "bytes_max": 1048576, "skip_count": true}}"#,
        ),
        (
            "write",
            r#"{"set": {"key": "k", "value": "v", "condition": "absent"}}"#,
            r#"{"txn": {"compare": [{"keys": {"key": "k"}, "target": {"mod_revision": 0}}],
                "success": [{"put": {"key": "k", "value": "v"}}]}}"#,
        ),
        (
            "write",
            r#"{"delete": {"key": "k"}}"#,
            r#"{"txn": {"success": [{"delete": {"keys": {"key": "k"}}}]}}"#,
        ),
    ] {
        assert_eq!(decode(kind, short).unwrap(), decode(kind, full).unwrap());
    }
    for wrong in ["{}", r#"{"get": {}}"#, r#"{"get": {"key": "k"}, "hash": {}}"#] {
        assert!(decode("read", wrong).is_err(), "{wrong}");
    }
}

/// Postcard has no recursion limit of its own.
#[test]
fn deeply_nested_transactions_and_results_are_rejected() {
    for (depth, is_valid) in [(DEPTH_MAX, true), (DEPTH_MAX + 1, false), (100_000, false)] {
        let request =
            [vec![BASE_VERSION, 4, 7, 0, 0, 0], [0, 1, 3].repeat(depth), vec![0; depth + 4]];
        let response = [
            vec![BASE_VERSION, 5, 7, 0, 3],
            [1, 1, 1, 3].repeat(depth),
            vec![1, 1, 0],
            vec![0; depth + 1],
        ];
        for bytes in [request.concat(), response.concat()] {
            assert_eq!(decode_within_bounds("nested", &bytes).is_ok(), is_valid, "{depth} levels");
        }
    }
}

fn decode_within_bounds(what: &str, bytes: &[u8]) -> Result<PeerFrame, DecodeError> {
    let (frame, peak) = peak_of(|| PeerFrame::decode(bytes));
    let bound = BYTES_MAX + BYTES_PER_BYTE_MAX * bytes.len();
    assert!(peak <= bound, "{what}: {} bytes took {peak} bytes of memory", bytes.len());
    frame
}
