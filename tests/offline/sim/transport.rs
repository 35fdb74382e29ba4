//! The simulated network: establishing connections, carrying bytes and breaking connections.

use std::rc::Rc;

use quorlock::internal::time::Time;

use crate::sim::model::flush_marker::{FlushMarker, MarkerCommand};
use crate::sim::{
    clock::{At, MS},
    link::{Link, Sent},
    model::command::{Command as Parsed, RawCommand},
    oracle::Check,
    schedule::Mode,
    wire::{Command, process_of},
    world::{Event, World, trace},
};

impl World {
    /// Starts a connection from client `c` to node `n`.
    pub fn connect(&mut self, c: usize, n: usize) {
        let l = self.links_used;
        self.links_used += 1;
        if l == self.links.len() {
            self.links.push(Link::default());
        }
        self.links[l].reset(c, n, self.now);
        self.clients[c].links[n] = Some(l);
        self.follow(l);
        let at = self.now + self.delay() + self.delay();
        trace!(self, "c{c} connects to n{n}: link {l}");
        self.push(at, Event::Connected(l));
    }

    pub fn connected(&mut self, l: usize) {
        let Link { client: c, node: n, client_open, .. } = self.links[l];
        let blocked = self.blocked[c][n][0].max(self.blocked[c][n][1]);
        if !client_open {
            return;
        }
        if blocked > self.now {
            return self.push(blocked + self.plan.latency, Event::Connected(l));
        }
        if !self.nodes[n].up {
            self.links[l].broken = true;
        } else {
            self.links[l].node_open = true;
            self.links[l].accepted = true;
        }
        self.listen(c, l);
    }

    /// Writes all or part of the engine's pending output to the link.
    pub fn write(&mut self, l: usize) {
        let Link { client: c, node: n, .. } = self.links[l];
        let is_empty = self.clients[c].engine.nodes().outgoing(self.ids[n]).is_empty();
        let is_busy = self.clients[c].holds_writes || self.clients[c].sleeps(self.now);
        if is_empty || self.links[l].full || is_busy {
            return;
        }
        let local = Time::from_nanos(self.clients[c].clock.local(self.now));
        self.clients[c].engine.nodes_mut().form_batches(local, self.ids[n]);
        let bytes = self.clients[c].engine.nodes().outgoing(self.ids[n]);
        let mut len = bytes.len();
        let partial = !self.calm && len > 1 && self.rng.permille(self.plan.partial_permille);
        if partial {
            len = 1 + self.rng.below(len as u64 - 1) as usize;
            self.links[l].full = true;
            self.links[l].excused = true;
            self.tally.partial_writes += 1;
        }
        self.links[l].frame.extend_from_slice(&bytes[..len]);
        self.links[l].written += len as u64;
        let has_nudge = self.clients[c].engine.nodes()[self.ids[n]].is_writing_nudge();
        self.clients[c].engine.nodes_mut().wrote(local, self.ids[n], len);
        self.read_frames(l, has_nudge);
        let to = self.links[l].written;
        self.send_up(l, to);
        if self.plan.cuts_writes && !self.calm && self.rng.permille(20) {
            let at = self.now + self.rng.below(self.plan.latency);
            self.push(at, Event::Cut(l));
        }
        if partial {
            let at = self.now + self.rng.below(self.plan.latency * 4);
            self.push(at, Event::Writable(l));
        }
    }

    /// Parses the completely written commands, and queues them after showing them to the oracle.
    fn read_frames(&mut self, l: usize, mut starts_with_nudge: bool) {
        let frame = std::mem::take(&mut self.links[l].frame);
        let Link { client: c, written, .. } = self.links[l];
        let mut rest = &frame[..];
        let mut start = rest;
        while let Some(words) = RawCommand::next(&mut rest) {
            let bytes = &std::mem::replace(&mut start, rest);
            let bytes = &bytes[..bytes.len() - rest.len()];
            self.queue_command(l, &words, bytes, written - rest.len() as u64);
            if std::mem::take(&mut starts_with_nudge) {
                self.check_nudge(l);
                self.links[l].asked.push_back(None);
                continue;
            }
            let local = self.clients[c].clock.local(self.now);
            // `AUTH`, the node's checks and a permission test have the same timeout as a handshake.
            let (connecting, answering) = (self.plan.connect_timeout, self.plan.node_timeout);
            let mut latest = self.links[l].queue.iter().rev().map(|it| it.command);
            let is_setup = match latest.next() {
                Some(Command::Time) => matches!(latest.next(), Some(Command::Permission(_))),
                Some(Command::Track(_)) => matches!(
                    latest.find(|it| !matches!(it, Command::Track(_))),
                    Some(Command::FlushMarker(MarkerCommand::Remaining))
                ),
                Some(Command::FlushMarker(_)) => true,
                last => {
                    matches!(last, Some(Command::Auth | Command::Info | Command::Permission(_)))
                }
            };
            let patience = if is_setup { connecting } else { connecting.max(answering) };
            self.links[l].asked.push_back(Some(local + patience.as_nanos() as u64));
        }
        let (link, done) = (&mut self.links[l], frame.len() - rest.len());
        link.frame = frame;
        link.frame.drain(..done);
    }

