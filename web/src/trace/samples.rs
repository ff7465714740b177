//! Traces of examples/traces/figure2.py that are compiled into the page.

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
pub const SAMPLES: [Sample; 4] = [
    sample!("truncates-always", "A late message shortens a log"),
    sample!("unsaved-vote", "A vote is not saved"),
    sample!("compares-lengths", "The longer log wins"),
    sample!("commits-old-term", "An old term’s entry is committed"),
];
