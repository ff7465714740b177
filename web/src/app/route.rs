//! Maps addresses to tabs.

/// Identifies a tab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TabId {
    Learn,
    Sandbox,
    Cluster,
    Trace,
}

impl TabId {
    pub(super) const ALL: [Self; 4] = [Self::Learn, Self::Sandbox, Self::Cluster, Self::Trace];

    /// The tab's name in addresses and in index.html.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Learn => "learn",
            Self::Sandbox => "sandbox",
            Self::Cluster => "cluster",
            Self::Trace => "trace",
        }
    }
}

/// Splits a fragment into its tab and the path within that tab. Returns `None` if it names no tab.
pub(super) fn parse(fragment: &str) -> Option<(TabId, &str)> {
    // Links to a recipe had no tab name before the page had tabs.
    if fragment.starts_with("v1.") {
        return Some((TabId::Sandbox, fragment));
    }
    let (name, path) = fragment.split_once('/').unwrap_or((fragment, ""));
    Some((TabId::ALL.into_iter().find(|tab| tab.name() == name)?, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragment_names_a_tab_and_a_path() {
        assert_eq!(parse("cluster"), Some((TabId::Cluster, "")));
        assert_eq!(parse("learn/figure-8/2"), Some((TabId::Learn, "figure-8/2")));
        assert_eq!(parse("v1.seed=2"), Some((TabId::Sandbox, "v1.seed=2")));
        assert_eq!([parse(""), parse("learning")], [None, None]);
    }
}
