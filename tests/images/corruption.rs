//! Injects corruption into durable data: bit flips, and zeroed, stale or misdirected blocks.

use crate::directory::{Directory, FileId, Name};
use std::collections::BTreeSet;
use std::ops::Range;

/// Calls `visit` with the file name, byte offset and resulting image of every single-bit flip in
/// the files that recovery reads.
pub(crate) fn bit_flips(dir: &Directory, mut visit: impl FnMut(Name, usize, &Directory)) {
    for (name, file) in files_read(dir) {
        let mut corrupted = dir.clone();
        for byte in 0..dir.files[file].len() {
            for bit in 0..8 {
                corrupted.flip(file, byte, bit);
                visit(name, byte, &corrupted);
                corrupted.flip(file, byte, bit);
            }
        }
    }
}

/// A corrupted block.
pub(crate) struct Fault {
    /// The kind of corruption: "zeroed", "stale" or "misdirected".
    pub(crate) kind: &'static str,
    pub(crate) file: FileId,
    pub(crate) range: Range<usize>,
}

/// Calls `visit` on every image in which one block of `size` bytes is zeroed, reverted to its
/// content in `history` (a lost write), or overwritten with another block (a misdirected write).
pub(crate) fn blocks(
    dir: &Directory,
    history: &[Directory],
    size: usize,
    mut visit: impl FnMut(&Fault, &Directory),
) {
    let every: Vec<(FileId, Range<usize>)> = files_read(dir)
        .flat_map(|(_, file)| {
            let length = dir.files[file].len();
            (0..length).step_by(size).map(move |at| (file, at..length.min(at + size)))
        })
        .collect();
    for (file, range) in &every {
        let mut with = |kind, bytes: &[u8]| {
            let mut corrupted = dir.clone();
            corrupted.write(*file, range.start, &bytes[..bytes.len().min(range.len())]);
            visit(&Fault { kind, file: *file, range: range.clone() }, &corrupted);
        };
        with("zeroed", &vec![0; size]);
        let before = history.iter().filter_map(|dir| dir.files.get(*file)?.get(range.clone()));
        before.collect::<BTreeSet<&[u8]>>().into_iter().for_each(|bytes| with("stale", bytes));
        for (other, source) in &every {
            with("misdirected", &dir.files[*other][source.clone()]);
        }
    }
}

/// Returns the files that recovery reads: segments, snapshots and value files.
fn files_read(dir: &Directory) -> impl Iterator<Item = (Name, FileId)> + '_ {
    let is_read = |(name, _): &(Name, FileId)| !matches!(name, Name::Spare(_) | Name::Temporary(_));
    dir.names.iter().map(|(name, file)| (*name, *file)).filter(is_read)
}
