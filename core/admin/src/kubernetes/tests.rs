use super::*;
use crate::plan::{Goal, Header, Journal, Selection, Step};
use raft_kv_protocol::api::{Item, KeyRange, RangeResult, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{Incarnation, Revision};
use raft_kv_protocol::request::{Reply, Response};
use serde_json::{Value as Json, json};

fn item(path: &str, value: impl AsRef<[u8]>) -> Item {
    Item {
        key: format!("/registry/{path}").into(),
        value: Some(Bytes::copy_from_slice(value.as_ref())),
        create_revision: Revision(2),
        mod_revision: Revision(2),
        version: 1,
        lease: None,
    }
}

/// An object in JSON. Its UID is its name, and `owners` are the names of others.
fn with_spec(path: &str, owners: &[&str], spec: Json) -> Item {
    let name = path.rsplit('/').next();
    let owners = Vec::from_iter(owners.iter().map(|uid| json!({ "uid": uid })));
    let metadata = json!({ "name": name, "uid": name, "ownerReferences": owners });
    item(path, json!({ "apiVersion": "v1", "metadata": metadata, "spec": spec }).to_string())
}

fn object(path: &str, owners: &[&str]) -> Item {
    with_spec(path, owners, json!({}))
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()], bytes].concat()
}

/// An object in protobuf, with at most one owner.
fn protobuf(path: &str, owner: &str, spec: &[u8]) -> Item {
    let name = path.rsplit('/').next().unwrap().as_bytes();
    let metadata = [field(5, name), field(13, &field(4, owner.as_bytes()))].concat();
    item(path, [MAGIC, &field(2, &[field(1, &metadata), field(2, spec)].concat())].concat())
}

fn step(old: &Item, new: Option<&Item>) -> Step {
    Step {
        key: old.key.clone(),
        old: Some(old.clone()),
        new: new.cloned(),
        last_change: None,
        is_conflict: false,
        skip: None,
        pause_ms: None,
    }
}

/// Serves a range from the `present` items, in pages of one.
fn serve(read: Read, present: &[Item]) -> Response {
    let Read::Range(range) = read else { panic!("unexpected {read:?}") };
    let mut items = Vec::from_iter(present.iter().filter(|item| range.keys.contains(&item.key)));
    items.sort_by_key(|item| &item.key);
    let more = items.len() > 1;
    let items = Vec::from_iter(items.into_iter().take(1).cloned());
    Ok(Reply::Range(RangeResult { revision: Revision(9), count: 1, items, more }))
}

fn new_header() -> Header {
    let selection = Selection::new(Goal::Revert(Revision(2)), KeyRange::Prefix(Bytes::new()));
    Header::new(Incarnation(1), &selection)
}

/// Reviews the plan that puts the `old` items back. Returns the names of the keys in their order.
/// `|` stands between two layers, `||` for a pause between them, and a skip follows its name.
fn review_with(old: &[Item], present: &[Item], header: &mut Header) -> String {
    let current = |old: &Item| present.iter().find(|item| item.key == old.key);
    let mut steps = Vec::from_iter(old.iter().map(|old| step(old, current(old))));
    let mut review = Review::default();
    steps.iter_mut().for_each(|step| review.add(step));
    while let Some(read) = review.next_read() {
        review.on_response(serve(read, present)).unwrap();
    }
    if let Some(placements) = review.finish(header) {
        steps = placements.iter().map(|place| place.apply(steps[place.index].clone())).collect();
    }
    let describe = |step: &Step| {
        let barrier = step.pause_ms.map_or("", |pause_ms| if pause_ms > 0 { "|| " } else { "| " });
        let name = str::from_utf8(&step.key).unwrap().rsplit('/').next().unwrap();
        let skip = step.skip.map(|reason| format!(":{reason:?}")).unwrap_or_default();
        format!("{barrier}{name}{skip}")
    };
    Vec::from_iter(steps.iter().map(describe)).join(" ")
}

/// Returns the order, and the warnings as lines.
fn review(old: &[Item], present: &[Item]) -> (String, String) {
    let mut header = new_header();
    let order = review_with(old, present, &mut header);
    (order, header.warnings.join("\n"))
}

#[track_caller]
fn assert_warns(warnings: &str, expected: &str) {
    assert!(warnings.contains(expected), "{expected:?} is not in {warnings:?}");
}

#[test]
fn a_namespace_spans_all_kinds_but_no_object_of_the_same_name() {
    let is_in = |key| namespace_of(format!("/registry/{key}").as_bytes()) == Some(b"shop");
    let inside = ["namespaces/shop", "pods/shop/a", "services/specs/shop/a", "a.io/things/shop/a"];
    let outside = ["pods/other/shop", "minions/shop", "a.io/shop/a", "a.io/things/shop"];
    assert_eq!((inside.map(is_in), outside.map(is_in)), ([true; 4], [false; 4]));
}

