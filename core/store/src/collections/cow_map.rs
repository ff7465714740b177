//! An ordered copy-on-write map: a B+ tree whose nodes are reference-counted.
//!
//! Cloning the map takes constant time. A write copies the shared nodes on its path and modifies
//! the others in place. Snapshots and large reads work on such clones while writes continue.
//!
//! A branch can keep a [`Summary`] of each child, to count or skip entries without visiting them.
//! A node has its keys in a [`KeyArray`], which is a plain vector unless the map names another.

mod places;
#[cfg(test)]
mod tests;

pub(crate) use places::Place;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::{ControlFlow, Deref};
use triomphe::Arc;

/// A node splits when it reaches this many entries or children.
pub(crate) const NODE_CAPACITY: usize = 32;

/// Only the last node of a level has fewer entries or children. No node has room for more than
/// [`NODE_CAPACITY`], so this bounds the memory per entry, whatever the order of the writes.
const NODE_LEN_MIN: usize = 14;

/// Describes a set of values. The default describes the empty set.
pub(crate) trait Summary<V>: Copy + Default {
    /// The summary of one value.
    fn of(value: &V) -> Self;

    /// The summary of the union with a disjoint set.
    #[must_use]
    fn plus(self, other: Self) -> Self;

    /// The summary without a subset. An upper bound may stay as it is.
    #[must_use]
    fn minus(self, part: Self) -> Self;
}

impl<V> Summary<V> for () {
    fn of(_: &V) {}
    fn plus(self, (): ()) {}
    fn minus(self, (): ()) {}
}

/// The keys of one node, in ascending order. There are at most [`NODE_CAPACITY`].
pub(crate) trait KeyArray<K>: Clone + Default + 'static {
    /// The form in which a caller names a key.
    type Query: Ord + ?Sized;

    /// The form in which it sees a stored one.
    type Ref<'a>: Copy + Deref<Target = Self::Query>;

    fn len(&self) -> usize;

    fn get(&self, at: usize) -> Self::Ref<'_>;

    /// A copy of the key at `at`.
    fn owned(&self, at: usize) -> K;

    /// Like [`slice::binary_search`].
    fn search(&self, key: &Self::Query) -> Result<usize, usize>;

    fn insert(&mut self, at: usize, key: &Self::Query);

    fn remove(&mut self, at: usize);

    /// Makes any other change. It may be slow, because only splits and merges need it.
    fn edit<R>(&mut self, edit: impl FnOnce(&mut Vec<K>) -> R) -> R;
}

impl<K: Ord + Clone + 'static> KeyArray<K> for Vec<K> {
    type Query = K;
    type Ref<'a> = &'a K;

    fn len(&self) -> usize {
        self.len()
    }

    fn get(&self, at: usize) -> &K {
        &self[at]
    }

    fn owned(&self, at: usize) -> K {
        self[at].clone()
    }

    fn search(&self, key: &K) -> Result<usize, usize> {
        self.binary_search(key)
    }

    fn insert(&mut self, at: usize, key: &K) {
        insert_at(self, at, key.clone());
    }

    fn remove(&mut self, at: usize) {
        self.remove(at);
    }

    fn edit<R>(&mut self, edit: impl FnOnce(&mut Self) -> R) -> R {
        edit(self)
    }
}

/// An ordered map whose clones share unmodified nodes.
#[derive(Clone)]
pub(crate) struct CowMap<K, V, S = (), A = Vec<K>> {
    root: Arc<Node<V, S, A>>,
    len: usize,
    key_type: PhantomData<K>,
}

/// Only the root may be empty. All leaves are at the same depth.
#[derive(Clone)]
struct Node<V, S, A> {
    /// In a leaf, the key of each value. In a branch, the *separators*: `keys[i]` is above every
    /// key of `children[i]`, and at most the lowest key of `children[i + 1]`.
    keys: A,
    content: Content<V, S, A>,
}

#[derive(Clone)]
enum Content<V, S, A> {
    Leaf(Vec<V>),
    Branch {
        children: Vec<Arc<Node<V, S, A>>>,
        /// One for each child.
        summaries: Vec<S>,
    },
}

