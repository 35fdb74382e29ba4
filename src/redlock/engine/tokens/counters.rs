//! Keeps the nodes' fencing counters equal, so that a fenced acquire needs only one round.

use smallvec::SmallVec;

use crate::{
    redlock::{
        engine::Engine, rules::counter_start::propose_start, util::LeaseId,
        wire::command::encode_alignment,
    },
    types::Time,
};

impl Engine {
    /// Chooses the start that the attempt `id` proposes for a new counter.
    pub(in crate::redlock::engine) fn propose_counter_start(&mut self, now: Time, id: LeaseId) {
        let clocks =
            self.nodes.sessions().iter().filter_map(|session| session.clock_on_arrival(now));
        self.leases[id].set_counter_start(propose_start(&clocks.collect::<SmallVec<u64, 16>>()));
    }

    /// Raises the counters that lag behind the highest one that the lock `id` has seen. No caller
    /// waits for that. Also reads the clocks again, because a node may have declined the start.
    #[inline(never)] // Keeps the settling of a plain pair small.
    pub(in crate::redlock::engine) fn align_counters(&mut self, now: Time, id: LeaseId) {
        let lease = &mut self.leases[id];
        let Some((highest, nodes)) = lease.take_lagging() else {
            return;
        };
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in nodes {
            let session = &mut self.nodes[node];
            let in_slots = lease.counter_key_in_slots(session);
            let counters = in_slots.as_deref().unwrap_or_else(|| lease.counter_key());
            let keys = lease.kind().split(lease.key()).chain(lease.kind().split(counters));
            session.align_counters(now, overdue, |out| {
                encode_alignment(out, keys, lease.token(), highest, self.settings.counter_ttl);
            });
        }
        self.nodes.sessions_mut().iter_mut().for_each(|session| session.read_clock(now, overdue));
    }
}
