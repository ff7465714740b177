//! How long a sync takes for a program that does nothing else, alone and while others are measured: whoever answers a write
//! after a sync waits at least so long.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long it rests between two syncs: it is to see the disk, and not to keep it busy.
const PAUSE: Duration = Duration::from_millis(3);

/// What it writes each time.
const BLOCK: [u8; 4 << 10] = [1; 4 << 10];

/// How many syncs tell how long one takes.
const SYNCS: usize = 300;

/// The median time for a block at the end of a file in `dir` and its sync.
pub(crate) fn usual_sync(dir: &Path) -> io::Result<Duration> {
    fs::create_dir_all(dir)?;
    let path = dir.join("witness");
    let mut file = File::create(&path)?;
    fs::remove_file(path)?;
    let mut took = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let start = Instant::now();
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        took.push(start.elapsed());
    }
    took.sort_unstable();
    Ok(took[SYNCS / 2])
}

/// A thread that writes one block of a file of its own and syncs it, again and again.
pub(crate) struct Witness {
    stop: Sender<()>,
    thread: JoinHandle<io::Result<Duration>>,
}

impl Witness {
    /// Starts it, with its file in `dir`.
    pub(crate) fn start(dir: &Path) -> io::Result<Self> {
        let path = dir.join("witness");
        let file = File::create(&path)?;
        file.write_all_at(&BLOCK, 0)?;
        file.sync_all()?;
        // The thread keeps the file until it ends.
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

    /// Ends it. The longest that one write took.
    pub(crate) fn longest(self) -> io::Result<Duration> {
        drop(self.stop);
        self.thread.join().expect("the thread does not panic")
    }
}
