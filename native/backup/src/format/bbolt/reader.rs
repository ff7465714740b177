//! Reads the buckets of an untrusted database, one node at a time.
//!
//! No page is read twice and no two records overlap, so the work is linear in the file's length.

use super::{
    BRANCH, BUCKET_BYTES, BUCKET_FLAG, ELEMENT_BYTES, HEADER_BYTES, LEAF, MAGIC, VERSION, checksum,
};
use crate::format::FormatError;
use crate::progress::Progress;
use prost::bytes::{Buf as _, Bytes};
use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::ops::RangeInclusive;

/// A database has the page size of the machine that created it.
const PAGE_SIZES: RangeInclusive<u64> = 1 << 10..=1 << 20;

/// The largest node. bbolt splits a large leaf unless it has at most four records.
const NODE_BYTES_MAX: u64 = 512 << 20;

/// The length of the fields of a meta page before its checksum.
const META_BYTES: usize = 56;

/// An open database.
pub(crate) struct Reader<'a, F> {
    file: F,
    page_bytes: u64,
    /// Whether each page has been read.
    is_read: Vec<bool>,
    /// The buckets that have not been scanned, by name.
    buckets: BTreeMap<Bytes, Bytes>,
    read_bytes: u64,
    progress: &'a Progress,
}

struct Meta {
    page_bytes: u64,
    /// The bucket of buckets.
    root: Bytes,
    pages: u64,
    transaction: u64,
}

enum Node {
    /// The pages of the children.
    Branch(Vec<u64>),
    /// The keys and values.
    Leaf(Vec<(Bytes, Bytes)>),
}

impl<'a, F: Read + Seek> Reader<'a, F> {
    /// Opens the database in the first `length` bytes of `file`.
    ///
    /// Both meta pages must be intact. bbolt falls back to the other one, which can silently undo a
    /// transaction.
    pub(crate) fn open(
        mut file: F,
        length: u64,
        progress: &'a Progress,
    ) -> Result<Self, FormatError> {
        let first = read_meta(&mut file, 0, length)?;
        let second = read_meta(&mut file, first.page_bytes, length)?;
        let Meta { page_bytes, root, pages, .. } =
            if second.transaction > first.transaction { second } else { first };
        let expected = pages.saturating_mul(page_bytes);
        if length < expected {
            return Err(FormatError::Length { actual: length, expected });
        }
        let (is_read, mut buckets) = (vec![false; pages as usize], BTreeMap::new());
        let mut reader =
            Self { file, page_bytes, is_read, buckets: BTreeMap::new(), read_bytes: 0, progress };
        reader.walk(&root, BUCKET_FLAG, |name, bucket| {
            buckets.insert(name, bucket);
            Ok(())
        })?;
        Ok(Self { buckets, ..reader })
    }

    /// Passes each key and value of a bucket to `visit`, in key order. Fails if the bucket is
    /// corrupt, is missing or has been scanned before.
    pub(crate) fn scan(
        &mut self,
        name: &str,
        visit: impl FnMut(Bytes, Bytes) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let missing = || FormatError::Corrupt(format!("it has no bucket {name:?}"));
        let bucket = self.buckets.remove(name.as_bytes()).ok_or_else(missing)?;
        self.walk(&bucket, 0, visit)
    }

