//! The sections of the runbook that the advice refers to.
//!
//! The page has its own copy, because it must match the node's release, and because a cluster is
//! often run where no documentation can be reached. This knows only the Markdown that the runbook
//! uses.

use crate::render::vnode::VNode;
use raft_kv_manual::RUNBOOK;

/// What precedes a topic in a piece of advice.
const REFERENCE: &str = "raft-cli manual ";

/// A paragraph of advice, in which each reference to the runbook is a link.
pub fn advice(mut text: &str) -> VNode {
    let mut parts = Vec::new();
    while let Some((before, rest)) = text.split_once(REFERENCE) {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let topic;
        (topic, text) = rest.split_at(end.unwrap_or(rest.len()));
        let title = markdown(topic).and_then(|it| blocks(it).next()).and_then(heading);
        parts.push(span(before));
        match title {
            Some((_, title)) => parts.extend([link(topic, title), span(" in the runbook")]),
            None => parts.push(span(&format!("{REFERENCE}{topic}"))),
        }
    }
    VNode::new("p").children(parts).child(span(text))
}

/// The page or the section of this `topic`, or `None` if the runbook has none.
pub fn section(topic: &str) -> Option<Vec<VNode>> {
    let mut blocks = blocks(markdown(topic)?);
    let (_, title) = heading(blocks.next()?)?;
    Some([VNode::new("h2").text(title)].into_iter().chain(blocks.map(block)).collect())
}

fn markdown(topic: &str) -> Option<&'static str> {
    raft_kv_admin::manual::find(RUNBOOK.iter().copied(), topic)
}

/// The paragraphs, lists, tables and blocks of code.
fn blocks(mut rest: &'static str) -> impl Iterator<Item = &'static str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        let code = rest.strip_prefix("```").and_then(|code| code.find("\n```")).unwrap_or(0);
        let block;
        (block, rest) =
            rest.split_at(rest[code..].find("\n\n").map_or(rest.len(), |end| code + end));
        (!block.is_empty()).then_some(block)
    })
}

/// The level and the title.
fn heading(block: &str) -> Option<(usize, &str)> {
    let (marks, title) = block.split_once("# ")?;
    marks.bytes().all(|byte| byte == b'#').then_some((marks.len(), title))
}

fn block(text: &str) -> VNode {
    if let Some((_, title)) = heading(text) {
        return VNode::new("h3").text(title);
    }
    match text.split_once([' ', '\n']).unwrap_or_default() {
        (fence, code) if fence.starts_with("```") => {
            VNode::new("pre").text(code.trim_end().trim_end_matches('`').trim_end())
        }
        ("|", _) => {
            let rows = text.lines().filter(|line| !line.starts_with("|-")).map(|line| {
                let cells = line.trim_matches(['|', ' ']).split(" | ");
                VNode::new("tr").children(cells.map(|cell| VNode::new("td").children(inline(cell))))
            });
            VNode::new("table").child(VNode::new("tbody").children(rows))
        }
        ("-", items) => {
            let item = |text| VNode::new("li").children(inline(text));
            VNode::new("ul").children(items.split("\n- ").map(item))
        }
        ("1.", _) => {
            let (mut items, mut item) = (Vec::new(), String::new());
            for line in text.lines().chain(["."]) {
                if !line.starts_with(' ') && !item.is_empty() {
                    items.push(VNode::new("p").children(inline(&std::mem::take(&mut item))));
                }
                item += line;
            }
            VNode::of("div", "stack").children(items)
        }
        _ => VNode::new("p").children(inline(text)),
    }
}

/// Bold text, code and links. A link to another page of the manual names that page.
fn inline(mut text: &str) -> Vec<VNode> {
    let mut parts = Vec::new();
    while let Some(start) = text.find(['*', '`', '[']) {
        parts.push(span(&text[..start]));
        let marked = &text[start..];
        let enclosed = |mark| marked.strip_prefix(mark)?.split_once(mark);
        let linked = marked.strip_prefix('[').and_then(|rest| {
            let (label, rest) = rest.split_once("](")?;
            Some((label.replace('`', ""), rest.split_once(')')?))
        });
        let part;
        (part, text) = if let Some((bold, rest)) = enclosed("**") {
            (VNode::new("b").children(inline(bold)), rest)
        } else if let Some((code, rest)) = enclosed("`") {
            (VNode::new("code").text(code), rest)
        } else if let Some((emphasized, rest)) = enclosed("*") {
            (VNode::new("i").text(emphasized), rest)
        } else if let Some((label, (target, rest))) = linked {
            let (page, anchor) = target.split_once('#').unwrap_or((target, ""));
            let topic = if anchor.is_empty() { page.trim_end_matches(".md") } else { anchor };
            if markdown(target).is_some() {
                (link(topic, &label), rest)
            } else {
                (span(&format!("{label} ({page})")), rest)
            }
        } else {
            (span(&marked[..1]), &marked[1..])
        };
        parts.push(part);
    }
    parts.push(span(text));
    parts
}

fn span(text: &str) -> VNode {
    VNode::new("span").text(text)
}

fn link(anchor: &str, label: &str) -> VNode {
    VNode::new("a").set("href", format!("#cluster/runbook/{anchor}")).text(label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_link_in_the_runbook_and_in_the_advice_leads_to_a_section_without_markdown() {
        let all = Vec::from_iter(RUNBOOK.iter().flat_map(|page| section(page.path).unwrap()));
        let topics =
            ["recover", "lost-quorum", "lost-writes", "two-clusters", "a-node-is-unconfirmed"];
        let advice = topics.map(|topic| advice(&format!("see {REFERENCE}{topic}.")));
        assert!(advice.iter().all(|it| it.print().contains("href")));
        let html = String::from_iter(all.iter().chain(&advice).map(VNode::print));
        for rest in html.split("href=\"#cluster/runbook/").skip(1) {
            let anchor = rest.split('"').next().unwrap();
            assert!(section(anchor).is_some_and(|blocks| blocks.len() > 1), "{anchor}");
        }
        let quorum = String::from_iter(section("lost-quorum").unwrap().iter().map(VNode::print));
        assert!(
            quorum.contains("raft-cli recover survivors") && !quorum.contains("Migrate from etcd")
        );
        for markdown in ["**", "`", "](", "|-"] {
            assert!(!quorum.contains(markdown), "{markdown} is in {quorum}");
        }
    }
}
