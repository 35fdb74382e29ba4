//! Counts of the protocol paths that only some inputs reach.

use std::ops::AddAssign;

use super::super::wire::Meaning;

/// How often a run reached batches, offers and the ways to stop. The corpus test requires
/// every count to be positive.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Batches that were completely written.
    pub batches: usize,
    /// Members of a batch that a node extended or released.
    pub members_done: usize,
    /// Members of a batch whose token a node did not hold.
    pub members_refused: usize,
    /// Members of a batch that failed, so that they had to be sent again.
    pub members_failed: usize,
    /// Locks that were acquired through an offer, in a run without a forged reply so far.
    pub offers_won: usize,
    /// Grants of an offer that a node published, as opposed to replied.
    pub grants_published: usize,
    /// Grants of an offer that name a round after the first.
    pub grants_refreshed: usize,
    /// Locks that were told that they are about to expire.
    pub notices: usize,
    /// Calls that have prolonged the defence of a lost lock.
    pub prolonged: usize,
    /// Locks whose release was reported as forced.
    pub forced: usize,
}

impl Coverage {
    pub(super) fn count_member(&mut self, meaning: Meaning) {
        match meaning {
            Meaning::Granted => self.members_done += 1,
            Meaning::Refused => self.members_refused += 1,
            _ => self.members_failed += 1,
        }
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        self.batches += other.batches;
        self.members_done += other.members_done;
        self.members_refused += other.members_refused;
        self.members_failed += other.members_failed;
        self.offers_won += other.offers_won;
        self.grants_published += other.grants_published;
        self.grants_refreshed += other.grants_refreshed;
        self.notices += other.notices;
        self.prolonged += other.prolonged;
        self.forced += other.forced;
    }
}
