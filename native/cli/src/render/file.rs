//! Replaces a file atomically, in a way that can be taken back until a check has passed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{self, Path, PathBuf};
use tempfile::{NamedTempFile, TempPath};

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

/// Where the old file is while the new one is checked. `include *` does not match the name.
fn backup_of(path: &Path) -> PathBuf {
    let name = OsString::from_iter([".".as_ref(), name_of(path), ".last-good".as_ref()]);
    path.with_file_name(name)
}

fn name_of(path: &Path) -> &std::ffi::OsStr {
    path.file_name().expect("a resolved path has a name")
}

/// Puts the old file back if a process was killed before it had checked the new one.
pub(super) fn recover(path: &Path) -> io::Result<()> {
    // A rename does nothing if both names are those of one file.
    match fs::rename(backup_of(path), path).and_then(|()| fs::remove_file(backup_of(path))) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// A complete new file beside the one that it is to replace.
pub(super) struct Staged {
    temporary: TempPath,
    target: PathBuf,
    replaces: bool,
}

/// A new file in its place. Dropping it puts back what was there.
pub(super) struct Installed {
    target: Option<PathBuf>,
    replaces: bool,
}

impl Staged {
    /// Writes `content` beside `path`, with that file's mode and owner, unless it has that content.
    pub(super) fn unless_equal(path: &Path, content: &[u8]) -> io::Result<Option<Self>> {
        let target = resolve(path)?;
        let old = match fs::metadata(&target) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Ok(old) if old.len() == content.len() as u64 && fs::read(&target)? == content => {
                return Ok(None);
            }
            old => Some(old?),
        };
        // A checker may go by the extension.
        let suffix = OsString::from_iter([".".as_ref(), name_of(&target)]);
        let dir = target.parent().expect("a resolved path has a directory");
        let mut file = NamedTempFile::with_suffix_in(suffix, dir)?;
        file.write_all(content)?;
        if let Some(old) = &old {
            copy_owner_and_mode(old, file.as_file())?;
        }
        file.as_file().sync_data()?;
        Ok(Some(Self { temporary: file.into_temp_path(), target, replaces: old.is_some() }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.temporary
    }

    pub(super) fn install(self) -> io::Result<Installed> {
        let Self { temporary, target, replaces } = self;
        if replaces {
            let _ = fs::remove_file(backup_of(&target));
            fs::hard_link(&target, backup_of(&target))?;
        }
        let installed = Installed { target: Some(target.clone()), replaces };
        temporary.persist(target)?;
        Ok(installed)
    }
}

fn copy_owner_and_mode(old: &fs::Metadata, file: &File) -> io::Result<()> {
    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    file.set_permissions(old.permissions())
}

impl Installed {
    pub(super) fn keep(mut self) {
        let _ = self.target.take().map(|target| fs::remove_file(backup_of(&target)));
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        let Some(target) = &self.target else { return };
        // If this fails, the backup stays for the next start.
        let _ = if self.replaces { recover(target) } else { fs::remove_file(target) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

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
