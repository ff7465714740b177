//! Lays a lab out as the course does, with our stand-ins for the course's own packages.

use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Each lab, with the year of its layout.
pub(crate) const LABS: [(&str, u32); 8] = [
    ("gopath", 2020),
    ("timers", 2021),
    ("hidden", 2022),
    ("renamed", 2023),
    ("classic", 2025),
    ("noops", 2025),
    ("actor", 2026),
    ("columns", 2026),
];

/// The names that the lab `renamed` needs for all rules.
pub(crate) const NAMES: &str =
    "votedFor=ballot commitIndex=durable matchIndex=acked nextIndex=sendFrom";

/// Replacements in a lab's files.
#[derive(Default)]
pub(crate) struct Edit {
    pub name: String,
    pub lab: String,
    /// The title of its part of the file.
    pub part: String,
    /// Any of these must be in the report. For a correct lab, the options that the hunt needs.
    pub expected: Vec<String>,
    /// The report on a bug must name one of these.
    pub functions: Vec<String>,
    replacements: Vec<Replacement>,
}

struct Replacement {
    old: String,
    new: String,
    is_repeated: bool,
}

fn in_checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(in_checkout(path)).expect(path)
}

pub(crate) fn edits() -> Vec<Edit> {
    let text =
        read("check/tests/traces/labs/bugs.txt") + &read("check/tests/traces/labs/edits.txt");
    let (mut edits, mut part) = (Vec::<Edit>::new(), "");
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            part = title;
        } else if let Some(heading) = line.strip_prefix("## ") {
            let (heading, functions) = heading.split_once(" @").unwrap_or((heading, ""));
            let functions = functions.split_terminator('|').map(str::to_owned).collect();
            let mut words = heading.splitn(3, ' ').map(str::to_owned);
            let [name, lab, expected] = [(); 3].map(|()| words.next().unwrap_or_default());
            let expected = expected.split('|').map(str::to_owned).collect();
            edits.push(Edit {
                name,
                lab,
                part: part.to_owned(),
                expected,
                functions,
                ..Edit::default()
            });
        } else if let Some(old) = line.strip_prefix("- ").or(line.strip_prefix("* ")) {
            let (old, is_repeated) = (old.replace("\\n", "\n"), line.starts_with('*'));
            let replacement = Replacement { old, new: String::new(), is_repeated };
            edits.last_mut().unwrap().replacements.push(replacement);
        } else if let Some(added) = line.strip_prefix('+') {
            let new = &mut edits.last_mut().unwrap().replacements.last_mut().unwrap().new;
            *new += if new.is_empty() { "" } else { "\n" };
            *new += added.trim_start();
        }
    }
    edits
}

pub(crate) struct Lab {
    style: String,
    /// The directory with raft.go.
    pub dir: PathBuf,
    /// The text of raft.go.
    pub source: String,
}

impl Lab {
    /// Writes a lab with the named edits. `test` keeps the labs of different tests apart.
    pub(crate) fn new(test: &str, style: &str, edit_names: &[&str]) -> Self {
        let year = LABS.iter().find(|(name, _)| *name == style).expect(style).1;
        let name = [&[test, style], edit_names].concat().join("-");
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("labs").join(name);
        _ = fs::remove_dir_all(&root);
        let package = if year < 2025 { "raft" } else { "raft1" };
        let (module, version) = match year {
            ..=2022 => ("6.824", "1.15"),
            2023 => ("6.5840", "1.20"),
            2025 => ("6.5840", "1.22"),
            _ => ("6.5840", "1.25"),
        };
        let write = |path: &str, text: &str| {
            let file = root.join("src").join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            let prefix = if year > 2020 { format!("{module}/") } else { "../".to_owned() };
            fs::write(file, text.replace("6.5840/", &prefix)).unwrap();
        };
        let course = |path: &str| read(&format!("check/tests/traces/labs/course/{path}"));
        if year > 2020 {
            write("go.mod", &format!("module {module}\n\ngo {version}\n"));
        }
        for path in ["labgob/labgob.go", "labrpc/labrpc.go"] {
            write(path, &course(path));
        }
        let mut cluster = course("tests/cluster_test.go");
        if year < 2025 {
            let persister = course("tester1/persister.go");
            write("raft/persister.go", &persister.replace("package tester", "package raft"));
            for moved in ["\"6.5840/raftapi\"", "tester \"6.5840/tester1\"", "raftapi.", "tester."]
            {
                cluster = cluster.replace(moved, "");
            }
        } else {
            for path in ["raftapi/raftapi.go", "tester1/persister.go"] {
                write(path, &course(path));
            }
        }
        write(&format!("{package}/cluster_test.go"), &cluster);
        write(&format!("{package}/raft_test.go"), &course("tests/raft_test.go"));
        if edit_names.contains(&"kit") {
            write(&format!("{package}/labkit.go"), &read("examples/traces/labkit.go"));
        }
        let files = edited(style, edit_names);
        files.iter().for_each(|(name, text)| write(&format!("{package}/{name}"), text));
        let source = files["raft.go"].clone();
        Self { style: style.to_owned(), dir: root.join("src").join(package), source }
    }

