//! The simulated driver, which passes bytes, connection events and the time to an engine.

use crate::sim::{
    clock::At,
    link::{Link, Said},
    model::flush_marker::FlushMarker,
    oracle::Check,
    world::{self, World, trace},
};

impl World {
    /// Handles readiness of link `l`, unless the client is suspended.
    pub fn listen(&mut self, c: usize, l: usize) {
        if !self.clients[c].sleeps(self.now) {
            self.take_in(c, l);
        }
    }

    fn take_in(&mut self, c: usize, l: usize) {
        if !self.links[l].client_open {
            return;
        }
        let id = self.ids[self.links[l].node];
        let now = self.clients[c].time(self.now);
        if std::mem::take(&mut self.links[l].accepted) {
            self.clients[c].engine.nodes_mut().handle_connected(now, id);
            self.carry(c);
        }
        if self.links[l].client_open && self.links[l].here > self.links[l].fed {
            self.feed(c, l);
        }
        if self.links[l].client_open && self.links[l].broken {
            trace!(self, "c{c} learns that link {l} is over");
            self.links[l].client_open = false;
            self.clients[c].links[self.links[l].node] = None;
            self.allow_for_repeat(c);
            let error = quorlock::NodeError::Closed;
            self.clients[c].engine.handle_disconnected(now, id, error);
            self.carry(c);
        }
    }

    fn feed(&mut self, c: usize, l: usize) {
        let Link { fed, here, .. } = self.links[l];
        let mut wrong = false;
        if self.plan.mode.is_endpoint() {
            wrong = self.read_singly(c, l);
        } else if self.rng.permille(50) {
            let split = fed + self.rng.below((here - fed) as u64) as usize;
            wrong = self.read(c, l, split);
            if self.clients[c].engine.nodes_mut().poll_close().is_some() {
                self.close(c, l);
            }
        }
        if self.links[l].client_open && self.links[l].fed < here {
            wrong |= self.read(c, l, here);
        }
        self.carry(c);
        if wrong && self.links[l].client_open {
            self.violated(Check::Connection, format!("c{c} goes on after a wrong reply"));
        }
    }

    /// Reads one reply at a time, so that the oracle counts none that the client discards when it
    /// finds a failover or a paused node. Returns `true` if one of them must close the connection.
    fn read_singly(&mut self, c: usize, l: usize) -> bool {
        let next = |link: &Link| {
            link.replies.front().copied().filter(|it| it.end <= link.here && link.client_open)
        };
        let mut wrong = false;
        while let Some(reply) = next(&self.links[l]) {
            wrong |= self.read(c, l, reply.end);
            let n = self.links[l].node;
            let now = self.clients[c].time(self.now);
            let nodes = self.clients[c].engine.nodes_mut();
            let is_closed = nodes.poll_close().is_some();
            // Only a node that has lost its marker gives a client cause to pause it.
            let is_paused = self.nodes[n].server.flush_marker != FlushMarker::Old
                && nodes[self.ids[n]].flushes.distrusts(now);
            if (is_closed || is_paused)
                && let Said::Granted(t) | Said::Counted(t, _) | Said::Repaired(t) = reply.said
            {
                self.oracle.tokens[t].discard_grant(n);
            }
            if is_closed {
                self.close(c, l);
            }
        }
        wrong
    }

    /// Passes the replies up to `end` to the oracle and the engine. Returns `true` if one of them
    /// must close the connection.
    fn read(&mut self, c: usize, l: usize, end: usize) -> bool {
        let wrong = self.heard(l, end);
        let now = self.clients[c].time(self.now);
        let link = &mut self.links[l];
        let bytes = &link.down[std::mem::replace(&mut link.fed, end)..end];
        self.clients[c].engine.handle_input(now, self.ids[link.node], bytes);
        wrong
    }

