//! Turns between processes.
//!
//! Whoever gives a lock up and takes it again at once has the next `SET` right behind the release, and is ahead of all who are
//! told that it is free. No node tells him of them. So who was told, and refused all the same, leaves word beside the lock on
//! every node that has refused it. Whoever has had the lock for some times in a row looks there on every node, so that one
//! which both reach is enough, and leaves it to others before he takes it the next time.

use std::time::Duration;

use crate::{
    redlock::{
        engine::Engine,
        lease::Lease,
        request::{Request, retaken::mark},
        rules::handoff_streak::Series,
        util::{
            ids::{LeaseId, RequestId},
            nodes::NodeSet,
        },
        wire::kind::Kind,
    },
    types::time::Time,
};

impl Engine {
    /// A lock of ours is given up, or lost, which it `took` the nodes so long to grant: whoever is next in line need not
    /// hear of it from them. If its `series` goes on, the next `SET` goes out right behind the release.
    pub(in crate::redlock::engine) fn freed_here(
        &mut self,
        now: Time,
        key: &[u8],
        series: Series,
        goes_on: bool,
        took: Duration,
    ) {
        let series = if goes_on { series.next() } else { series.leave() };
        let Some(head) = self.lines.line(key).map(|line| line.head()) else {
            let lock = self.retaken.of(mark(key));
            (lock.at, lock.series, lock.took) = (now, series, took);
            return;
        };
        let Some(request) = self.requests.get_mut(head).filter(|request| !request.postponed) else {
            return;
        };
        let is_wanted = !goes_on && std::mem::take(&mut self.retaken.of(mark(key)).is_wanted);
        request.series = if is_wanted { Series::NONE } else { series };
        if let Some(too_early) = request.lease.take() {
            // The nodes have that refused before they see the release.
            self.begin_release(now, too_early, false);
            self.settle(now, too_early);
        }
        if goes_on {
            self.requests_due.clear(head.slot());
            return self.attempt(now, head);
        }
        self.leave_to_others(now, head);
        let pause = self.others_turn(took);
        self.wake(head, now.after(pause));
    }

    /// A request with a deadline is about to begin. Says for how long it leaves the lock to others first.
    pub(super) fn retake(&mut self, now: Time, id: RequestId) -> Duration {
        let Some(request) = self.requests.get_mut(id) else {
            return Duration::ZERO;
        };
        let lock = self.retaken.of(mark(&request.key));
        let took = lock.took;
        let is_wanted = std::mem::take(&mut lock.is_wanted);
        if now.since(lock.at) > TURN_MIN.max(took * 4) {
            Duration::ZERO // They had it.
        } else if is_wanted {
            self.others_turn(took)
        } else {
            request.series = lock.series;
            Duration::ZERO
        }
    }

    /// For a request that was refused by these nodes, though it was told that the lock is free.
    pub(super) fn leave_word(&mut self, now: Time, id: RequestId, refused_by: NodeSet) {
        // Those who have a lock together do not take turns.
        let is_in_vain = |request: &&Request| {
            request.misses > 0 && matches!(request.kind, Kind::Exclusive | Kind::Several)
        };
        let Some(request) = self.requests.get(id).filter(is_in_vain) else {
            return;
        };
        let overdue = now.after(self.settings.connect_timeout.max(request.node_timeout));
        for node in refused_by {
            for key in request.keys_at(node) {
                self.sessions[node.index()].leave_word(key, id, overdue);
            }
        }
    }

    /// Asks whether others wait in vain for a lock that was here for as long as it may be in a row.
    pub(in crate::redlock::engine) fn look_for_word(&mut self, now: Time, id: LeaseId) {
        let overdue = self.overdue(now, id);
        let is_free = |lease: &&Lease| !lease.series.is_first() && lease.stays_until <= now;
        let Some(lease) = self.leases.get(id).filter(is_free) else {
            return;
        };
        let mark = mark(&lease.key);
        for session in &mut self.sessions {
            for key in lease.kind.each(&lease.key) {
                session.take_word(key, mark, overdue);
            }
        }
    }

    /// Those who wait in other processes get their chance: to hear of it, to ask, and to be answered. Whether one of them
    /// takes it is told by any quorum that tells.
    fn leave_to_others(&mut self, now: Time, head: RequestId) {
        let telling = self.nodes().filter(|node| self.sessions[node.index()].is_telling());
        let telling: NodeSet = telling.collect();
        let is_told = telling.len() >= u32::from(self.quorum.needed());
        if is_told {
            self.ask_remaining(now, head, telling);
        }
        if let Some(request) = self.requests.get_mut(head) {
            request.outlook.reset();
            // What is asked then is about another holder.
            request.trust = Duration::ZERO;
            if !is_told {
                request.series = Series::NONE;
            }
        }
    }

    /// Time for others to hear that a lock is free which the nodes `took` so long to grant, to ask, and to be answered.
    fn others_turn(&mut self, took: Duration) -> Duration {
        self.tokens.delay(TURN_MIN.max(took * 4), TURN_MAX.max(took * 16))
    }
}

/// Longer than a round trip in one place, shorter than a pause between attempts.
const TURN_MIN: Duration = Duration::from_millis(1);

const TURN_MAX: Duration = Duration::from_millis(5);
