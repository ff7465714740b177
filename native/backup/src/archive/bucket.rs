//! Stores objects under a URL, through the `object_store` crate.

use crate::archive::envelope::OBJECT_BYTES_MAX;
use crate::error::{BackupError, ErrorKind};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    ClientOptions, Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload,
    RetryConfig,
};
use raft_kv_core::time::UnixTime;
use raft_kv_net::clock::wall_time;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// How often and for how long one request is retried. The archiver repeats failed ones for ever.
const RETRIES_MAX: usize = 4;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// A request fails if no byte of its response arrives for this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP client does not report the progress of an upload. TCP ends one whose bytes stop moving.
/// Against a server that takes them and never responds, an upload gets the time that it would need
/// at this rate, which is 64 kbit/s.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 8_000;

/// Replaces the library's timeout for a whole request, which no large object meets on a slow link.
#[derive(Debug)]
enum Connector {
    Uploads,
    Others,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let options = options.clone().with_timeout_disabled();
        // The read timeout would run from the first byte of an upload.
        ReqwestConnector::default().connect(&match self {
            Self::Uploads => options,
            Self::Others => options.with_read_timeout(SILENCE_TIMEOUT),
        })
    }
}

/// A prefix in S3, or a directory. Clones share the connections.
#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    /// Without a slash at its end.
    pub(crate) url: String,
    store: Arc<dyn ObjectStore>,
    uploads: Arc<dyn ObjectStore>,
    prefix: Path,
    directory: Option<PathBuf>,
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
        let ([store, uploads], directory): ([Arc<dyn ObjectStore>; 2], _) = match url.scheme() {
            "file" => {
                let directory = url.to_file_path().ok().filter(|it| it.parent().is_some());
                let directory = directory.ok_or_else(|| invalid(&"it is not an absolute path"))?;
                let store = Arc::new(LocalFileSystem::new().with_fsync(true));
                ([store.clone(), store], Some(directory))
            }
            "s3" => {
                raft_kv_net::tls::install_provider();
                let retry = RetryConfig {
                    max_retries: RETRIES_MAX,
                    retry_timeout: RETRY_TIME_MAX,
                    ..RetryConfig::default()
                };
                let s3 = AmazonS3Builder::from_env().with_url(text).with_retry(retry);
                let both =
                    s3.clone().with_http_connector(Connector::Others).build().and_then(|it| {
                        let s3 = s3.with_credentials(it.credentials().clone());
                        Ok((it, s3.with_http_connector(Connector::Uploads).build()?))
                    });
                let (store, uploads) = both.map_err(|error| {
                    ErrorKind::Storage.because(format!(
                        "cannot set up the client for {text} ({}); check the bucket's name, the \
                         AWS_* variables, and that the system's CA certificates are installed",
                        cause(&error)
                    ))
                })?;
                ([Arc::new(store), Arc::new(uploads)], None)
            }
            _ => return Err(invalid(&"its scheme is unknown")),
        };
        Ok(Self { url: text.trim_end_matches('/').to_owned(), store, uploads, prefix, directory })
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
            Ok(_) => Ok(()),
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
        let name = format!("raft-kv-test-{}", wall_time().0);
        self.put(&name, PutPayload::from_static(b"test")).await?;
        // A bucket may forbid deletes.
        let _ = self.store.delete(&self.path(&name)).await;
        Ok(())
    }

    /// Reads an object, or returns `None` if it does not exist. One that is too large to be ours is
    /// returned as empty.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let read = async {
            let object = self.store.get(&self.path(name)).await?;
            if object.meta.size > OBJECT_BYTES_MAX as u64 {
                return Ok(Vec::new());
            }
            object.bytes().await.map(Vec::from)
        };
        match read.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.error("read", &error)),
        }
    }

    /// The names of the folders at the top. It fails if the bucket does not exist.
    pub(crate) async fn folders(&self) -> Result<Vec<String>, BackupError> {
        let listed = self.store.list_with_delimiter(Some(&self.prefix)).await;
        let folders = listed.map_err(|error| self.error("list", &error))?.common_prefixes;
        Ok(folders.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool, BackupError> {
        match self.store.head(&self.path(name)).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(self.error("read", &error)),
        }
    }

    /// Lists all objects, in no particular order.
    pub(crate) async fn list(&self) -> Result<Vec<Listed>, BackupError> {
        self.collect(self.store.list(Some(&self.prefix))).await
    }

    /// Lists the objects in the folder of `first` whose names come after it.
    pub(crate) async fn list_after(&self, first: &str) -> Result<Vec<Listed>, BackupError> {
        let folder = self.path(first.rsplit_once('/').unwrap_or_default().0);
        self.collect(self.store.list_with_offset(Some(&folder), &self.path(first))).await
    }

    async fn collect(
        &self,
        objects: impl Stream<Item = Result<ObjectMeta, Error>>,
    ) -> Result<Vec<Listed>, BackupError> {
        let listed = objects.map_ok(|object| {
            let name = &object.location.as_ref()[self.prefix.as_ref().len()..];
            let micros = object.last_modified.timestamp_micros().try_into().unwrap_or(0);
            let name = name.trim_start_matches('/').to_owned();
            Listed { name, bytes: object.size, stored_at: UnixTime(micros) }
        });
        listed.try_collect().await.map_err(|error| self.error("list", &error))
    }

    /// Deletes objects, in no particular order. Another archiver may have deleted some already.
    pub(crate) async fn delete(&self, objects: &[&Listed]) -> Result<(), BackupError> {
        let paths: Vec<_> = objects.iter().map(|object| Ok(self.path(&object.name))).collect();
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(self.error("delete from", &error)),
            }
        }
        Ok(())
    }

    fn error(&self, action: &str, error: &dyn std::error::Error) -> BackupError {
        let advice = match self.directory {
            Some(_) => "check the directory's permissions and free space",
            None => {
                "check that the bucket exists, and AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, \
                 AWS_REGION, AWS_ENDPOINT_URL and, for an http endpoint, AWS_ALLOW_HTTP=true"
            }
        };
        let (url, cause) = (&self.url, cause(error));
        ErrorKind::Storage.because(format!("cannot {action} {url} ({cause}); {advice}"))
    }
}

/// The innermost cause, which is the most specific. Of an XML response from S3, only the message.
fn cause(error: &dyn std::error::Error) -> String {
    let last = std::iter::successors(Some(error), |error| error.source()).last();
    let text = last.unwrap_or(error).to_string();
    let message = text.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
    message
        .map_or(&text[..], |(message, _)| message)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}
