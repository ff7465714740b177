//! One value file: writing it, and reading a value from it. `docs/design/formats.md` specifies the
//! bytes.

use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace};
use crate::files::{Directory, File, FileEntry, FileKind};
use crate::values::usage::Usage;
use crate::values::value::{Handle, Reference, ValueId};
use crate::values::window::Window;
use raft_kv_protocol::binary;
use raft_kv_protocol::bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The most values in a block. Reading one decompresses them all.
const BLOCK_VALUES_MAX: usize = 32;

/// Values that do not compress gain nothing from sharing a block, so theirs take only this fraction
/// of the usual size.
const RAW_BLOCK_DIVISOR: usize = 8;

/// How many blocks a page lists. It then takes about 500 bytes.
const PAGE_BLOCKS: usize = 32;

/// A reader frees a buffer that has grown beyond this many bytes.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// An extent is read as a whole if at least this fraction of it is wanted.
const DENSITY_DIVISOR: u64 = 8;

/// The longest extent that is read as a whole, in bytes. The blocks of a longer one are large
/// enough for a read of their own.
const EXTENT_BYTES_MAX: u64 = 1 << 20;

/// A value cannot be read, because its file does not have what was written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptFile {
    /// The number of the file.
    pub file: u64,
}

impl fmt::Display for CorruptFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "value file {:016x} is corrupt or missing", self.file)
    }
}

impl std::error::Error for CorruptFile {}

/// Why a file was not written.
#[derive(Clone, Copy, Debug)]
pub enum WriteError {
    /// The directory could not store it.
    NoSpace,
    /// One of its values could not be read from its old file.
    Corrupt(CorruptFile),
}

impl From<NoSpace> for WriteError {
    fn from(_: NoSpace) -> Self {
        Self::NoSpace
    }
}

/// What a manifest says about a value file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ValueFileEntry {
    file: FileEntry,
    pub(super) first: ValueId,
    usage: Usage,
}

/// Refers to blocks, each with the number of the first value below it. A file's table lists its
/// pages in this way, and a page some blocks of values.
type Listing = Vec<(ValueId, Block)>;

/// A page together with the blocks that it lists, which lie right before it.
struct Extent {
    /// The numbers of the values that belong in it. Those of a file's last extent have no end.
    ids: Range<ValueId>,
    /// Where it is in the file.
    bytes: Range<u64>,
    page: Block,
}

/// The part of all current values that a list is going to read with its later pages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outlook {
    /// The length of the values that it will read.
    pub(crate) wanted_bytes: u64,
    /// The length of all current values.
    pub(crate) current_bytes: u64,
}

/// An open value file.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ValueFile {
    pub(super) file: File,
    /// None of its values has a lower number.
    pub(super) first: ValueId,
    pub(super) usage: Usage,
    /// Empty if the table is unreadable.
    pages: Arc<[(ValueId, Block)]>,
}

impl ValueFile {
    /// Reads the table of a file. Blocks.
    pub(super) fn open(entry: ValueFileEntry, directory: &dyn Directory) -> Self {
        let file = File::open(FileKind::Values, entry.file, directory);
        let pages: Listing = file.table().unwrap_or_default();
        Self { file, first: entry.first, usage: entry.usage, pages: pages.into() }
    }

    /// Writes a file with the values of `references`, whose numbers ascend. `read` supplies their
    /// bytes, or `None` for one to leave out. A block takes values of up to `block_bytes`.
    pub(super) fn write(
        references: &[Reference],
        block_bytes: usize,
        directory: &mut dyn Directory,
        mut read: impl FnMut(Reference) -> Result<Option<Bytes>, CorruptFile>,
    ) -> Result<Self, WriteError> {
        let mut total_bytes = 0;
        let mut deaths = Vec::new();
        let (file, pages) = File::create(FileKind::Values, directory, |writer| {
            let mut layout = Layout::default();
            for group in split(references, block_bytes as u64, BLOCK_VALUES_MAX) {
                for reference in group {
                    let Some(bytes) = read(*reference).map_err(WriteError::Corrupt)? else {
                        continue;
                    };
                    layout.add_value(reference.handle.id, &bytes);
                    total_bytes += bytes.len() as u64;
                    deaths.extend(reference.death.map(|death| (death, bytes.len() as u64)));
                }
                layout.write_values(block_bytes / RAW_BLOCK_DIVISOR, writer)?;
            }
            layout.write_page(writer)?;
            Ok::<Listing, WriteError>(layout.pages)
        })?;

        let mut usage = Usage::new(total_bytes);
        deaths.sort_unstable();
        deaths.into_iter().for_each(|(death, bytes)| usage.on_death(bytes, death));
        Ok(Self { file, first: references[0].handle.id, usage, pages: pages.into() })
    }

