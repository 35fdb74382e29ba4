//! The wall clock that fencing counters resume from, and their alignment and expiry.

use std::{array, sync::LazyLock};

use quorlock::internal::{lease::COUNTER_SUFFIX, script::Script};

use super::{KEYS_MAX, name};
use crate::sim::{
    link::{Said, Sent},
    model::{bulk, call::Call, command::Command as Parsed},
    oracle::Check,
    wire::{Command, key_of},
    world::{World, trace},
};

impl World {
    /// Returns the node's wall clock in microseconds since the Unix epoch.
    pub fn wall_clock(&self, n: usize) -> i64 {
        let node = &self.nodes[n];
        (node.epoch.as_micros() as u64 + node.clock.local(self.now) / 1000) as i64
    }

    /// Replies to `TIME`.
    pub(super) fn say_time(&mut self, l: usize) {
        let (c, n) = (self.links[l].client, self.links[l].node);
        let micros = (self.wall_clock(n) + self.plan.time_errors[c]).max(0);
        let parts = [micros / 1_000_000, micros % 1_000_000].map(|it| bulk(&it.to_string()));
        self.links[l].say(&[b"*2\r\n", &parts.concat()[..]].concat(), Said::Courtesy);
    }

    /// Records what an acquire reserves, and the reply of node `n` if it grants a fenced lock.
    pub(super) fn record_count(&mut self, n: usize, sent: Sent, call: &Parsed, said: Said) {
        let Command::Run { script: Script::Acquire, key, .. } = sent.command else {
            return;
        };
        let (step, start) = match call {
            Parsed::SetFenced { holders, start, .. } => (*holders, Some(*start)),
            Parsed::ScriptCall(call) if call.script == Script::Acquire => (call.holders(), None),
            _ => (0, None),
        };
        self.oracle.tokens[sent.token].counted_for = step;
        if let Said::Counted(_, count) = said {
            self.tally.starts_accepted += u64::from(start == count.checked_sub(step));
            self.check_count_rises(n, key, count);
        }
    }

    /// Checks A5 on one node, because a quorum usually hides a single counter that has decreased.
    /// After a failover, A5 holds only for the grants that clients count.
    pub(super) fn check_count_rises(&mut self, n: usize, key: u8, count: u64) {
        if count == 0 || self.plan.mode.fails_over() || self.plan.mode.is_endpoint() {
            return;
        }
        let last = std::mem::replace(&mut self.nodes[n].granted_counts[usize::from(key)], count);
        if count <= last {
            self.violated(Check::Counter, format!("n{n} counts {count} after {last}"));
        }
    }

    pub(super) fn align(&mut self, l: usize, sent: Sent, call: &Call) {
        let (n, key) = (self.links[l].node, key_of(&call.keys[0]));
        let before = self.nodes[n].server.count(counter_name(key));
        let reply = self.run_on_server(n, sent);
        let after = self.nodes[n].server.count(counter_name(key));
        trace!(self, "n{n} aligns counter {key} from {before} to {after}");
        self.tally.alignments += u64::from(after > before);
        self.links[l].say(&reply, Said::Courtesy);
    }

    /// Removes the counters that have expired.
    pub(super) fn expire_counters(&mut self, n: usize) {
        let now = self.nodes[n].time(self.now);
        let expired = self.nodes[n].server.hashes.extract_if(.., |_, (_, until)| *until < now);
        self.tally.counters_expired += expired.count() as u64;
    }
}

pub(super) fn counter_name(key: u8) -> &'static [u8] {
    static NAMES: LazyLock<[Vec<u8>; KEYS_MAX]> =
        LazyLock::new(|| array::from_fn(|key| [name(key as u8), COUNTER_SUFFIX].concat()));
    &NAMES[usize::from(key)]
}
