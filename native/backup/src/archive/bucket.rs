//! Stores objects under a URL, through the `object_store` crate.

mod failure;
mod s3;
mod sweep;
mod versions;

use crate::archive::envelope::OBJECT_BYTES_MAX;
use crate::error::{BackupError, ErrorKind};
use failure::{Cause, describe};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::time::UnixTime;
use s3::SILENCE_TIMEOUT;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use url::Url;
use versions::Versions;

/// For how long a [retrying](crate::archive::Archive::retrying) reader repeats a request, and the
/// pause between its attempts.
const RETRY_TIMEOUT: Duration = Duration::from_mins(5);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The HTTP client does not report the progress of an upload. TCP ends one whose bytes stop moving.
/// Against a server that takes them and never responds, an upload gets the time that it would need
/// at this rate, which is 64 kbit/s.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 8_000;

/// The start of the name of the object with which an archiver [tests](Bucket::test) its bucket.
pub(crate) const TEST_PREFIX: &str = "raft-kv-test-";

/// A prefix in S3, or a directory. Clones share the connections.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    /// Without a slash at its end.
    pub(crate) url: String,
    store: Arc<dyn ObjectStore>,
    uploads: Arc<dyn ObjectStore>,
    /// `None` for a directory.
    versions: Option<Arc<Versions>>,
    prefix: Path,
    directory: Option<PathBuf>,
    /// If set, reads wait for the end of an outage, and report its start to this.
    pub(crate) on_outage: Option<fn(&BackupError)>,
    health: Arc<Health>,
}

#[derive(Debug, Default)]
struct Health {
    has_answered: AtomicBool,
    is_out: AtomicBool,
    is_versioned: AtomicBool,
}

/// An object in a listing.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    /// Relative to the URL.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    /// When it was stored, by the bucket's clock.
    pub(crate) stored_at: UnixTime,
}