/// The upper part of a node that has split, and the separator before it.
type Split<K, V, S, A> = Option<(K, Arc<Node<V, S, A>>)>;

/// Reads.
impl<K, V, S, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether one map is a clone of the other, and neither has changed since.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root, &other.root)
    }

    /// The value for `key`.
    pub(crate) fn get(&self, key: &A::Query) -> Option<&V> {
        self.get_entry(key).map(|(_, value)| value)
    }

    /// The stored key and the value for `key`.
    pub(crate) fn get_entry(&self, key: &A::Query) -> Option<(A::Ref<'_>, &V)> {
        let mut node = &*self.root;
        loop {
            let found = node.keys.search(key);
            match &node.content {
                Content::Leaf(values) => {
                    return found.ok().map(|at| (node.keys.get(at), &values[at]));
                }
                Content::Branch { children, .. } => node = &children[child_index(found)],
            }
        }
    }

    /// The first entry whose key is at least `first`. Unlike an iterator, this allocates nothing.
    pub(crate) fn first_from(&self, first: &A::Query) -> Option<(A::Ref<'_>, &V)> {
        let mut node = &*self.root;
        let mut next_subtree = None;
        loop {
            let found = node.keys.search(first);
            match &node.content {
                Content::Leaf(values) => match values.get(rank(found)) {
                    Some(value) => return Some((node.keys.get(rank(found)), value)),
                    None => node = next_subtree.take()?,
                },
                Content::Branch { children, .. } => {
                    let at = child_index(found);
                    next_subtree = children.get(at + 1).map(Arc::as_ref).or(next_subtree);
                    node = &children[at];
                }
            }
        }
    }

    /// The entry with the highest key.
    pub(crate) fn last(&self) -> Option<(A::Ref<'_>, &V)> {
        let mut node = &*self.root;
        loop {
            match &node.content {
                Content::Leaf(values) => {
                    return values.last().map(|value| (node.keys.get(values.len() - 1), value));
                }
                Content::Branch { children, .. } => node = children.last()?,
            }
        }
    }

    /// Iterates over all entries in order.
    pub(crate) fn iter(&self) -> Iter<'_, K, V, S, A> {
        Iter::new(&self.root, |_| Err(0))
    }

    /// Iterates in order over the entries whose keys are at least `first`.
    pub(crate) fn iter_from(&self, first: &A::Query) -> Iter<'_, K, V, S, A> {
        Iter::new(&self.root, |keys| keys.search(first))
    }

    /// Iterates in order over the entries after `last`, or over all entries if it is `None`.
    pub(crate) fn iter_after(&self, last: Option<&A::Query>) -> Iter<'_, K, V, S, A> {
        Iter::new(&self.root, |keys| Err(last.map_or(0, |last| child_index(keys.search(last)))))
    }
}

/// Summaries.
impl<K, V, S: Summary<V>, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// The summary of the entries whose keys are below `end`, or of all entries if it is `None`.
    pub(crate) fn summary_before(&self, end: Option<&A::Query>) -> S {
        let Some(end) = end else { return self.root.summary() };
        let mut node = &*self.root;
        let mut sum = S::default();
        loop {
            let found = node.keys.search(end);
            match &node.content {
                Content::Leaf(values) => {
                    return values[..rank(found)].iter().map(S::of).fold(sum, S::plus);
                }
                Content::Branch { children, summaries } => {
                    let at = child_index(found);
                    sum = summaries[..at].iter().copied().fold(sum, S::plus);
                    node = &children[at];
                }
            }
        }
    }

    /// Passes the entries from the key `start` up to but excluding `end` to `visit`, until that
    /// breaks. Skips the nodes whose summary `enter` rejects.
    pub(crate) fn walk<'a, B>(
        &'a self,
        start: &A::Query,
        end: Option<&A::Query>,
        descending: bool,
        enter: impl Fn(&S) -> bool,
        mut visit: impl FnMut(A::Ref<'a>, &'a V) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.root.walk((Some(start), end), descending, &enter, &mut visit)
    }
}

