//! Command execution in schedules with all lock kinds, which uses the model in `src/testing/model`.

use quorlock::internal::{script::Script, time::Time};

use super::{KEYS_MAX, Node, refusals::Does};
use crate::sim::{
    clock::{At, MS},
    link::{Said, Sent},
    model::{
        NO_SCRIPT,
        command::{self, RawCommand},
        scripts::Counter,
        server::RUN,
    },
    schedule::Mode,
    wire::{Command, token_of},
    world::{World, trace},
};

/// One holder of a key on a node, and the last millisecond of its entry on the node's clock.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Holder {
    pub key: u8,
    pub token: u128,
    pub ends_ms: u64,
}

impl Node {
    /// Returns the node's time, truncated to milliseconds as on a real server.
    pub(super) fn time(&self, now: At) -> Time {
        Time::from_nanos(self.now_ms(now) * MS)
    }

    /// Returns the unexpired holders of all keys on this node.
    pub fn holders(&self, now: At) -> Vec<Holder> {
        let mut holders = Vec::new();
        let now = self.time(now);
        for key in 0..KEYS_MAX as u8 {
            let Some((value, until)) = self.server.live(now, name(key)) else {
                continue;
            };
            let ends_ms = until.as_nanos() / MS;
            if !value.contains(&b'\n') {
                holders.push(Holder { key, token: token_of(value), ends_ms });
            }
            // The oracle reads every list after every command, so this avoids `List`'s allocations.
            for line in value.split(|byte| *byte == b'\n').skip(1).filter(|line| line[0] != b'w') {
                let mut fields = line[2..].splitn(3, |byte| *byte == b' ');
                let ends_ms = match command::number(fields.next().unwrap()) {
                    0 => ends_ms,
                    own => own.min(ends_ms),
                };
                if ends_ms >= now.as_nanos() / MS {
                    let token = token_of(&fields.nth(1).unwrap()[..40]);
                    holders.push(Holder { key, token, ends_ms });
                }
            }
        }
        holders
    }

    /// Returns the true time at which `token` first loses one of `keys`, or `None` if it lacks one
    /// now.
    pub fn keeps_until(&self, now: At, token: u128, keys: u8) -> Option<At> {
        let holders = self.holders(now);
        let is_of = |holder: &&Holder| holder.token == token && keys & (1 << holder.key) != 0;
        let ends = holders.iter().filter(is_of).map(|holder| holder.ends_ms);
        let has_all = ends.clone().count() == keys.count_ones() as usize;
        ends.min().filter(|_| has_all).map(|ends_ms| self.clock.at((ends_ms + 1) * MS))
    }
}

impl World {
    /// Runs a key command on the model, and passes the changes to the oracle.
    pub(super) fn run_call(&mut self, l: usize, sent: Sent, call: usize) {
        let n = self.links[l].node;
        if !self.has_script(n, call) {
            self.links[l].has_queue_failed |= sent.command.has_ticket();
            return self.links[l].say(NO_SCRIPT, Said::Courtesy);
        }
        if let Command::Queue { process, .. } = sent.command {
            self.check_process(n, process);
            let command::Command::Queue(call) = self.call(call) else { unreachable!() };
            return self.run_queue(l, sent, &call);
        }
        if let Command::Align { .. } = sent.command {
            let command::Command::ScriptCall(call) = self.call(call) else { unreachable!() };
            return self.align(l, sent, &call);
        }
        if let Command::Run { script, process, count, .. } = sent.command {
            self.check_process(n, process);
            if script == Script::Acquire {
                self.oracle.tokens[sent.token].counted_for = count;
            }
        }
        let mut asked = self.call(call);
        if let command::Command::Release { serves, .. } = &mut asked {
            // The oracle checks the release and the queue's part one after the other.
            *serves = false;
        }
        let (keys, holders) = (self.nodes[n].server.keys.clone(), self.nodes[n].holders(self.now));
        let now = self.nodes[n].time(self.now);
        self.nodes[n].server.clock = self.wall_clock(n);
        let mut reply = self.nodes[n].server.execute(now, &asked);
        if self.nodes[n].plain && reply == b"_\r\n" {
            reply = b"$-1\r\n".into();
        }
        trace!(self, "n{n} answers {:?} with {}", sent.command, reply.escape_ascii());
        let said = Self::said(sent, &reply);
        if let (command::Command::ScriptCall(call), Said::Denied(_)) = (&asked, said) {
            if let Some(source) = &call.source {
                let host = self.oracle.find(token_of(source.as_bytes()));
                self.oracle.tokens[host].read_absent |= 1 << n;
                self.oracle.tokens[sent.token].host = Some(host);
            }
        }
        self.record_count(n, sent.command, said);
        self.check_command(l, sent, said, &holders);
        for key in 0..KEYS_MAX as u8 {
            if self.nodes[n].server.keys.get(name(key)) != keys.get(name(key)) {
                self.changed(n, key, Some(l));
            }
        }
        match said {
            Said::Deleted(_) => self.finish_release(l, sent),
            _ => self.links[l].say(&reply, said),
        }
    }