impl Bucket {
    pub(crate) fn open(text: &str) -> Result<Self, BackupError> {
        let invalid = |reason: &dyn std::fmt::Display| {
            ErrorKind::Usage.because(format!(
                "cannot use {text} as an archive ({reason}); give s3://BUCKET/PREFIX or \
                 file:///DIRECTORY"
            ))
        };
        let url = Url::parse(text).map_err(|error| invalid(&error))?;
        if url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
            return Err(invalid(&"settings and credentials belong in AWS_* variables"));
        }
        let prefix = Path::from_url_path(url.path()).map_err(|error| invalid(&error))?;
        let mut versions = None;
        let ([store, uploads], directory): ([Arc<dyn ObjectStore>; 2], _) = match url.scheme() {
            "file" => {
                let directory = url.to_file_path().ok().filter(|it| it.parent().is_some());
                let directory = directory.ok_or_else(|| invalid(&"it is not an absolute path"))?;
                let store = Arc::new(LocalFileSystem::new().with_fsync(true));
                ([store.clone(), store], Some(directory))
            }
            "s3" => {
                let s3::Clients { store, uploads, http } = s3::clients(text)?;
                versions = Some(Arc::new(Versions { signer: store.clone(), http }));
                ([Arc::new(store), Arc::new(uploads)], None)
            }
            _ => return Err(invalid(&"its scheme is unknown")),
        };
        let (url, health) = (text.trim_end_matches('/').to_owned(), Arc::default());
        Ok(Self { url, store, uploads, versions, prefix, directory, on_outage: None, health })
    }

    /// Creates the directory, if this is one and it is missing.
    pub(crate) fn prepare(&self) -> Result<(), BackupError> {
        self.create_folder("")
    }

    /// Only its owner can enter a new folder. That protects the files in it, whose mode follows the
    /// umask, even if the archive's own directory is open to all.
    fn create_folder(&self, folder: &str) -> Result<(), BackupError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let path = directory.join(folder);
        if path.is_dir() {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let synced = created.and_then(|()| File::open(directory)?.sync_all());
        synced.map_err(|error| self.error("create", &error))
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    /// Stores an object, unless one with this name exists.
    pub(crate) async fn put(&self, name: &str, bytes: PutPayload) -> Result<(), BackupError> {
        name.split_once('/').map_or(Ok(()), |(folder, _)| self.create_folder(folder))?;
        let (path, seconds) =
            (self.path(name), bytes.content_length() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let upload = self.uploads.put_opts(&path, bytes, PutMode::Create.into());
        let uploaded = timeout(SILENCE_TIMEOUT + Duration::from_secs(seconds), upload).await;
        match uploaded.map_err(|error| self.error("write to", &error))? {
            Ok(stored) => {
                self.health.is_versioned.fetch_or(stored.version.is_some(), Relaxed);
                Ok(())
            }
            // S3 also answers so while another write of the name is in flight, which may yet fail.
            Err(Error::AlreadyExists { .. }) => {
                let found = self.store.head(&self.path(name)).await;
                found.map(drop).map_err(|error| self.error("write to", &error))
            }
            Err(error) => Err(self.error("write to", &error)),
        }
    }

    /// Checks that objects can be listed and stored. A service may lack conditional writes, or the
    /// credentials may allow only reading.
    pub(crate) async fn test(&self) -> Result<(), BackupError> {
        self.prepare()?;
        self.folders().await?;
        let name = format!("{TEST_PREFIX}{}", wall_time().0);
        self.put(&name, PutPayload::from_static(b"test")).await?;
        // A bucket may forbid deletes.
        let _ = self.store.delete(&self.path(&name)).await;
        Ok(())
    }

    /// Reads an object, or returns `None` if it does not exist. One that is too large to be ours is
    /// returned as empty.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let mut attempts = self.attempts("read");
        loop {
            let read = async {
                let object = self.store.get(&self.path(name)).await?;
                if object.meta.size > OBJECT_BYTES_MAX as u64 {
                    return Ok(Vec::new());
                }
                object.bytes().await.map(Vec::from)
            };
            if let Some(found) = attempts.judge(found(read.await)).await? {
                return Ok(found);
            }
        }
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool, BackupError> {
        let mut attempts = self.attempts("read");
        loop {
            if let Some(it) = attempts.judge(found(self.store.head(&self.path(name)).await)).await?
            {
                return Ok(it.is_some());
            }
        }
    }

    /// The names of the folders at the top. It fails if the bucket does not exist.
    pub(crate) async fn folders(&self) -> Result<Vec<String>, BackupError> {
        if let Some(directory) = &self.directory {
            // The library fails on any name that would not suit S3.
            let names = fs::read_dir(directory).and_then(|entries| {
                entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
            });
            return match names {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                names => names.map_err(|error| self.error("list", &error)),
            };
        }
        let mut attempts = self.attempts("list");
        loop {
            let listed = self.store.list_with_delimiter(Some(&self.prefix)).await;
            if let Some(listed) = attempts.judge(listed).await? {
                let names = listed.common_prefixes.iter().filter_map(Path::filename);
                return Ok(names.map(str::to_owned).collect());
            }
        }
    }

    /// Lists the objects in the folder of `first` whose names come after it, in any order.
    pub(crate) async fn list_after(&self, first: &str) -> Result<Vec<Listed>, BackupError> {
        let folder = self.path(first.rsplit_once('/').unwrap_or_default().0);
        let (mut objects, mut last) = (Vec::new(), self.path(first));
        let mut attempts = self.attempts("list");
        loop {
            // Only requests to S3 are repeated, and that lists in the order of the names.
            let mut rest = self.store.list_with_offset(Some(&folder), &last);
            while let Some(next) = attempts.judge(rest.try_next().await).await? {
                let Some(object) = next else { return Ok(objects) };
                objects.push(self.listed(&object));
                last = object.location;
            }
        }
    }

    fn listed(&self, object: &ObjectMeta) -> Listed {
        let name = &object.location.as_ref()[self.prefix.as_ref().len()..];
        let micros = object.last_modified.timestamp_micros().try_into().unwrap_or(0);
        let name = name.trim_start_matches('/').to_owned();
        Listed { name, bytes: object.size, stored_at: UnixTime(micros) }
    }

    fn attempts(&self, action: &'static str) -> Attempts<'_> {
        Attempts { bucket: self, action, failing_since: None }
    }

    /// Deletes objects, in no particular order. Another archiver may have deleted some already.
    pub(crate) async fn delete(
        &self,
        names: impl Iterator<Item = &String>,
    ) -> Result<(), BackupError> {
        let paths: Vec<_> = names.map(|name| Ok(self.path(name))).collect();
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(self.error("delete from", &error)),
            }
        }
        Ok(())
    }

    /// Removes an empty folder, and its empty parent, if this is a directory.
    pub(crate) fn remove_folder(&self, folder: &str) {
        let Some(path) = self.directory.as_ref().map(|it| it.join(folder)) else { return };
        // A folder with other files stays.
        path.ancestors().take(2).for_each(|path| drop(fs::remove_dir(path)));
    }

    fn error(&self, action: &str, error: &(dyn std::error::Error + 'static)) -> BackupError {
        let advice = match self.directory {
            Some(_) => "check the directory's permissions and free space",
            None => Cause::of(error).advice(),
        };
        let (url, cause) = (&self.url, describe(error));
        ErrorKind::Storage.because(format!("cannot {action} {url} ({cause}); {advice}"))
    }
}

/// Turns the error for an object that does not exist into `None`.
fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// The attempts at one request.
struct Attempts<'a> {
    bucket: &'a Bucket,
    action: &'static str,
    failing_since: Option<Instant>,
}

impl Attempts<'_> {
    /// Passes on the result of an attempt, or returns `None` when it is time for another.
    async fn judge<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, BackupError> {
        let Bucket { health, on_outage, directory, .. } = self.bucket;
        let error = match result {
            Ok(value) => {
                health.has_answered.store(true, Relaxed);
                health.is_out.store(false, Relaxed);
                self.failing_since = None;
                return Ok(Some(value));
            }
            Err(error) => error,
        };
        let may_pass = directory.is_none()
            && Cause::of(&error).may_pass(health.has_answered.load(Relaxed))
            && self.failing_since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT;
        let error = self.bucket.error(self.action, &error);
        let Some(report) = on_outage.filter(|_| may_pass) else { return Err(error) };
        if !health.is_out.swap(true, Relaxed) {
            report(&error);
        }
        sleep(RETRY_DELAY).await;
        Ok(None)
    }
}
