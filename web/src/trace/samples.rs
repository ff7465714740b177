//! The traces and the tracers that are compiled into the page, so that one file has all that a
//! class needs.

use crate::render::vnode::VNode;

/// A short run with one mistake.
#[derive(Debug)]
pub struct Sample {
    /// The mistake's name in the example, and the sample's address.
    pub name: &'static str,
    /// The mistake, for a button.
    pub title: &'static str,
    /// The trace.
    pub text: &'static str,
}

macro_rules! sample {
    ($name:literal, $title:literal) => {
        Sample {
            name: $name,
            title: $title,
            text: include_str!(concat!("../../traces/", $name, ".jsonl")),
        }
    };
}

/// All samples. `web/traces/make.sh` writes their files.
pub const SAMPLES: [Sample; 5] = [
    sample!("refuses-equal-logs", "A failed test: no leader is elected"),
    sample!("truncates-always", "A late message shortens a log"),
    sample!("unsaved-vote", "A vote is not saved"),
    sample!("compares-lengths", "The longer log wins"),
    sample!("commits-old-term", "An old term’s entry is committed"),
];

/// A link to each sample.
pub fn links() -> Vec<VNode> {
    let links = SAMPLES.iter().map(|sample| {
        VNode::of("a", "button").set("href", format!("#trace/{}", sample.name)).text(sample.title)
    });
    links.collect()
}

/// A file that the page offers.
#[derive(Debug)]
pub struct Download {
    /// The file's name.
    pub name: &'static str,
    /// What it is for, for a button.
    pub title: &'static str,
    /// Its contents.
    pub text: &'static str,
}

macro_rules! download {
    ($directory:literal, $name:literal, $title:literal) => {
        Download {
            name: $name,
            title: $title,
            text: include_str!(concat!("../../../", $directory, "/", $name)),
        }
    };
}

/// The tracers, and the guide to them.
pub const DOWNLOADS: [Download; 6] = [
    download!("examples/traces", "labkit.go", "Kit for labrpc"),
    download!("examples/traces", "tracer.go", "Go"),
    download!("examples/traces", "tracer.py", "Python"),
    download!("examples/traces", "Tracer.java", "Java"),
    download!("examples/traces", "tracer.rs", "Rust"),
    download!("docs/learn", "traces.md", "The whole guide"),
];

/// A button for each download.
pub fn download_buttons() -> Vec<VNode> {
    let buttons = DOWNLOADS.iter().map(|file| {
        VNode::button(format!("save:{}", file.name)).set("title", file.name).text(file.title)
    });
    buttons.collect()
}
