//! Narrows the history, or a plan, to some keys and some of their changes.

use crate::api::{Author, StampedChange};
use crate::bytes::Bytes;
use crate::id::Revision;

/// Where Kubernetes keeps its objects, unless its `--etcd-prefix` says otherwise.
const REGISTRY: &[u8] = b"/registry/";

/// Where it keeps the namespaces themselves.
pub const NAMESPACES: &[u8] = b"/registry/namespaces/";

/// Conditions that must all hold. The default accepts everything.
///
/// A pattern matches a whole key. In it, `*` stands for any bytes, including `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The key matches one of these patterns, if there are any.
    pub patterns: Vec<Bytes>,
    /// The key matches none of these.
    pub excluded: Vec<Bytes>,
    /// The key is this Kubernetes namespace, or an object in it.
    pub namespace: Option<Bytes>,
    /// This user has made the change.
    pub user: Option<String>,
    /// The change is a delete.
    pub deletes_only: bool,
    /// Its revision is in one of these ascending runs, if there are any. Both ends count.
    pub revisions: Vec<(Revision, Revision)>,
}

impl Filter {
    /// Whether the conditions on the key hold.
    pub fn accepts_key(&self, key: &[u8]) -> bool {
        let is_in = |patterns: &[Bytes]| patterns.iter().any(|pattern| matches(pattern, key));
        (self.patterns.is_empty() || is_in(&self.patterns))
            && !is_in(&self.excluded)
            && self.namespace.as_deref().is_none_or(|name| namespace_of(key) == Some(name))
    }

    /// Whether all conditions hold.
    pub fn accepts(&self, StampedChange { item, stamp, .. }: &StampedChange) -> bool {
        let author = stamp.author.as_deref();
        let is_by = |user: &str| matches!(author, Some(Author::User(name)) if **name == *user);
        let (runs, at) = (&self.revisions, item.mod_revision);
        let run = runs.get(runs.partition_point(|(_, last)| *last < at));
        self.user.as_deref().is_none_or(is_by)
            && run.map_or(runs.is_empty(), |(first, _)| *first <= at)
            && (!self.deletes_only || item.value.is_none())
            && self.accepts_key(&item.key)
    }

    /// A prefix of all accepted keys. Reading only that needs less time and fewer permissions.
    pub fn prefix(&self) -> Bytes {
        let Some(first) = self.patterns.first() else {
            return Bytes::copy_from_slice(if self.namespace.is_some() { REGISTRY } else { b"" });
        };
        let shared = |other: &Bytes| {
            first.iter().zip(other.iter()).take_while(|(a, b)| a == b && **a != b'*').count()
        };
        first.slice(0..self.patterns.iter().map(shared).min().unwrap_or(0))
    }
}

/// The Kubernetes namespace that `key` is, or is in.
pub fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    let mut names = key.strip_prefix(REGISTRY)?.split(|byte| *byte == b'/');
    let kind = names.next()?;
    // The kind of a custom resource follows its group, and services have `specs` and `endpoints`.
    let namespace = names.nth(usize::from(kind.contains(&b'.') || kind == b"services"))?;
    (kind == b"namespaces" || names.next().is_some()).then_some(namespace)
}

/// The first occurrence of each literal leaves the most for the others, so nothing backtracks.
fn matches(pattern: &[u8], key: &[u8]) -> bool {
    let mut literals = pattern.split(|byte| *byte == b'*');
    let Some(rest) = literals.next().and_then(|first| key.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = literals.next_back() else { return rest.is_empty() };
    let rest = literals.filter(|it| !it.is_empty()).try_fold(rest, |rest, literal| {
        let start = rest.windows(literal.len()).position(|window| window == literal)?;
        Some(&rest[start + literal.len()..])
    });
    rest.is_some_and(|rest| rest.ends_with(last))
}
