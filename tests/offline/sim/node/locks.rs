//! The effects of commands on the key of an exclusive lock and on its fencing counter.

use quorlock::internal::script::Script;

use super::{Key, lock_kinds::name};
use crate::sim::{
    link::{Said, Sent},
    model::scripts::{Answer, Slot, resume_from},
    oracle::Check,
    wire::Command,
    world::{World, trace},
};

impl World {
    pub(super) fn set(&mut self, l: usize, token: usize, key: u8, nx: bool, px: Option<u64>) {
        let n = self.links[l].node;
        self.check_sent(n, token);
        let there = self.holder(n, key);
        if let (Some(there), true) = (there, nx) {
            trace!(self, "n{n} refuses t{token}: t{there} is there");
            let null: &[u8] = if self.nodes[n].plain { b"$-1\r\n" } else { b"_\r\n" };
            return self.links[l].say(null, Said::Refused(token));
        }
        self.links[l].say(b"+OK\r\n", Said::Granted(token));
        self.grant(l, token, key, px);
    }

    /// Returns the token in `key` on node `n`. The wait queue's reservation is [`RESERVATION`].
    fn holder(&self, n: usize, key: u8) -> Option<usize> {
        let held = self.nodes[n].keys[usize::from(key)].map(|there| there.token);
        held.or_else(|| self.nodes[n].is_reserved(key).then_some(RESERVATION))
    }

    /// Gives the key to `token`, and checks its TTL and that no other holder is overwritten.
    fn grant(&mut self, l: usize, token: usize, key: u8, px: Option<u64>) {
        let n = self.links[l].node;
        let late = !self.links[l].client_open;
        let ends_ms = match px {
            Some(ttl) if ttl <= self.plan.ttls_ms[2] => self.nodes[n].now_ms(self.now) + ttl,
            Some(ttl) => {
                self.violated(Check::Leftover, format!("a key is to live for {ttl} ms"));
                self.nodes[n].now_ms(self.now) + ttl
            }
            None => {
                self.violated(Check::Leftover, format!("a key without an end on n{n}"));
                u64::MAX
            }
        };
        self.nodes[n].server.write(name(key), None);
        let before = self.nodes[n].keys[usize::from(key)].replace(Key { token, ends_ms });
        self.tally.heirs_votes += u64::from(self.nodes[n].is_heir && !self.is_at_former);
        trace!(self, "n{n} grants t{token} until {ends_ms} ms by its clock, late: {late}");
        let facts = &mut self.oracle.tokens[token];
        facts.granted |= 1 << n;
        facts.let_go &= !(1 << n);
        if late {
            facts.late |= 1 << n;
            self.tally.late_sets += 1;
        }
        if let Some(before) = before.filter(|before| before.token != token) {
            self.violated(Check::Overwrite, format!("t{token} overwrites t{}", before.token));
            self.gone(n, before.token);
        }
        self.changed(n, key, Some(l));
    }

    /// Runs the fenced acquire, confirm or repair script.
    pub(super) fn fenced(&mut self, l: usize, sent: Sent) {
        let Command::Run { script, key, ttl_ms, count, start, .. } = sent.command else {
            unreachable!()
        };
        let (n, token) = (self.links[l].node, sent.token);
        let slot = usize::from(key);
        if script == Script::Acquire {
            self.check_sent(n, token);
            self.oracle.tokens[token].counted_for = count;
        }
        // A repair replaces a reservation.
        let there = self.holder(n, key).filter(|it| *it != RESERVATION || script != Script::Repair);
        let mut both = Slot { key: there, counter: self.nodes[n].counters[slot] };
        let (run, count) = (self.nodes[n].script_run, count as i64);
        let answer = match script {
            Script::Acquire => {
                both.acquire_for(count, token, run, || resume_from(self.wall_clock(n), start))
            }
            Script::Confirm => both.confirm(token, run, count),
            _ => both.repair(token, (count > 0).then_some(count)),
        };
        trace!(self, "n{n} runs {script:?} of t{token} with {count}: {answer:?}");
        self.nodes[n].counters[slot] = both.counter;
        let reply = answer.reply(&self.oracle.tokens[token].repeated());
        let said = match answer {
            Answer::Set(count) => Said::Counted(token, count as u64),
            Answer::Taken => Said::Refused(token),
            Answer::Count(count) => Said::Confirmed(token, count as u64, sent.known),
            Answer::Gone => Said::Denied(token),
            Answer::Number(4) => Said::Repaired(token),
            Answer::Number(_) => Said::Absent(token),
            Answer::CounterError | Answer::WrongType => panic!("nobody else writes counters"),
        };
        self.record_count(n, sent.command, said);
        self.links[l].say(&reply, said);
        if there.is_none() && matches!(said, Said::Counted(..) | Said::Repaired(_)) {
            self.grant(l, token, key, Some(ttl_ms));
        }
        if let Said::Repaired(_) = said {
            self.tally.repairs += 1;
            self.check_support(token);
        }
    }

