//! Finds the imports between the children of one module, and cycles among them.
//!
//! A module can reach its sibling only through their parent, so it is enough to follow the paths
//! that begin with `crate`, or with enough `super`s. Unit tests do not count, because nothing
//! imports them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::Path;

/// A path in one module that names a sibling, or an item that their parent imports from that.
#[derive(Debug)]
pub(crate) struct Import {
    pub from: String,
    pub to: String,
    /// As `file:line`.
    pub place: String,
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} imports {}", self.place, self.from, self.to)
    }
}

/// Returns the text of a file, if it exists.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Returns the imports between the children of `parent`, in the crate whose root is the file
/// `root`. An empty `parent` is the root, and `["replica", "storage"]` is `replica::storage`.
pub(crate) fn within(root: &Path, parent: &[&str], read: Read) -> Vec<Import> {
    let mut scan = Scan { read, parent, origins: BTreeMap::new(), imports: Vec::new() };
    scan.file(root, &root.with_file_name(""), &[]);
    let Scan { origins, imports, .. } = scan;
    let resolve = |import: Import| {
        let to = origins.get(&import.to)?;
        let is_module = origins.get(to) == Some(to);
        (is_module && *to != import.from).then(|| Import { to: to.clone(), ..import })
    };
    imports.into_iter().filter_map(resolve).collect()
}

/// Returns cycles that together include every module that is part of one.
pub(crate) fn cycles(imports: &[Import]) -> Vec<Vec<&Import>> {
    let mut modules: Vec<&String> = imports.iter().map(|import| &import.from).collect();
    modules.dedup();
    let mut cycles: Vec<Vec<&Import>> = Vec::new();
    for module in modules {
        if !cycles.iter().flatten().any(|import| import.from == *module) {
            cycles.extend(shortest_cycle(imports, module));
        }
    }
    cycles
}

/// Searches breadth-first for a way from `start` back to itself.
fn shortest_cycle<'a>(imports: &'a [Import], start: &str) -> Option<Vec<&'a Import>> {
    let (mut queue, mut seen) = (VecDeque::from([(start, Vec::new())]), Vec::new());
    while let Some((module, way)) = queue.pop_front() {
        for import in imports.iter().filter(|import| import.from == module) {
            let way = [&way[..], &[import]].concat();
            if import.to == start {
                return Some(way);
            } else if !seen.contains(&&import.to) {
                seen.push(&import.to);
                queue.push_back((&import.to, way));
            }
        }
    }
    None
}

struct Scan<'a> {
    read: Read<'a>,
    parent: &'a [&'a str],
    /// The module or crate from which each name in the parent comes. A module comes from itself.
    origins: BTreeMap<String, String>,
    /// Here, `to` is still any name in the parent.
    imports: Vec<Import>,
}

impl Scan<'_> {
    /// Scans the file of `module`, whose submodules are in `dir`.
    fn file(&mut self, file: &Path, dir: &Path, module: &[&str]) {
        let text = (self.read)(file).unwrap_or_else(|| panic!("{} is missing", file.display()));
        let (tokens, lines) = tokenize(&text);
        self.block(file, dir, module, &tokens, &lines);
    }

    fn block(&mut self, file: &Path, dir: &Path, module: &[&str], tokens: &[&str], lines: &[u32]) {
        let (mut at, mut path_attribute) = (0, None);
        while at < tokens.len() {
            match tokens[at..] {
                ["#", "[", "path", "=", path, ..] => path_attribute = Some(path.trim_matches('"')),
                ["mod", name, next, ..] => {
                    if module == self.parent {
                        self.origins.insert(name.to_owned(), name.to_owned());
                    }
                    let (module, dir) = ([module, &[name]].concat(), dir.join(name));
                    let is_relevant = name != "tests"
                        && (module.starts_with(self.parent) || self.parent.starts_with(&module));
                    if next == "{" {
                        let body = at + 2..at + 2 + block_len(&tokens[at + 2..]);
                        at = body.end;
                        if is_relevant {
                            self.block(file, &dir, &module, &tokens[body.clone()], &lines[body]);
                        }
                    } else if !is_relevant {
                        path_attribute = None;
                    } else if let Some(path) = path_attribute.take() {
                        let file = file.with_file_name(path);
                        self.file(&file, &file.with_file_name(""), &module);
                    } else if (self.read)(&dir.join("mod.rs")).is_some() {
                        self.file(&dir.join("mod.rs"), &dir, &module);
                    } else {
                        self.file(&dir.with_extension("rs"), &dir, &module);
                    }
                }
                ["use", ..] if module == self.parent => {
                    at += 1;
                    for mut path in expand(tokens, &mut at) {
                        path.retain(|segment| !["crate", "self"].contains(segment));
                        let path = path.strip_prefix(self.parent).unwrap_or(&path);
                        if let [first, .., last] = *path {
                            self.origins.entry(last.to_owned()).or_insert(first.to_owned());
                        }
                    }
                }
                ["crate" | "super", "::", ..]
                    if module.len() > self.parent.len() && module.starts_with(self.parent) =>
                {
                    let place = format!("{}:{}", file.display(), lines[at]);
                    for path in expand(tokens, &mut at) {
                        let names = match name_in_parent(&path, module, self.parent) {
                            // After a glob, any word may be a name from the parent.
                            Some("*") => tokens.to_vec(),
                            name => Vec::from_iter(name),
                        };
                        self.imports.extend(names.into_iter().map(|to| Import {
                            from: module[self.parent.len()].to_owned(),
                            to: to.to_owned(),
                            place: place.clone(),
                        }));
                    }
                }
                _ => {}
            }
            at += 1;
        }
    }
}

