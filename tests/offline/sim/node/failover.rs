//! Failover of a node. The old master keeps serving the clients that do not know of the change yet.
//!
//! Sentinels are not simulated. The schedule decides when each client learns of the failover.

use std::mem;

use super::{KEYS_MAX, Node, counters::counter_name, name};
use crate::sim::{
    clock::At,
    link::Said,
    model::bulk,
    schedule::{CLIENTS_MAX, Mode},
    world::{Event, World, trace},
};

/// A master that a failover has replaced, or the replica of an endpoint.
#[derive(Debug)]
pub struct Former {
    pub(super) server: Node,
    /// The time at which each client stops using it.
    pub(super) left_at: [At; CLIENTS_MAX],
}

/// The failover marker, which records the master's process and when a client first saw it.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    process: u32,
    since_ms: u64,
    is_heir: bool,
}

impl World {
    /// Replaces a node's master with a copy that may lack recent writes.
    pub fn fail_over(&mut self, n: usize) {
        let mut next = self.heir_of(n);
        let is_copied = self.rng.coin();
        for key in 0..KEYS_MAX as u8 {
            if next.holder(self.now, key).is_some() && !is_copied && !self.rng.coin() {
                next.server.write(name(key), None);
            }
        }
        for key in 0..KEYS_MAX as u8 {
            if !is_copied && !self.rng.coin() {
                next.server.remove(counter_name(key));
            }
        }
        if let Some(queues) = next.lagging_queues.take().filter(|_| !is_copied && self.rng.coin()) {
            next.server.set_queues(queues);
        }
        next.marker = next.marker.filter(|_| is_copied || self.rng.coin());
        let latest = self.now + self.plan.left_within;
        let late = if self.plan.mode == Mode::Divided { self.plan.longest_life() * 2 } else { 0 };
        let mut left_at = [0; CLIENTS_MAX];
        for at in &mut left_at[..self.plan.clients] {
            *at = self.now + self.rng.below(latest + late - self.now);
        }
        trace!(self, "n{n} fails over, all is copied: {is_copied}; it is left at {left_at:?}");
        self.replace_master(n, next, left_at);
    }

    /// Replaces a node's master with a complete copy, to which all clients move at once.
    pub fn switch_over(&mut self, n: usize) {
        let next = self.heir_of(n);
        self.replace_master(n, next, [self.now; CLIENTS_MAX]);
    }

    /// Returns a new process with the data of a node's master.
    fn heir_of(&mut self, n: usize) -> Node {
        self.processes += 1;
        let mut next = self.nodes[n].clone();
        next.process = self.processes;
        next.is_heir = true;
        next.restart();
        next.trackers.clear();
        next.stuck_until = 0;
        for l in mem::take(&mut next.subscribers) {
            next.server.pubsub.disconnect(l);
        }
        next
    }

    fn replace_master(&mut self, n: usize, next: Node, left_at: [At; CLIENTS_MAX]) {
        let server = mem::replace(&mut self.nodes[n], next);
        self.formers[n] = Some(Former { server, left_at });
        for l in 0..self.links_used {
            let link = &mut self.links[l];
            if link.node == n {
                // Only one former master is kept, so links to an older one go silent.
                link.node_open &= !mem::replace(&mut link.is_former, true);
                self.push(left_at[self.links[l].client], Event::Leave(l));
            }
        }
    }

    /// Routes a new link to the former master if its client does not know of the failover yet.
    pub fn follow(&mut self, l: usize) {
        let (c, n) = (self.links[l].client, self.links[l].node);
        let left_at = self.formers[n].as_ref().map(|former| former.left_at[c]);
        if let Some(left_at) = left_at.filter(|at| *at > self.now) {
            self.links[l].is_former = true;
            if self.plan.mode.is_endpoint() {
                self.links[l].excused = true;
            } else {
                self.push(left_at, Event::Leave(l));
            }
        }
    }

    /// Closes a link to a former master. Like the real driver, a suspended client notices before
    /// its next write.
    pub fn leave(&mut self, l: usize) {
        if self.links[l].client_open && self.links[l].is_former {
            self.links[l].broken = true;
            self.listen(self.links[l].client, l);
        }
    }

    /// Runs `act` with the server of link `l` in its node's place, even if that is a former master.
    pub fn at_server_of(&mut self, l: usize, act: impl FnOnce(&mut Self)) {
        if self.links[l].is_former {
            self.at_former(self.links[l].node, act);
        } else {
            act(self);
        }
    }

    pub fn wake_former(&mut self, n: usize) {
        self.at_former(n, |world| world.serve_all(n));
    }

    fn at_former(&mut self, n: usize, act: impl FnOnce(&mut Self)) {
        if let Some(former) = &mut self.formers[n] {
            mem::swap(&mut self.nodes[n], &mut former.server);
            self.is_at_former = true;
            act(self);
            self.is_at_former = false;
        }
        if let Some(former) = &mut self.formers[n] {
            mem::swap(&mut self.nodes[n], &mut former.server);
        }
    }

    /// Models `mark.lua`.
    pub(super) fn mark(&mut self, l: usize) {
        let n = self.links[l].node;
        let now_ms = self.nodes[n].now_ms(self.now);
        let process = self.nodes[n].run();
        let Node { is_heir, marker, .. } = &mut self.nodes[n];
        let known = marker.filter(|known| known.process == process);
        let is_heir = marker.is_some() || *is_heir;
        let new = Marker { process, since_ms: now_ms, is_heir };
        let Marker { since_ms, is_heir, .. } = *marker.insert(known.unwrap_or(new));
        let (age, kind) = (now_ms - since_ms, if is_heir { "again" } else { "first" });
        let reply = bulk(&format!("n{n}-{process:08} {age} {kind}"));
        self.links[l].say(&reply, Said::Courtesy);
    }
}
