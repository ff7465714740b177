//! Reads a few fields of a stored object, whether it is in protobuf or in JSON.
//!
//! The numbers of the fields are from the generated.proto files of k8s.io/api and
//! k8s.io/apimachinery.

use super::key::{Key, Kind, NAMESPACES, REGISTRY};
use crate::plan::{Journal, Step};
use crate::protobuf::{Content, Fields};
use raft_kv_protocol::api::Item;
use raft_kv_protocol::bytes::Bytes;
use serde_json::Value as Json;

/// How an object in protobuf begins.
pub(crate) const MAGIC: &[u8] = b"k8s\0";

/// How a value begins that the API server has encrypted.
const ENCRYPTED: &[u8] = b"k8s:enc:";

/// Larger JSON is not parsed. The API server accepts no request above 3 MiB.
const JSON_BYTES_MAX: usize = 4 << 20;

/// The way to a field: at each level its name in JSON, and its number in protobuf.
pub(super) type Path = &'static [(&'static str, u64)];

const NAME: Path = &[("metadata", 1), ("name", 1)];
const UID: Path = &[("metadata", 1), ("uid", 5)];
const DELETION_TIMESTAMP: Path = &[("metadata", 1), ("deletionTimestamp", 9)];
const OWNER_UIDS: Path = &[("metadata", 1), ("ownerReferences", 13), ("uid", 4)];

/// An object in protobuf: [`MAGIC`] and a `runtime.Unknown` message, which has the object's type
/// and its encoding. See "Protobuf encoding" in Kubernetes' API Concepts.
pub(crate) struct Envelope<'a> {
    pub api_version: &'a [u8],
    pub kind: &'a [u8],
    pub fields: Fields<'a>,
}

impl<'a> Envelope<'a> {
    pub(crate) fn parse(value: &'a [u8]) -> Option<Self> {
        let envelope = Fields::parse(value.strip_prefix(MAGIC)?)?;
        let type_meta = Fields::parse(envelope.bytes(1))?;
        let fields = Fields::parse(envelope.bytes(2))?;
        Some(Self { api_version: type_meta.bytes(1), kind: type_meta.bytes(2), fields })
    }
}

pub(super) enum Object<'a> {
    Protobuf(Fields<'a>),
    Json(Json),
    /// It appears to have no fields.
    Encrypted,
}