    /// Performs the I/O that the engine requests, handles its events and schedules its next timer.
    pub fn carry(&mut self, c: usize) {
        while let Some(id) = self.clients[c].engine.nodes_mut().poll_close() {
            if let Some(l) = self.clients[c].links[id.index()] {
                self.close(c, l);
            }
        }
        while let Some(id) = self.clients[c].engine.nodes_mut().poll_connect() {
            self.connect(c, id.index());
        }
        for n in 0..self.plan.nodes {
            if let Some(l) = self.clients[c].links[n] {
                self.write(l);
            }
        }
        while let Some(event) = self.clients[c].engine.poll_event() {
            self.told(c, event);
        }
        let has_idle = self.clients[c].engine.counts().cached > 0;
        if let Some(t) = self.clients[c].passed_on.take().filter(|_| !has_idle) {
            self.violated(Check::Credit, format!("t{t} is said to be released, and nobody has it"));
        }
        self.check_client(c);
        if let Some(due) = self.clients[c].engine.poll_timeout() {
            let at = self.clients[c].clock.at(due.as_nanos()).max(self.now);
            if at < self.clients[c].timer_at {
                self.clients[c].timer_at = at;
                self.push(at, world::Event::Timer(c));
            }
        }
    }

    pub fn close(&mut self, c: usize, l: usize) {
        trace!(self, "c{c} closes link {l}");
        self.check_close(l);
        if self.plan.mode.is_endpoint() {
            self.allow_for_repeat(c);
        }
        self.clients[c].closed_at = self.now;
        self.links[l].client_open = false;
        self.clients[c].links[self.links[l].node] = None;
        self.hold_back(l);
        if !self.calm && self.rng.permille(250) {
            // Closing with unread data sends a reset, which may overtake written bytes.
            let (arrived, written) = (self.links[l].arrived, self.links[l].written);
            self.links[l].lose_after(arrived + self.rng.below(written - arrived + 1));
        }
    }

    pub fn timer(&mut self, c: usize) {
        if self.clients[c].timer_at != self.now || self.clients[c].sleeps(self.now) {
            return;
        }
        self.wake_engine(c);
    }

    /// Fires the engine's due timers, and checks that it does not spin.
    pub fn wake_engine(&mut self, c: usize) {
        self.clients[c].timer_at = At::MAX;
        let now = self.clients[c].time(self.now);
        if self.clients[c].engine.poll_timeout().is_some_and(|due| due <= now) {
            self.clients[c].engine.handle_timeout(now);
            let again = self.clients[c].engine.poll_timeout().is_some_and(|due| due <= now);
            let client = &mut self.clients[c];
            let at_once = self.now - std::mem::replace(&mut client.woken_at, self.now) < INSTANT;
            client.in_vain = if at_once { client.in_vain + 1 } else { 0 };
            if again || client.in_vain > IN_VAIN_MAX {
                self.violated(Check::Progress, format!("c{c} is never done with what is due"));
            }
        }
        self.carry(c);
    }

    pub fn client_wakes(&mut self, c: usize) {
        if self.clients[c].sleeps(self.now) {
            return;
        }
        trace!(self, "c{c} wakes");
        let first = self.rng.below(self.plan.nodes as u64) as usize;
        for n in 0..self.plan.nodes {
            if let Some(l) = self.clients[c].links[(first + n) % self.plan.nodes] {
                self.take_in(c, l);
            }
        }
        self.clients[c].asleep_until = 0;
        // After a pause the engine waits one more node timeout, and further rounds may follow that.
        let now = self.clients[c].time(self.now);
        let later = now.after(self.plan.release_timeout(false));
        for pending in self.clients[c].pending.iter_mut().filter(|pending| !pending.waits) {
            let later = now.after(self.plan.round_timeout() * pending.timeouts());
            pending.settled_by = pending.settled_by.max(later);
        }
        // Releases also get one more node timeout.
        for (_, _, settled_by) in &mut self.clients[c].releasing {
            *settled_by = later.max(*settled_by);
        }
        self.wake_engine(c);
    }
}

/// A delay in nanoseconds that is too short for any real work.
const INSTANT: u64 = 100;

/// The number of consecutive timers within an `INSTANT` of each other that is tolerated.
const IN_VAIN_MAX: u32 = 20;
