//! A reader and a bulk writer for bbolt, the database file of etcd.
//!
//! The file is an array of pages. The first two are *meta pages*, of which the newer names the root
//! of a B+ tree. That tree maps the name of each *bucket* to the root of the bucket's own tree. A
//! node of a tree takes one or more adjacent pages: a header, an array of elements, and then their
//! keys and values. Numbers have the byte order of the machine; only little-endian is supported.
//!
//! | Structure | Fields, with their sizes in bytes |
//! |---|---|
//! | Header | page ID 8, kind 2, elements 2, further pages 4 |
//! | Branch element | offset of the key from the element 4, key length 4, child page 8 |
//! | Leaf element | flags 4, offset of the key from the element 4, key length 4, value length 4 |
//! | Bucket | root page 8, sequence 8; if the root page is 0, the only leaf follows |
//! | Meta | magic 4, version 4, page size 4, flags 4, bucket of buckets 16, ... |
//! | | page of the free list 8, pages in use 8, transaction 8, checksum 8 |

mod reader;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{Bucket, Record, write};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;

/// The kinds of pages.
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE_LIST: u16 = 16;

/// The flags of a leaf element whose value is a bucket.
const BUCKET_FLAG: u32 = 1;

/// Whether a file that starts with these bytes is a database.
pub(super) fn has_magic(start: &[u8]) -> bool {
    start.get(HEADER_BYTES..).is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}

/// The checksum of a meta page: 64-bit FNV-1a.
fn checksum(fields: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (u64::from(*byte) ^ hash).wrapping_mul(0x0100_0000_01b3);
    fields.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::FormatError;
    use crate::progress::Progress;
    use std::io::Cursor;

    /// Records that fill one leaf each.
    fn records(count: u32) -> impl Iterator<Item = Record> {
        (0..count).map(|n| (n.to_be_bytes().into(), vec![n as u8; writer::LEAF_BYTES]))
    }

    fn file(count: u32) -> Vec<u8> {
        let (length, pieces) = write(|| vec![("bucket", Box::new(records(count)))], drop);
        let bytes = pieces.collect::<Vec<_>>().concat();
        assert_eq!(bytes.len() as u64, length);
        bytes
    }

    fn read(bytes: &[u8]) -> Result<Vec<Record>, FormatError> {
        let (progress, mut found) = (Progress::new(false), Vec::new());
        let mut reader = Reader::open(Cursor::new(bytes), bytes.len() as u64, &progress)?;
        reader.scan("bucket", |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        Ok(found)
    }

    fn branches(file: &mut [u8]) -> impl Iterator<Item = &mut [u8]> {
        file.chunks_mut(writer::PAGE_BYTES).filter(|page| page[8..10] == BRANCH.to_le_bytes())
    }

    #[test]
    fn trees_round_trip_and_no_branch_has_a_single_child() {
        for (count, children) in
            [(0, &[][..]), (1, &[]), (2, &[2]), (100, &[100]), (101, &[50, 51, 2])]
        {
            let mut bytes = file(count);
            assert!(records(count).eq(read(&bytes).unwrap()));
            assert_eq!(branches(&mut bytes).map(|page| page[10]).collect::<Vec<_>>(), children);
        }
    }

    #[test]
    fn cycle_is_refused() {
        let mut bytes = file(2);
        branches(&mut bytes).for_each(|page| page.copy_within(..8, HEADER_BYTES + 8));
        assert!(matches!(read(&bytes), Err(FormatError::Corrupt(_))));
    }
}
