//! Counters that show whether a run exercised every outcome often enough.

use std::fmt;

use quorlock::{Locker, Stats};

/// Outcome counts of the callers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) granted: u64,
    pub(crate) refused: u64,
    pub(crate) outlived: u64,
    /// Extensions and releases that timed out on a node.
    pub(crate) changes_late: u64,
    /// Grants that were verified against the server.
    pub(crate) grants_read: u64,
    pub(crate) extensions_read: u64,
    pub(crate) releases_read: u64,
}

impl Seen {
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            granted: self.granted + other.granted,
            refused: self.refused + other.refused,
            outlived: self.outlived + other.outlived,
            changes_late: self.changes_late + other.changes_late,
            grants_read: self.grants_read + other.grants_read,
            extensions_read: self.extensions_read + other.extensions_read,
            releases_read: self.releases_read + other.releases_read,
        }
    }

    /// Returns `true` once every kind of vote has been checked often enough.
    pub(crate) fn is_enough(&self, injected: u64) -> bool {
        let rarest = self.extensions_read.min(self.releases_read).min(self.changes_late);
        self.grants_read > injected / 50 && self.outlived > 0 && rarest > injected / 200
    }
}

/// The sum of the lockers' statistics.
pub(crate) struct Counted {
    pub(crate) attempts: u64,
    pub(crate) acquired: u64,
    pub(crate) timed_out: u64,
    pub(crate) cancelled: u64,
    pub(crate) late_replies: u64,
    pub(crate) protocol_errors: u64,
    /// Error replies, and commands that could not be sent.
    pub(crate) faults: u64,
}

pub(crate) fn counted(lockers: &[Locker]) -> Counted {
    let stats: Vec<Stats> = lockers.iter().filter_map(Locker::stats).collect();
    let sum = |of: fn(&Stats) -> u64| stats.iter().map(of).sum();
    Counted {
        attempts: sum(|stats| stats.attempts),
        acquired: sum(|stats| stats.acquired),
        timed_out: sum(|stats| stats.nodes.iter().map(|node| node.unanswered).sum()),
        cancelled: sum(|stats| stats.cancelled),
        late_replies: sum(|stats| stats.abandoned_replies),
        protocol_errors: sum(|stats| stats.protocol_errors),
        faults: sum(|stats| stats.nodes.iter().map(|node| node.errors + node.not_sent).sum()),
    }
}

impl Counted {
    pub(crate) fn injected(&self) -> u64 {
        self.timed_out + self.cancelled
    }

    /// Returns `true` once there were enough timeouts, cancellations and successful acquires.
    pub(crate) fn is_enough(&self, injected: u64) -> bool {
        let Self { acquired, timed_out, cancelled, .. } = *self;
        self.injected() >= injected
            && timed_out >= injected / 4
            && acquired.min(cancelled) >= injected / 20
    }
}

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { attempts, acquired, timed_out, cancelled, late_replies, .. } = self;
        write!(
            f,
            "{attempts} attempts, {acquired} locks; {timed_out} SETs timed out and {cancelled} requests were \
             cancelled; {late_replies} replies came too late and were skipped"
        )
    }
}