#[test]
fn definitions_come_first_then_owners_in_any_encoding_and_the_namespace_last() {
    let old = [
        object("namespaces/shop", &[]),
        object("clusterroles/role", &["shop"]),
        protobuf("endpointslices/shop/slice", "service", b""),
        protobuf("pods/shop/pod", "set", b""),
        protobuf("statefulsets/shop/set", "database", b""),
        object("a.io/databases/shop/database", &["an owner that has stayed"]),
        protobuf("services/specs/shop/service", "", b""),
        object("apiextensions.k8s.io/customresourcedefinitions/definition", &[]),
    ];
    let expected = "definition || database service || set || pod || slice || shop | role";
    assert_eq!(review(&old, &[]), (expected.to_owned(), String::new()));
}

#[test]
fn objects_under_another_prefix_are_ordered_too() {
    let old = [
        object("namespaces/shop", &[]),
        object("pods/shop/pod", &["job"]),
        object("jobs/shop/job", &[]),
    ];
    let moved = |item: Item| {
        let key = str::from_utf8(&item.key).unwrap().replace("/registry/", "/tenant/");
        Item { key: key.into(), ..item }
    };
    assert_eq!(review(&old.map(moved), &[]).0, "job || pod || shop");
}

#[test]
fn layers_in_a_namespace_in_use_have_no_pause_and_the_preview_warns() {
    let old = [object("pods/shop/pod", &["set"]), object("replicasets/shop/set", &[])];
    let (order, warnings) = review(&old, &[object("namespaces/shop", &[])]);
    assert_eq!(order, "set | pod");
    assert_warns(&warnings, "owners are back: /registry/pods/shop/pod. To keep every object, stop");
    assert_warns(&review(&old, &[]).1, "do not exist, and do not return: shop.");
}

#[test]
fn an_owner_that_is_only_changed_needs_no_layer() {
    let old = [object("pods/shop/pod", &["set"]), object("replicasets/shop/set", &[])];
    let scaled = with_spec("replicasets/shop/set", &[], json!({ "replicas": 0 }));
    let present = [object("namespaces/shop", &[]), scaled];
    assert_eq!(review(&old, &present), ("pod set".to_owned(), String::new()));
}

#[test]
fn a_cycle_of_owners_ends_in_one_layer() {
    let old = [object("a.io/things/a", &["b"]), object("a.io/things/b", &["a"])];
    assert_eq!(review(&old, &[]).0, "a b");
}