/// Writes.
impl<K, V: Clone, S: Summary<V>, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// The value for `key`, mutably. The caller must not change its summary. Copies the shared
    /// nodes on its path even if it is absent.
    pub(crate) fn get_mut(&mut self, key: &A::Query) -> Option<&mut V> {
        self.find_mut(key).map(|(_, _, value)| value)
    }

    /// The keys of the leaf that has `key`, its place among them, and its value. The caller may
    /// replace a key only with an equal one, and must not change the value's summary.
    pub(crate) fn find_mut(&mut self, key: &A::Query) -> Option<(&mut A, usize, &mut V)> {
        let mut node = &mut self.root;
        loop {
            let Node { keys, content } = Arc::make_mut(node);
            let found = keys.search(key);
            match content {
                Content::Leaf(values) => return found.ok().map(|at| (keys, at, &mut values[at])),
                Content::Branch { children, .. } => node = &mut children[child_index(found)],
            }
        }
    }

    /// Inserts or replaces the value for `key`, which `make` computes from the stored key and the
    /// previous value. Returns that previous value.
    pub(crate) fn insert_with(
        &mut self,
        key: &A::Query,
        make: impl FnOnce(A::Ref<'_>, Option<&V>) -> V,
    ) -> Option<V> {
        let mut previous = None;
        let (_, split) = Arc::make_mut(&mut self.root).insert(key, make, &mut previous, true);
        if let Some((separator, upper)) = split {
            let mut keys = A::default();
            keys.edit(|keys| keys.push(separator));
            let summaries = vec![self.root.summary(), upper.summary()];
            let children = vec![self.root.clone(), upper];
            self.root = Arc::new(Node { keys, content: Content::Branch { children, summaries } });
        }
        self.len += usize::from(previous.is_none());
        previous
    }

    /// Removes `key` and returns its value.
    pub(crate) fn remove(&mut self, key: &A::Query) -> Option<V> {
        let value = Arc::make_mut(&mut self.root).remove(key)?;
        self.len -= 1;
        while let Content::Branch { children, .. } = &self.root.content
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        Some(value)
    }
}

/// What needs each key to be a value of its own.
impl<K: Ord + Clone + 'static, V: Clone, S: Summary<V>> CowMap<K, V, S> {
    /// Inserts or replaces the value for `key`, and returns the previous value.
    #[expect(clippy::needless_pass_by_value, reason = "the signature of other maps")]
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert_with(&key, |_, _| value)
    }

    /// The stored copy of `key`, which may be replaced by an equal one.
    pub(crate) fn key_mut(&mut self, key: &K) -> Option<&mut K> {
        self.find_mut(key).map(|(keys, at, _)| &mut keys[at])
    }
}

/// Comparing clones.
impl<K, V: PartialEq, S, A: KeyArray<K>> CowMap<K, V, S, A> {
    /// Iterates in order over the keys whose entries differ from those of an `older` clone, each
    /// with its present value. It skips the leaves that the two still share.
    pub(crate) fn changes_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (A::Ref<'a>, Option<&'a V>)> {
        const { assert!(size_of::<V>() > 0, "the address of a value identifies its leaf") };
        let mut new = self.iter();
        let mut old = older.iter();
        let mut heads = (new.next(), old.next());
        std::iter::from_fn(move || {
            loop {
                let order = match heads {
                    (None, None) => return None,
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    (Some((_, value)), Some((_, old_value))) if std::ptr::eq(value, old_value) => {
                        new.skip_leaf();
                        old.skip_leaf();
                        heads = (new.next(), old.next());
                        continue;
                    }
                    (Some((key, _)), Some((old_key, _))) => (*key).cmp(&*old_key),
                };
                let present = order.is_le().then(|| std::mem::replace(&mut heads.0, new.next()));
                let earlier = order.is_ge().then(|| std::mem::replace(&mut heads.1, old.next()));
                match (present.flatten(), earlier.flatten()) {
                    (Some((_, value)), Some((_, old_value))) if value == old_value => {}
                    (Some((key, value)), _) => return Some((key, Some(value))),
                    (None, earlier) => return earlier.map(|(key, _)| (key, None)),
                }
            }
        })
    }
}

