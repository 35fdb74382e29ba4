//! Fault injection: chooses each fault, its target and its duration.

use crate::sim::{
    clock::{At, MS},
    node::{Node, Refusal, name},
    schedule::Fault,
    world::{Event, World, trace},
};

impl World {
    /// Injects one fault and schedules the next.
    pub fn fault(&mut self) {
        if self.calm {
            return;
        }
        let next = self.now + self.rng.about(self.plan.fault_gap);
        self.push(next, Event::Fault);
        let fault = self.rng.pick(&self.plan.faults.clone());
        let n = self.rng.below(self.plan.nodes as u64) as usize;
        let c = self.rng.below(self.plan.clients as u64) as usize;
        let ttl = self.plan.ttls_ms[0] * MS;
        let time = self.rng.about(ttl / 3);
        trace!(self, "{fault:?}, c{c}, n{n}, {time} ns");
        match fault {
            Fault::Cut => {
                if let Some(l) = self.clients[c].links[n] {
                    self.cut(l);
                }
            }
            Fault::Partition => {
                self.tally.partitions += 1;
                self.blocked[c][n] = [self.now + time; 2];
            }
            Fault::PartitionUp => {
                self.tally.partitions_up += 1;
                self.blocked[c][n][0] = self.now + time;
            }
            Fault::PartitionDown => {
                self.tally.partitions_down += 1;
                self.blocked[c][n][1] = self.now + time;
            }
            Fault::Pause => {
                if !self.clients[c].sleeps(self.now) {
                    self.tally.pauses += 1;
                    self.clients[c].asleep_until = self.now + time;
                    self.push(self.now + time, Event::ClientWake(c));
                }
            }
            Fault::ClientCrash => {
                self.tally.client_crashes += 1;
                self.client_crashes(c);
            }
            _ => self.node_fault(fault, n, time),
        }
    }

    fn node_fault(&mut self, fault: Fault, n: usize, time: u64) {
        match fault {
            Fault::Stuck => {
                self.tally.stuck += 1;
                self.nodes[n].stuck_until = self.now + time;
                self.push(self.now + time, Event::NodeWake(n));
            }
            Fault::Slow => {
                self.tally.slow += 1;
                self.nodes[n].slowness = self.rng.below(self.plan.ttls_ms[0] * MS / 4);
            }
            Fault::Crash if self.nodes[n].up => {
                self.tally.crashes += 1;
                self.crash(n, time, false);
            }
            Fault::CrashLong if self.nodes[n].up => {
                self.tally.crashes_long += 1;
                let time = self.plan.longest_life().max(self.plan.counter_lead(self.now)) + time;
                self.crash(n, time, true);
            }
            Fault::CrashAmnesia if self.nodes[n].up => {
                self.tally.crashes_amnesia += 1;
                self.crash(n, self.plan.counter_lead(self.now) + time / 16, true);
            }
            Fault::FailOver if self.plan.mode.is_endpoint() => self.promote_replica(n),
            Fault::FailOver if self.nodes[n].up => {
                self.tally.failovers += 1;
                self.fail_over(n);
            }
            Fault::Refusing => {
                self.tally.refusals += 1;
                self.nodes[n].refusing =
                    if self.rng.permille(300) { None } else { Some(self.rng.pick(&Refusal::ALL)) };
            }
            Fault::Error => self.nodes[n].error_next = true,
            Fault::WrongReply => self.nodes[n].wrong_next = true,
            Fault::ScriptFlush => {
                self.tally.flushes += 1;
                // Flush all scripts or a random subset.
                let kept = if self.rng.coin() { 0 } else { self.rng.next() as u32 };
                self.nodes[n].scripts &= kept;
            }
            Fault::ClockJump => self.jump_clocks(n, time * 4),
            Fault::Delete => self.delete(n),
            Fault::Lose => self.lose_key(),
            _ => {}
        }
    }

    /// Moves the clock of node `n`, or those of all nodes, by up to `time`.
    fn jump_clocks(&mut self, n: usize, time: u64) {
        let (everywhere, forwards) = (self.rng.coin(), self.rng.permille(750));
        for n in (0..self.plan.nodes).filter(|other| everywhere || *other == n) {
            let (clock, wall) = (&mut self.nodes[n].clock.offset, &mut self.plan.wall_clocks[n]);
            let moved = if forwards { *wall + time } else { wall.saturating_sub(time) };
            (*clock, *wall) = (*clock + moved - *wall, moved);
        }
    }

    /// Drops one key that its holder does not need: the earliest to expire of a lock that more than
    /// a quorum of nodes hold.
    ///
    /// Does nothing while commands for that lock are in flight, because they could shorten the
    /// other keys.
    fn lose_key(&mut self) {
        let key = self.rng.below(u64::from(self.plan.resources)) as u8;
        (0..self.plan.nodes).for_each(|n| self.expire(n));
        let stored = |(n, node): (usize, &Node)| {
            let holder = node.holder(self.now, key)?;
            Some((node.end_of(holder.ends_ms), n, self.oracle.index_of(holder.token)?))
        };
        let mut keys: Vec<_> = self.nodes.iter().enumerate().filter_map(stored).collect();
        keys.sort_unstable();
        let is_spare = |(_, _, token): &&(At, usize, usize)| {
            let has = keys.iter().filter(|(_, _, other)| other == token);
            has.count() > self.plan.nodes / 2 + 1
        };
        let Some(&(_, n, token)) = keys.iter().find(is_spare) else {
            return;
        };
        let links = &self.links[..self.links_used];
        let under_way = links.iter().any(|link| link.to_come(token).next().is_some());
        let client = self.oracle.tokens[token].client;
        if !under_way && !self.clients[client].engine.is_sending() {
            self.tally.keys_lost += 1;
            trace!(self, "n{n} loses t{token}");
            self.nodes[n].server.write(name(key), None);
            self.check_support(token);
            self.changed(n, key, None);
        }
    }

    /// Deletes a key as an outside client would, on node `n` or on all nodes.
    fn delete(&mut self, n: usize) {
        let everywhere = self.rng.coin();
        let key = self.rng.below(u64::from(self.plan.resources)) as u8;
        for other in 0..self.plan.nodes {
            if (everywhere || other == n)
                && let Some(holder) = self.nodes[other].holder(self.now, key)
            {
                self.tally.deletions += 1;
                let t = self.oracle.find(holder.token);
                self.oracle.tokens[t].deleted = true;
                self.nodes[other].server.write(name(key), None);
                self.changed(other, key, None);
            }
        }
    }
}
