//! What was done: a simulation in which nothing happened has shown nothing.

use std::fmt;

use quorlock::internal::kind::Kind;

use crate::client::Lock;

macro_rules! tally {
    ($($(#[$doc:meta])* $count:ident,)*) => {
        #[derive(Clone, Debug, Default, Eq, PartialEq)]
        pub struct Tally { $($(#[$doc])* pub $count: u64,)* }

        impl Tally {
            pub fn add(&mut self, other: &Self) {
                $(self.$count += other.$count;)*
            }

            pub fn counts(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($count), self.$count)),*]
            }
        }
    };
}

tally! {
    schedules,
    steps,
    acquired,
    not_acquired,
    cancelled,
    /// Those among the acquired that came with a fencing token, and with a second round.
    fenced,
    confirmed,
    extended,
    not_extended,
    released,
    /// From one caller of a client to the next.
    handed_over,
    adopted,
    /// Kept-alive locks that were seen to outlive a minority of nodes.
    survived,
    lost_expired,
    /// In schedules in which keys are deleted by others.
    lost_refused,
    abandoned_replies,
    cuts,
    partitions,
    partitions_up,
    partitions_down,
    stuck,
    slow,
    crashes,
    crashes_long,
    crashes_amnesia,
    /// From one server to another, and how often the next one has voted for a client that knew the one before.
    failovers,
    heirs_votes,
    refusals,
    errors,
    wrong_replies,
    flushes,
    pauses,
    client_crashes,
    deletions,
    keys_lost,
    partial_writes,
    /// Commands that ran when the client had left their connection.
    run_after_close,
    /// `SET`s among them that took the key.
    late_sets,
    by_source,
    repairs,
    invalidations,
    /// Where locks are of all kinds.
    shared,
    several,
    permits,
    downgrades,
    /// Of several resources, given up before the others.
    parts,
}

impl Tally {
    /// A lock was acquired.
    pub fn count(&mut self, lock: Lock) {
        match lock.kind {
            Kind::Permit => self.permits += 1,
            Kind::Several => self.several += 1,
            Kind::Shared => self.shared += 1,
            _ => {}
        }
    }

    /// Everything that can happen where the assumptions hold has happened, but for `others`, and locks were held meanwhile.
    pub fn assert_enough_was_done(&self, others: &[&str]) {
        let elsewhere = ["crashes_amnesia", "failovers", "heirs_votes"];
        for (name, count) in self.counts() {
            let must = !elsewhere.contains(&name) && !others.contains(&name);
            assert!(count > 0 || !must, "no {name} in {} schedules", self.schedules);
        }
        assert!(self.steps >= 100 * self.schedules, "{} steps", self.steps);
        // Beside those at the end of each schedule, when nothing is wrong any more.
        assert!(self.acquired >= 3 * self.schedules, "{} locks", self.acquired);
        assert!(2 * self.extended >= self.schedules, "{} extensions", self.extended);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (name, count)) in self.counts().into_iter().enumerate() {
            let end = if i % 4 == 3 { "\n" } else { "" };
            write!(f, "{name:>18} {count:<10}{end}")?;
        }
        Ok(())
    }
}
