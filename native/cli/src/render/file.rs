//! Replaces a file atomically, in a way that can be taken back until a check has passed. A file
//! that is a mount point cannot be replaced, and is overwritten instead.

use super::attributes;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{self, Path, PathBuf};
use tempfile::{NamedTempFile, TempPath};

/// A staged file's name is this, some random letters, and the [`staged_suffix`].
const STAGED_PREFIX: &str = ".render-";
const STAGED_RANDOM_BYTES: usize = 6;

/// The file that `path` leads to. It need not exist, but its directory must.
pub(super) fn resolve(path: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(path) {
        Ok(real) if real.is_file() => Ok(real),
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let path = path::absolute(path)?;
            let (dir, name) = path.parent().zip(path.file_name()).ok_or(error)?;
            let dir = fs::canonicalize(dir)?;
            match fs::read_link(&path) {
                Ok(target) => resolve(&dir.join(target)),
                Err(_) => Ok(dir.join(name)),
            }
        }
        Err(error) => Err(error),
    }
}

/// A hidden name beside `path`, which `include *` does not match.
fn beside(path: &Path, suffix: &str) -> PathBuf {
    path.with_file_name(OsString::from_iter([".".as_ref(), name_of(path), suffix.as_ref()]))
}

/// Where the old file is while the new one is checked.
fn backup_of(path: &Path) -> PathBuf {
    beside(path, ".last-good")
}

/// Exists while a file that replaces none is checked.
fn first_mark_of(path: &Path) -> PathBuf {
    beside(path, ".unchecked")
}

/// Exists from a change of the file until a reload has succeeded.
fn reload_mark_of(path: &Path) -> PathBuf {
    beside(path, ".not-reloaded")
}

fn name_of(path: &Path) -> &std::ffi::OsStr {
    path.file_name().expect("a resolved path has a name")
}