    fn call(&self, call: usize) -> command::Command {
        let words = RawCommand::next(&mut &*self.calls[call]).unwrap();
        command::Command::parse(&words)
    }

    /// Returns `false` if the command is an `EVALSHA` of a script that the node does not have.
    fn has_script(&mut self, n: usize, call: usize) -> bool {
        let words = RawCommand::next(&mut &*self.calls[call]).unwrap();
        let is_known = |source| self.nodes[n].scripts & command::script(source).bit() != 0;
        match words[..] {
            [b"EVALSHA", digest, ..] => is_known(digest),
            [b"EVAL", source, ..] => {
                self.tally.by_source += 1;
                // Servers may evict scripts loaded by `EVAL`, so usually forget it at once.
                // The queue script is sent in full once per connection, so it usually stays.
                let keeps = match command::script(source) {
                    Script::Queue => self.calm || self.rng.permille(900),
                    _ => self.rng.permille(200),
                };
                self.nodes[n].scripts |= if keeps { command::script(source).bit() } else { 0 };
                true
            }
            _ => true,
        }
    }

    /// Returns whether the command would write, by running it on a copy of the store.
    pub(super) fn call_does(&self, n: usize, call: usize) -> Does {
        let Node { server: before, .. } = &self.nodes[n];
        let mut after = before.clone();
        after.execute(self.nodes[n].time(self.now), &self.call(call));
        if before.keys == after.keys { Does::Nothing } else { Does::Write }
    }

    /// Classifies a reply for the oracle.
    fn said(sent: Sent, reply: &[u8]) -> Said {
        let (t, text) = (sent.token, std::str::from_utf8(reply).unwrap());
        let Command::Run { script, .. } = sent.command else {
            return match (sent.command, reply) {
                (Command::Set { .. }, b"+OK\r\n") => Said::Granted(t),
                (Command::Set { .. }, _) => Said::Refused(t),
                _ => Said::Courtesy,
            };
        };
        assert!(!text.starts_with('-'), "{text}");
        let words: Vec<_> = text.lines().last().unwrap().split(' ').collect();
        let count = || words[1].parse().unwrap();
        match (script, words[0]) {
            (Script::Acquire, "set") if words[1] != "0" => Said::Counted(t, count()),
            (Script::Acquire, "set" | "in") => Said::Granted(t),
            (Script::Acquire, _) => Said::Refused(t),
            (Script::Confirm, "count") => Said::Confirmed(t, count(), sent.known),
            (Script::Extend, ":2" | "in") => Said::Extended(t),
            (Script::Confirm | Script::Extend, _) => Said::Denied(t),
            (Script::Release, ":1") => Said::Deleted(t),
            (Script::Repair, ":4") => Said::Repaired(t),
            _ => Said::Absent(t),
        }
    }

    /// Applies a restart to the model: marks counters as from another run, and wipes the data if it
    /// is lost.
    pub fn restart_in_company(&mut self, n: usize) {
        let forgets = std::mem::take(&mut self.nodes[n].forgets);
        let is_over = self.nodes[n].holders(self.now).is_empty();
        let server = &mut self.nodes[n].server;
        for counter in server.counters.values_mut() {
            if let Counter::Hash { run, .. } = counter {
                *run = run.map(|_| RUN + 1);
            }
        }
        if forgets {
            assert!(is_over || self.plan.mode != Mode::Sound, "a key outlived the longest life");
            server.wipe(0);
            self.check_all_support();
        }
    }
}

/// Returns the name of the key with this index.
pub fn name(key: u8) -> &'static [u8] {
    const NAMES: [&[u8]; KEYS_MAX] = [b"k:a", b"k:b", b"k:c", b"k:d"];
    NAMES[usize::from(key)]
}