    /// Runs the hunt with exactly these options.
    pub(crate) fn raft_check(&self, options: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-check"));
        command.args(["hunt", "--go", "src"]).args(options.split_whitespace());
        // The course recommends the race detector, so some students have it on for everything.
        command.env("GOFLAGS", "-race").current_dir(self.root()).output().unwrap()
    }

    /// Runs the hunt with the names that this lab needs, and returns its report.
    pub(crate) fn hunt(&self, options: &str) -> Value {
        let names = NAMES.split(' ').filter(|_| self.style == "renamed");
        let names = String::from_iter(names.map(|name| format!(" --name {name}")));
        let output = self.raft_check(&format!("--json {options}{names}"));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Returns the output of the ordinary tests whose names match.
    pub(crate) fn go_test(&self, pattern: &str) -> String {
        let mut command = Command::new("go");
        command.args(["test", "-v", "-vet=off", "-count=1", "-timeout=200s", "-run", pattern]);
        let output = command.env("CGO_ENABLED", "0").current_dir(&self.dir).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    pub(crate) fn root(&self) -> &Path {
        self.dir.ancestors().nth(2).unwrap()
    }
}

/// The texts of a lab's files, by their paths within it.
fn edited(style: &str, edit_names: &[&str]) -> BTreeMap<String, String> {
    let root = in_checkout(&format!("check/tests/traces/labs/{style}"));
    let (mut files, mut paths) = (BTreeMap::new(), vec![root.clone()]);
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let name = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
            files.insert(name, fs::read_to_string(&path).unwrap().replace('\t', ""));
        }
    }
    let edits = edits();
    for name in edit_names {
        let edit = edits.iter().find(|edit| edit.name == *name && edit.lab == style).expect(name);
        for Replacement { old, new, is_repeated } in &edit.replacements {
            let count: usize = files.values().map(|text| text.matches(old).count()).sum();
            assert!(count == 1 || (count > 1 && *is_repeated), "{name} has {count} of {old}");
            files.values_mut().for_each(|text| *text = text.replace(old, new));
        }
    }
    files
}

/// The places of the finding that the edit expects, if that is the first violation, a remark or the
/// failure.
pub(crate) fn places_of_finding(report: &Value, edit: &Edit) -> Option<String> {
    let is_expected = |finding: &&Value| edit.expected.iter().any(|it| finding["rule"] == **it);
    let remarks = report["remarks"].as_array().into_iter().flatten();
    if let Some(finding) = [&report["violation"]].into_iter().chain(remarks).find(is_expected) {
        return Some(format!("{} {}", finding["step"]["at"], finding["cause"]["at"]));
    }
    let failure = report["hunt"]["failure"].as_str().or(report["message"].as_str())?;
    let is_expected = edit.expected.iter().any(|expected| failure.contains(expected));
    is_expected.then(|| format!("{failure} {}", report["hunt"]["details"]))
}

pub(crate) fn names_function(places: &str, edit: &Edit) -> bool {
    let named = places.split(" in ").skip(1);
    let mut named = named.filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric()).next());
    named.any(|name| edit.functions.iter().any(|function| function == name))
}

#[test]
fn every_edit_fits_its_lab() {
    for edit in edits() {
        assert_ne!(edited(&edit.lab, &[&edit.name]), edited(&edit.lab, &[]));
        let is_bug = ["Tuning", "Held out", "Safe"].contains(&&*edit.part);
        assert_eq!(is_bug, !edit.functions.is_empty(), "{}", edit.name);
        let source = String::from_iter(edited(&edit.lab, &[]).into_values());
        for function in &edit.functions {
            assert!(source.contains(&format!(") {function}(")), "{}: {function}", edit.name);
        }
    }
}