    /// Queues a command that ends at `end` in the stream, or the members of a batch.
    fn queue_command(&mut self, l: usize, words: &[&[u8]], bytes: &[u8], end: u64) {
        let process = process_of(words);
        let is_marking = words.iter().any(|it| it.get(40..49) == Some(b" was lost"));
        let queue = |world: &mut Self, command, call, batch_len| {
            let token = world.asked(l, command, end, is_marking);
            let known = world.oracle.known(token);
            let sent = Sent { end, command, token, known, call, process, batch_len };
            world.links[l].queue.push_back(sent);
        };
        if let Some(command) = Command::of_setup(words) {
            return queue(self, command, None, 1);
        }
        let first = self.calls.len();
        let bytes = Rc::<[u8]>::from(bytes);
        match Parsed::parse(words) {
            Parsed::Batch(members) => {
                self.calls.extend(members.into_iter().map(|member| (member.into(), bytes.clone())));
            }
            parsed => self.calls.push((parsed.into(), bytes)),
        }
        let calls = first..self.calls.len();
        for call in calls.clone() {
            let command = Command::of(&self.calls[call].0, words);
            match command {
                Command::HoldRecord(record) => self.check_hold_record(l, record),
                Command::ForceRecord(_) | Command::ReleaseRecord => {}
                Command::FindForceRecord(_) => self.tally.force_reads += 1,
                Command::UptimeRecord => {
                    self.violated(Check::Exclusion, format!("link {l} distrusts a true uptime"));
                }
                _ => self.check_label(l, call, words),
            }
            queue(self, command, Some(call), calls.len());
        }
    }

    fn send_up(&mut self, l: usize, to: u64) {
        let at = self.links[l].up_due.max(self.now + self.delay());
        let before = self.links[l].arrived;
        if !self.calm && to > before + 1 && self.rng.permille(30) {
            // Deliver the bytes in two pieces.
            let part = before + 1 + self.rng.below(to - before - 1);
            self.push(at, Event::Up(l, part));
        }
        let at = at + self.rng.below(self.plan.latency / 8 + 1);
        self.links[l].up_due = at;
        self.push(at, Event::Up(l, to));
    }

    pub fn up(&mut self, l: usize, to: u64) {
        let Link { client: c, node: n, .. } = self.links[l];
        let blocked = self.blocked[c][n][0].max(self.links[l].held_until);
        if blocked > self.now {
            let at = blocked + self.rng.below(self.plan.latency + 1);
            self.links[l].up_due = self.links[l].up_due.max(at);
            return self.push(at, Event::Up(l, to));
        }
        let link = &mut self.links[l];
        link.arrived = link.arrived.max(to.min(link.up_limit));
        if !link.node_open {
            // The node has closed its end, so the client gets a reset.
            if link.client_open && self.nodes[n].up {
                self.end_soon(l);
            }
            return;
        }
        self.serve(l);
    }

    /// Sends the node's new replies towards the client.
    pub fn answer(&mut self, l: usize) {
        let Link { node: n, sent, down_due, .. } = self.links[l];
        let to = self.links[l].down.len();
        if to == sent {
            return;
        }
        let at = down_due.max(self.now + self.nodes[n].slowness + self.delay());
        if !self.calm && self.rng.permille(30) {
            let part = sent + self.rng.below((to - sent) as u64) as usize;
            self.push(at, Event::Down(l, part));
        }
        let at = at + self.rng.below(self.plan.latency / 8 + 1);
        self.links[l].sent = to;
        self.links[l].down_due = at;
        self.push(at, Event::Down(l, to));
    }

