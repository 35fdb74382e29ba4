//! Failovers and failbacks, which lose recent writes and leave client connections open.

use super::{Event, KEYS, SHARDS, World, server::block_of};

impl World {
    /// Promotes the spare server in place of a master, which becomes the next spare.
    pub(super) fn fail_over(&mut self) {
        if self.is_over() {
            return;
        }
        let block = block_of(self.random.pick(&KEYS).as_bytes());
        let shard = match self.random.below(4) {
            0 => self.random.below(SHARDS as u64) as usize,
            1 => self.master(0).owners[block],
            _ => self.servers[self.spare].shard,
        };
        let (old, new) = (self.masters[shard], self.spare);
        self.failovers += 1;
        self.servers[new] = self.servers[old].promoted_copy(new, self.failovers, &mut self.random);
        (self.masters[shard], self.spare) = (new, old);
        for place in self.masters {
            self.servers[place].masters = self.masters;
        }
        self.trace(|| format!("server {new} replaces {old}"));
        // A master that is cut off from the other servers keeps serving its clients.
        let cut_off = if self.random.permille(300) { 15_000_000 } else { 1000 };
        self.after(cut_off, Event::Demote);
    }

    /// Makes the replaced master a replica, and schedules the next failover.
    pub(super) fn demote(&mut self) {
        self.trace(|| format!("server {} is a replica", self.spare));
        self.servers[self.spare].masters = self.masters;
        self.servers[self.spare].owners = self.master(0).owners;
        let spread = self.random.pick(&[500_000_000, 20_000_000_000]);
        let at = self.now + FAILBACK_MIN + self.random.below(spread);
        self.at(at, Event::Failover);
    }
}

/// The guarantees exclude a faster failback. In nanoseconds.
const FAILBACK_MIN: u64 = 500_000_000;
