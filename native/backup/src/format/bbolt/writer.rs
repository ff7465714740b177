//! Writes a database from sorted records, front to back.
//!
//! Each bucket's leaves are followed by its branches, and the bucket of buckets comes last. Memory
//! holds one leaf, and the first key of every leaf of the current bucket.

use super::{
    BRANCH, BUCKET_FLAG, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, LEAF, MAGIC, META, VERSION,
    checksum,
};
use crate::format::Content;
use prost::bytes::BufMut as _;
use std::collections::VecDeque;
use std::mem::take;

pub(super) const PAGE_BYTES: usize = 4 << 10;

/// A leaf ends once its records take this much. With single pages, values of a few KiB would leave
/// up to half of the file unused. bbolt splits a leaf when it first changes it.
pub(super) const LEAF_BYTES: usize = 32 << 10;

/// The most children of a branch. With revisions as keys, they fit one page.
const CHILDREN_MAX: usize = 100;

/// The empty list of free pages follows the meta pages, and precedes the nodes.
const FREE_LIST_PAGE: u64 = 2;

/// A key and its value.
pub(crate) type Record = (Vec<u8>, Vec<u8>);

/// The name of a bucket, and its records in key order.
pub(crate) type Bucket<'a> = (&'static str, Box<dyn Iterator<Item = Record> + 'a>);

/// The first key and the page of a node.
type Child = (Vec<u8>, u64);

/// Encodes a database. The meta pages come first but name the last page, so `buckets` is called
/// twice, and must return the same records. The first pass reports its bytes to `on_measured`.
pub(crate) fn write<'a>(
    buckets: impl Fn() -> Vec<Bucket<'a>>,
    mut on_measured: impl FnMut(usize),
) -> Content<'a> {
    let mut measured = Nodes::new(buckets());
    measured.by_ref().for_each(|pieces| on_measured(pieces.iter().map(Vec::len).sum()));
    let Nodes { root, next_page, .. } = measured;
    let free_list = header(FREE_LIST_PAGE, FREE_LIST, 0, 1);
    let mut start = [meta(0, root, next_page), meta(1, root, next_page), free_list];
    start.iter_mut().for_each(|page| page.resize(PAGE_BYTES, 0));
    let pieces = start.into_iter().chain(Nodes::new(buckets()).flatten());
    (next_page * PAGE_BYTES as u64, Box::new(pieces))
}

fn header(page: u64, kind: u16, elements: usize, pages: usize) -> Vec<u8> {
    let mut bytes = page.to_le_bytes().to_vec();
    bytes.put_u16_le(kind);
    bytes.put_u16_le(elements as u16);
    bytes.put_u32_le(pages as u32 - 1);
    bytes
}

fn meta(page: u64, root: u64, pages: u64) -> Vec<u8> {
    // bbolt writes transaction N to page N mod 2.
    let (mut bytes, transaction) = (header(page, META, 0, 1), 2 + page);
    bytes.extend([MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat());
    bytes.extend([root, 0, FREE_LIST_PAGE, pages, transaction].map(u64::to_le_bytes).concat());
    bytes.put_u64_le(checksum(&bytes[HEADER_BYTES..]));
    bytes
}

/// Yields the nodes in page order. They come in pieces, so that no value is copied.
struct Nodes<'a> {
    buckets: VecDeque<Bucket<'a>>,
    /// The leaves of the first of `buckets` so far.
    leaves: Vec<Child>,
    /// The finished buckets.
    finished: Vec<Record>,
    /// The page of the bucket of buckets, once all are finished.
    root: u64,
    next_page: u64,
    pieces: Vec<Vec<u8>>,
}

impl Iterator for Nodes<'_> {
    type Item = Vec<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let (name, source) = self.buckets.front_mut()?;
        let (name, mut records, mut bytes) = (*name, Vec::new(), 0);
        while bytes < LEAF_BYTES
            && let Some((key, value)) = source.next()
        {
            bytes += ELEMENT_BYTES + key.len() + value.len();
            records.push((key, value));
        }
        if !records.is_empty() || self.leaves.is_empty() {
            let leaf = self.add_leaf(records, 0);
            self.leaves.push(leaf);
        }
        if bytes < LEAF_BYTES {
            self.finish_bucket(name);
        }
        Some(take(&mut self.pieces))
    }
}

impl<'a> Nodes<'a> {
    fn new(mut buckets: Vec<Bucket<'a>>) -> Self {
        buckets.sort_by_key(|(name, _)| *name);
        Self {
            buckets: buckets.into(),
            leaves: Vec::new(),
            finished: Vec::new(),
            root: 0,
            next_page: FREE_LIST_PAGE + 1,
            pieces: Vec::new(),
        }
    }

    fn finish_bucket(&mut self, name: &str) {
        let mut level = take(&mut self.leaves);
        while level.len() > 1 {
            // The children are spread evenly, because bbolt panics on a branch with only one.
            let count = level.len().div_ceil(CHILDREN_MAX);
            let start = |branch: usize| branch * level.len() / count;
            level =
                (0..count).map(|it| self.add_branch(&level[start(it)..start(it + 1)])).collect();
        }
        let (_, root) = level[0];
        self.finished.push((name.into(), [root, 0].map(u64::to_le_bytes).concat()));
        self.buckets.pop_front();
        if self.buckets.is_empty() {
            let buckets = take(&mut self.finished);
            (_, self.root) = self.add_leaf(buckets, BUCKET_FLAG);
        }
    }

    fn add_leaf(&mut self, records: Vec<Record>, flags: u32) -> Child {
        let (mut elements, mut end) = (Vec::new(), records.len() * ELEMENT_BYTES);
        for (key, value) in &records {
            let fields =
                [flags, (end - elements.len()) as u32, key.len() as u32, value.len() as u32];
            elements.extend_from_slice(fields.map(u32::to_le_bytes).as_flattened());
            end += key.len() + value.len();
        }
        self.add_node(LEAF, elements, records.into_iter().flat_map(<[_; 2]>::from).collect())
    }

    fn add_branch(&mut self, children: &[Child]) -> Child {
        let (mut elements, mut end) = (Vec::new(), children.len() * ELEMENT_BYTES);
        for (key, page) in children {
            elements.put_u32_le((end - elements.len()) as u32);
            elements.put_u32_le(key.len() as u32);
            elements.put_u64_le(*page);
            end += key.len();
        }
        self.add_node(BRANCH, elements, children.iter().map(|(key, _)| key.clone()).collect())
    }

    fn add_node(&mut self, kind: u16, elements: Vec<u8>, data: Vec<Vec<u8>>) -> Child {
        let length = HEADER_BYTES + elements.len() + data.iter().map(Vec::len).sum::<usize>();
        let (page, pages) = (self.next_page, length.div_ceil(PAGE_BYTES));
        self.next_page += pages as u64;
        let first_key = data.first().cloned().unwrap_or_default();
        self.pieces.extend([header(page, kind, elements.len() / ELEMENT_BYTES, pages), elements]);
        self.pieces.extend(data);
        self.pieces.push(vec![0; pages * PAGE_BYTES - length]);
        (first_key, page)
    }
}
