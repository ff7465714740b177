//! The project's address and contacts, which only the workspace's Cargo.toml names.

use crate::run::{self, Result};
use serde_json::Value;

/// Each field is `None` until the owner has set it.
pub(crate) struct Project {
    pub(crate) repository: Option<String>,
    pub(crate) maintainer: Option<String>,
    pub(crate) security_contact: Option<String>,
}

impl Project {
    pub(crate) fn read() -> Result<Self> {
        let metadata = run::workspace_metadata()?;
        let text = |value: &Value| {
            let text = value.as_str()?;
            (!text.is_empty()).then(|| text.trim_end_matches('/').to_owned())
        };
        let field = |name: &str| text(&metadata["metadata"]["project"][name]);
        let mut packages = metadata["packages"].as_array().into_iter().flatten();
        Ok(Self {
            repository: packages.find_map(|package| text(&package["repository"])),
            maintainer: field("maintainer"),
            security_contact: field("security-contact"),
        })
    }
}
