//! Gives a changed list the types and the quotes that it had in the file.
//!
//! The store has a list as JSON, which has lost the difference between `0644` and `"0644"`. So each
//! element is modelled on the old one that it most likely was.

use crate::document::format::Format;
use crate::document::tree::{Kind, Node, Quotes};
use crate::document::types;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The offset of an element that takes the place of no old one.
const NO_PLACE: usize = usize::MAX;

/// How far an edited element may have moved among the edited ones. It keeps the search linear.
const DISTANCE_MAX: usize = 100;

/// The list `new` in the style of `old`, and whether the type of any scalar in it is a guess.
pub(super) fn model(format: Format, old: &Node, new: Node) -> (Node, bool) {
    let mut modeller = Modeller { format, precedents: HashMap::new(), has_guessed: false };
    modeller.learn("", old);
    (modeller.node("", Some(old), true, new), modeller.has_guessed)
}

struct Modeller<'a> {
    format: Format,
    /// The old list's ambiguous scalars by name and text, or `None` if it has one in both types.
    precedents: HashMap<(&'a str, &'a str), Option<&'a Node>>,
    has_guessed: bool,
}

impl<'a> Modeller<'a> {
    fn learn(&mut self, name: &'a str, old: &'a Node) {
        match &old.kind {
            Kind::Text(text) if self.is_ambiguous(text) => {
                let known = self.precedents.entry((name, text)).or_insert(Some(old));
                known.take_if(|it| (it.quotes == Quotes::None) != (old.quotes == Quotes::None));
            }
            Kind::List(elements) => elements.iter().for_each(|it| self.learn(name, it)),
            _ => old.members().iter().for_each(|(name, it)| self.learn(name, it)),
        }
    }

    /// Whether the store has this string also for a scalar of another type.
    fn is_ambiguous(&self, text: &str) -> bool {
        types::of_bare(self.format, text).is_some() && matches!(Kind::bare(text), Kind::Text(_))
    }

    /// `name` is that of the innermost member. `is_clear` says that `new` was `old` beyond doubt.
    fn node(&mut self, name: &str, old: Option<&Node>, is_clear: bool, new: Node) -> Node {
        match new.kind {
            Kind::List(new) => {
                let old = match old {
                    Some(Node { kind: Kind::List(old), .. }) => &old[..],
                    _ => &[],
                };
                Kind::List(self.elements(name, old, is_clear, new)).into()
            }
            Kind::Map(new) => {
                let old = old.into_iter().flat_map(Node::members).map(|(name, it)| (&**name, it));
                let old = HashMap::<&str, &Node>::from_iter(old);
                let mut members = Vec::new();
                for (name, node) in new {
                    let old = old.get(&*name).copied();
                    let has_bare_name = old.is_some_and(|it| it.has_bare_name);
                    let node = Node { has_bare_name, ..self.node(&name, old, is_clear, node) };
                    members.push((name, node));
                }
                Kind::Map(members).into()
            }
            Kind::Text(text) => self.text(name, old, is_clear, text),
            Kind::Literal(text) => {
                let is_new = old.is_none_or(|it| it.to_json() != text);
                self.has_guessed |= is_new && !types::is_read_alike(self.format, &text);
                Kind::Literal(text).into()
            }
            kind => kind.into(),
        }
    }

    fn text(&mut self, name: &str, old: Option<&Node>, is_clear: bool, text: String) -> Node {
        let like = match old {
            Some(old @ Node { kind: Kind::Text(before), .. }) if *before == text => {
                Some((old.clone(), false))
            }
            _ => old.and_then(|old| types::like(self.format, old, &text)),
        };
        // The store says that this is a string, so it must not become one of JSON's numbers.
        let like = like.filter(|(node, _)| matches!(node.kind, Kind::Text(_)));
        if self.is_ambiguous(&text) {
            match (&like, self.precedents.get(&(name, &*text))) {
                (Some((_, is_guess)), _) if is_clear => self.has_guessed |= is_guess,
                (_, Some(Some(precedent))) => return (*precedent).clone(),
                _ => self.has_guessed = true,
            }
        }
        like.map_or_else(|| Kind::Text(text).into(), |(node, _)| node)
    }

