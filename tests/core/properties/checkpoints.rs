//! A node's own files are loaded and read without a panic and in bounded memory, whatever they
//! contain. If their checksums are those that were written, no read returns anything else than what
//! was stored.
//!
//! The files are a local or a received snapshot, and the journal files and value files that it
//! lists. Every block has its checksum in the block that refers to it, so a plain mutation never
//! reaches a decoder. [`mutate_block`] therefore follows the references that
//! `docs/design/formats.md` specifies, and gives a mutated block valid checksums all the way up to
//! the snapshot.

use super::commands::{command, time};
use crate::edit::edit;
use crate::heap::peak_of;
use crate::samples;
use crate::tape::Tape;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{Decoder, Encoder, Receiver, encode};
use raft_kv_protocol::api::{ChangeQuery, KeyRange, Read};
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::id::Index;
use raft_kv_store::files::MemoryDirectory;
use raft_kv_store::{Store, WorkBudget};
use std::time::Duration;

/// So small that a few commands fill several blocks and files.
const LIMITS: ValueLimits = ValueLimits {
    inline_bytes_max: 1,
    cache_bytes: 0,
    dirty_bytes_max: 1 << 20,
    block_bytes: 96,
    file_bytes: 128,
    collected_bytes_per_key: 0,
};

/// The memory that loading and reading one of these small checkpoints may take.
const BYTES_MAX: usize = 1 << 20;

/// The length of a snapshot's magic number and version.
const HEADER_BYTES: usize = 8;

/// A reference to a block: its offset, its lengths in the file and decompressed, and its checksum.
type Block = (u64, u32, u32, u32);

/// The table or a page of a value file: blocks, each with the number of its first value.
type Listing = Vec<(u64, Block)>;

/// The table of a journal file: the blocks of records, each with the position of its first and the
/// mark of its last one, then the blocks of rows, and those of deaths.
type JournalTable = (Vec<([u64; 5], Block)>, Vec<Block>, Vec<Block>);

/// A snapshot, with the files that it lists.
struct Checkpoint {
    snapshot: Vec<u8>,
    files: MemoryDirectory,
}

/// Writes a checkpoint, corrupts it in one of three ways, and then loads and reads it.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    let corruption = tape.below(4);
    let is_received = tape.below(4) == 0;
    let (store, local) = write_checkpoints(&mut tape);
    let mut checkpoint = if is_received { receive(&store) } else { local };
    let intact = read_all(&checkpoint).expect("an intact checkpoint is valid");
    assert!(intact.iter().all(Option::is_some), "a read of intact files has failed");

    match corruption {
        0 => corrupt_file(&mut checkpoint.files, &mut tape),
        1 => edit_parts(&mut checkpoint.snapshot, |parts| {
            let part = tape.below(parts.len());
            (0..=tape.below(3)).for_each(|_| edit(&mut parts[part], &mut tape));
        }),
        _ => mutate_block(&mut checkpoint, &mut tape),
    }
    let (results, peak) = peak_of(|| read_all(&checkpoint));
    assert!(peak <= BYTES_MAX, "a small checkpoint took {peak} bytes of memory");
    if corruption == 0
        && let Some(results) = results
    {
        // The undo history may lose its oldest files, so only the state itself is compared.
        assert!(results[0].is_none() || results[0] == intact[0], "undetected corruption");
    }
}

/// Applies a few commands with checkpoints between them. Returns the store and its last checkpoint.
fn write_checkpoints(tape: &mut Tape) -> (Store, Checkpoint) {
    let mut store = Store::default();
    let mut files = MemoryDirectory::new();
    store.values_mut().set_limits(LIMITS);
    store.keep_undo((tape.below(4) > 0).then_some(Duration::MAX));
    for index in (1..=tape.below(24) as u64).map(Index) {
        let command = command(tape);
        if command.write.validate().is_ok() {
            // Errors are fine: sessions cache them too.
            let _ = store.apply(index, time(index), &command);
        }
        if tape.below(4) == 0 {
            store.write_files(&mut files, u64::MAX).expect("memory has no limit");
        }
    }
    store.write_files(&mut files, u64::MAX).expect("memory has no limit");
    let snapshot = Snapshot { meta: samples::meta(), store: store.clone() };
    let snapshot = all_chunks(Encoder::local(snapshot, usize::MAX)).expect("it reads no file");
    (store, Checkpoint { snapshot, files })
}

