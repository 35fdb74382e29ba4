//! The load levels that the benchmark measures.

use std::time::Duration;

/// The time for which a client holds the lock.
pub const HOLD: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Cell {
    /// 16 clients that use about half of the ideal queue's capacity.
    HalfLoad,
    /// Clients that request the lock again as soon as they have released it.
    Saturated(usize),
    /// The comparison of few and many waiting lockers in [`crate::crowd`].
    Crowd,
}

impl Cell {
    /// All cells, with their names on the command line.
    pub const ALL: [(&str, Self); 4] = [
        ("half", Self::HalfLoad),
        ("8", Self::Saturated(8)),
        ("32", Self::Saturated(32)),
        ("crowd", Self::Crowd),
    ];

    pub fn clients(self) -> usize {
        match self {
            Self::HalfLoad => 16,
            Self::Saturated(clients) => clients,
            Self::Crowd => crate::crowd::MANY,
        }
    }

    /// Returns the mean time between a client's release and its next acquire.
    pub fn think_time(self) -> Duration {
        if self == Self::HalfLoad { Duration::from_millis(130) } else { Duration::ZERO }
    }

    pub fn title(self) -> String {
        let load = if self == Self::HalfLoad { "half load" } else { "saturated" };
        format!("{} clients, {load}", self.clients())
    }
}
