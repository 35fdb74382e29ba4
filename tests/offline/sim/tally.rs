//! Event counters, which show that the schedules exercised what they are meant to test.

use std::fmt;

use quorlock::internal::kind::LockKind;

use crate::sim::client::Lock;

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
    /// Acquisitions with a fencing token. `confirmed` counts those with a second round.
    fenced,
    confirmed,
    /// Grants whose counter resumed from the client's proposal.
    starts_accepted,
    /// Counters that an alignment has raised.
    alignments,
    counters_expired,
    extended,
    not_extended,
    released,
    /// Local handoffs between the callers of one client.
    handed_over,
    cache_hits,
    /// Signals to a holder that another request waits.
    wanted,
    adopted,
    /// New tokens granted to clients with a label, and those of them that have the nodes' date.
    labelled,
    dated,
    /// Reads of a lock whose value has a label.
    labels_read,
    hold_records,
    /// Releases and adoptions of a token whose guard has ended.
    old_tokens,
    /// Kept-alive locks that were seen to outlive a minority of nodes.
    survived,
    lost_expired,
    /// Locks lost because a quorum denied them, as happens when outside clients delete keys.
    lost_refused,
    /// Repairs for a guard that is lost and has yet to be dropped.
    write_backs,
    /// Locks that were seen to keep rivals out after a quorum had lost their keys.
    defended,
    flushed,
    /// Signals to a holder that its lock is about to expire.
    notices,
    /// Calls that have prolonged a defence.
    prolonged,
    /// Guards that were told of a forced release. `force_reads` counts the reads of its record.
    forced,
    force_reads,
    /// Releases that leave the keys while cancelled work stops.
    stopping_releases,
    /// Minimum holds that a quorum has stored before the release.
    written_holds,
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
    /// Master replacements. `heirs_votes` counts the grants made by a promoted master.
    failovers,
    heirs_votes,
    /// Promotions of an endpoint's earlier primary.
    failbacks,
    /// Connections to a replica that were open at its promotion.
    promoted_links,
    refusals,
    errors,
    wrong_replies,
    flushes,
    pauses,
    client_crashes,
    deletions,
    keys_lost,
    partial_writes,
    nudges,
    /// Commands that ran after the client had closed their connection.
    run_after_close,
    /// Acquires that took the key after the client had closed their connection.
    late_sets,
    by_source,
    batches,
    rejected_batches,
    repairs,
    invalidations,
    /// Notifications and messages that a connection's own command has caused.
    echoes,
    /// Keys that a wait queue granted. `queue_grants_late` counts those after their release.
    queue_grants,
    queue_grants_late,
    /// The grants of a wait queue that were part of a release.
    release_grants,
    /// Acquires that followed a wait queue's call.
    claims,
    /// Messages published to a subscriber. `messages_lost` counts those to a closed connection.
    messages,
    messages_lost,
    /// Grants in fault-free contests while a waiter had joined all queues.
    kept_waiting,
    /// Shared locks acquired. This and the following counters need schedules with all lock kinds.
    shared,
    /// Readers that share an entry, and those of them that have got their own later.
    members,
    separations,
    several,
    permits,
    downgrades,
    /// Resources released separately from a multi-resource lock.
    parts,
}

impl Tally {
    /// Counts an acquired lock by its kind.
    pub fn count(&mut self, lock: Lock) {
        match lock.kind {
            LockKind::Permit => self.permits += 1,
            LockKind::MultiResource => self.several += 1,
            LockKind::Shared => self.shared += 1,
            _ => {}
        }
    }

    /// Asserts that enough locks were acquired and extended, and that every counter is nonzero,
    /// except for those in `others` and those of data loss and failovers.
    pub fn assert_enough_was_done(&self, others: &[&str]) {
        let elsewhere =
            ["crashes_amnesia", "failovers", "heirs_votes", "failbacks", "promoted_links"];
        for (name, count) in self.counts() {
            let must = !elsewhere.contains(&name) && !others.contains(&name);
            assert!(count > 0 || !must, "no {name} in {} schedules", self.schedules);
        }
        assert!(self.steps >= 100 * self.schedules, "{} steps", self.steps);
        // Demand more than the fault-free acquisitions at the end of each schedule.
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