    fn check_sent(&mut self, n: usize, token: usize) {
        if self.oracle.tokens[token].not_sent & (1 << n) != 0 {
            self.violated(Check::Credit, format!("n{n} runs a SET that was said not to be sent"));
        }
    }

    /// Checks that a command names the node's current process. With a stale run ID, the script
    /// would continue from a counter that may have lost increments.
    ///
    /// On an endpoint, a command runs before its client has read the role check ahead of it. The
    /// script then uses the stale ID, and the oracle checks the tokens that result.
    pub(super) fn check_process(&mut self, n: usize, told: Option<u32>) {
        let process = self.nodes[n].run();
        self.nodes[n].script_run = told.unwrap_or(process);
        if let Some(told) = told.filter(|told| *told != process && !self.plan.mode.is_endpoint()) {
            self.violated(Check::Fencing, format!("n{n} is taken for {told}, and is {process}"));
        }
    }

    /// Runs the extend or release script. The checks that look unreachable detect mutated scripts.
    pub(super) fn script(&mut self, l: usize, script: Script, sent: Sent, key: u8, ttl_ms: u64) {
        let (n, token) = (self.links[l].node, sent.token);
        let slot = usize::from(key);
        let there = self.nodes[n].keys[slot];
        let ours = self.holder(n, key).map(|there| there == token);
        trace!(self, "n{n} runs {script:?} of t{token}, ours: {ours:?}");
        if script == Script::Release {
            self.oracle.tokens[token].let_go |= 1 << n;
        }
        let now_ms = self.nodes[n].now_ms(self.now);
        match (script, ours) {
            (Script::Extend, Some(true)) => {
                self.nodes[n].keys[slot] = Some(Key { token, ends_ms: now_ms + ttl_ms });
                self.links[l].say(b":2\r\n", Said::Extended(token));
                if ttl_ms > self.plan.ttls_ms[2] {
                    self.violated(Check::Leftover, format!("a key is to live for {ttl_ms} ms"));
                }
                if ours.is_none() {
                    self.violated(Check::Extension, format!("n{n}: t{token} comes back to life"));
                }
                self.check_support(token);
                self.changed(n, key, Some(l));
            }
            (Script::Extend, None) => self.links[l].say(b":-2\r\n", Said::Denied(token)),
            (Script::Extend, Some(false)) => self.links[l].say(b":-3\r\n", Said::Denied(token)),
            (Script::Release, None) => self.links[l].say(b":0\r\n", Said::Absent(token)),
            (Script::Release, Some(false)) => self.links[l].say(b":-1\r\n", Said::Absent(token)),
            (Script::Release, Some(true)) if ttl_ms > 0 => {
                self.nodes[n].keys[slot] = Some(Key { token, ends_ms: now_ms + ttl_ms });
                self.links[l].say(b":1\r\n", Said::Deleted(token));
                self.changed(n, key, Some(l));
            }
            (Script::Release, Some(true)) => {
                self.nodes[n].keys[slot] = None;
                if let Some(there) = there.filter(|there| there.token != token) {
                    let what = format!("n{n}: the release of t{token} deletes t{}", there.token);
                    self.violated(Check::ForeignDelete, what);
                }
                if let Some(there) = there {
                    self.gone(n, there.token);
                }
                self.changed(n, key, Some(l));
                self.finish_release(l, sent);
            }
            _ => unreachable!("{script:?} has its own place"),
        }
    }
}

/// The stand-in for the token of a reservation, which belongs to no client.
const RESERVATION: usize = usize::MAX;
