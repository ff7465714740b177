//! The result of a check.

/// A violated property and its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) property: &'static str,
    pub(crate) facts: String,
}

pub(crate) type Check<T = ()> = Result<T, Violation>;

pub(crate) fn violation(property: &'static str, facts: String) -> Violation {
    Violation { property, facts }
}

/// Fails with `property` unless `holds`.
pub(crate) fn ensure(holds: bool, property: &'static str, facts: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(violation(property, facts())) }
}