    /// Visits the records of `bucket`, which must all have these `flags`.
    fn walk(
        &mut self,
        bucket: &Bytes,
        flags: u32,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let root = bucket.get(..BUCKET_BYTES).ok_or_else(|| invalid(0))?.get_u64_le();
        let mut inline = (root == 0).then(|| bucket.slice(BUCKET_BYTES..));
        let (mut pending, mut last_key) = (vec![root], Bytes::new());
        while let Some(page) = pending.pop() {
            let bytes = inline.take().map_or_else(|| self.read_node(page), Ok)?;
            match parse_node(&bytes, flags).ok_or_else(|| invalid(page))? {
                Node::Branch(children) => pending.extend(children.into_iter().rev()),
                Node::Leaf(records) => {
                    for (key, value) in records {
                        if key <= last_key {
                            return Err(invalid(page));
                        }
                        last_key = key.clone();
                        visit(key, value)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn read_node(&mut self, page: u64) -> Result<Bytes, FormatError> {
        let pages = self.is_read.len() as u64;
        if page >= pages {
            return Err(invalid(page));
        }
        let mut bytes = vec![0; self.page_bytes as usize];
        self.file.seek(SeekFrom::Start(page * self.page_bytes))?;
        self.file.read_exact(&mut bytes)?;
        let (id, count) = ((&bytes[..]).get_u64_le(), 1 + u64::from((&bytes[12..]).get_u32_le()));
        let length = count * self.page_bytes;
        if id != page || length > NODE_BYTES_MAX {
            return Err(invalid(page));
        }
        let marks = self.is_read[page as usize..].get_mut(..count as usize);
        marks.filter(|marks| !marks.contains(&true)).ok_or_else(|| invalid(page))?.fill(true);
        bytes.resize(length as usize, 0);
        self.file.read_exact(&mut bytes[self.page_bytes as usize..])?;
        self.read_bytes += length;
        self.progress.bytes("Loading", self.read_bytes, pages * self.page_bytes);
        Ok(bytes.into())
    }
}

fn invalid(page: u64) -> FormatError {
    FormatError::Corrupt(match page {
        0 => "its list of buckets is invalid".to_owned(),
        _ => format!("page {page} is invalid"),
    })
}

fn read_meta(file: &mut (impl Read + Seek), offset: u64, length: u64) -> Result<Meta, FormatError> {
    let mut page = [0; HEADER_BYTES + META_BYTES + size_of::<u64>()];
    let expected = offset + page.len() as u64;
    if length < expected {
        return Err(FormatError::Length { actual: length, expected });
    }
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut page)?;
    let (mut fields, mut stored) = page[HEADER_BYTES..].split_at(META_BYTES);
    let is_intact = checksum(fields) == stored.get_u64_le();
    let [magic, version, page_bytes, _flags] = [(); 4].map(|()| fields.get_u32_le());
    let (page_bytes, root) = (u64::from(page_bytes), fields.copy_to_bytes(BUCKET_BYTES));
    let [_free_list, pages, transaction] = [(); 3].map(|()| fields.get_u64_le());
    if !is_intact || magic != MAGIC || !PAGE_SIZES.contains(&page_bytes) {
        return Err(FormatError::Corrupt("a meta page is invalid".to_owned()));
    }
    if version != VERSION {
        return Err(FormatError::Unsupported);
    }
    Ok(Meta { page_bytes, root, pages, transaction })
}

fn parse_node(bytes: &Bytes, flags: u32) -> Option<Node> {
    let mut header = bytes.get(size_of::<u64>()..HEADER_BYTES)?;
    let (kind, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
    // Keys and values follow the elements without gaps, which also confirms the count.
    let mut end = HEADER_BYTES + count * ELEMENT_BYTES;
    let elements = bytes.get(HEADER_BYTES..end)?.chunks(ELEMENT_BYTES);
    let (mut children, mut records) = (Vec::new(), Vec::new());
    for (start, mut element) in (HEADER_BYTES..).step_by(ELEMENT_BYTES).zip(elements) {
        let has_flags = kind != LEAF || element.get_u32_le() == flags;
        if !has_flags || element.get_u32_le() as usize != end - start {
            return None;
        }
        let mut take = |length: u32| {
            let part = bytes[end..].get(..length as usize)?;
            end += part.len();
            Some(bytes.slice_ref(part))
        };
        let key = take(element.get_u32_le())?;
        if kind == LEAF {
            records.push((key, take(element.get_u32_le())?));
        } else {
            children.push(element.get_u64_le());
        }
    }
    match kind {
        BRANCH if count > 0 => Some(Node::Branch(children)),
        LEAF => Some(Node::Leaf(records)),
        _ => None,
    }
}
