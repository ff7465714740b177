//! The project's address and contacts, which only the workspace's Cargo.toml names.

use crate::run::{self, Result, cargo};
use serde_json::Value;

/// Each field is `None` until the owner has set it.
pub(crate) struct Project {
    pub(crate) repository: Option<String>,
    pub(crate) maintainer: Option<String>,
    pub(crate) security_contact: Option<String>,
}

impl Project {
    pub(crate) fn read() -> Result<Self> {
        let metadata = run::output(&mut cargo(["metadata", "--no-deps", "--format-version", "1"]));
        let metadata: Option<Value> = metadata.and_then(|text| serde_json::from_str(&text).ok());
        let metadata = metadata.ok_or("`cargo metadata` failed; run it to see why")?;
        let field = |name: &str| {
            let value = metadata["metadata"]["project"][name].as_str()?;
            (!value.is_empty()).then(|| value.trim_end_matches('/').to_owned())
        };
        Ok(Self {
            repository: field("repository"),
            maintainer: field("maintainer"),
            security_contact: field("security-contact"),
        })
    }
}