    pub fn down(&mut self, l: usize, to: usize) {
        let Link { client: c, node: n, .. } = self.links[l];
        let blocked = self.blocked[c][n][1];
        if blocked > self.now {
            let at = blocked + self.rng.below(self.plan.latency + 1);
            self.links[l].down_due = self.links[l].down_due.max(at);
            return self.push(at, Event::Down(l, to));
        }
        let link = &mut self.links[l];
        link.here = link.here.max(to.min(link.down_limit));
        self.listen(c, l);
    }

    pub fn broken(&mut self, l: usize) {
        let Link { client: c, node: n, client_open, .. } = self.links[l];
        let blocked = self.blocked[c][n][1];
        if client_open && blocked > self.now {
            return self.push(blocked + self.plan.latency, Event::Broken(l));
        }
        self.links[l].broken = true;
        self.listen(c, l);
    }

    /// May delay the unsent bytes of a closed link, so that they arrive after those of the next
    /// link.
    pub fn hold_back(&mut self, l: usize) {
        if !self.calm && self.rng.coin() {
            self.links[l].held_until = self.now + self.rng.below(self.plan.ttls_ms[0] * MS);
        }
    }

    /// Notifies the client of the disconnect after one network delay.
    fn end_soon(&mut self, l: usize) {
        let at = self.now + self.delay();
        self.push(at, Event::Broken(l));
    }

    /// Breaks a connection in one of four ways.
    pub fn cut(&mut self, l: usize) {
        if self.calm || !self.links[l].client_open || !self.links[l].node_open {
            return;
        }
        self.tally.cuts += 1;
        let way = self.rng.below(4);
        trace!(self, "link {l} is cut, in way {way}");
        let (arrived, written) = (self.links[l].arrived, self.links[l].written);
        let some = arrived + self.rng.below(written - arrived + 1);
        match way {
            // Only the client sees a disconnect. Its written bytes still arrive.
            0 => {
                self.links[l].broken = true;
                self.hold_back(l);
                let c = self.links[l].client;
                self.listen(c, l);
            }
            // The node closes the connection. Its last replies arrive before the disconnect.
            1 => {
                self.links[l].node_open = false;
                let at: At = self.links[l].down_due.max(self.now) + self.delay();
                self.push(at, Event::Broken(l));
            }
            // A reset loses some of the bytes in flight in both directions.
            2 => {
                self.links[l].lose_after(some);
                let link = &mut self.links[l];
                let lost = link.sent - link.here;
                link.down_limit = link.here + self.rng.below(lost as u64 + 1) as usize;
                self.end_soon(l);
            }
            // Bytes are lost silently, and neither end sees a disconnect.
            _ => {
                self.links[l].lose_after(some);
                self.links[l].down_limit = self.links[l].here;
            }
        }
    }

    /// Crashes a node, which drops the commands that it has not run. If `forgets` is set, it
    /// restarts without its data.
    pub fn crash(&mut self, n: usize, downtime: u64, forgets: bool) {
        trace!(self, "n{n} crashes for {downtime} ns, forgets: {forgets}");
        self.nodes[n].up = false;
        self.nodes[n].forgets = forgets;
        self.forget_trackers(n);
        for l in 0..self.links_used {
            let leads_here = self.links[l].node == n && !self.links[l].is_former;
            if leads_here && self.links[l].node_open {
                self.links[l].node_open = false;
                // Some hosts reset their connections, and others just go silent.
                if self.rng.coin() {
                    self.end_soon(l);
                }
            }
        }
        self.push(self.now + downtime, Event::Restart(n));
    }

    pub fn restart(&mut self, n: usize) {
        trace!(self, "n{n} is back");
        self.processes += 1;
        self.nodes[n].process = self.processes;
        self.nodes[n].started = Some(self.now);
        self.nodes[n].restart();
        self.expire(n);
        if !std::mem::take(&mut self.nodes[n].forgets) {
            return;
        }
        let is_empty = self.nodes[n].holders(self.now).is_empty();
        assert!(is_empty || self.plan.mode != Mode::Sound, "a key outlived the longest life");
        self.nodes[n].server.wipe();
        self.nodes[n].server.flush_marker = FlushMarker::Absent;
        self.nodes[n].marker = None;
        self.check_all_support();
    }
}
