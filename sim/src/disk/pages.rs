//! File contents as copy-on-write pages. Disks are cloned often and change little between clones.

use std::sync::Arc;

const PAGE_BYTES: usize = 2 << 10;

/// The contents of a fixed-length file.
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

    /// Up to `length` bytes from `offset` on.
    pub(super) fn read_at(&self, mut offset: usize, length: usize) -> Vec<u8> {
        let (end, mut bytes) = (self.len.min(offset + length), Vec::new());
        while offset < end {
            let rest = &self.pages[offset / PAGE_BYTES][offset % PAGE_BYTES..];
            bytes.extend_from_slice(&rest[..rest.len().min(end - offset)]);
            offset += rest.len();
        }
        bytes
    }

    pub(super) fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        assert!(offset + bytes.len() <= self.len, "write past the end of a segment");
        while !bytes.is_empty() {
            let page = Arc::make_mut(&mut self.pages[offset / PAGE_BYTES]);
            let target = &mut page[offset % PAGE_BYTES..];
            let (here, rest) = bytes.split_at(target.len().min(bytes.len()));
            target[..here.len()].copy_from_slice(here);
            (offset, bytes) = (offset + here.len(), rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_across_pages_changes_only_its_range_and_no_clone() {
        let mut plain: Vec<u8> = (0..251).cycle().take(3 * PAGE_BYTES + 5).collect();
        let before = Pages::of(&plain);
        let mut pages = before.clone();
        pages.write(PAGE_BYTES - 1, &[255; PAGE_BYTES + 2]);
        assert_eq!(before.read(), plain);
        plain[PAGE_BYTES - 1..=2 * PAGE_BYTES].fill(255);
        assert_eq!(pages.read(), plain);
    }
}
