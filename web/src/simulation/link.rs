//! Links that restore a recipe, its branches and a moment in it:
//!
//! ```text
//! v1.seed=42.nodes=5.do=1500000-crash-3.at=258-8873b385063cfc48.select=node-4
//! ```
//!
//! A link carries a fingerprint, so that a page whose simulator plays it differently can warn.

pub use crate::simulation::recipe::STEPS_MAX;

use crate::simulation::branches::Branches;
use crate::simulation::play::Play;
use crate::simulation::recipe::{self, Recipe};
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use raft_kv_protocol::time::Instant;
use std::fmt;
use std::sync::LazyLock;

/// Branches come last, so that a link that is cut off among them still has its moment.
const BRANCHES_PREFIX: &str = ".branches=";

/// The extra field for the length of the timeline's window, in microseconds. It is always
/// accepted, because `raft-sim` puts it in its links to liveness failures.
const SPAN: &str = "span";

const RUN_DIFFERS: &str = "This link is corrupt or from another version of the simulator, so the \
                           run may differ from the one that was shared.";
const BRANCHES_DIFFER: &str = "This link is corrupt or from another version of the simulator, so \
                               its other branches could not be restored.";

/// The contents of a link. `Display` gives its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The recipe of the current branch.
    pub recipe: Recipe,
    /// The position to open, or `None` for the start.
    pub moment: Option<Moment>,
    /// The [`build`] that made the link. A link with a moment needs none.
    pub build: Option<u32>,
    /// The output of [`Branches::to_link`], if there are several branches.
    pub branches: Option<String>,
    /// The selected part of the cluster.
    pub selection: Option<Selection>,
    /// The names and values of a tab's own fields.
    pub extras: Vec<(&'static str, String)>,
}

/// A position in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The number of steps before the position.
    pub steps: u64,
    /// The run's fingerprint after these steps.
    pub fingerprint: u64,
    /// The simulated time, which may be later than that of the last step.
    pub clock: Option<Instant>,
    /// The number of steps recorded, if the user had rewound from there.
    pub end: Option<u64>,
}

impl Moment {
    /// The position directly after the last step of `play`.
    pub fn of(play: &Play) -> Self {
        Self { steps: play.steps, fingerprint: play.sim.trace_hash(), clock: None, end: None }
    }

    /// Parses `STEPS-FINGERPRINT`.
    fn parse(text: &str) -> Option<Self> {
        let (steps, fingerprint) = text.split_once('-')?;
        let fingerprint = u64::from_str_radix(fingerprint, 16).ok()?;
        Some(Self { steps: parse_steps(steps)?, fingerprint, clock: None, end: None })
    }

    /// Moves `run` to this position. Returns whether it has the expected fingerprint there.
    fn restore(&self, run: &mut Run) -> bool {
        // Record the later steps too, so that the timeline shows them.
        run.seek(self.end.unwrap_or(self.steps));
        run.seek(self.steps);
        let is_identical = (run.steps(), run.sim().trace_hash()) == (self.steps, self.fingerprint);
        if let Some(clock) = self.clock.filter(|clock| *clock > run.sim().now()) {
            run.advance(clock, 0, None);
        }
        is_identical
    }
}

impl Link {
    /// A link to the start of a recipe, without a fingerprint.
    pub fn new(recipe: Recipe) -> Self {
        Self {
            recipe,
            moment: None,
            build: None,
            branches: None,
            selection: None,
            extras: Vec::new(),
        }
    }

    /// A link to the current position of a run, or to its start if that is beyond [`STEPS_MAX`].
    pub fn to_run(run: &Run) -> Self {
        let link = Self::new(run.recipe().clone());
        if run.steps() > STEPS_MAX {
            return Self { build: Some(build()), ..link };
        }
        let moment = Moment {
            steps: run.steps(),
            fingerprint: run.sim().trace_hash(),
            clock: Some(run.sim().now()),
            end: Some(run.record().steps().min(STEPS_MAX)).filter(|end| *end > run.steps()),
        };
        Self { moment: Some(moment), ..link }
    }

    /// Like [`Link::to_run`] for the current branch, but includes the other branches.
    pub fn to_moment(branches: &Branches) -> Self {
        Self { branches: branches.to_link(), ..Self::to_run(branches.run()) }
    }

    /// Like [`Link::to_moment`], but beyond [`STEPS_MAX`] it leads to the latest moment that a link
    /// can name.
    pub fn to_nearest_moment(branches: &Branches) -> Self {
        let link = Self::to_moment(branches);
        let latest = || {
            let (steps, _, fingerprint) = branches.run().furthest_within(STEPS_MAX);
            Moment { steps, fingerprint, clock: None, end: None }
        };
        Self { moment: Some(link.moment.unwrap_or_else(latest)), build: None, ..link }
    }

    /// A link to the start of the current branch that includes the other branches.
    pub fn to_start(branches: &Branches) -> Self {
        Self { moment: None, build: Some(build()), ..Self::to_moment(branches) }
    }

