//! Options for showing the page in a frame of another page: `?embed=1&panels=logs&autoplay=1`.

use super::dom;

/// The optional parts of an embedded page.
const PANELS: [&str; 4] = ["header", "actions", "logs", "details"];

/// The options in the address's query. `theme.js` reads the option `theme`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Embed {
    /// Whether the page hides its optional parts and accepts messages from its parent.
    pub is_embedded: bool,
    /// The optional parts to show nevertheless.
    pub panels: Vec<&'static str>,
    /// Whether an embedded simulation runs from the start.
    pub autoplay: bool,
}

impl Embed {
    /// The options of this page.
    pub fn current() -> Self {
        Self::parse(&dom::window().location().search().unwrap_or_default())
    }

    /// Ignores unknown options, so that an address for another version still shows something.
    fn parse(query: &str) -> Self {
        let mut embed = Self::default();
        for field in query.trim_start_matches('?').split('&') {
            match field.split_once('=').unwrap_or((field, "")) {
                ("embed", value) => embed.is_embedded = value != "0",
                ("autoplay", value) => embed.autoplay = value != "0",
                ("panels", names) => {
                    let names = names.replace("%2C", ",");
                    let is_named = |panel: &&str| names.split(',').any(|name| name == *panel);
                    embed.panels = PANELS.into_iter().filter(is_named).collect();
                }
                _ => {}
            }
        }
        embed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_options_and_panels_are_ignored() {
        let embed = Embed::parse("?embed=1&panels=details%2Clogs,moon&autoplay=1&utm=x");
        let panels = vec!["logs", "details"];
        assert_eq!(embed, Embed { is_embedded: true, panels, autoplay: true });
        assert_eq!(Embed::parse("?embed=0&autoplay=0"), Embed::default());
    }
}