/// The number of keys below the one that a search has looked for.
fn rank(found: Result<usize, usize>) -> usize {
    let (Ok(at) | Err(at)) = found;
    at
}

/// The child that has the key which a search among the separators has looked for.
fn child_index(found: Result<usize, usize>) -> usize {
    rank(found) + usize::from(found.is_ok())
}

/// Inserts into a vector of a node. `Vec` would double a clone's capacity beyond what a node needs.
fn insert_at<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len().max(4).min(NODE_CAPACITY - items.len()));
    }
    items.insert(at, item);
}

/// Moves items between the vectors of two siblings, until `left` has `len` of them or all.
fn shift<T>(left: &mut Vec<T>, right: &mut Vec<T>, len: usize) {
    if let Some(missing) = len.checked_sub(left.len()) {
        left.reserve_exact(NODE_CAPACITY - left.len());
        left.extend(right.drain(..missing.min(right.len())));
    } else {
        right.reserve_exact(NODE_CAPACITY - right.len());
        right.splice(..0, left.drain(len..));
    }
}

/// Takes the items of a node's vector from `at` on, for its new sibling.
fn split_tail<T>(items: &mut Vec<T>, at: usize) -> Vec<T> {
    let mut tail = Vec::with_capacity(NODE_CAPACITY);
    tail.extend(items.drain(at..));
    tail
}

impl<V, S: Summary<V>, A> Node<V, S, A> {
    fn len(&self) -> usize {
        match &self.content {
            Content::Leaf(values) => values.len(),
            Content::Branch { children, .. } => children.len(),
        }
    }

    fn summary(&self) -> S {
        match &self.content {
            Content::Leaf(values) => values.iter().map(S::of).fold(S::default(), S::plus),
            Content::Branch { summaries, .. } => {
                summaries.iter().copied().fold(S::default(), S::plus)
            }
        }
    }

