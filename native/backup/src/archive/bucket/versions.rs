//! Lists and deletes the versions of objects, which `object_store` cannot.
//!
//! In a bucket with versioning or Object Lock, a plain DELETE only hides an object behind a *delete
//! marker*. The object is still stored until its version is deleted.

use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer as _};
use serde::Deserialize;
use std::time::Duration;

/// For how long the signature of a request is valid. That of the library's own requests is too.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// The versions in one bucket.
#[derive(Debug)]
pub(super) struct Versions {
    pub(super) signer: AmazonS3,
    pub(super) http: HttpClient,
}

/// A part of a listing, in the order of the keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Page {
    #[serde(rename = "Version")]
    pub(super) versions: Vec<Version>,
    #[serde(rename = "DeleteMarker")]
    pub(super) markers: Vec<Version>,
    pub(super) is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
}

/// A version of an object, or a delete marker.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Version {
    pub(super) key: String,
    version_id: String,
}

impl Page {
    /// The key whose versions may continue on the next page.
    pub(super) fn unfinished_key(&self) -> Option<&str> {
        self.is_truncated.then_some(&self.next_key_marker)
    }
}

impl Versions {
    /// Lists the versions of the keys that start with `prefix`, from the end of `previous` on.
    pub(super) async fn list(&self, prefix: &str, previous: &Page) -> Result<Page, Error> {
        let mut query = vec![("versions", ""), ("prefix", prefix)];
        if previous.is_truncated {
            query.push(("key-marker", &previous.next_key_marker));
            query.push(("version-id-marker", &previous.next_version_id_marker));
        }
        match self.send(Method::GET, &Path::default(), query).await {
            // A service without this request keeps no versions.
            Err(error) if error.to_string().starts_with("status code: 501") => Ok(Page::default()),
            xml => Ok(quick_xml::de::from_str(&xml?)?),
        }
    }

    /// Deletes `version` for good. That fails while it is locked.
    pub(super) async fn delete(&self, version: &Version) -> Result<(), Error> {
        let query = vec![("versionId", &*version.version_id)];
        self.send(Method::DELETE, &Path::parse(&version.key)?, query).await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        path: &Path,
        query: Vec<(&str, &str)>,
    ) -> Result<String, Error> {
        let options = SignedUrlOptions::new().with_query(query);
        let signing =
            self.signer.signed_url_opts(method.clone(), path, SIGNATURE_LIFETIME, &options);
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = signing.await?.as_str().parse()?;
        *request.method_mut() = method;
        let response = self.http.execute(request).await?;
        let status = response.status();
        let body = String::from_utf8_lossy(&response.into_body().bytes().await?).into_owned();
        if !status.is_success() {
            return Err(format!("status code: {status}: {body}").into());
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_may_mix_versions_and_markers() {
        let entry = |kind, id| format!("<{kind}><Key>a</Key><VersionId>{id}</VersionId></{kind}>");
        let entries = [entry("Version", "1"), entry("DeleteMarker", "2"), entry("Version", "null")];
        let xml = format!(
            "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker>\
             {}</ListVersionsResult>",
            entries.concat()
        );
        let page: Page = quick_xml::de::from_str(&xml).unwrap();
        assert_eq!((page.versions.len(), page.markers.len()), (2, 1));
        assert_eq!((page.unfinished_key(), &*page.versions[1].version_id), (Some("a"), "null"));
    }
}
