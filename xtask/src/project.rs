//! The project's address and contacts, which only the workspace's Cargo.toml names.

use crate::run::{self, Result};

/// Each field is `None` until the owner has set it.
pub(crate) struct Project {
    pub(crate) repository: Option<String>,
    pub(crate) maintainer: Option<String>,
    pub(crate) security_contact: Option<String>,
}

impl Project {
    pub(crate) fn read() -> Result<Self> {
        let metadata = run::workspace_metadata()?;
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
