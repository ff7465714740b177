//! Frees the space of deleted objects in a bucket that keeps versions.

use super::Bucket;
use super::failure::describe;
use super::versions::{self, Page, Version, Versions};
use crate::error::{BackupError, ErrorKind};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

/// How many versions are deleted at once.
const DELETES_MAX: usize = 16;

impl Bucket {
    /// Whether an upload has shown that the bucket keeps versions.
    pub(crate) fn is_versioned(&self) -> bool {
        self.health.is_versioned.load(Relaxed)
    }

    /// Whether the bucket is known to have a version of the object `name`, perhaps a hidden one.
    pub(crate) async fn has_version(&self, name: &str) -> bool {
        let Some(versions) = &self.versions else { return false };
        let listed = versions.list(self.path(name).as_ref(), &Page::default()).await;
        listed.is_ok_and(|page| !page.versions.is_empty())
    }

    /// Deletes for good all versions of the objects in `folder` whose names are `unwanted`. Those
    /// must be the first in the folder. Returns how many versions that were.
    ///
    /// # Errors
    /// The bucket refuses some or all of that. The message names the remedy.
    pub(crate) async fn sweep(
        &self,
        folder: &str,
        unwanted: impl Fn(&str) -> bool,
    ) -> Result<usize, BackupError> {
        let Some(versions) = &self.versions else { return Ok(0) };
        let mut prefix = self.prefix.to_string();
        prefix.extend((!prefix.is_empty()).then_some('/'));
        let is_unwanted = |it: &&Version| it.key.strip_prefix(&prefix).is_some_and(&unwanted);
        let (mut page, mut deleted, mut refusal) = (Page::default(), 0, None);
        let mut markers = Vec::new();
        let mut kept_keys = BTreeSet::new();
        loop {
            let listed = versions.list(&format!("{prefix}{folder}"), &page).await;
            page = listed.map_err(|error| self.unlisted(&error))?;
            let old = Vec::from_iter(page.versions.iter().filter(is_unwanted));
            let refused = delete_all(versions, &old).await;
            deleted += old.len() - refused.len();
            // Locks end in the order of the names, so the later pages would be refused too.
            let is_stuck = !old.is_empty() && refused.len() == old.len();
            for (version, error) in refused {
                kept_keys.insert(version.key.clone());
                refusal = Some(error);
            }

            // Without its marker, a version that has stayed would be an object again.
            markers.append(&mut page.markers);
            let is_last = |it: &mut Version| page.unfinished_key() == Some(&it.key);
            let unfinished = Vec::from_iter(markers.extract_if(.., is_last));
            let free = markers.iter().filter(is_unwanted).filter(|it| !kept_keys.contains(&it.key));
            // A marker that stays takes no space worth a warning.
            delete_all(versions, &Vec::from_iter(free)).await;
            markers = unfinished;

            let has_passed_them = !page.versions.is_empty() && old.is_empty();
            if !page.is_truncated || is_stuck || (has_passed_them && !folder.is_empty()) {
                break;
            }
        }
        match refusal {
            None => Ok(deleted),
            Some(error) => Err(ErrorKind::Storage.because(format!(
                "{} still stores old versions of at least {} deleted objects ({}); a locked \
                 version can be deleted once its lock has ended, and otherwise {REMEDY}",
                self.url,
                kept_keys.len(),
                describe(&*error)
            ))),
        }
    }

    fn unlisted(&self, error: &versions::Error) -> BackupError {
        ErrorKind::Storage.because(format!(
            "cannot list the versions in {} ({}), so deleted objects may still be stored; if the \
             bucket keeps versions, {REMEDY}",
            self.url,
            describe(&**error)
        ))
    }
}

const REMEDY: &str = "allow s3:ListBucketVersions and s3:DeleteObjectVersion, or give the bucket a \
    lifecycle rule with NoncurrentVersionExpiration";

/// Returns the versions that could not be deleted.
async fn delete_all<'a>(
    versions: &Versions,
    all: &[&'a Version],
) -> Vec<(&'a Version, versions::Error)> {
    let deletes = all.iter().map(async |version| (*version, versions.delete(version).await));
    let results: Vec<_> = stream::iter(deletes).buffer_unordered(DELETES_MAX).collect().await;
    results.into_iter().filter_map(|(version, result)| Some((version, result.err()?))).collect()
}
