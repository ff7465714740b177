//! Deletes a whole archive, with the versions that its bucket has kept.

use crate::archive::bucket::TEST_PREFIX;
use crate::archive::name::{self, FOLDERS};
use crate::archive::{Archive, DESCRIPTOR};
use crate::error::BackupError;
use crate::progress::Progress;

impl Archive {
    /// Deletes all objects of the archive for good, and no others. Returns how many objects and
    /// hidden versions that were. It can be repeated after a failure.
    ///
    /// # Errors
    /// Something could not be deleted, or the bucket does not tell whether it has kept versions.
    pub async fn erase(&self, progress: &Progress) -> Result<usize, BackupError> {
        // An archive of an unknown format has other names.
        self.descriptor().await?;
        let mut count = 0;
        for id in self.timeline_ids().await? {
            for folder in FOLDERS.map(|folder| format!("{id}/{folder}")) {
                // Every name begins with a digit, and `-` sorts before those.
                let mut objects = self.bucket.list_after(&format!("{folder}/-")).await?;
                objects.retain(|object| name::parse(&object.name).is_some());
                for (done, chunk) in (0..).step_by(1_000).zip(objects.chunks(1_000)) {
                    progress.items(&format!("Deleting {folder}"), done, objects.len() as u64);
                    self.bucket.delete(chunk.iter().map(|object| &object.name)).await?;
                }
                self.bucket.remove_folder(&folder);
                count += objects.len();
            }
        }
        if self.bucket.exists(DESCRIPTOR).await? {
            self.bucket.delete([&DESCRIPTOR.to_owned()].into_iter()).await?;
            count += 1;
        }
        let is_own = |name: &str| {
            name == DESCRIPTOR || name.starts_with(TEST_PREFIX) || name::parse(name).is_some()
        };
        // Each object that was deleted above has left a version, if the bucket keeps them.
        Ok(count.max(self.bucket.sweep("", is_own).await?))
    }
}
