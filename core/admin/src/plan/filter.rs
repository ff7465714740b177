//! Narrows the history, or a plan, to some keys and some of their changes.

use raft_kv_protocol::api::{Author, StampedChange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;

/// Conditions that must all hold. The default accepts everything.
///
/// A pattern matches a whole key. In it, `*` stands for any bytes, including `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The key matches one of these patterns, if there are any.
    pub patterns: Vec<Bytes>,
    /// The key matches none of these.
    pub excluded: Vec<Bytes>,
    /// The key is in this namespace.
    pub namespace: Option<Namespace>,
    /// This user has made the change.
    pub user: Option<String>,
    /// The change is a delete.
    pub deletes_only: bool,
    /// Its revision is in one of these ascending runs, if there are any. Both ends count.
    pub revisions: Vec<(Revision, Revision)>,
}

/// A group of an application's keys that no pattern describes.
#[derive(Clone, Debug)]
pub struct Namespace {
    /// Its name.
    pub name: Bytes,
    /// A prefix of all the application's keys.
    pub prefix: &'static [u8],
    /// Returns the name of the namespace that a key is in.
    pub of_key: fn(&[u8]) -> Option<&[u8]>,
}

impl Namespace {
    fn contains(&self, key: &[u8]) -> bool {
        (self.of_key)(key) == Some(&self.name[..])
    }
}

/// The prefix identifies the application, and so its function.
impl PartialEq for Namespace {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.prefix == other.prefix
    }
}

impl Eq for Namespace {}

impl Filter {
    /// Whether the conditions on the key hold.
    pub fn accepts_key(&self, key: &[u8]) -> bool {
        let is_in = |patterns: &[Bytes]| patterns.iter().any(|pattern| matches(pattern, key));
        (self.patterns.is_empty() || is_in(&self.patterns))
            && !is_in(&self.excluded)
            && self.namespace.as_ref().is_none_or(|namespace| namespace.contains(key))
    }

    /// Whether all conditions hold.
    pub fn accepts(&self, StampedChange { item, stamp, .. }: &StampedChange) -> bool {
        let author = stamp.author.as_deref();
        let is_by = |user: &str| matches!(author, Some(Author::User(name)) if **name == *user);
        let (runs, at) = (&self.revisions, item.mod_revision);
        let run = runs.get(runs.partition_point(|(_, last)| *last < at));
        self.user.as_deref().is_none_or(is_by)
            && run.map_or(runs.is_empty(), |(first, _)| *first <= at)
            && (!self.deletes_only || item.is_delete())
            && self.accepts_key(&item.key)
    }

    /// A prefix of all accepted keys. Reading only that needs less time and fewer permissions.
    pub fn prefix(&self) -> Bytes {
        let Some(first) = self.patterns.first() else {
            let prefix = self.namespace.as_ref().map(|namespace| namespace.prefix);
            return Bytes::copy_from_slice(prefix.unwrap_or_default());
        };
        let shared = |other: &Bytes| {
            first.iter().zip(other.iter()).take_while(|(a, b)| a == b && **a != b'*').count()
        };
        first.slice(0..self.patterns.iter().map(shared).min().unwrap_or(0))
    }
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
