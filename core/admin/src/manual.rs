//! Finds the pages and sections of the manual, whose text is in `raft-kv-manual`.
//!
//! An error names a *topic*, as in "see raft-cli manual lost-quorum". That works however raft-kv
//! was installed, matches the release, and needs no network.

/// A page of the manual.
#[derive(Clone, Copy, Debug)]
pub struct Page {
    /// Its path without the extension, such as `reference/limits`.
    pub path: &'static str,
    /// Its Markdown.
    pub text: &'static str,
}

/// The text of a `topic` in `pages`: a page, a section, or a link such as `recovery.md#restore`.
pub fn find(pages: impl Iterator<Item = Page> + Clone, topic: &str) -> Option<&'static str> {
    let named = |link: &str| {
        let link = link.to_lowercase();
        let name = link.trim_start_matches("../").trim_start_matches("docs/");
        let tail = format!("/{}", name.trim_end_matches(".md").trim_end_matches("/readme"));
        pages.clone().filter(move |page| format!("/{}", page.path).ends_with(&tail))
    };
    let section = |name: &str| pages.clone().find_map(|page| page.section(&anchor(name)));
    match topic.split_once('#') {
        Some(("", name)) => section(name),
        Some((page, name)) => named(page).find_map(|page| page.section(&anchor(name))),
        None => named(topic).next().map(|page| page.text).or_else(|| section(topic)),
    }
}

/// The topics of all sections whose headings contain `words`, as `page#anchor`.
pub fn search(pages: impl Iterator<Item = Page>, words: &str) -> impl Iterator<Item = String> {
    let sections = pages.flat_map(|page| page.headings().map(move |it| (page, anchor(it.title))));
    let wanted = anchor(words);
    let found = sections.filter(move |(_, anchor)| anchor.contains(&wanted));
    found.map(|(page, anchor)| format!("{}#{anchor}", page.path))
}

/// The anchor of the heading with this `title`, as GitHub and mdBook make it.
pub fn anchor(title: &str) -> String {
    let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    String::from_iter(kept).to_lowercase().replace(' ', "-")
}

impl Page {
    /// Its first heading.
    pub fn title(self) -> &'static str {
        self.headings().next().map_or(self.path, |heading| heading.title)
    }

    /// The section with the `wanted` anchor, up to the next heading of its level.
    fn section(self, wanted: &str) -> Option<&'static str> {
        let mut headings = self.headings();
        let first = headings.find(|heading| anchor(heading.title) == wanted)?;
        let next = headings.find(|heading| heading.level <= first.level);
        Some(&self.text[first.offset..next.map_or(self.text.len(), |heading| heading.offset)])
    }

    fn headings(self) -> impl Iterator<Item = Heading> {
        let (mut end, mut is_code) = (0, false);
        self.text.split_inclusive('\n').filter_map(move |line| {
            let offset = end;
            end += line.len();
            is_code ^= line.starts_with("```");
            let rest = line.trim_start_matches('#');
            let (level, title) = (line.len() - rest.len(), rest.strip_prefix(' ')?.trim_end());
            (level > 0 && !is_code).then_some(Heading { offset, level, title })
        })
    }
}

struct Heading {
    offset: usize,
    level: usize,
    title: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: Page = Page {
        path: "part/page",
        text: "# Page\n\n## A node's `id`\n\n```sh\n# comment\n```\n\n### More\n\n## Next\n\nEnd\n",
    };

    #[test]
    fn topic_is_a_page_a_section_or_a_link() {
        let find = |topic| find([PAGE].into_iter(), topic);
        for topic in ["page", "part/page", "../docs/part/PAGE.md", "page/README.md"] {
            assert_eq!(find(topic), Some(PAGE.text), "{topic}");
        }
        let section = "## A node's `id`\n\n```sh\n# comment\n```\n\n### More\n\n";
        for topic in ["a-nodes-id", "A node's id", "#a-nodes-id", "page.md#a-nodes-id"] {
            assert_eq!(find(topic), Some(section), "{topic}");
        }
        assert_eq!(find("next"), Some("## Next\n\nEnd\n"));
        assert_eq!(["comment", "age", "other#next", ""].map(find), [None; 4]);
    }

    #[test]
    fn link_finds_its_section_in_any_page_of_that_name() {
        let pages = [Page { path: "page", text: "# Other\n" }, PAGE];
        assert_eq!(find(pages.into_iter(), "page#Next"), Some("## Next\n\nEnd\n"));
    }

    #[test]
    fn search_lists_the_headings_with_the_words() {
        let found = Vec::from_iter(search([PAGE].into_iter(), "Node's ID"));
        assert_eq!(found, ["part/page#a-nodes-id"]);
    }
}
