//! A managed endpoint: a primary and its replica behind the address of a plain node.
//!
//! The replica takes the place of the node's [`Former`] master. A failover swaps the two servers,
//! and each connection stays with its process. The old primary is dead or demoted from that moment.
//! A node without `HELLO` stands for a proxy, which can also move a connection to the new primary.

use std::{mem, time::Duration};

use quorlock::internal::keep_alive::Supervision;

use super::{Former, Node, Refusal};
use crate::sim::{
    client::Lock,
    clock::{At, MS},
    link::Link,
    schedule::CLIENTS_MAX,
    wire::Command,
    world::{Event, World, trace},
};

/// A server's role and replication IDs. An ID of 0 is unset.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replication {
    is_replica: bool,
    id: u32,
    previous_id: u32,
    /// The earliest time at which this process may be promoted.
    eligible_at: At,
}

impl Replication {
    /// Returns the state of a master that has just started.
    pub fn new(process: u32) -> Self {
        Self { id: process, ..Self::default() }
    }

    /// Returns the lines of `INFO replication`.
    pub fn info(self) -> String {
        let Self { is_replica, id, previous_id, .. } = self;
        let role = match is_replica {
            true => "slave\r\nslave_read_only:1\r\nconnected_slaves:0",
            false => "master\r\nconnected_slaves:1",
        };
        format!("role:{role}\r\nmaster_replid:{id:08}\r\nmaster_replid2:{previous_id:08}\r\n")
    }
}

impl Node {
    /// Returns the number that identifies the server's current period as the master.
    pub fn run(&self) -> u32 {
        if self.replication.previous_id == 0 { self.process } else { self.replication.id }
    }

    /// Makes this server a replica with the current data of `primary`.
    fn copy(&mut self, primary: &Self) {
        self.marker = primary.marker;
        self.server.pubsub = mem::replace(&mut self.server, primary.server.clone()).memory.pubsub;
        let id = primary.replication.id;
        self.replication = Replication { is_replica: true, id, previous_id: 0, ..self.replication };
        self.refusing = Some(Refusal::ReadOnly);
    }

    fn promote(&mut self, id: u32) {
        self.replication = Replication { previous_id: self.replication.id, ..Replication::new(id) };
        (self.refusing, self.is_heir) = (None, true);
    }
}

impl World {
    /// Gives node `n` a new replica with a long uptime, and ends the connections to the old one.
    pub fn replace_replica(&mut self, n: usize) {
        self.processes += 1;
        let primary = &self.nodes[n];
        let mut server = Node::new(primary.clock, primary.epoch, primary.plain, self.processes);
        server.server.pubsub.is_denied = primary.server.pubsub.is_denied;
        server.copy(primary);
        self.formers[n] = Some(Former { server, left_at: [0; CLIENTS_MAX] });
        for l in 0..self.links_used {
            let link = &mut self.links[l];
            if link.node == n && link.is_former && mem::take(&mut link.node_open) && self.rng.coin()
            {
                self.push(self.now + self.plan.latency, Event::Broken(l));
            }
        }
    }

    /// Lets the replica of node `n` catch up, with a chance of `permille` per thousand.
    pub(super) fn replicate(&mut self, n: usize, permille: u32) {
        if self.plan.mode.is_endpoint() && !self.is_at_former && self.rng.permille(permille) {
            self.formers[n].as_mut().unwrap().server.copy(&self.nodes[n]);
        }
    }

    /// Returns `true` if a command is on its way to the replica of node `n` with no role check ahead
    /// of it. The guarantees exclude a failback before such a command has run.
    fn has_unchecked_command(&self, n: usize) -> bool {
        self.links[..self.links_used].iter().any(|link| {
            let is_open = link.node == n && link.is_former && link.client_open && link.node_open;
            is_open && link.ready && !is_checked(link)
        })
    }

    /// Promotes the replica of node `n`, which may lack recent writes.
    pub fn promote_replica(&mut self, n: usize) {
        let eligible_at = self.formers[n].as_ref().unwrap().server.replication.eligible_at;
        if self.calm || !self.nodes[n].up || self.now < eligible_at {
            return;
        }
        if eligible_at > 0 && self.has_unchecked_command(n) {
            return;
        }
        self.replicate(n, 200);
        self.processes += 1;
        let (primary, other) = (&mut self.nodes[n], &mut self.formers[n].as_mut().unwrap().server);
        self.tally.failovers += 1;
        self.tally.failbacks += u64::from(other.replication.eligible_at > 0);
        mem::swap(primary, other);
        primary.promote(self.processes);
        other.copy(primary);
        other.replication.eligible_at = self.now + FAILBACK_MIN;
        for link in self.links[..self.links_used].iter_mut().filter(|link| link.node == n) {
            self.tally.promoted_links +=
                u64::from(link.is_former && link.client_open && link.node_open);
            // The guarantees exclude a move between a role check and the commands behind it.
            let is_moved = primary.plain && link.ready && is_checked(link) && self.rng.coin();
            link.is_former = !link.is_former && !is_moved;
            link.excused = true;
        }
        let c = self.rng.below(self.plan.clients as u64) as usize;
        let has_crashed = self.rng.permille(300);
        if has_crashed {
            self.replace_replica(n);
        } else if self.rng.permille(400) {
            // One client's commands are delayed until just after an early failback.
            self.blocked[c][n][0] = self.now + FAILBACK_MIN + MS;
            self.push(self.now + FAILBACK_MIN, Event::FailBack(n));
        }
        // For some clients, the address leads to the replica for a while longer.
        for at in &mut self.formers[n].as_mut().unwrap().left_at {
            *at = self.now + self.rng.pick(&[0, 0, 2]) * self.rng.below(self.plan.left_within);
        }
        trace!(
            self,
            "n{n} promotes its replica: run {}, crash: {has_crashed}",
            self.nodes[n].run()
        );
        // A request is most dangerous before its client can know of the failover.
        if !self.clients[c].sleeps(self.now) && self.rng.coin() {
            self.ask(c, Lock::on(0), self.longest_ttl(), None, Duration::ZERO, Supervision::Holder);
        }
    }
}

/// Returns `true` if a role check precedes all commands that are in flight on `link`.
fn is_checked(link: &Link) -> bool {
    link.queue.front().map_or(!link.full, |sent| sent.command == Command::Info)
}

/// The least time for which a demoted process stays a replica: half a second on the slowest clock.
const FAILBACK_MIN: u64 = 503 * MS;
