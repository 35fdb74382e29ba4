//! The parts of the benchmark that can be selected on the command line.

use crate::load::Load;

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Cell {
    /// The comparison of the contenders in [`crate::workload`].
    Load(Load),
    /// The comparison of few and many waiting lockers in [`crate::crowd`].
    Crowd,
    /// The simultaneous waiters in [`crate::burst`].
    Burst,
    /// The simultaneous tries in [`crate::ties`].
    Ties,
    /// The idle time behind frozen waiters in [`crate::frozen`].
    Frozen,
    /// The lease cache in [`crate::cache`].
    Cache,
    /// The fencing modes in [`crate::fencing`].
    Fencing,
    /// The comparison with an earlier release in [`crate::release`].
    Release,
}

impl Cell {
    /// All cells, with their names on the command line.
    pub const ALL: [(&str, Self); 11] = [
        ("half", Self::Load(Load::Half)),
        ("8", Self::Load(Load::Saturated(8))),
        ("32", Self::Load(Load::Saturated(32))),
        ("keys", Self::Load(Load::MANY_KEYS)),
        ("crowd", Self::Crowd),
        ("burst", Self::Burst),
        ("ties", Self::Ties),
        ("frozen", Self::Frozen),
        ("cache", Self::Cache),
        ("fencing", Self::Fencing),
        ("release", Self::Release),
    ];
}