    pub(super) fn number(&self) -> u64 {
        self.file.entry.number
    }

    pub(super) fn entry(&self) -> ValueFileEntry {
        ValueFileEntry { file: self.file.entry, first: self.first, usage: self.usage }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.pages.is_empty()
    }

    /// About how many bytes of the file its values of this total length take.
    pub(super) fn stored_bytes(&self, value_bytes: u64) -> u64 {
        let product = u128::from(value_bytes) * u128::from(self.file.entry.length);
        (product / u128::from(self.usage.total_bytes.max(1))).try_into().unwrap_or(u64::MAX)
    }

    /// The extent in which value `id` belongs.
    fn extent_of(&self, id: ValueId) -> Option<Extent> {
        let count = self.pages.partition_point(|(first, _)| *first <= id);
        let (&(first, page), earlier) = self.pages[..count].split_last()?;
        let end = self.pages.get(count).map_or(ValueId::MAX, |(next, _)| *next);
        let start = earlier.last().map_or(0, |(_, page)| page.end());
        Some(Extent { ids: first..end, bytes: start..page.end(), page })
    }

    /// Whether the later pages of a list want enough of this file to read its extents as a whole,
    /// assuming that their values are spread evenly over all current ones.
    fn is_dense_in(&self, Outlook { wanted_bytes, current_bytes }: Outlook) -> bool {
        let wanted = u128::from(wanted_bytes) * u128::from(self.usage.current_bytes);
        let all = u128::from(current_bytes) * u128::from(self.usage.total_bytes);
        wanted > all / u128::from(DENSITY_DIVISOR)
    }

    pub(super) fn corruption(&self) -> CorruptFile {
        CorruptFile { file: self.number() }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (size_of::<Self>() + size_of_val(&*self.pages)) as u64
    }
}

impl fmt::Debug for ValueFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry().fmt(f)
    }
}

/// The parts of a new file that are not written yet.
#[derive(Default)]
struct Layout {
    /// Values, each after its number and its length.
    values: Vec<u8>,
    /// The number of each of them, and where it is in `values`.
    places: Vec<(ValueId, Range<usize>)>,
    blocks: Listing,
    pages: Listing,
}

impl Layout {
    fn add_value(&mut self, id: ValueId, bytes: &Bytes) {
        let start = self.values.len();
        binary::append(&(id, bytes), &mut self.values);
        self.places.push((id, start..self.values.len()));
    }

    /// Writes the values as one compressed block, or else as raw blocks of up to `raw_bytes_max`. A
    /// longer value is alone in its block.
    fn write_values(
        &mut self,
        raw_bytes_max: usize,
        writer: &mut BlockWriter<'_>,
    ) -> Result<(), NoSpace> {
        let Some((first, _)) = self.places.first() else { return Ok(()) };
        if let Some(block) = writer.write_compressed(&self.values)? {
            self.blocks.push((*first, block));
        } else {
            let mut rest = &self.places[..];
            while let Some((first, Range { start, .. })) = rest.first() {
                let count = rest.partition_point(|(_, place)| place.end - start <= raw_bytes_max);
                let (own, later) = rest.split_at(count.max(1));
                let end = own[own.len() - 1].1.end;
                self.blocks.push((*first, writer.write_raw(&self.values[*start..end])?));
                rest = later;
            }
        }
        self.values.clear();
        self.places.clear();
        if self.blocks.len() >= PAGE_BLOCKS { self.write_page(writer) } else { Ok(()) }
    }

    fn write_page(&mut self, writer: &mut BlockWriter<'_>) -> Result<(), NoSpace> {
        if let Some((first, _)) = self.blocks.first() {
            self.pages.push((*first, writer.write_raw(&binary::encode(&[], &self.blocks))?));
            self.blocks.clear();
        }
        Ok(())
    }
}

/// Splits `references` into runs of up to `bytes_max` and `count_max`. A longer value is alone.
pub(super) fn split(
    mut references: &[Reference],
    bytes_max: u64,
    count_max: usize,
) -> impl Iterator<Item = &[Reference]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = references.iter().take(count_max).take_while(|reference| {
            bytes += u64::from(reference.handle.length);
            bytes <= bytes_max
        });
        let count = fitting.count().max(1);
        references.split_off(..count)
    })
}

/// Reads cold values. It keeps its last page and blocks, because values that were written together
/// are often read together, and it reuses their memory for the next ones.
#[derive(Clone, Debug, Default)]
pub struct ValueReader {
    page: Kept,
    /// The latest first. A watch alternates between new values and previous ones.
    blocks: [Kept; 2],
    compressed: Vec<u8>,
    window: Window,
    /// The values of the extent for which it has last decided whether to read ahead.
    pub(super) planned: Range<ValueId>,
    /// How many values were read.
    pub values: u64,
    /// The total length of the blocks that were read for them.
    pub(crate) block_bytes: usize,
}

