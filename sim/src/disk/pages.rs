//! The bytes of a file, in pages which clones share: a disk is kept at many moments, and changes little between them.

use std::sync::Arc;

const PAGE_BYTES: usize = 2 << 10;

/// A file's bytes.
#[derive(Clone, Debug)]
pub(super) struct Pages {
    pages: Vec<Arc<[u8; PAGE_BYTES]>>,
    len: usize,
}

impl Pages {
    pub(super) fn zeros(len: usize) -> Self {
        let shared = Arc::new([0; PAGE_BYTES]);
        Self { pages: vec![shared; len.div_ceil(PAGE_BYTES)], len }
    }

    pub(super) fn of(bytes: &[u8]) -> Self {
        let mut pages = Self::zeros(bytes.len());
        pages.write(0, bytes);
        pages
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn read(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.pages.len() * PAGE_BYTES);
        self.pages.iter().for_each(|page| bytes.extend_from_slice(&**page));
        bytes.truncate(self.len);
        bytes
    }

    pub(super) fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        assert!(offset + bytes.len() <= self.len, "a segment does not grow");
        while !bytes.is_empty() {
            let page = Arc::make_mut(&mut self.pages[offset / PAGE_BYTES]);
            let room = &mut page[offset % PAGE_BYTES..];
            let (here, rest) = bytes.split_at(room.len().min(bytes.len()));
            room[..here.len()].copy_from_slice(here);
            (offset, bytes) = (offset + here.len(), rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_across_pages_changes_its_bytes_alone_and_no_clone() {
        let mut plain: Vec<u8> = (0..251).cycle().take(3 * PAGE_BYTES + 5).collect();
        let before = Pages::of(&plain);
        let mut pages = before.clone();
        pages.write(PAGE_BYTES - 1, &[255; PAGE_BYTES + 2]);
        assert_eq!(before.read(), plain);
        plain[PAGE_BYTES - 1..=2 * PAGE_BYTES].fill(255);
        assert_eq!(pages.read(), plain);
    }
}
