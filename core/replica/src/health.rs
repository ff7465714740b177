//! The parts of a replica that find out whether it can be trusted.
//!
//! | Question | Module |
//! |---|---|
//! | Should its clients use another node? | `availability`, `speed_check` |
//! | How recent is the state from which it answers? | `freshness` |
//! | Does its store equal the others'? | `state_check` |
//! | Does its leader lack committed entries? | `history_check` |
//! | What time is it, and may leases expire? | `clocks`, `lease_clock` |

pub(crate) mod availability;
pub(crate) mod clocks;
pub(crate) mod freshness;
pub(crate) mod history_check;
pub(crate) mod lease_clock;
pub(crate) mod speed_check;
pub(crate) mod state_check;
