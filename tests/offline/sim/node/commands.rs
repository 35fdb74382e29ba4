//! Runs a command on the node's server, and passes its effects to the oracle.

use std::time::Duration;

use quorlock::internal::script::Script;

use super::{Holder, Refusal, index_of, refusals::Does};
use crate::sim::{
    clock::MS,
    link::{Said, Sent},
    model::{
        NO_SCRIPT,
        command::{Command as Parsed, RawCommand},
        server::Server,
    },
    oracle::Check,
    wire::{Command, Step, script_of, token_of},
    world::{World, trace},
};

/// A command's reply and its effect on a node's holders.
pub(super) struct Effect {
    pub reply: Vec<u8>,
    pub before: Vec<Holder>,
    /// The holders after the command, without those that the wait queue has let in.
    pub after: Vec<Holder>,
}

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
            Parsed::ScriptCall(call) if call.script == Script::Align => self.align(l, sent, call),
            _ if sent.command.token().is_some() => {
                let serves = script_of(call).is_some_and(|(script, _)| script == Script::Batch);
                self.run_on_locks(l, sent, serves, |world, effect| {
                    let said = Self::said(sent, &effect.reply);
                    world.report_effect(l, sent, said, &effect.before, &effect.after);
                    world.links[l].say(&effect.reply, said);
                });
            }
            _ => {
                if let Command::Watch { key } = sent.command {
                    self.note_snapshot(l, key, sent.command);
                }
                let reply = self.run_on_server(n, sent);
                if let Command::Read { key: Some(key) } | Command::Watch { key } = sent.command {
                    self.tally.labels_read += u64::from(self.nodes[n].has_label(key));
                }
                self.links[l].say(&reply, Said::Courtesy);
            }
        }
    }

    /// Runs a command that can change locks, passes its effect to `reply`, and sends the pushes that
    /// it causes. `serves` is `true` if the command can serve a wait queue.
    pub(super) fn run_on_locks(
        &mut self,
        l: usize,
        sent: Sent,
        serves: bool,
        reply: impl FnOnce(&mut Self, &Effect),
    ) {
        let n = self.links[l].node;
        if serves {
            self.drop_closed_subscribers(n);
        }
        let node = &self.nodes[n];
        let before = node.holders(self.now);
        let queues = (serves && self.plan.mode.fails_over()).then(|| node.server.queues());
        let bytes = self.run_on_server(n, sent);
        trace!(self, "n{n} answers {:?} with {}", sent.command, bytes.escape_ascii());
        let server = &mut self.nodes[n].server;
        let written: Vec<_> = server.written.iter().filter_map(|key| index_of(key)).collect();
        let pushes = server.pubsub.take_pushes();
        let grants = self.grants_in(pushes.iter().map(|(_, push)| push).chain([&bytes]));
        let mut after = self.nodes[n].holders(self.now);
        let is_admitted = |holder: &mut Holder| {
            grants.iter().any(|grant| self.oracle.tokens[grant.token].id == holder.token)
                && !before.iter().any(|old| (old.key, old.token) == (holder.key, holder.token))
        };
        let admitted: Vec<_> = after.extract_if(.., is_admitted).collect();
        reply(self, &Effect { reply: bytes, before, after });
        if !grants.is_empty() {
            self.nodes[n].lagging_queues = queues;
            self.record_grants(n, sent, &grants, &admitted);
        }
        written.into_iter().for_each(|key| self.changed(n, key, Some(l)));
        pushes.into_iter().for_each(|(receiver, push)| self.publish(receiver, push, l));
    }

    /// Passes a lock command to the oracle, with the holders `before` and `after` it.
    pub(super) fn report_effect(
        &mut self,
        l: usize,
        sent: Sent,
        said: Said,
        before: &[Holder],
        after: &[Holder],
    ) {
        let n = self.links[l].node;
        let call = self.calls[sent.call.unwrap()].0.clone();
        if let (Parsed::ScriptCall(call), Said::Denied(t)) = (&*call, said)
            && let Some(source) = &call.source
        {
            let host = self.oracle.find(token_of(source.as_bytes()));
            self.oracle.tokens[host].read_absent |= 1 << n;
            self.oracle.tokens[t].host = Some(host);
        }
        self.record_count(n, sent, &call, said);
        self.check_command(l, sent, &call, said, before, after);
    }

    /// Runs a command at the node's time, and returns the reply in its protocol.
    pub(super) fn run_on_server(&mut self, n: usize, sent: Sent) -> Vec<u8> {
        let placeholder = Server { memory: Default::default(), ..self.nodes[n].server };
        let mut server = std::mem::replace(&mut self.nodes[n].server, placeholder);
        let reply = self.run_on(&mut server, n, sent);
        self.nodes[n].server = server;
        if self.nodes[n].plain && reply == b"_\r\n" { b"$-1\r\n".into() } else { reply }
    }

    /// Runs a command on `server`, as node `n` would now.
    fn run_on(&self, server: &mut Server, n: usize, sent: Sent) -> Vec<u8> {
        let node = &self.nodes[n];
        let words = RawCommand::next(&mut &*self.calls[sent.call.unwrap()].1).unwrap();
        if words[0].starts_with(b"EVAL") {
            server.info = self.identity(n);
            // Keys expire in whole milliseconds, but `TIME` is exact.
            server.epoch = node.epoch + Duration::from_nanos(node.clock.local(self.now) % MS);
        }
        server.is_read_only = node.refusing == Some(Refusal::ReadOnly);
        server.execute(node.time(self.now), &words)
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
    pub(super) fn check_process(&mut self, n: usize, told: Option<u32>) {
        let process = self.nodes[n].process;
        if let Some(told) = told.filter(|told| *told != process && !self.plan.mode.is_endpoint()) {
            self.violated(Check::Fencing, format!("n{n} is taken for {told}, and is {process}"));
        }
    }

    /// Returns whether a replica would reject the command, by running it on a copy of the server.
    pub(super) fn does(&self, n: usize, sent: Sent) -> Does {
        let node = &self.nodes[n];
        let writes = match sent.command {
            _ if node.refusing != Some(Refusal::ReadOnly) => false,
            Command::Queue { key, step, .. } => step != Step::Leave || node.queue(key).is_some(),
            Command::Run { .. } => {
                self.run_on(&mut node.server.clone(), n, sent).starts_with(b"-READONLY")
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
        let count = || words[1].split('+').map(|term| term.parse::<u64>().unwrap()).sum();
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
