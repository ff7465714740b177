//! The layout of Kubernetes' keys: `/registry/RESOURCE/NAMESPACE/NAME`, with a few exceptions.

use crate::escape;
use crate::plan::Namespace;
use raft_kv_protocol::bytes::Bytes;

/// Where Kubernetes keeps its objects, unless its `--etcd-prefix` says otherwise.
pub(super) const REGISTRY: &[u8] = b"/registry/";

/// Where it keeps the namespaces themselves.
pub(crate) const NAMESPACES: &[u8] = b"/registry/namespaces/";

/// The kinds of objects that undo treats specially.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Namespace,
    /// A CustomResourceDefinition.
    Definition,
    Service,
    /// An EndpointSlice or an Endpoints object.
    Endpoints,
    Claim,
    Volume,
    /// A Secret or a ConfigMap.
    Configuration,
    /// A Lease, which Kubernetes uses for elections and heartbeats.
    Election,
    Other,
}

const FOLDERS: [(Kind, &str); 10] = [
    (Kind::Namespace, "namespaces/"),
    (Kind::Definition, "apiextensions.k8s.io/customresourcedefinitions/"),
    (Kind::Service, "services/specs/"),
    (Kind::Endpoints, "services/endpoints/"),
    (Kind::Endpoints, "endpointslices/"),
    (Kind::Claim, "persistentvolumeclaims/"),
    (Kind::Volume, "persistentvolumes/"),
    (Kind::Configuration, "secrets/"),
    (Kind::Configuration, "configmaps/"),
    (Kind::Election, "leases/"),
];

/// The key of an object. Its first folder is taken for the API server's `--etcd-prefix`.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    root: &'a [u8],
    path: &'a [u8],
}

impl<'a> Key<'a> {
    pub(super) fn new(key: &'a [u8]) -> Self {
        let second_slash = key.iter().skip(1).position(|byte| *byte == b'/');
        let (root, path) = key.split_at(second_slash.map_or(0, |index| index + 2));
        Self { root, path }
    }

    pub(super) fn kind(self) -> Kind {
        self.folder().map_or(Kind::Other, |(kind, _)| kind)
    }

    /// The name of the namespace that the object is, or is in.
    pub(super) fn namespace(self) -> Option<&'a [u8]> {
        let mut names = self.path.split(|byte| *byte == b'/');
        let first = names.next()?;
        // A custom resource follows its group, and services have `specs` and `endpoints`.
        let namespace = names.nth(usize::from(first.contains(&b'.') || first == b"services"))?;
        (first == b"namespaces" || names.next().is_some()).then_some(namespace)
    }

    /// The key of the object with this `kind` and `name` in the same cluster.
    pub(super) fn sibling(self, kind: Kind, name: &[u8]) -> Bytes {
        let folder = FOLDERS.iter().find(|(listed, _)| *listed == kind);
        [self.root, folder.map_or("", |(_, folder)| folder).as_bytes(), name].concat().into()
    }

    /// `NAMESPACE/NAME` or `NAME`, for a sentence that names the kind.
    pub(super) fn label(self) -> String {
        escape::label(&self.path[self.folder().map_or(0, |(_, folder)| folder.len())..])
    }

    fn folder(self) -> Option<(Kind, &'static str)> {
        FOLDERS.into_iter().find(|(_, folder)| self.path.starts_with(folder.as_bytes()))
    }
}

/// The filter for a namespace under `/registry/`, and for its objects.
pub fn namespace(name: Bytes) -> Namespace {
    Namespace { name, prefix: REGISTRY, of_key: namespace_of }
}

/// The namespace under `/registry/` that `key` is, or is in.
pub(crate) fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    Key::new(key).namespace().filter(|_| key.starts_with(REGISTRY))
}