    fn walk<'a, K, B>(
        &'a self,
        (start, end): (Option<&A::Query>, Option<&A::Query>),
        descending: bool,
        enter: &impl Fn(&S) -> bool,
        visit: &mut impl FnMut(A::Ref<'a>, &'a V) -> ControlFlow<B>,
    ) -> ControlFlow<B>
    where
        A: KeyArray<K>,
    {
        let first = start.map_or(0, |start| rank(self.keys.search(start)));
        let last = end.map_or(self.keys.len(), |end| rank(self.keys.search(end)));
        let is_branch = matches!(self.content, Content::Branch { .. });
        let mut indexes = first..last + usize::from(is_branch);
        while let Some(at) = if descending { indexes.next_back() } else { indexes.next() } {
            match &self.content {
                Content::Leaf(values) => visit(self.keys.get(at), &values[at])?,
                Content::Branch { children, summaries } if enter(&summaries[at]) => {
                    // Only the outermost children can have keys beyond the bounds.
                    let bounds = (start.filter(|_| at == first), end.filter(|_| at == last));
                    children[at].walk(bounds, descending, enter, visit)?;
                }
                Content::Branch { .. } => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn first_key<K>(&self) -> Option<K>
    where
        A: KeyArray<K>,
    {
        match &self.content {
            Content::Leaf(values) => (!values.is_empty()).then(|| self.keys.owned(0)),
            Content::Branch { children, .. } => children.first()?.first_key(),
        }
    }
}

impl<V: Clone, S: Summary<V>, A: Clone> Node<V, S, A> {
    /// Moves the value that the new one replaces to `previous`. Returns the summary of the new
    /// value, and the new sibling if this node has split. `is_last` says whether this is the
    /// rightmost node of its level.
    fn insert<K>(
        &mut self,
        key: &A::Query,
        make: impl FnOnce(A::Ref<'_>, Option<&V>) -> V,
        previous: &mut Option<V>,
        is_last: bool,
    ) -> (S, Split<K, V, S, A>)
    where
        A: KeyArray<K>,
    {
        let Self { keys, content } = self;
        let (inserted_at, added) = match (content, keys.search(key)) {
            (Content::Leaf(values), Ok(at)) => {
                let value = make(keys.get(at), Some(&values[at]));
                *previous = Some(std::mem::replace(&mut values[at], value));
                return (S::of(&values[at]), None);
            }
            (Content::Leaf(values), Err(at)) => {
                keys.insert(at, key);
                insert_at(values, at, make(keys.get(at), None));
                (at, S::of(&values[at]))
            }
            (Content::Branch { children, summaries }, found) => {
                let at = child_index(found);
                let is_last = is_last && at == keys.len();
                let (added, split) =
                    Arc::make_mut(&mut children[at]).insert(key, make, previous, is_last);
                let Some((separator, upper)) = split else {
                    let removed = previous.as_ref().map(S::of).unwrap_or_default();
                    summaries[at] = summaries[at].minus(removed).plus(added);
                    return (added, None);
                };
                summaries[at] = children[at].summary();
                insert_at(summaries, at + 1, upper.summary());
                keys.edit(|separators| insert_at(separators, at, separator));
                insert_at(children, at + 1, upper);
                (at + 1, added)
            }
        };
        if self.len() < NODE_CAPACITY {
            return (added, None);
        }
        // Split in half, except when appending: ascending inserts should leave full nodes.
        let is_append = is_last && inserted_at == NODE_CAPACITY - 1;
        (added, self.split_off(if is_append { inserted_at } else { NODE_CAPACITY / 2 }))
    }

    #[cold]
    fn split_off<K>(&mut self, at: usize) -> Split<K, V, S, A>
    where
        A: KeyArray<K>,
    {
        let mut keys = A::default();
        keys.edit(|upper| *upper = self.keys.edit(|lower| split_tail(lower, at)));
        match &mut self.content {
            Content::Leaf(values) => {
                let content = Content::Leaf(split_tail(values, at));
                Some((keys.owned(0), Arc::new(Self { keys, content })))
            }
            Content::Branch { children, summaries } => {
                let content = Content::Branch {
                    children: split_tail(children, at),
                    summaries: split_tail(summaries, at),
                };
                Some((self.keys.edit(Vec::pop)?, Arc::new(Self { keys, content })))
            }
        }
    }

    fn remove<K>(&mut self, key: &A::Query) -> Option<V>
    where
        A: KeyArray<K>,
    {
        let Self { keys, content } = self;
        let found = keys.search(key);
        let (children, summaries) = match content {
            Content::Leaf(values) => {
                let at = found.ok()?;
                keys.remove(at);
                return Some(values.remove(at));
            }
            Content::Branch { children, summaries } => (children, summaries),
        };
        let at = child_index(found);
        let value = Arc::make_mut(&mut children[at]).remove(key)?;
        summaries[at] = summaries[at].minus(S::of(&value));
        // A separator must not keep a removed key alive, because keys can be large.
        if found.is_ok()
            && let Some(first) = children[at].first_key()
        {
            keys.edit(|separators| separators[at - 1] = first);
        }
        // Drop an empty child, and balance a small one with a neighbour.
        let lower = at.saturating_sub(1);
        if children[at].len() == 0 {
            children.remove(at);
            summaries.remove(at);
            if keys.len() > 0 {
                keys.remove(lower);
            }
        } else if children[at].len() < NODE_LEN_MIN
            && let Some([left, right]) = children.get_mut(lower..lower + 2)
        {
            let left = Arc::make_mut(left);
            let right = Arc::make_mut(right);
            if let Some(separator) = left.balance(keys.owned(lower), right) {
                keys.edit(|separators| separators[lower] = separator);
                summaries[lower] = left.summary();
                summaries[lower + 1] = right.summary();
            } else {
                keys.remove(lower);
                summaries[lower] = summaries.remove(lower + 1).plus(summaries[lower]);
                children.remove(lower + 1);
            }
        }
        Some(value)
    }

    /// Takes all of the next sibling's content if that fits. Otherwise each node gets half of the
    /// whole, and the result is their new separator.
    fn balance<K>(&mut self, separator: K, right: &mut Self) -> Option<K>
    where
        A: KeyArray<K>,
    {
        let total = self.len() + right.len();
        let len = if total < NODE_CAPACITY { total } else { total / 2 };
        match (&mut self.content, &mut right.content) {
            (Content::Leaf(values), Content::Leaf(more_values)) => {
                self.keys.edit(|keys| right.keys.edit(|more_keys| shift(keys, more_keys, len)));
                shift(values, more_values, len);
                right.first_key()
            }
            (
                Content::Branch { children, summaries },
                Content::Branch { children: more_children, summaries: more_summaries },
            ) => {
                shift(children, more_children, len);
                shift(summaries, more_summaries, len);
                self.keys.edit(|separators| {
                    insert_at(separators, separators.len(), separator);
                    right.keys.edit(|more_separators| shift(separators, more_separators, len));
                    separators.pop_if(|_| len < total)
                })
            }
            _ => unreachable!("siblings are at the same depth"),
        }
    }
}

/// An in-order iterator over a [`CowMap`].
pub(crate) struct Iter<'a, K, V, S, A> {
    /// The unvisited children of each branch above the current leaf.
    path: Vec<std::slice::Iter<'a, Arc<Node<V, S, A>>>>,
    /// The keys and the values of that leaf, and the place of the next entry in it.
    keys: &'a A,
    values: &'a [V],
    at: usize,
    key_type: PhantomData<K>,
}

impl<'a, K, V, S, A: KeyArray<K>> Iter<'a, K, V, S, A> {
    /// Starts at the place that `search` finds in each node.
    fn new(root: &'a Node<V, S, A>, search: impl Fn(&A) -> Result<usize, usize>) -> Self {
        let mut iter =
            Self { path: Vec::new(), keys: &root.keys, values: &[], at: 0, key_type: PhantomData };
        iter.descend(root, search);
        iter
    }

    /// Leaves out the rest of the current leaf.
    fn skip_leaf(&mut self) {
        self.values = &[];
    }

    fn descend(
        &mut self,
        mut node: &'a Node<V, S, A>,
        search: impl Fn(&A) -> Result<usize, usize>,
    ) {
        loop {
            let found = search(&node.keys);
            match &node.content {
                Content::Leaf(values) => {
                    (self.keys, self.values, self.at) = (&node.keys, values, rank(found));
                    return;
                }
                Content::Branch { children, .. } => {
                    let at = child_index(found);
                    self.path.push(children[at + 1..].iter());
                    node = &children[at];
                }
            }
        }
    }
}

impl<'a, K, V, S, A: KeyArray<K>> Iterator for Iter<'a, K, V, S, A> {
    type Item = (A::Ref<'a>, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(value) = self.values.get(self.at) {
                self.at += 1;
                return Some((self.keys.get(self.at - 1), value));
            }
            match self.path.last_mut()?.next() {
                Some(child) => self.descend(child, |_| Err(0)),
                None => drop(self.path.pop()),
            }
        }
    }
}

impl<K, V, S, A: Default> Default for CowMap<K, V, S, A> {
    fn default() -> Self {
        let root = Node { keys: A::default(), content: Content::Leaf(Vec::new()) };
        Self { root: Arc::new(root), len: 0, key_type: PhantomData }
    }
}

impl<K, V: fmt::Debug, S, A: KeyArray<K, Query: fmt::Debug>> fmt::Debug for CowMap<K, V, S, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        self.iter().for_each(|(key, value)| _ = map.entry(&&*key, value));
        map.finish()
    }
}

impl<K: Ord + Clone + 'static, V: PartialEq> PartialEq for CowMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone + 'static, V: Eq> Eq for CowMap<K, V> {}

impl<K: Ord + Clone + 'static + Hash, V: Hash> Hash for CowMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        self.iter().for_each(|pair| pair.hash(state));
    }
}
