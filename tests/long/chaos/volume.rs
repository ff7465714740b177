//! A node's storage. Where the machine allows it, each node has its own file system, which can fill
//! up or lose power independently of the others.

use crate::command::run;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::ioctl;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The size of a volume for a data directory. Volumes are sparse, so only the used part takes
/// space.
pub(crate) const DATA_BYTES: u64 = 1 << 30;

/// The size of one for `--wal-dir`. It is so small that checkpoints have to come early.
pub(crate) const LOG_BYTES: u64 = 160 << 20;

/// The file system that backs a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// ext4 on a loop image. Supports full disks and power cuts.
    Image,
    /// tmpfs. Supports full disks.
    Memory,
    /// A plain directory. Supports neither.
    Directory,
}

#[derive(Clone, Debug)]
pub(crate) struct Volume {
    kind: Kind,
    /// The mount point, or the folder.
    path: PathBuf,
    image: PathBuf,
}

impl Volume {
    /// Creates and mounts an empty volume of `bytes`, named `name`, in `dir`.
    pub(crate) fn create(dir: &Path, name: &str, kind: Kind, bytes: u64) -> Result<Self, String> {
        let (path, image) = (dir.join(name), dir.join(format!("{name}.img")));
        fs::create_dir_all(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let volume = Self { kind, path, image };
        match kind {
            Kind::Image => {
                let file = File::create(&volume.image).and_then(|file| file.set_len(bytes));
                file.map_err(|error| format!("{}: {error}", volume.image.display()))?;
                run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&volume.image))?;
                volume.power_up()?;
            }
            Kind::Memory => {
                let size = format!("size={bytes}");
                let mut mount = Command::new("mount");
                run(mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&volume.path))?;
            }
            Kind::Directory => {}
        }
        Ok(volume)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Simulates a power cut: unsynced data is lost, and all later writes fail.
    pub(crate) fn cut_power(&self) -> Result<(), String> {
        let file = File::open(&self.path).map_err(|error| format!("open: {error}"))?;
        shut_down(&file).map_err(|error| format!("shutdown: {error}"))
    }

    /// Mounts the image, first unmounting it if necessary. No process may be using the volume.
    pub(crate) fn power_up(&self) -> Result<(), String> {
        if self.is_mounted() {
            run(Command::new("umount").arg(&self.path))?;
        }
        run(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.path))
    }

    fn is_mounted(&self) -> bool {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let path = self.path.to_string_lossy();
        mounts.lines().any(|line| line.split(' ').nth(1) == Some(&path))
    }

    /// Fills the volume with a ballast file, leaving about `left` bytes free.
    pub(crate) fn fill(&self, left: u64) -> Result<(), String> {
        let space = statvfs(&self.path).map_err(|error| format!("statvfs: {error}"))?;
        let mut bytes = (space.f_bavail * space.f_frsize).saturating_sub(left);
        let file = File::create(self.ballast()).map_err(|error| format!("ballast: {error}"))?;
        // The file system needs some of the space for metadata, so back off until the call
        // succeeds.
        while bytes > 0 && fallocate(&file, FallocateFlags::empty(), 0, bytes).is_err() {
            bytes = bytes.saturating_sub(64 << 10);
        }
        Ok(())
    }

    /// Frees the space taken by [`Self::fill`].
    pub(crate) fn free_space(&self) {
        let _ = fs::remove_file(self.ballast());
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }

    /// Unmounts the volume and deletes its contents.
    pub(crate) fn remove(&self) {
        if self.kind != Kind::Directory {
            let _ = run(Command::new("umount").arg(&self.path));
        }
        let _ = fs::remove_file(&self.image);
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Calls Linux's `EXT4_IOC_SHUTDOWN` with `NOLOGFLUSH`. The file system stops immediately and
/// discards everything that is only in memory, including its journal.
#[expect(unsafe_code, reason = "an ioctl has no safe form; this one reads an integer")]
fn shut_down(file: &File) -> rustix::io::Result<()> {
    const EXT4_IOC_SHUTDOWN: ioctl::Opcode = ioctl::opcode::read::<u32>(b'X', 125);
    const NOLOGFLUSH: u32 = 2;
    // SAFETY: the call takes a pointer to a u32 and only reads it.
    unsafe { ioctl::ioctl(file, ioctl::Setter::<EXT4_IOC_SHUTDOWN, u32>::new(NOLOGFLUSH)) }
}