/// The name that `path` looks up in `parent`, if it gets there from `module`.
fn name_in_parent<'a>(path: &[&'a str], module: &[&'a str], parent: &[&str]) -> Option<&'a str> {
    let supers = path.iter().take_while(|segment| **segment == "super").count();
    let absolute = match supers {
        0 => path[1..].to_vec(),
        _ => [&module[..module.len().checked_sub(supers)?], &path[supers..]].concat(),
    };
    absolute.get(parent.len()).copied().filter(|_| absolute.starts_with(parent))
}

/// The position of the brace that closes the one at the start of `tokens`.
fn block_len(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let closes = |token: &&str| {
        depth += i32::from(*token == "{") - i32::from(*token == "}");
        depth == 0
    };
    tokens.iter().position(closes).expect("the braces are balanced")
}

/// Consumes a path with groups, and returns its plain paths. An alias becomes a last segment.
fn expand<'a>(tokens: &[&'a str], at: &mut usize) -> Vec<Vec<&'a str>> {
    let first = tokens[*at];
    *at += 1;
    let mut paths = Vec::new();
    if first == "{" {
        while tokens[*at] != "}" {
            paths.extend(expand(tokens, at));
            *at += usize::from(tokens[*at] == ",");
        }
        *at += 1;
    } else if matches!(tokens[*at..], ["::" | "as", next, ..] if next != "<") {
        *at += 1;
        paths.extend(expand(tokens, at).into_iter().map(|rest| [vec![first], rest].concat()));
    } else {
        paths.push(vec![first]);
    }
    paths
}

/// Splits source code into words, literals and punctuation, with their lines. Drops comments.
fn tokenize(mut text: &str) -> (Vec<&str>, Vec<u32>) {
    let (mut tokens, mut lines, mut line) = (Vec::new(), Vec::new(), 1);
    while !text.is_empty() {
        let token;
        (token, text) = text.split_at(token_len(text));
        if !matches!(token.as_bytes(), [b' ' | b'\n'] | [b'/', b'/' | b'*', ..]) {
            tokens.push(token);
            lines.push(line);
        }
        line += token.bytes().filter(|byte| *byte == b'\n').count() as u32;
    }
    (tokens, lines)
}

fn token_len(text: &str) -> usize {
    let through = |from: usize, end: &str| {
        text[from..].find(end).map_or(text.len(), |at| from + at + end.len())
    };
    match text.as_bytes() {
        [b' ' | b'\n', ..] => 1,
        [b':', b':', ..] => 2,
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', ..] if text.chars().nth(2) == Some('\'') => through(1, "'"),
        [b'b', b'r', b'"' | b'#', ..] => 1,
        [b'r', b'"', ..] | [b'r', b'#', b'"' | b'#', ..] => {
            let open = through(1, "\"");
            through(open, &format!("\"{}", &text[1..open - 1]))
        }
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes[at] != b'"' {
                at += 1 + usize::from(bytes[at] == b'\\');
            }
            at + 1
        }
        _ => match text.find(|c: char| !c.is_alphanumeric() && c != '_') {
            Some(0) => text.ceil_char_boundary(1),
            end => end.unwrap_or(text.len()),
        },
    }
}

#[test]
fn a_cycle_is_found_however_the_import_is_written() {
    let cycle = |code: &str| {
        let files = [
            ("lib.rs", "mod a; #[path = \"x/b.rs\"] mod b; pub use a::{One, Two as Alias};"),
            ("a.rs", "use crate::b::B;"),
            ("x/b.rs", "mod inner;"),
            ("x/inner.rs", code),
        ];
        let read = |path: &Path| Some(files.iter().find(|it| path == it.0)?.1.to_owned());
        let imports = within(Path::new("lib.rs"), &[], &read);
        Vec::from_iter(cycles(&imports).concat().iter().map(ToString::to_string))
    };
    for code in [
        "use crate::a;",
        "use crate::{\n    b::{self, B},\n    a::One,\n};",
        "use super::{B, super::a};",
        "use crate::Alias;",
        "use crate::*; type T = One;",
        "fn f<'a>() { g('\"', crate::b::h::<crate::One>()) }",
        "mod child { use super::super::super::a; }",
    ] {
        assert_eq!(cycle(code), ["a.rs:1: a imports b", "x/inner.rs:1: b imports a"], "{code}");
    }
    for code in [
        "/// [`crate::a`]\n/* crate::a */",
        r##"f("\"crate::a", r#""crate::a"#);"##,
        "use crate::{ab, b::a}; use super::a;",
        "mod child { use super::super::a; }",
        "mod tests { use crate::a; }",
    ] {
        assert!(cycle(code).is_empty(), "{code}");
    }
}

#[test]
fn a_cycle_is_found_among_the_children_of_a_module() {
    let has_cycle = |code: &str| {
        let files = [
            ("lib.rs", "mod store; mod a;"),
            ("a.rs", "use crate::store::b::B;"),
            ("store.rs", "mod a; mod b; pub use crate::store::a::One;"),
            ("store/a.rs", "use super::b::B;"),
            ("store/b.rs", code),
        ];
        let read = |path: &Path| Some(files.iter().find(|file| path == file.0)?.1.to_owned());
        !cycles(&within(Path::new("lib.rs"), &["store"], &read)).is_empty()
    };
    assert!(has_cycle("use crate::store::a;"));
    assert!(has_cycle("use super::One;"));
    assert!(!has_cycle("use crate::a;"));
}