    /// An element that takes the place of an old one gets its offset.
    fn elements(&mut self, name: &str, old: &[Node], is_clear: bool, new: Vec<Node>) -> Vec<Node> {
        let pairs = pair(old, &new);
        // The editors move nothing, so the places keep their order. A better pair chooses first.
        let mut places = BTreeMap::new();
        for Pair { old, new, .. } in &pairs {
            let before = places.range(..*new).next_back().is_none_or(|(_, it)| it < old);
            if before && places.range(*new..).next().is_none_or(|(_, it)| it > old) {
                places.insert(*new, *old);
            }
        }
        let pairs = HashMap::<usize, &Pair>::from_iter(pairs.iter().map(|it| (it.new, it)));
        let mut elements = Vec::new();
        for (index, node) in new.into_iter().enumerate() {
            let node = match pairs.get(&index) {
                Some(it) => self.node(name, Some(&old[it.old]), is_clear && it.is_clear, node),
                None if matches!(node.kind, Kind::Text(_)) => {
                    self.node(name, old.first(), false, node)
                }
                None => self.node(name, None, false, node),
            };
            let offset = places.get(&index).map_or(NO_PLACE, |place| old[*place].offset);
            elements.push(Node { offset, ..node });
        }
        elements
    }
}

/// The indexes of a new element and of the old one that it was.
struct Pair {
    old: usize,
    new: usize,
    /// Whether no other pairing is as likely.
    is_clear: bool,
}

/// Pairs the equal elements, and then the edited ones. The best pairs come first.
fn pair(old: &[Node], new: &[Node]) -> Vec<Pair> {
    let mut groups = HashMap::<String, [Vec<usize>; 2]>::new();
    for (side, nodes) in [old, new].into_iter().enumerate() {
        for (index, node) in nodes.iter().enumerate() {
            groups.entry(node.to_json()).or_default()[side].push(index);
        }
    }
    let (mut pairs, mut gone, mut come) = (Vec::new(), Vec::new(), Vec::new());
    for [olds, news] in groups.into_values() {
        let is_clear = olds.len() == news.len();
        pairs.extend(olds.iter().zip(&news).map(|(&old, &new)| Pair { old, new, is_clear }));
        gone.extend(olds.iter().skip(news.len()));
        come.extend(news.iter().skip(olds.len()));
    }
    pairs.sort_by_key(|it| (it.old.abs_diff(it.new), it.new));
    gone.sort_unstable();
    come.sort_unstable();
    pairs.extend(pair_edited(old, &gone, new, &come));
    pairs
}

/// Pairs the elements that are `gone` with those that have `come`, by the scalars that they share.
fn pair_edited(old: &[Node], gone: &[usize], new: &[Node], come: &[usize]) -> Vec<Pair> {
    let shape =
        |node: &Node| [matches!(node.kind, Kind::Map(_)), matches!(node.kind, Kind::List(_))];
    let old_scalars = Vec::from_iter(gone.iter().map(|index| scalars("", &old[*index])));
    let mut candidates = Vec::new();
    for (rank, &to) in come.iter().enumerate() {
        let own = scalars("", &new[to]);
        for near in rank.saturating_sub(DISTANCE_MAX)..gone.len().min(rank + DISTANCE_MAX) {
            if shape(&old[gone[near]]) == shape(&new[to]) {
                let shared = own.intersection(&old_scalars[near]).count();
                candidates.push((Reverse(shared), near.abs_diff(rank), gone[near], to));
            }
        }
    }
    candidates.sort_unstable();
    let mut pairs = Vec::new();
    let (mut is_taken, mut has_model) = (vec![false; old.len()], vec![false; new.len()]);
    for level in candidates.chunk_by(|one, other| one.0 == other.0) {
        let open = level.iter().filter(|(.., from, to)| !is_taken[*from] && !has_model[*to]);
        let open = Vec::from_iter(open);
        let mut rivals = [HashMap::<usize, usize>::new(), HashMap::new()];
        for &&(.., from, to) in &open {
            *rivals[0].entry(from).or_default() += 1;
            *rivals[1].entry(to).or_default() += 1;
        }
        for &(Reverse(shared), _, from, to) in open {
            if !is_taken[from] && !has_model[to] {
                (is_taken[from], has_model[to]) = (true, true);
                let is_alone = rivals[0][&from] == 1 && rivals[1][&to] == 1;
                let has_stayed = from == to && old.len() == new.len();
                let is_clear = is_alone && (shared > 0 || has_stayed);
                pairs.push(Pair { old: from, new: to, is_clear });
            }
        }
    }
    pairs
}

/// The JSON of each scalar in `node`, with the name of its innermost member.
fn scalars<'a>(name: &'a str, node: &'a Node) -> HashSet<(&'a str, String)> {
    match &node.kind {
        Kind::List(elements) => elements.iter().flat_map(|it| scalars(name, it)).collect(),
        Kind::Map(members) => members.iter().flat_map(|(name, it)| scalars(name, it)).collect(),
        _ => HashSet::from([(name, node.to_json())]),
    }
}
