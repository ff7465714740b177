//! Measures the fsync latency of an idle disk, which is a lower bound for any durable write.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

/// The data of each write.
const BLOCK: [u8; 4 << 10] = [1; 4 << 10];

/// Number of samples for the median.
const SAMPLES: usize = 300;

/// The median latency of appending one block to a file in `dir` and fsyncing it.
pub(crate) fn median_fsync_latency(dir: &Path) -> io::Result<Duration> {
    fs::create_dir_all(dir)?;
    let path = dir.join("fsync-probe");
    let mut file = File::create(&path)?;
    fs::remove_file(path)?;
    let mut took = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        let start = Instant::now();
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        took.push(start.elapsed());
    }
    took.sort_unstable();
    Ok(took[SAMPLES / 2])
}