    /// Sets an extra field. Its value may contain only letters, digits and dashes.
    pub fn with_extra(mut self, name: &'static str, value: &(impl ToString + ?Sized)) -> Self {
        self.set_extra(name, value.to_string());
        self
    }

    fn set_extra(&mut self, name: &'static str, value: String) {
        self.extras.retain(|(other, _)| *other != name);
        self.extras.push((name, value));
    }

    /// The value of an extra field. It is outside input, which the caller must validate.
    pub fn extra(&self, name: &str) -> Option<&str> {
        self.extras.iter().find(|(other, _)| *other == name).map(|(_, value)| value.as_str())
    }

    /// Replays the link's branches and goes to its moment. Also returns a warning for the user if
    /// the result may differ from what was shared.
    pub fn restore(&self) -> (Branches, Option<&'static str>) {
        let is_same_build = self.build.is_none_or(|theirs| theirs == build());
        let all = self.branches.as_ref().and_then(|text| Branches::from_link(&self.recipe, text));
        let lost_branches = self.branches.is_some() && all.is_none();
        let mut branches = all.unwrap_or_else(|| Branches::new(self.recipe.clone()));
        let is_identical =
            self.moment.map_or(is_same_build, |moment| moment.restore(branches.run_mut()));
        let warning =
            if is_identical { lost_branches.then_some(BRANCHES_DIFFER) } else { Some(RUN_DIFFERS) };
        (branches, warning)
    }

    /// Parses a link, with or without a leading `#`. The empty string is the default recipe.
    ///
    /// # Errors
    /// Returns a message for the user if the link is too long or has an invalid or unknown field.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with_extras(text, &[])
    }

    /// Parses a link that may have extra fields with these names.
    ///
    /// # Errors
    /// See [`Link::parse`].
    pub fn parse_with_extras(text: &str, extras: &[&'static str]) -> Result<Self, String> {
        // Mail and chat programs may escape tildes, and include the punctuation after a URL.
        let text = text.trim_end_matches(['.', ',', ')']).replace("%7E", "~").replace("%7e", "~");
        let (fields, branches) = match text.split_once(BRANCHES_PREFIX) {
            Some((fields, branches)) => (fields, Some(branches.to_owned())),
            None => (text.as_str(), None),
        };
        let mut link = Self { branches, ..Self::new(Recipe::default()) };
        recipe::parse_fields(fields, &mut |name, value| link.set_field(name, value, extras))?;
        Ok(link)
    }

    fn set_field(&mut self, name: &str, value: &str, extras: &[&'static str]) -> Option<()> {
        match name {
            "build" => self.build = Some(u32::from_str_radix(value, 16).ok()?),
            "at" => self.moment = Some(Moment::parse(value)?),
            "clock" => self.moment.as_mut()?.clock = Some(Instant(value.parse().ok()?)),
            "end" => self.moment.as_mut()?.end = Some(parse_steps(value)?),
            "select" => self.selection = Some(Selection::parse(value)?),
            _ => match extras.iter().chain(&[SPAN]).find(|extra| **extra == name) {
                Some(extra) => self.set_extra(extra, value.to_owned()),
                None => self.recipe.set_field(name, value)?,
            },
        }
        Some(())
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.recipe.to_link())?;
        if let Some(build) = self.build {
            write!(f, ".build={build:08x}")?;
        }
        if let Some(Moment { steps, fingerprint, clock, end }) = self.moment {
            write!(f, ".at={steps}-{fingerprint:016x}")?;
            if let Some(clock) = clock {
                write!(f, ".clock={}", clock.0)?;
            }
            if let Some(end) = end {
                write!(f, ".end={end}")?;
            }
        }
        if let Some(selection) = self.selection {
            write!(f, ".select={selection}")?;
        }
        for (name, value) in &self.extras {
            write!(f, ".{name}={value}")?;
        }
        if let Some(branches) = &self.branches {
            write!(f, "{BRANCHES_PREFIX}{branches}")?;
        }
        Ok(())
    }
}

/// Identifies this simulator's behavior. It combines the fingerprints of an eventful test run and
/// of a playground, which has its own settings and client. The first call takes a few milliseconds.
pub fn build() -> u32 {
    const SAMPLES: [&str; 2] =
        ["v1.seed=1.run=swarm", "v1.seed=2.nodes=3.do=6000000-pause-1~6000000-set-x-1"];
    const SAMPLE_STEPS: u64 = 1_000;
    static BUILD: LazyLock<u32> = LazyLock::new(|| {
        SAMPLES.iter().fold(0, |build, link| {
            let recipe = Recipe::from_link(link).expect("the samples are valid");
            build ^ Play::after(&recipe, SAMPLE_STEPS).sim.trace_hash() as u32
        })
    });
    *BUILD
}

fn parse_steps(text: &str) -> Option<u64> {
    text.parse().ok().filter(|steps| *steps <= STEPS_MAX)
}