impl<'a> Object<'a> {
    /// Returns `None` unless the API server seems to have written `item`.
    pub(super) fn of(item: &'a Item) -> Option<Self> {
        let value = item.value.as_deref().filter(|_| item.key.starts_with(b"/"))?;
        if value.starts_with(ENCRYPTED) {
            return Some(Self::Encrypted);
        }
        if let Some(envelope) = Envelope::parse(value) {
            return Some(Self::Protobuf(envelope.fields));
        }
        // Other applications store JSON too, so the evidence must be stronger elsewhere.
        let is_in_registry = item.key.starts_with(REGISTRY);
        let has_type = value.starts_with(br#"{"apiVersion""#) || value.starts_with(br#"{"kind""#);
        if !(is_in_registry || has_type) || value.len() > JSON_BYTES_MAX {
            return None;
        }
        let json: Json = serde_json::from_slice(value).ok()?;
        if !(has_type || json["metadata"].is_object()) {
            return None;
        }
        let object = Self::Json(json);
        let has_own_key = object.get(NAME).is_some_and(|name| item.key.ends_with(&name));
        (is_in_registry || (has_own_key && object.uid().is_some())).then_some(object)
    }

    pub(super) fn is_encrypted(&self) -> bool {
        matches!(self, Self::Encrypted)
    }

    pub(super) fn uid(&self) -> Option<Bytes> {
        self.get(UID)
    }

    pub(super) fn owner_uids(&self) -> Vec<Bytes> {
        self.all(OWNER_UIDS)
    }

    /// Whether Kubernetes has begun to delete the object.
    pub(super) fn is_terminating(&self) -> bool {
        self.get(DELETION_TIMESTAMP).is_some()
    }

    /// Whether both objects have the same `spec`, or the same `data` if they are ConfigMaps or
    /// Secrets. It is also true if that cannot be known.
    fn has_content_of(&self, other: &Self) -> bool {
        match (self, other) {
            // Both fields have the number 2, and `data` is repeated for each of its entries.
            (Self::Protobuf(own), Self::Protobuf(other)) => {
                let is_content = |(number, _): &(u64, Content<'_>)| *number == 2;
                own.clone().filter(is_content).eq(other.clone().filter(is_content))
            }
            (Self::Json(own), Self::Json(other)) => {
                ["spec", "data"].into_iter().all(|name| own[name] == other[name])
            }
            _ => true,
        }
    }

    /// The value of a field, if it is set.
    pub(super) fn get(&self, path: Path) -> Option<Bytes> {
        self.all(path).pop()
    }

    /// The values at `path`, which may lead through lists. Numbers are given in decimal. An empty
    /// string and 0 mean that a field is not set, and are left out.
    pub(super) fn all(&self, path: Path) -> Vec<Bytes> {
        let mut values = Vec::new();
        match self {
            Self::Protobuf(fields) => collect_protobuf(fields.clone(), path, &mut values),
            Self::Json(json) => collect_json(json, path, &mut values),
            Self::Encrypted => {}
        }
        values.retain(|value| !value.is_empty());
        values
    }
}

fn collect_protobuf(fields: Fields<'_>, path: Path, values: &mut Vec<Bytes>) {
    let Some(((_, wanted), rest)) = path.split_first() else { return };
    for (_, content) in fields.filter(|(number, _)| number == wanted) {
        match (content, rest) {
            (Content::Number(number @ 1..), []) => values.push(number.to_string().into()),
            (Content::Number(_), _) => {}
            (Content::Bytes(bytes), []) => values.push(Bytes::copy_from_slice(bytes)),
            (Content::Bytes(bytes), _) => {
                if let Some(inner) = Fields::parse(bytes) {
                    collect_protobuf(inner, rest, values);
                }
            }
        }
    }
}

/// The parser's limit on nesting bounds the recursion.
fn collect_json(json: &Json, path: Path, values: &mut Vec<Bytes>) {
    match (json, path.split_first()) {
        (Json::Array(list), _) => list.iter().for_each(|entry| collect_json(entry, path, values)),
        (Json::Object(_), Some(((name, _), rest))) => collect_json(&json[name], rest, values),
        (Json::String(text), None) => values.push(text.as_str().into()),
        (Json::Number(number), None) if number.as_u64() != Some(0) => {
            values.push(number.to_string().into());
        }
        _ => {}
    }
}

/// Whether `item` is an object of Kubernetes.
pub(crate) fn is_object(item: &Item) -> bool {
    Object::of(item).is_some()
}

/// Whether `item` is a namespace that is being deleted.
pub fn marks_namespace(item: &Item) -> bool {
    item.key.starts_with(NAMESPACES) && Object::of(item).is_some_and(|found| found.is_terminating())
}

/// What has become of an object whose value has changed since it was put back.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is the same object. Controllers update the status of most objects at once.
    Updated,
    /// It is marked for deletion, and only a finalizer or a grace period keeps it.
    Terminating,
    /// Another object has its name, or the edit that was undone has been followed by another.
    Replaced,
}

/// Compares what `step` has put back with the `current` item. Returns `None` for other values than
/// objects.
pub(crate) fn fate(step: &Step, current: &Item, journal: &Journal) -> Option<Fate> {
    let written = Object::of(step.old.as_ref()?)?;
    let Some(object) = Object::of(current) else { return Some(Fate::Replaced) };
    let created = current.create_revision;
    let is_same = match (written.uid(), &step.new) {
        (Some(uid), _) if !object.is_encrypted() => object.uid() == Some(uid),
        (_, Some(previewed)) => previewed.create_revision == created,
        (_, None) => journal.has_made(created),
    };
    // Controllers complete the spec of an object that returns, and always manage these kinds.
    let is_managed = matches!(
        Key::new(&step.key).kind(),
        Kind::Volume | Kind::Claim | Kind::Endpoints | Kind::Namespace
    );
    let is_edited_again = step.new.is_some() && !is_managed && !written.has_content_of(&object);
    Some(match is_same {
        false => Fate::Replaced,
        true if object.is_terminating() => Fate::Terminating,
        true if is_edited_again => Fate::Replaced,
        true => Fate::Updated,
    })
}