/// The content of a page or a block.
#[derive(Clone, Debug, Default)]
struct Kept {
    /// The number of its file.
    file: u64,
    /// The numbers of the values that belong in it. Empty if it has no valid content.
    ids: Range<ValueId>,
    content: Vec<u8>,
}

impl Kept {
    fn has(&self, file: &ValueFile, id: ValueId) -> bool {
        self.file == file.number() && self.ids.contains(&id)
    }

    fn load(
        &mut self,
        file: &ValueFile,
        (ids, block): (Range<ValueId>, Block),
        window: &Window,
        compressed: &mut Vec<u8>,
    ) -> Result<(), Corrupt> {
        self.ids = Range::default();
        block.read(&window.over(&file.file), &mut self.content, compressed)?;
        self.file = file.number();
        self.ids = ids;
        Ok(())
    }
}

impl ValueReader {
    /// This reader with its counts at 0.
    pub(crate) fn renewed(self) -> Self {
        Self { values: 0, block_bytes: 0, planned: Range::default(), ..self }
    }

    /// Prepares to read the `upcoming` values, whose numbers ascend. The first is value `id` of
    /// `file`, and those from `end` on are in other files.
    ///
    /// If they are much of the extent of that value, it is read at once. If only the later pages of
    /// a list make up for that, the system is asked to cache it, which takes none of our memory.
    pub(super) fn read_ahead(
        &mut self,
        file: &ValueFile,
        Range { start: id, end }: Range<ValueId>,
        upcoming: impl Iterator<Item = Handle>,
        outlook: Outlook,
    ) {
        let Some(Extent { ids, bytes, .. }) = file.extent_of(id) else { return };
        self.planned = ids.start..ids.end.min(end);
        let length = bytes.end.saturating_sub(bytes.start);
        if !(1..=EXTENT_BYTES_MAX).contains(&length) {
            return;
        }
        let within = upcoming.take_while(|handle| self.planned.contains(&handle.id));
        let (count, wanted_bytes) =
            within.fold((0, 0), |(count, sum), handle| (count + 1, sum + u64::from(handle.length)));
        if count > 1 && file.stored_bytes(wanted_bytes) >= length / DENSITY_DIVISOR {
            self.window.fill(&file.file, bytes);
        } else if file.is_dense_in(outlook) {
            file.file.content.prefetch(bytes);
        }
    }

    pub(super) fn read(&mut self, file: &ValueFile, handle: Handle) -> Result<Bytes, Corrupt> {
        if !self.blocks[0].has(file, handle.id) {
            self.blocks.swap(0, 1);
        }
        if !self.blocks[0].has(file, handle.id) {
            let block = self.find_block(file, handle.id)?;
            self.blocks[0].load(file, block, &self.window, &mut self.compressed)?;
            self.block_bytes += self.blocks[0].content.len();
        }
        let bytes = find_value(&self.blocks[0].content, handle.id);
        let bytes = bytes.filter(|bytes| handle.matches(bytes)).map(Bytes::copy_from_slice);
        if self.blocks[0].content.len() > KEPT_BYTES_MAX {
            self.blocks[0] = Kept::default();
            self.compressed = Vec::new();
        }
        bytes.ok_or(Corrupt).inspect(|_| self.values += 1)
    }

    /// The block in which value `id` belongs, and the numbers of all values that do.
    fn find_block(
        &mut self,
        file: &ValueFile,
        id: ValueId,
    ) -> Result<(Range<ValueId>, Block), Corrupt> {
        if !self.page.has(file, id) {
            let Extent { ids, page, .. } = file.extent_of(id).ok_or(Corrupt)?;
            self.page.load(file, (ids, page), &self.window, &mut self.compressed)?;
        }
        let (count, mut rest): (usize, _) = binary::take(&self.page.content).ok_or(Corrupt)?;
        let mut found = None;
        let mut end = self.page.ids.end;
        for _ in 0..count {
            let (first, block): (ValueId, _) = binary::take(rest).ok_or(Corrupt)?;
            if first > id {
                end = first;
                break;
            }
            found = Some((first, block));
            rest = Block::skip(block).ok_or(Corrupt)?;
        }
        let (first, block) = found.ok_or(Corrupt)?;
        Ok((first..end, binary::take(block).ok_or(Corrupt)?.0))
    }
}

/// The value with this number in a block.
fn find_value(mut block: &[u8], id: ValueId) -> Option<&[u8]> {
    loop {
        let ((found, bytes), rest): ((ValueId, &[u8]), _) = binary::take(block)?;
        if found == id {
            return Some(bytes);
        }
        block = rest;
    }
}
