//! Runs a command on the node's model, and passes its effects to the oracle.

use quorlock::internal::script::Script;

use super::{KEYS_MAX, name, refusals::Does};
use crate::sim::{
    link::{Said, Sent},
    model::{
        NO_SCRIPT, bulk, call::Call, command::Command as Parsed, queue::QueueCall, scripts::Counter,
    },
    oracle::Check,
    wire::{Command, Step, script_of, token_of},
    world::{World, trace},
};

impl World {
    pub(super) fn run_call(&mut self, l: usize, sent: Sent, call: &Parsed) {
        let n = self.links[l].node;
        if !self.has_script(n, call) {
            trace!(self, "n{n} has no script for {:?}", sent.command);
            self.links[l].has_queue_failed |= sent.command.has_ticket();
            if let Command::Run { script: Script::Release, .. } = sent.command {
                self.oracle.tokens[sent.token].release_missed |= 1 << n;
            }
            return self.links[l].say(NO_SCRIPT, Said::Courtesy);
        }
        self.check_process(n, sent.process);
        match call {
            Parsed::Subscribe { channel } => self.subscribe(l, channel),
            Parsed::Queue(call) => self.run_queue(l, sent, call),
            // The oracle checks the release and the queue's part one after the other.
            Parsed::Release { claim, serves: true, .. } => {
                let release = Parsed::Release {
                    claim: claim.clone(),
                    stay_ms: None,
                    serves: false,
                    by_source: false,
                };
                match self.run_on_lock(l, sent, &release) {
                    (_, Said::Deleted(_)) => self.serve_queue(l, sent, &claim.key),
                    (reply, said) => self.links[l].say(&reply, said),
                }
            }
            Parsed::ScriptCall(call) if call.serves => {
                let release = Parsed::ScriptCall(Call { serves: false, ..call.clone() });
                let (reply, said) = self.run_on_lock(l, sent, &release);
                match (said, &call.keys[..]) {
                    (Said::Deleted(_), [key]) => self.serve_queue(l, sent, key),
                    _ if call.script == Script::ReleaseListed && reply != b":1\r\n" => {
                        self.links[l].say(&reply, said)
                    }
                    (_, keys) => {
                        for key in keys {
                            self.call_queue(l, &QueueCall::serving(key));
                        }
                        self.links[l].say(&reply, said);
                    }
                }
            }
            Parsed::ScriptCall(call) if call.script == Script::Align => self.align(l, call),
            _ if sent.command.token().is_some() => {
                let (reply, said) = self.run_on_lock(l, sent, call);
                self.links[l].say(&reply, said);
            }
            _ => {
                if let Command::Watch { key } = sent.command {
                    self.note_snapshot(l, key, sent.command);
                }
                let mut reply = self.run_on_model(n, call);
                // `GETRANGE` returns an empty string for an absent key.
                if matches!(sent.command, Command::Read { .. })
                    && matches!(&reply[..], b"_\r\n" | b"$-1\r\n")
                {
                    reply = bulk("");
                }
                self.links[l].say(&reply, Said::Courtesy);
            }
        }
    }

    /// Runs a command that carries a lock token, and returns its reply.
    fn run_on_lock(&mut self, l: usize, sent: Sent, call: &Parsed) -> (Vec<u8>, Said) {
        let (n, t) = (self.links[l].node, sent.token);
        let (keys, holders) = (self.nodes[n].server.keys.clone(), self.nodes[n].holders(self.now));
        let reply = self.run_on_model(n, call);
        trace!(self, "n{n} answers {:?} with {}", sent.command, reply.escape_ascii());
        let said = Self::said(sent, &reply);
        if let (Parsed::ScriptCall(call), Said::Denied(_)) = (call, said)
            && let Some(source) = &call.source
        {
            let host = self.oracle.find(token_of(source.as_bytes()));
            self.oracle.tokens[host].read_absent |= 1 << n;
            self.oracle.tokens[t].host = Some(host);
        }
        self.record_count(n, sent, call, said);
        self.check_command(l, sent, call, said, &holders);
        for key in 0..KEYS_MAX as u8 {
            // A server also reports a write that leaves the value as it was.
            let server = &self.nodes[n].server;
            let is_touched = server.touched.as_deref() == Some(name(key));
            if is_touched || server.keys.get(name(key)) != keys.get(name(key)) {
                self.changed(n, key, Some(l));
            }
        }
        (reply, said)
    }

    /// Runs a command on the model at the node's time, and returns the reply in its protocol.
    pub(super) fn run_on_model(&mut self, n: usize, call: &Parsed) -> Vec<u8> {
        let (clock, node) = (self.wall_clock(n), &mut self.nodes[n]);
        (node.server.clock, node.server.touched) = (clock, None);
        let reply = node.server.execute(node.time(self.now), call);
        if let Some(labelled) = self.labels[n].read(&node.server, node.time(self.now), call) {
            self.tally.labels_read += 1;
            return labelled;
        }
        if node.plain && reply == b"_\r\n" { b"$-1\r\n".into() } else { reply }
    }

    /// Returns `false` if the command is an `EVALSHA` of a script that the node does not have.
    fn has_script(&mut self, n: usize, call: &Parsed) -> bool {
        let Some((script, by_source)) = script_of(call) else {
            return true;
        };
        if by_source {
            self.tally.by_source += 1;
            // Servers may evict scripts loaded by `EVAL`, so usually forget it at once.
            // The queue script is called often, so it usually stays.
            let keeps = match script {
                Script::Queue => self.calm || self.rng.permille(900),
                _ => self.rng.permille(200),
            };
            self.nodes[n].scripts |= if keeps { script.bit() } else { 0 };
        }
        by_source || self.nodes[n].scripts & script.bit() != 0
    }

    /// Checks that a command names the node's current process. With a stale run ID, the script
    /// would continue from a counter that may have lost increments.
    ///
    /// On an endpoint, a command runs before its client has read the role check ahead of it. The
    /// script then uses the stale ID, and the oracle checks the tokens that result.
    fn check_process(&mut self, n: usize, told: Option<u32>) {
        let process = self.nodes[n].run();
        self.nodes[n].server.run = told.unwrap_or(process);
        if let Some(told) = told.filter(|told| *told != process && !self.plan.mode.is_endpoint()) {
            self.violated(Check::Fencing, format!("n{n} is taken for {told}, and is {process}"));
        }
    }

    /// Returns whether the command would write, by running it on a copy of the store.
    pub(super) fn does(&self, n: usize, sent: Sent) -> Does {
        let node = &self.nodes[n];
        let writes = match (sent.command, sent.call) {
            (Command::Queue { key, step, .. }, _) => {
                step != Step::Leave || node.queue(key).is_some()
            }
            (Command::Run { .. }, Some(call)) => {
                let mut after = node.server.clone();
                (after.run, after.touched) = (sent.process.unwrap_or_else(|| node.run()), None);
                after.execute(node.time(self.now), &self.calls[call]);
                let is_raised = |(name, counter): (_, &Counter)| {
                    counter.number() > node.server.counters.get(name).map_or(0, |it| it.number())
                };
                after.touched.is_some()
                    || after.keys != node.server.keys
                    || after.counters.iter().any(is_raised)
            }
            _ => false,
        };
        if writes { Does::Write } else { Does::Nothing }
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
            (Script::Extend, "stamped") => Said::Stamped(t),
            (Script::Confirm | Script::Extend, _) => Said::Denied(t),
            (Script::Release, ":1" | ":8") => Said::Deleted(t),
            (Script::Repair, ":4") => Said::Repaired(t),
            _ => Said::Absent(t),
        }
    }
}
