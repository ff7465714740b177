//! Sets up the clients for S3, from the `AWS_*` variables.

use super::failure::describe;
use crate::error::{BackupError, ErrorKind};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::{Certificate, ClientOptions, Error, RetryConfig};
use std::env;
use std::path::PathBuf;
use std::time::Duration;

/// How often and for how long the library retries one request. Its callers may then repeat it.
const RETRIES_MAX: usize = 4;
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// A request fails if no byte of its response arrives for this long.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces the library's timeout for a whole request, which no large object meets on a slow link.
#[derive(Debug)]
struct Connector {
    is_for_uploads: bool,
    /// The CAs that are trusted besides the system's.
    roots: Vec<Certificate>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        let options = options.clone().with_timeout_disabled();
        let options =
            self.roots.iter().cloned().fold(options, ClientOptions::with_root_certificate);
        // The read timeout would run from the first byte of an upload.
        ReqwestConnector::default().connect(&match self.is_for_uploads {
            true => options,
            false => options.with_read_timeout(SILENCE_TIMEOUT),
        })
    }
}

/// The clients for one bucket.
pub(super) struct Clients {
    /// For all requests but uploads.
    pub(super) store: AmazonS3,
    pub(super) uploads: AmazonS3,
    /// For the requests that the library does not have.
    pub(super) http: HttpClient,
}

pub(super) fn clients(url: &str) -> Result<Clients, BackupError> {
    raft_kv_net::tls::install_provider();
    let roots = private_roots()?;
    let connector = |is_for_uploads| Connector { is_for_uploads, roots: roots.clone() };
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
        ..RetryConfig::default()
    };
    // Several services lack DeleteObjects, while all have the plain DELETE.
    let s3 = AmazonS3Builder::from_env().with_url(url).with_retry(retry);
    let s3 = s3.with_disable_bulk_delete(true);
    let all = s3.clone().with_http_connector(connector(false)).build().and_then(|store| {
        let mut s3 = s3.with_credentials(store.credentials().clone());
        // A bucket with Object Lock refuses an upload without a checksum.
        if s3.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
            s3 = s3.with_checksum_algorithm(Checksum::SHA256);
        }
        let uploads = s3.with_http_connector(connector(true)).build()?;
        Ok(Clients { store, uploads, http: connector(false).connect(&client_options())? })
    });
    all.map_err(|error| {
        ErrorKind::Storage.because(format!(
            "cannot set up the client for {url} ({}); check the bucket's name, the AWS_* \
             variables, and that the system's CA certificates are installed",
            describe(&error)
        ))
    })
}

/// The settings for HTTP that the library takes from the variables, such as `AWS_ALLOW_HTTP`.
fn client_options() -> ClientOptions {
    let mut options = ClientOptions::new();
    for (name, value) in env::vars_os() {
        let name = name.to_string_lossy().to_ascii_lowercase();
        if name.starts_with("aws_")
            && let Ok(AmazonS3ConfigKey::Client(key)) = name.parse()
        {
            options = options.with_config(key, value.to_string_lossy());
        }
    }
    options
}

/// The certificates in the file that `AWS_CA_BUNDLE` names, as for Amazon's own tools.
fn private_roots() -> Result<Vec<Certificate>, BackupError> {
    let Some(path) = env::var_os("AWS_CA_BUNDLE").filter(|it| !it.is_empty()).map(PathBuf::from)
    else {
        return Ok(Vec::new());
    };
    let unusable = |reason: String| {
        let path = path.display();
        ErrorKind::Usage.because(format!(
            "cannot use {path} as AWS_CA_BUNDLE ({reason}); give a PEM file with the CA's \
             certificate"
        ))
    };
    let pem = raft_kv_net::certificates::read(path.as_ref());
    let pem = pem.map_err(|error| unusable(error.to_string()))?.bytes;
    let roots = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(describe(&error)))?;
    if roots.is_empty() { Err(unusable("it has no certificate".to_owned())) } else { Ok(roots) }
}
