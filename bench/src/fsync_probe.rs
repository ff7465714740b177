//! Measures raw fsync latency, on an idle disk or during a benchmark. It is a lower bound for the
//! latency of any durable write.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Delay between two fsyncs, so that the probe does not load the disk itself.
const PAUSE: Duration = Duration::from_millis(3);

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

/// A background thread that repeatedly overwrites one block of its own file and fsyncs it.
pub(crate) struct FsyncProbe {
    stop: Sender<()>,
    thread: JoinHandle<io::Result<Duration>>,
}

impl FsyncProbe {
    /// Starts the probe, with its file in `dir`.
    pub(crate) fn start(dir: &Path) -> io::Result<Self> {
        let path = dir.join("fsync-probe");
        let file = File::create(&path)?;
        file.write_all_at(&BLOCK, 0)?;
        file.sync_all()?;
        // The open handle keeps the unlinked file alive until the thread ends.
        fs::remove_file(path)?;
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            let mut longest = Duration::ZERO;
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let start = Instant::now();
                file.write_all_at(&BLOCK, 0)?;
                file.sync_data()?;
                longest = longest.max(start.elapsed());
            }
            Ok(longest)
        });
        Ok(Self { stop, thread })
    }

    /// Stops the probe and returns the longest write plus fsync.
    pub(crate) fn longest(self) -> io::Result<Duration> {
        drop(self.stop);
        self.thread.join().expect("probe thread panicked")
    }
}