#[test]
fn other_values_are_neither_reordered_nor_waited_for() {
    let settings = Item { key: "/app/settings".into(), ..item("", r#"{"kind":"settings"}"#) };
    let mut header = new_header();
    let old = [item("namespaces/shop", "text"), item("pods/shop/pod", b"k8s\0\xff"), settings];
    assert_eq!(review_with(&old, &[], &mut header), "shop pod settings");
    assert_eq!(header, new_header());
}

#[test]
fn encrypted_objects_are_named_with_the_safe_procedure() {
    let old = [
        item("namespaces/shop", "k8s:enc:aescbc:v1:key:"),
        item("secrets/shop/secret", "k8s:enc:aescbc:v1:key:"),
        object("jobs/shop/job", &[]),
    ];
    let (order, warnings) = review(&old, &[]);
    assert_eq!(order, "job || secret || shop");
    assert_warns(&warnings, "are encrypted, so their owners");
    assert_warns(&warnings, "stop kube-controller-manager, make the undo");
}

#[test]
fn a_deletion_that_is_under_way_or_would_resume_is_named() {
    let marked = item("namespaces/shop", r#"{"metadata":{"deletionTimestamp":"2027"}}"#);
    let old = [object("namespaces/shop", &[]), object("pods/shop/pod", &[])];
    let (order, warnings) = review(&old, std::slice::from_ref(&marked));
    assert_eq!(order, "pod || shop");
    assert_warns(&warnings, "still deleting these namespaces: shop.");
    assert_warns(&review(&[marked], &[]).1, "marked for deletion: /registry/namespaces/shop.");
}

#[test]
fn an_election_keeps_its_holder() {
    let old = [item("leases/a", "A"), item("leases/b", "A")];
    assert_eq!(review(&old, &[item("leases/a", "B")]).0, "a:Lock b");
}

#[test]
fn a_service_whose_address_is_taken_is_skipped_with_what_it_owns_unless_it_is_included() {
    let service = |path, ip, port: u16| {
        with_spec(path, &[], json!({ "clusterIP": ip, "ports": [{}, { "nodePort": port }] }))
    };
    // Field 5 of the port is the varint 100.
    let port_in_protobuf = field(1, &[5 << 3, 100]);
    let old = [
        service("services/specs/shop/ip", "10.0.0.1", 0),
        protobuf("services/specs/shop/port", "", &port_in_protobuf),
        service("services/specs/shop/headless", "None", 0),
        service("services/specs/shop/free", "10.0.0.4", 104),
        service("services/specs/shop/twin", "10.0.0.4", 0),
        object("endpointslices/shop/slice", &["ip"]),
    ];
    let present = [
        object("namespaces/shop", &[]),
        service("services/specs/other/a", "None", 0),
        protobuf("services/specs/other/b", "", &field(3, b"10.0.0.1")),
        service("services/specs/other/c", "10.0.0.9", 100),
    ];
    let (order, warnings) = review(&old, &present);
    let skipped = "ip:AddressTaken port:AddressTaken headless free twin:AddressTaken";
    assert_eq!(order, format!("{skipped} slice:OwnerSkipped"));
    assert_warns(&warnings, "shop/ip (cluster IP 10.0.0.1 belongs to other/b)");
    assert_warns(&warnings, "shop/port (node port 100 belongs to other/c)");
    assert_warns(&warnings, "are not reserved at first: shop/free.");

    let mut header = Header { includes_taken_addresses: true, ..new_header() };
    assert_eq!(review_with(&old, &present, &mut header), "ip port headless free twin | slice");
    assert_warns(&header.warnings.join("\n"), "will share their addresses with others: shop/ip");
}

#[test]
fn each_claim_is_named_with_what_has_become_of_its_volume() {
    let claim = |name: &str| {
        let path = format!("persistentvolumeclaims/shop/{name}");
        protobuf(&path, "", &field(3, format!("pv-{name}").as_bytes()))
    };
    let volume = |name: &str, uid: &str, policy: &str| {
        let spec = json!({ "claimRef": { "uid": uid }, "persistentVolumeReclaimPolicy": policy });
        with_spec(&format!("persistentvolumes/pv-{name}"), &[], spec)
    };
    let old = [volume("gone", "gone", "Delete"), claim("gone"), claim("a"), claim("b"), claim("c")];
    let present =
        [volume("a", "a", "Retain"), volume("b", "b", "Delete"), volume("c", "other", "Retain")];
    let (order, warnings) = review(&old, &present);
    assert_eq!(order, "gone a b c || pv-gone");
    assert_warns(&warnings, "were deleted: shop/gone (volume pv-gone). Undo cannot bring back");
    assert_warns(&warnings, "volumes that still exist: shop/a (volume pv-a).");
    assert_warns(&warnings, "may be deleting the volumes of these claims: shop/b (volume pv-b).");
    assert_warns(&warnings, "belong to other claims: shop/c (volume pv-c).");
}

#[test]
fn what_the_user_may_not_read_becomes_a_warning() {
    let mut review = Review::default();
    for item in [
        with_spec("persistentvolumeclaims/shop/data", &[], json!({ "volumeName": "pv" })),
        with_spec("services/specs/shop/web", &[], json!({ "clusterIP": "10.0.0.1" })),
    ] {
        review.add(&mut step(&item, None));
    }
    while review.next_read().is_some() {
        review.on_response(Err(Error::Auth { reason: AuthError::PermissionDenied })).unwrap();
    }
    let mut header = new_header();
    review.finish(&mut header);
    assert_warns(&header.warnings[0], "cannot be read: shop/data (volume pv).");
    assert_warns(&header.warnings[1], "may not read all Services");
}

#[test]
fn an_object_is_known_by_its_uid_or_if_it_is_encrypted_by_its_creation() {
    let journal: Journal = serde_json::from_str(r#"{"revisions":[[2,2]],"skipped":{}}"#).unwrap();
    let fate_of = |old: &str, current: &str, created| {
        let current = Item { create_revision: Revision(created), ..item("pods/shop/a", current) };
        fate(&step(&item("pods/shop/a", old), None), &current, &journal)
    };
    let pod = r#"{"metadata":{"uid":"a"}}"#;
    let marked = r#"{"metadata":{"uid":"a","deletionTimestamp":"2027"}}"#;
    assert_eq!(fate_of(pod, r#"{"metadata":{"uid":"a"},"status":{}}"#, 2), Some(Fate::Updated));
    assert_eq!(fate_of(pod, r#"{"metadata":{"uid":"b"}}"#, 3), Some(Fate::Replaced));
    assert_eq!(fate_of(pod, marked, 2), Some(Fate::Terminating));
    assert_eq!(fate_of("k8s:enc:a", "k8s:enc:b", 2), Some(Fate::Updated));
    assert_eq!(fate_of("k8s:enc:a", "k8s:enc:b", 3), Some(Fate::Replaced));
    assert_eq!(fate_of("text", "other text", 2), None);
    assert_eq!(fate_of(r#"{"address":"a"}"#, r#"{"address":"b"}"#, 2), None);
}

#[test]
fn an_edit_that_is_made_again_after_its_undo_is_a_loss() {
    let in_json = |path: &str, replicas: u8| with_spec(path, &[], json!({ "replicas": replicas }));
    let in_protobuf = |path: &str, replicas: u8| protobuf(path, "", &[8, replicas]);
    for encode in [in_json, in_protobuf] {
        let fate_of = |path, replicas| {
            let undo = step(&encode(path, 3), Some(&encode(path, 0)));
            fate(&undo, &encode(path, replicas), &Journal::default())
        };
        assert_eq!(fate_of("deployments/shop/web", 3), Some(Fate::Updated));
        assert_eq!(fate_of("deployments/shop/web", 0), Some(Fate::Replaced));
        assert_eq!(fate_of("persistentvolumes/data", 0), Some(Fate::Updated));
    }
}
