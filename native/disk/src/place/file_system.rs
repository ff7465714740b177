//! What each kind of file system tells about the identity of a file.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

// The types of file systems, from statfs(2) of Linux.
const BTRFS: u32 = 0x9123_683e;
const EXT: u32 = 0xef53;
const NFS: u32 = 0x6969;
const OVERLAY: u32 = 0x794c_7630;
const TMPFS: u32 = 0x0102_1994;
const XFS: u32 = 0x5846_5342;
const ZFS: u32 = 0x2fc1_2fc1;

/// Far more than a record and its extended attributes take.
const RESERVED_BYTES: u64 = 32 << 10;

#[allow(clippy::unnecessary_cast, reason = "the field's type depends on the platform")]
fn kind(file: &File) -> io::Result<u32> {
    Ok(rustix::fs::fstatfs(file)?.f_type as u32)
}

/// Whether `file` keeps its inode number from one mount to the next.
pub(super) fn has_stable_inodes(file: &File) -> io::Result<bool> {
    Ok(matches!(kind(file)?, BTRFS | EXT | NFS | TMPFS | XFS | ZFS))
}

/// The ID of the file system of `file`, if that differs between subvolumes.
pub(super) fn id_with_subvolumes(file: &File) -> io::Result<Option<u64>> {
    Ok(matches!(kind(file)?, BTRFS | ZFS).then_some(rustix::fs::fstatvfs(file)?.f_fsid))
}

/// Whether `file` has the blocks that [`reserve`] has allocated. Only the file systems that keep
/// such blocks for good count.
pub(super) fn has_reserve(file: &File) -> io::Result<bool> {
    let keeps_blocks = matches!(kind(file)?, BTRFS | EXT | OVERLAY | TMPFS | XFS);
    Ok(keeps_blocks && file.metadata()?.blocks() * 512 >= RESERVED_BYTES)
}

/// Whether `former`, or else its nearest ancestor that exists, is on the file system of `present`.
/// Device numbers change between boots, so only those of one moment are compared.
pub(crate) fn is_same_mount(former: &Path, present: &Path) -> io::Result<bool> {
    let Some(former) = former.ancestors().find(|path| path.exists()) else { return Ok(false) };
    // Each subvolume of Btrfs has a device number of its own, also within one mount.
    Ok(former.metadata()?.dev() == present.metadata()?.dev()
        || mount_id(former).is_some_and(|id| Some(id) == mount_id(present)))
}

#[cfg(target_os = "linux")]
use linux::mount_id;
#[cfg(target_os = "linux")]
pub(super) use linux::{reserve, subvolume_id};

#[cfg(target_os = "linux")]
mod linux {
    use rustix::fs::{AtFlags, CWD, FallocateFlags, StatxFlags, fallocate, statx};
    use std::fs::File;
    use std::path::Path;

    /// `STATX_SUBVOL`, from Linux 6.10 on.
    const SUBVOLUME: StatxFlags = StatxFlags::from_bits_retain(0x8000);

    /// Allocates blocks beyond the end of `file`, if the file system can and has room.
    ///
    /// A tool that rewrites the file keeps its inode, but truncates it first, which frees them. The
    /// time of the last change would show that too, but so it would a `chown -R`, as Kubernetes
    /// runs at each mount.
    pub(in crate::place) fn reserve(file: &File) {
        let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, super::RESERVED_BYTES);
    }

    pub(in crate::place) fn subvolume_id(file: &File) -> Option<u64> {
        let found = statx(file, "", AtFlags::EMPTY_PATH, SUBVOLUME).ok()?;
        (found.stx_mask & SUBVOLUME.bits() != 0).then_some(found.stx_subvol)
    }

    pub(super) fn mount_id(path: &Path) -> Option<u64> {
        let found = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
        (found.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(found.stx_mnt_id)
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn reserve(_: &File) {}

#[cfg(not(target_os = "linux"))]
pub(super) fn subvolume_id(_: &File) -> Option<u64> {
    None
}

#[cfg(not(target_os = "linux"))]
fn mount_id(_: &Path) -> Option<u64> {
    None
}