/// Stores a whole snapshot of `store` as a follower does.
fn receive(store: &Store) -> Checkpoint {
    let mut files = MemoryDirectory::new();
    let mut receiver = Receiver::new(LIMITS);
    let mut snapshot = receiver.push(&encode(&samples::meta(), store));
    snapshot.extend(receiver.finish(&mut files).expect("memory has no limit").0);
    Checkpoint { snapshot, files }
}

/// The output of `encoder`, or `None` if a value cannot be read.
fn all_chunks(mut encoder: Encoder) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let Some((chunk, is_last)) = encoder.chunk(bytes.len() as u64).ok()? else { continue };
        bytes.extend(chunk);
        if is_last {
            return Some(bytes);
        }
    }
}

/// Loads a checkpoint, or returns `None` if it is rejected. Then makes reads that visit all files,
/// and returns each result as text, or `None` for an error. The first is the whole state.
fn read_all(checkpoint: &Checkpoint) -> Option<Vec<Option<String>>> {
    let mut decoder = Decoder::for_node(LIMITS);
    decoder.push(&checkpoint.snapshot).ok()?;
    let snapshot = decoder.finish_in(&checkpoint.files, &|| true).ok()?;
    let store = snapshot.store.clone();
    let whole = all_chunks(Encoder::new(snapshot, usize::MAX));

    let changes = ChangeQuery {
        keys: KeyRange::Prefix("".into()),
        since: None,
        skip: 0,
        until: None,
        previous: true,
    };
    let histories = ["a", "aa", "b"].map(|key| Read::History { key: key.into(), before: None });
    let run = |read: Read| {
        let result = store.read(&read, &Limits::default(), &mut WorkBudget::new(usize::MAX));
        result.ok().map(|reply| format!("{reply:?}"))
    };
    let reads = histories.into_iter().chain([Read::Changes(changes)]).map(run);
    Some([whole.map(|bytes| format!("{bytes:?}"))].into_iter().chain(reads).collect())
}

/// Mutates or deletes one file, as a faulty disk would.
fn corrupt_file(files: &mut MemoryDirectory, tape: &mut Tape) {
    let Some(number) = files.keys().nth(tape.below(files.len())).copied() else { return };
    let mut bytes = files.remove(&number).expect("the file exists").to_vec();
    if tape.below(8) > 0 {
        (0..=tape.below(3)).for_each(|_| edit(&mut bytes, tape));
        files.insert(number, bytes.into());
    }
}

/// Lets `change` edit the parts of a snapshot, and gives the result valid lengths and a checksum.
fn edit_parts(snapshot: &mut Vec<u8>, change: impl FnOnce(&mut [Vec<u8>])) {
    let mut parts = Vec::new();
    let mut rest = &snapshot[HEADER_BYTES..snapshot.len() - size_of::<u32>()];
    while let Some((length, later)) = rest.split_first_chunk() {
        let (part, later) = later.split_at(u32::from_le_bytes(*length) as usize);
        parts.push(part.to_vec());
        rest = later;
    }
    change(&mut parts);
    snapshot.truncate(HEADER_BYTES);
    for part in parts {
        snapshot.extend((part.len() as u32).to_le_bytes());
        snapshot.extend(part);
    }
    snapshot.extend(crc32fast::hash(snapshot).to_le_bytes());
}

