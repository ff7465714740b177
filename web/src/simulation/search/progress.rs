//! Progress reports from the search worker. They travel as text, because a worker shares no
//! memory with the page.

/// The work that a search or a shrink has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    /// The number of runs started.
    pub runs: u64,
    /// The number of events and commands in these runs.
    pub events: u64,
}

/// The state of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Still trying seeds, after this many milliseconds.
    Searching(Effort, u64),
    /// A run was found and is being shrunk.
    Shrinking(Effort),
    /// The search succeeded.
    Found {
        /// A link to the moment at which the target is reached.
        link: String,
        /// The size of the run before shrinking, as text.
        before: String,
        /// Its size after shrinking.
        after: String,
    },
    /// No seed reached the target.
    NotFound(Effort),
    /// The worker failed with this message.
    Failed(String),
}

impl Progress {
    /// Encodes the report as one line.
    pub fn encode(&self) -> String {
        match self {
            Self::Searching(Effort { runs, events }, ms) => {
                format!("searching {runs} {events} {ms}")
            }
            Self::Shrinking(Effort { runs, events }) => format!("shrinking {runs} {events}"),
            Self::Found { link, before, after } => format!("found {link}|{before}|{after}"),
            Self::NotFound(Effort { runs, events }) => format!("not-found {runs} {events}"),
            Self::Failed(message) => format!("failed {message}"),
        }
    }

    /// Decodes a line. A malformed line counts as a failure of the worker.
    pub fn decode(line: &str) -> Self {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        let numbers: Vec<u64> = rest.split(' ').map_while(|number| number.parse().ok()).collect();
        let parts: Vec<&str> = rest.split('|').collect();
        match (kind, &*numbers, &*parts) {
            ("searching", &[runs, events, ms], _) => Self::Searching(Effort { runs, events }, ms),
            ("shrinking", &[runs, events], _) => Self::Shrinking(Effort { runs, events }),
            ("found", _, &[link, before, after]) => {
                Self::Found { link: link.into(), before: before.into(), after: after.into() }
            }
            ("not-found", &[runs, events], _) => Self::NotFound(Effort { runs, events }),
            _ => Self::Failed(rest.into()),
        }
    }

    /// The status message for the user.
    pub fn text(&self) -> String {
        match self {
            Self::Searching(Effort { runs, events }, ms) => {
                let per_second = |count: u64| thousands(count * 1_000 / (*ms).max(1));
                format!(
                    "Tried {} seeds, at {} seeds and {} events per second.",
                    thousands(*runs),
                    per_second(*runs),
                    per_second(*events)
                )
            }
            Self::Shrinking(Effort { runs, .. }) => {
                format!("Found a run. Minimizing it, attempt {}…", thousands(*runs))
            }
            Self::Found { before, after, .. } if before == after => {
                format!("The run has {after}. No smaller one was found.")
            }
            Self::Found { before, after, .. } => format!("Minimized from {before} to {after}."),
            Self::NotFound(Effort { runs, .. }) => format!(
                "Not found in {} seeds, which does not prove that it cannot happen. Try more \
                 nodes or another situation.",
                thousands(*runs)
            ),
            Self::Failed(message) => {
                format!("The search failed: {message}. Search again to try other seeds.")
            }
        }
    }
}

/// Formats a number with thousands separators: `1,234,567`.
fn thousands(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1_000), number % 1_000),
    }
}
