//! Gives a new file the owner, the mode and the extended attributes of the one that it replaces.
//! On Linux, those include the access list and the SELinux label.

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;
use xattr::{FileExt as _, XAttrs};

const ACCESS_LIST: &str = "system.posix_acl_access";

/// These vouch for the old content. The kernel drops or computes them when a file is written.
const OF_THE_CONTENT: [&str; 3] = ["security.capability", "security.evm", "security.ima"];

/// Copies them from the file at `path`, which has the metadata `old`.
pub(super) fn copy(path: &Path, old: &Metadata, file: &File) -> io::Result<()> {
    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    // The new file has inherited this from its directory.
    if names(file.list_xattr())?.contains(&ACCESS_LIST.into()) {
        file.remove_xattr(ACCESS_LIST)?;
    }
    let mut names = names(xattr::list(path))?;
    names.retain(|name| !OF_THE_CONTENT.iter().any(|it| name == it));
    // The access list may take away the permission to set the others.
    names.sort_by_key(|name| name == ACCESS_LIST);
    for name in names {
        // Setting a label needs a permission even if it stays the same.
        if let Some(value) = xattr::get(path, &name)?
            && file.get_xattr(&name)?.as_ref() != Some(&value)
        {
            file.set_xattr(&name, &value)?;
        }
    }
    file.set_permissions(old.permissions())
}

fn names(listed: io::Result<XAttrs>) -> io::Result<Vec<OsString>> {
    match listed {
        Err(error) if error.kind() == ErrorKind::Unsupported => Ok(Vec::new()),
        listed => Ok(listed?.collect()),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// The list that `setfacl -m u:USER:r` gives a file with the mode 600, as Linux encodes it.
    fn readable_by(user: u32) -> Vec<u8> {
        let mut list = 2u32.to_le_bytes().to_vec();
        for (tag, mode, id) in
            [(1u16, 6u16, !0), (2, 4, user), (4, 0, !0), (16, 4, !0), (32, 0, !0)]
        {
            list.extend([&tag.to_le_bytes()[..], &mode.to_le_bytes(), &id.to_le_bytes()].concat());
        }
        list
    }

    #[test]
    fn new_file_has_the_old_access_list_and_not_that_of_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let list = readable_by(rustix::process::getuid().as_raw());
        let [listed, plain] = ["listed", "plain"].map(|name| dir.path().join(name));
        File::create(&plain).unwrap();
        File::create(&listed).unwrap().set_xattr(ACCESS_LIST, &list).unwrap();
        let replace = |path: &Path| {
            let new = tempfile::NamedTempFile::new_in(&dir).unwrap();
            let old = path.metadata().unwrap();
            copy(path, &old, new.as_file()).unwrap();
            assert_eq!(new.as_file().metadata().unwrap().mode(), old.mode());
            new.as_file().get_xattr(ACCESS_LIST).unwrap()
        };
        assert_eq!(replace(&listed), Some(list.clone()));

        xattr::set(&dir, "system.posix_acl_default", &list).unwrap();
        assert_eq!(replace(&plain), None);
    }
}
