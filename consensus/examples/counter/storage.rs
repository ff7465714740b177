//! The log on disk: one file, with a line of JSON for a checkpoint and one for each later write.

use raft_kv_consensus::{Durable, Incarnation, WriteBatch};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{Error, ErrorKind, Result, Write as _};
use std::path::{Path, PathBuf};

/// Everything that survives a crash.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) incarnation: Incarnation,
    pub(crate) durable: Durable,
    pub(crate) snapshot: Vec<u8>,
}

pub(crate) struct Storage {
    dir: PathBuf,
    file: File,
    pub(crate) stored: Checkpoint,
}

impl Storage {
    /// Recovers the storage in `dir`, or creates it with a new incarnation.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let stored = match fs::read_to_string(dir.join("log")) {
            Ok(text) => {
                // A line without its end is a write that was cut short, and was never reported.
                let mut lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
                let mut stored: Checkpoint = serde_json::from_str(lines.next().unwrap_or(""))?;
                for line in lines {
                    stored.durable.apply(&serde_json::from_str(line)?).map_err(Error::other)?;
                }
                stored
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Checkpoint { incarnation: Incarnation(crate::random()), ..Checkpoint::default() }
            }
            Err(error) => return Err(error),
        };
        Ok(Self { dir: dir.to_owned(), file: replace_file(dir, &stored)?, stored })
    }

    /// Makes a write durable, together with the data of its snapshot if it has one.
    pub(crate) fn write(&mut self, write: &WriteBatch, snapshot: Option<Vec<u8>>) -> Result<()> {
        self.stored.durable.apply(write).map_err(Error::other)?;
        let Some(snapshot) = snapshot else { return append(&mut self.file, write) };
        self.stored.snapshot = snapshot;
        self.file = replace_file(&self.dir, &self.stored)?;
        Ok(())
    }
}

/// Atomically replaces the log with one that holds only `checkpoint`.
fn replace_file(dir: &Path, checkpoint: &Checkpoint) -> Result<File> {
    let mut file = File::create(dir.join("log.new"))?;
    append(&mut file, checkpoint)?;
    fs::rename(dir.join("log.new"), dir.join("log"))?;
    File::open(dir)?.sync_all()?;
    Ok(file)
}

fn append(file: &mut File, value: &impl Serialize) -> Result<()> {
    file.write_all((serde_json::to_string(value)? + "\n").as_bytes())?;
    file.sync_data()
}