/// A checker may go by the extension, so a staged file ends with the name of its target.
fn staged_suffix(path: &Path) -> OsString {
    OsString::from_iter([".".as_ref(), name_of(path)])
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Takes back a new file that has not passed its check.
fn put_back(path: &Path) -> io::Result<()> {
    if first_mark_of(path).exists() {
        unless_missing(fs::remove_file(path))?;
        fs::remove_file(first_mark_of(path))?;
    }
    let backup = backup_of(path);
    let restored = if is_mount_point(path) {
        fs::read(&backup).and_then(|old| overwrite(open_in_place(path)?, &old))
    } else {
        fs::rename(&backup, path)
    };
    // A rename does nothing if both names are those of one file.
    unless_missing(restored.and_then(|()| fs::remove_file(&backup)))
}

/// Whether the file is mounted by itself, as `/etc/hosts` is in a container.
#[cfg(target_os = "linux")]
fn is_mount_point(path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(not(target_os = "linux"))]
fn is_mount_point(_path: &Path) -> bool {
    false
}

fn open_in_place(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// The file is cut only afterwards, so that no reader finds it empty.
fn overwrite(mut file: File, content: &[u8]) -> io::Result<()> {
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_data()
}

/// Writes `content` to a new file beside `target`, which only its owner can read.
fn write_beside(target: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new()
        .prefix(STAGED_PREFIX)
        .rand_bytes(STAGED_RANDOM_BYTES)
        .suffix(&staged_suffix(target))
        .tempfile_in(target.parent().expect("a resolved path has a directory"))?;
    file.write_all(content)?;
    file.as_file().sync_data()?;
    Ok(file)
}

/// Removes the unchecked files that a killed process has left.
pub(super) fn recover(path: &Path) -> io::Result<()> {
    let suffix = staged_suffix(path);
    // A directory need not be readable for its files to be replaced.
    for entry in path.parent().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name();
        let rest = name.as_bytes().strip_prefix(STAGED_PREFIX.as_bytes());
        if rest.and_then(|rest| rest.get(STAGED_RANDOM_BYTES..)) == Some(suffix.as_bytes()) {
            unless_missing(fs::remove_file(entry.path()))?;
        }
    }
    put_back(path)
}

/// Whether the file that `path` leads to has changed since its service was last reloaded.
pub(super) fn awaits_reload(path: &Path) -> io::Result<bool> {
    Ok(reload_mark_of(&resolve(path)?).exists())
}

/// Records that for this process and later ones.
pub(super) fn set_awaits_reload(path: &Path, awaits: bool) -> io::Result<()> {
    let mark = reload_mark_of(&resolve(path)?);
    if awaits { create_mark(&mark) } else { unless_missing(fs::remove_file(mark)) }
}

/// Follows no link that someone else has put there.
fn create_mark(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// A complete new file beside the one that it is to replace.
pub(crate) struct Staged {
    temporary: TempPath,
    target: PathBuf,
    replaces: bool,
}

/// A new file in its place. Dropping it puts back what was there.
pub(crate) struct Installed(Option<PathBuf>);

impl Staged {
    /// Writes `content` beside `path`, with that file's attributes, unless it has that content.
    pub(crate) fn unless_equal(path: &Path, content: &[u8]) -> io::Result<Option<Self>> {
        let target = resolve(path)?;
        let old = match fs::metadata(&target) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Ok(old) if old.len() == content.len() as u64 && fs::read(&target)? == content => {
                return Ok(None);
            }
            old => Some(old?),
        };
        let file = write_beside(&target, content)?;
        if let Some(old) = &old
            && !is_mount_point(&target)
        {
            attributes::copy(&target, old, file.as_file())?;
        }
        Ok(Some(Self { temporary: file.into_temp_path(), target, replaces: old.is_some() }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.temporary
    }

    pub(crate) fn install(self) -> io::Result<Installed> {
        let Self { temporary, target, replaces } = self;
        if is_mount_point(&target) {
            // A read-only mount must fail before there is a backup, which could not be put back.
            let file = open_in_place(&target)?;
            write_beside(&target, &fs::read(&target)?)?.persist(backup_of(&target))?;
            let installed = Installed(Some(target));
            overwrite(file, &fs::read(&temporary)?)?;
            return Ok(installed);
        }
        if replaces {
            let _ = fs::remove_file(backup_of(&target));
            fs::hard_link(&target, backup_of(&target))?;
        } else {
            create_mark(&first_mark_of(&target))?;
        }
        let installed = Installed(Some(target.clone()));
        temporary.persist(target)?;
        Ok(installed)
    }
}

impl Installed {
    pub(crate) fn keep(mut self) {
        for path in self.0.take().into_iter().flat_map(|it| [backup_of(&it), first_mark_of(&it)]) {
            let _ = fs::remove_file(path);
        }
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        // If this fails, the next start tries again.
        let _ = self.0.as_deref().map(put_back);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

    fn install(path: &Path, content: &str) -> Installed {
        Staged::unless_equal(path, content.as_bytes()).unwrap().unwrap().install().unwrap()
    }

    #[test]
    fn file_keeps_its_mode_and_its_link_and_returns_unless_the_new_one_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (real, link) = (dir.path().join("real"), dir.path().join("link"));
        let state =
            || (fs::read_to_string(&real).unwrap(), real.metadata().unwrap().mode() & 0o777);
        symlink("real", &link).unwrap();
        drop(install(&link, "rejected"));
        assert!(!real.exists());
        std::mem::forget(install(&link, "killed during its check"));
        std::mem::forget(Staged::unless_equal(&link, b"killed before it was installed"));
        recover(&real).unwrap();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        install(&link, "first").keep();
        assert_eq!(state(), ("first".into(), 0o600));

        fs::set_permissions(&real, Permissions::from_mode(0o640)).unwrap();
        install(&link, "good").keep();
        drop(install(&link, "rejected"));
        assert_eq!(state(), ("good".into(), 0o640));
        std::mem::forget(install(&link, "killed during its check"));
        recover(&real).unwrap();
        assert!(Staged::unless_equal(&link, b"good").unwrap().is_none());
        assert_eq!((link.is_symlink(), fs::read_dir(&dir).unwrap().count()), (true, 2));
    }
}