/// Mutates one block of one file, and updates all references that lead to it.
fn mutate_block(checkpoint: &mut Checkpoint, tape: &mut Tape) {
    let files = &mut checkpoint.files;
    let Some(number) = files.keys().nth(tape.below(files.len())).copied() else { return };
    let mut file = files[&number].to_vec();
    // A manifest names a file by its number, its length and its checksum. The reference to its
    // table follows, and the table ends the file.
    let name = |file: &[u8]| to_bytes(&(number, file.len() as u64, crc32fast::hash(file)));
    let old_name = name(&file);
    edit_parts(&mut checkpoint.snapshot, |parts| {
        // The last checkpoint does not list all files of the earlier ones, so none may match.
        for part in parts {
            for start in 0..part.len() {
                if let Some(rest) = part[start..].strip_prefix(&old_name[..])
                    && let Ok((table, rest)) = postcard::take_from_bytes::<Block>(rest)
                    && file.get(table.0 as usize..).map(crc32fast::hash) == Some(table.3)
                    && table.1 > 0
                {
                    let table = mutate_table(&mut file, table, tape);
                    *part = [&part[..start], &name(&file), &to_bytes(&table), rest].concat();
                    return;
                }
            }
        }
    });
    files.insert(number, file.into());
}

/// Mutates the table of `file`, or a block below it. Returns the reference to the new table.
fn mutate_table(file: &mut Vec<u8>, table: Block, tape: &mut Tape) -> Block {
    let content = read_block(file, table);
    if tape.below(4) == 0 {
        return mutate_leaf(file, table, tape);
    }
    if let Some((mut table, mut index)) = journal_table(&content) {
        let (records, rows, deaths) = &mut table;
        let records = records.iter_mut().map(|(_, block)| block);
        let mut blocks: Vec<&mut Block> =
            records.chain(rows).chain(deaths).chain(index.iter_mut().flatten()).collect();
        let chosen = tape.below(blocks.len());
        if let Some(block) = blocks.get_mut(chosen) {
            **block = mutate_leaf(file, **block, tape);
        }
        let index = index.as_ref().map(to_bytes).unwrap_or_default();
        return append_block(file, &[to_bytes(&table), index].concat());
    }
    mutate_listing(file, table, tape, |file, page, tape| match tape.below(4) {
        0 => mutate_leaf(file, page, tape),
        _ => mutate_listing(file, page, tape, mutate_leaf),
    })
}

/// The lists of a journal file and the buckets of its index, unless `content` is another table.
fn journal_table(content: &[u8]) -> Option<(JournalTable, Option<Vec<Block>>)> {
    let (table, rest) = postcard::take_from_bytes(content).ok()?;
    if rest.is_empty() {
        return Some((table, None));
    }
    let (index, []) = postcard::take_from_bytes(rest).ok()? else { return None };
    Some((table, Some(index)))
}

/// Lets `mutate` replace one block of a listing. Returns the reference to the new listing.
fn mutate_listing(
    file: &mut Vec<u8>,
    listing: Block,
    tape: &mut Tape,
    mutate: fn(&mut Vec<u8>, Block, &mut Tape) -> Block,
) -> Block {
    let mut blocks: Listing = postcard::from_bytes(&read_block(file, listing)).expect("a listing");
    let chosen = tape.below(blocks.len());
    if let Some((_, block)) = blocks.get_mut(chosen) {
        *block = mutate(file, *block, tape);
    }
    append_block(file, &to_bytes(&blocks))
}

/// Appends a mutated copy of `block`, and returns the reference to that. The copy is sometimes
/// compressed first, so that the mutation reaches the decompressor.
fn mutate_leaf(file: &mut Vec<u8>, block: Block, tape: &mut Tape) -> Block {
    let content = read_block(file, block);
    let is_compressed = tape.below(8) == 0;
    let mut stored =
        if is_compressed { lz4_flex::block::compress(&content) } else { content.clone() };
    (0..=tape.below(3)).for_each(|_| edit(&mut stored, tape));
    let (offset, bytes, _, checksum) = append_block(file, &stored);
    (offset, bytes, if is_compressed { content.len() as u32 } else { bytes }, checksum)
}

fn read_block(file: &[u8], (offset, bytes, raw_bytes, _): Block) -> Vec<u8> {
    let stored = &file[offset as usize..][..bytes as usize];
    if bytes == raw_bytes {
        return stored.to_vec();
    }
    lz4_flex::block::decompress(stored, raw_bytes as usize).expect("the block is intact")
}

fn append_block(file: &mut Vec<u8>, content: &[u8]) -> Block {
    let offset = file.len() as u64;
    file.extend_from_slice(content);
    (offset, content.len() as u32, content.len() as u32, crc32fast::hash(content))
}

fn to_bytes(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("a vector has room")
}
