//! Models of the Lua scripts for shared, semaphore and multi-resource locks.
//!
//! Most methods mirror the file of the same name in `lua/`. The scripts for an exclusive lock on
//! one resource are in [`scripts`](super::scripts).

use std::time::Duration;

use super::{
    bulk,
    command::{ID_LEN, KeyAndToken},
    list::{List, millis},
    number,
    scripts::{Answer, Count, Counter, resume_from},
    server::Server,
    signed,
    stamps::Extended,
};
use crate::{
    redlock::kind::{script::Script, semaphore::LIMIT_PREFIX, stamp::ExtendStep},
    types::Time,
};

/// One invocation of a Lua script, with its keys and arguments. It covers the scripts for shared,
/// semaphore and multi-resource locks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Call {
    pub script: Script,
    /// The lock keys.
    pub keys: Vec<Vec<u8>>,
    /// The fencing counter of each lock key. Empty if the lock is not fenced.
    pub counters: Vec<Vec<u8>>,
    pub token: String,
    /// The number of permits that the caller's entry records.
    pub limit: Option<u32>,
    /// The numeric arguments that follow the lock token. Their meaning depends on the script.
    pub rest: Vec<u64>,
    /// The token of the reader's entry that the caller shares.
    pub source: Option<String>,
    pub step: ExtendStep,
    /// Whether an extension is an adoption.
    pub adopts: bool,
    /// Whether a repair has the mark of a lost guard.
    pub is_lost: bool,
    /// Whether a release is part of `serve.lua`, which also serves the wait queues.
    pub serves: bool,
    /// Whether the script was sent with `EVAL` instead of `EVALSHA`.
    pub by_source: bool,
}

impl Call {
    /// Runs the script on `server` and returns the encoded reply.
    pub fn run(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let has_key = self.serves && self.keys.iter().any(|key| self.holds(now, server, key));
        let reply = self.run_script(now, server);
        let has_made_room = has_key || reply == number(1);
        if !self.serves || !has_made_room {
            return reply;
        }
        let served: Vec<_> = self.keys.iter().map(|key| server.serve(now, key)).collect();
        match served[..] {
            [code] if reply == number(1) => number(code),
            _ => reply,
        }
    }

    fn run_script(&self, now: Time, server: &mut Server) -> Vec<u8> {
        match self.script {
            Script::Acquire => self.acquire_all(now, server),
            Script::Confirm if self.keys.iter().any(|key| !self.is_unchanged(now, server, key)) => {
                self.reply(Answer::Gone)
            }
            Script::Confirm => self.raise(server),
            Script::ExtendAll => self.extend_all(now, server),
            Script::ReleaseAll => self.release_all(now, server),
            Script::ReleaseAny => {
                let ours = self.keys.iter().find(|key| self.holds(now, server, key));
                ours.into_iter().for_each(|key| drop(server.keys.remove(key)));
                number(ours.is_some().into())
            }
            Script::AcquireShared => self.acquire_shared(now, server),
            Script::ConfirmShared => match self.list(now, server).own {
                Some(own) if own.kind == 'r' => self.raise(server),
                _ => self.reply(Answer::Gone),
            },
            Script::Align => self.align(now, server),
            Script::Permit => self.permit(now, server),
            Script::ExtendListed => self.extend_listed(now, server),
            Script::ReleaseListed => self.release_listed(now, server),
            Script::ExtendPermit => self.extend_permit(now, server),
            Script::Repair => self.repair_all(now, server),
            Script::RepairListed => self.repair_listed(now, server),
            Script::Batch | Script::Extend | Script::Queue | Script::Release => {
                unreachable!("this script is not parsed as a `Call`")
            }
        }
    }
}

// Multi-resource locks.
impl Call {
    fn acquire_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        if let Some(taken) = self.keys.iter().position(|key| server.live(now, key).is_some()) {
            let index = if taken > 0 { format!(" {}", taken + 1) } else { String::new() };
            return bulk(&format!("taken {}{index}", self.id()));
        }
        self.advance_counters(server, |server, count| {
            for key in &self.keys {
                server.hold(now, key, self.token.as_bytes(), self.rest[0]);
            }
            self.reply(Answer::Set(count))
        })
    }

    fn extend_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let is_refused =
            |key: &&Vec<u8>| !self.holds(now, server, key) || self.adopts_lost(server, key);
        let lost = self.keys.iter().find(is_refused);
        if let Some(key) = lost {
            return number(if server.live(now, key).is_some() { -3 } else { -2 });
        }
        let mut answer = Answer::Number(2);
        for key in &self.keys {
            let extended = server.extend_key(now, &self.holder(key), self.rest[0], self.step);
            if let Extended::Stamped(stamp) = extended {
                answer = Answer::Stamped(stamp);
            }
        }
        self.reply(answer)
    }

    fn repair_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let is_taken = |key: &Vec<u8>| !self.holds(now, server, key) && !server.is_vacant(now, key);
        let is_refused = self.keys.iter().any(is_taken);
        for name in self.counters.iter().filter(|_| !is_refused) {
            let mut counter = server.counter(name);
            if let Err(error) = counter.raise(signed(self.rest[1])) {
                return self.reply(error);
            }
            server.counters.insert(name.clone(), counter);
        }
        let halfway = now.after(Duration::from_millis(self.rest[0]) / 2);
        for key in &self.keys {
            let is_ending = server.live(now, key).is_some_and(|(_, until)| *until < halfway);
            let is_renewed = is_refused && is_ending && self.holds(now, server, key);
            if is_renewed || server.is_vacant(now, key) {
                server.hold(now, key, self.token.as_bytes(), self.rest[0]);
            }
            if self.is_lost && self.holds(now, server, key) {
                server.mark_lost(&self.holder(key));
            }
        }
        number(if is_refused { -4 } else { 4 })
    }

    fn release_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let mut done = 1;
        for key in &self.keys {
            if !self.holds(now, server, key) {
                done = if server.live(now, key).is_some() { -1 } else { done.min(0) };
            } else if let Some(hold_ms) = self.rest.first() {
                server.remove_stamp(&self.holder(key));
                server.hold(now, key, self.token.as_bytes(), *hold_ms);
            } else {
                server.keys.remove(key);
            }
        }
        number(done)
    }
}

// Shared locks and semaphores, whose key stores a list of holders.
impl Call {
    fn acquire_shared(&self, now: Time, server: &mut Server) -> Vec<u8> {
        if !self.is_list_or_absent(now, server, SHARED) {
            return self.reply(Answer::Taken);
        }
        if self.counters.is_empty() && server.live(now, &self.keys[0]).is_none() {
            self.write_sole_entry(now, server, SHARED, 'r', 0);
            return self.reply(Answer::Set(0));
        }
        let mut list = self.list(now, server);
        if list.holders() >= index(self.rest[1]) {
            return bulk(&format!("taken {} {}", self.id(), self.rest[1]));
        }
        if list.own.is_some() || list.reserved_until() > 0 {
            return self.reply(Answer::Taken);
        }
        self.advance_counters(server, |server, count| {
            list.add(now, 'r', self.rest[0], &self.entry_tail(millis(now)));
            server.write(&self.keys[0], list.written(SHARED));
            self.reply(Answer::Set(count))
        })
    }

    fn permit(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let [ttl, permits, waited, round] = self.rest[..] else {
            panic!("permit.lua takes four numbers")
        };
        if !self.is_list_or_absent(now, server, PERMITS) {
            return self.reply(Answer::Taken);
        }
        if server.live(now, &self.keys[0]).is_none() {
            self.write_sole_entry(now, server, PERMITS, 'p', waited);
            return bulk(&format!("in {round} {}", self.id()));
        }
        let mut list = self.list(now, server);
        if list.own.is_some() {
            return self.reply(Answer::Taken);
        }
        let mismatch = list.limits().find(|limit| u64::from(*limit) != permits);
        let id =
            mismatch.map_or_else(|| self.id().into(), |limit| format!("{} {limit}", self.id()));
        let since = millis(now).saturating_sub(waited);
        if list.reserved_until() > 0 || list.holders() >= index(permits) {
            return bulk(&format!("taken {id}"));
        }
        let reply = Self::permit_reply(now, round, &id, &list);
        list.add(now, 'p', ttl, &self.entry_tail(since));
        server.write(&self.keys[0], list.written(PERMITS));
        reply
    }

    fn extend_permit(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let mut list = self.list(now, server);
        let is_refused = self.adopts_lost(server, &self.keys[0]);
        let Some(own) = list.own.take().filter(|own| own.kind == 'p' && !is_refused) else {
            return self.reply(Answer::Gone);
        };
        let limit = own.limit();
        let id = limit.map_or_else(|| self.id().into(), |limit| format!("{} {limit}", self.id()));
        let reply = Self::permit_reply(now, self.rest[1], &id, &list);
        let (ttl, reply) = self.extend_entry(server, own.ends - millis(now), reply);
        list.add(now, 'p', ttl, &own.rest);
        server.write(&self.keys[0], list.written(PERMITS));
        reply
    }

    /// Returns the new TTL of the caller's entry, which expires in `left` milliseconds, and the
    /// script's reply. That is `granted` unless the entry awaits a commit.
    fn extend_entry(&self, server: &mut Server, left: u64, granted: Vec<u8>) -> (u64, Vec<u8>) {
        match server.extend_holder(&self.holder(&self.keys[0]), left, self.rest[0], self.step) {
            Extended::Reset => (self.rest[0], granted),
            Extended::Kept => (left, granted),
            Extended::Stamped(stamp) => (left, self.reply(Answer::Stamped(stamp))),
        }
    }

    /// Returns the reply to a successful semaphore acquire or extension. The reply lists the other
    /// clients that hold or are trying to take a permit on this node. For each, it gives the lock
    /// token, the time since that client started waiting, and its number of permits.
    fn permit_reply(now: Time, round: u64, id: &str, list: &List) -> Vec<u8> {
        let others = list.others().iter().filter(|other| other.kind != 'w').map(|other| {
            let waited = millis(now).saturating_sub(other.since);
            let limit = other.limit().map_or_default(|limit| format!(":{limit}"));
            format!(" {waited}:{}{limit}", other.token)
        });
        bulk(&format!("in {round} {id}{}", others.collect::<String>()))
    }

    fn repair_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let key = &self.keys[0];
        let permits = self.rest.get(1).filter(|permits| **permits > 0);
        let (heading, kind) = if permits.is_some() { (PERMITS, 'p') } else { (SHARED, 'r') };
        let mut list = if self.is_list_or_absent(now, server, heading) {
            self.list(now, server)
        } else if server.is_vacant(now, key) {
            List::default()
        } else if self.holds(now, server, key) {
            if self.is_lost {
                server.mark_lost(&self.holder(key));
            }
            return number(4);
        } else {
            return number(-4);
        };
        if list.own.as_ref().is_none_or(|own| own.kind != kind) {
            if let (0, &[_, _, others, ttl]) = (list.holders(), &self.rest[..]) {
                list.add_stand_ins(now, kind, others, ttl);
            } else if let (false, Some(permits)) = (list.remove_stand_in(), permits) {
                let largest = list.limits().map(u64::from).fold(*permits, u64::max);
                if list.holders() >= index(largest) {
                    return number(-4);
                }
            }
            list.add(now, kind, self.rest[0], &self.entry_tail(millis(now)));
            server.write(key, list.written(heading));
            server.lost.remove(&self.holder(key));
            if self.is_lost {
                server.mark_lost(&self.holder(key));
            }
        } else if self.is_lost
            && server.mark_lost(&self.holder(key))
            && let Some(own) = list.own.take()
        {
            list.add(now, kind, own.ends - millis(now), &own.rest);
            server.write(key, list.written(heading));
        }
        number(4)
    }

    fn extend_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let key = &self.keys[0];
        let Some((value, until)) = server.live(now, key).cloned() else {
            return number(-2);
        };
        if self.adopts_lost(server, key) {
            return number(-3);
        }
        let mut list = self.list(now, server);
        let source = list.others().iter().rfind(|line| Some(&line.token) == self.source.as_ref());
        let (heading, kind, rest) = match list.own.as_ref().or(source) {
            _ if value == self.token.as_bytes() => {
                (SHARED.to_owned(), 'r', self.entry_tail(millis(now)))
            }
            Some(own) if own.kind == 'r' => {
                (first_line(&value), own.kind, own.rest.replacen(&own.token, &self.token, 1))
            }
            _ => return number(-3),
        };
        if let (None, Some(source)) = (&list.own, source)
            && server.lost.contains(&KeyAndToken::new(key, source.token.as_bytes()))
        {
            server.mark_lost(&self.holder(key));
        }
        let ends = match &list.own {
            Some(own) => own.ends,
            None if value == self.token.as_bytes() => millis(until),
            None => millis(now),
        };
        let (ttl, reply) = self.extend_entry(server, ends - millis(now), number(2));
        list.add(now, kind, ttl, &rest);
        server.write(key, list.written(&heading));
        reply
    }

    fn release_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let key = &self.keys[0];
        let Some(value) = server.live(now, key).map(|(value, _)| value.clone()) else {
            return number(0);
        };
        let mut list = self.list(now, server);
        if let Some((group, _)) = self.token.split_once('.') {
            let holders = list.holders();
            list.retain(|line| line.kind != 'r' || !line.token.starts_with(group));
            if list.holders() == holders {
                return number(-1);
            }
            server.write(key, list.written(&first_line(&value)));
            return number(1);
        }
        let hold_ms = self.rest.first().copied().unwrap_or(0);
        let is_exclusive = value == self.token.as_bytes();
        if List::sole_token(&value).is_some_and(|token| token == self.token) && hold_ms == 0 {
            server.keys.remove(key);
            return number(1);
        }
        server.remove_stamp(&self.holder(key));
        match list.own.clone() {
            _ if is_exclusive && hold_ms > 0 => {
                server.hold(now, key, &value, hold_ms);
                return number(1);
            }
            None if !is_exclusive => return self.leave_shared_entry(now, server, hold_ms),
            Some(own) if hold_ms > 0 => list.add(now, own.kind, hold_ms, &own.rest),
            _ => {}
        }
        let heading = if is_exclusive { SHARED.to_owned() } else { first_line(&value) };
        server.write(key, list.written(&heading));
        number(1)
    }

    /// Runs the release of a reader that has no entry of its own.
    fn leave_shared_entry(&self, now: Time, server: &mut Server, hold_ms: u64) -> Vec<u8> {
        let key = &self.keys[0];
        let (Some(source), Some((value, until))) = (&self.source, server.live(now, key).cloned())
        else {
            return number(-1);
        };
        let mut list = List::read(now, (&value, until), source);
        let Some(shared) = list.own.take().filter(|line| line.kind == 'r') else {
            return number(-1);
        };
        if hold_ms > 0 {
            server.remove_stamp(&KeyAndToken::new(key, source.as_bytes()));
            list.add(now, 'r', hold_ms.max(shared.ends - millis(now)), &shared.rest);
            server.write(key, list.written(&first_line(&value)));
        }
        number(8)
    }
}

impl Call {
    /// Returns the first characters of the lock token. Some scripts include them in their replies,
    /// so that the client can match a reply to its call.
    fn id(&self) -> &str {
        &self.token[..ID_LEN]
    }

    fn holder(&self, key: &[u8]) -> KeyAndToken {
        KeyAndToken::new(key, self.token.as_bytes())
    }

    fn reply(&self, answer: Answer) -> Vec<u8> {
        answer.reply(self.id().as_bytes())
    }

    /// Creates the key of a shared lock or semaphore, with the calling client as the only entry in
    /// its holder list. The entry has no expiry time of its own: [`List::read`] derives that from
    /// the key's expiry.
    fn write_sole_entry(
        &self,
        now: Time,
        server: &mut Server,
        heading: &str,
        kind: char,
        waited: u64,
    ) {
        let list = format!("{heading}\n{kind} 0 {}", self.entry_tail(self.rest[0] + waited));
        server.hold(now, &self.keys[0], list.as_bytes(), self.rest[0]);
    }

    /// Returns the end of the calling client's entry in a holder list: the time at which the client
    /// started waiting (`since`), its lock token and its number of permits, if any.
    fn entry_tail(&self, since: u64) -> String {
        let limit = self.limit.map_or_default(|limit| format!("{LIMIT_PREFIX}{limit}"));
        format!("{since} {}{limit}", self.token)
    }

    /// Returns `true` if `key` is an exclusive lock that stores this call's lock token.
    fn holds(&self, now: Time, server: &Server, key: &[u8]) -> bool {
        server.live(now, key).is_some_and(|(value, _)| value == self.token.as_bytes())
    }

    /// Returns `true` if `key` has the exact value that this call's client acquired it with.
    fn is_unchanged(&self, now: Time, server: &Server, key: &[u8]) -> bool {
        self.holds(now, server, key) && !server.is_annotated(&self.holder(key))
    }

    /// Returns `true` if this call is an adoption, and its token has the mark of a lost guard.
    fn adopts_lost(&self, server: &Server, key: &[u8]) -> bool {
        self.adopts && server.lost.contains(&self.holder(key))
    }

    /// Returns `true` if the lock's key is absent or stores a holder list whose first line is
    /// `heading`. That line distinguishes a shared lock from a semaphore.
    fn is_list_or_absent(&self, now: Time, server: &Server, heading: &str) -> bool {
        server.live(now, &self.keys[0]).is_none_or(|(value, _)| {
            value.strip_prefix(heading.as_bytes()).is_some_and(|rest| rest.starts_with(b"\n"))
        })
    }

    /// Parses the holder list that the lock's key stores, and separates the calling client's entry
    /// from the others.
    fn list(&self, now: Time, server: &Server) -> List {
        let entry = server.live(now, &self.keys[0]);
        entry.map_or_default(|(value, until)| List::read(now, (value, *until), &self.token))
    }

    /// Returns the number of consecutive fencing tokens that this call reserves.
    pub fn holders(&self) -> u64 {
        match self.rest.get(2) {
            Some(holders) if self.script == Script::Acquire => *holders,
            _ => 1,
        }
    }

    /// Returns the start that this fenced acquire proposes for a new counter.
    fn start(&self) -> u64 {
        self.rest[if self.script == Script::Acquire { 3 } else { 4 }]
    }

    fn align(&self, now: Time, server: &mut Server) -> Vec<u8> {
        for (key, name) in self.keys.iter().zip(&self.counters) {
            let first = server.live(now, key).and_then(|(value, _)| value.first());
            let is_foreign =
                first.is_some_and(u8::is_ascii_hexdigit) && !self.holds(now, server, key);
            match server.counters.get_mut(name) {
                Some(Counter::WrongType) => return self.reply(Answer::WrongType),
                Some(Counter::Hash { count: Count::Number(count), .. }) if !is_foreign => {
                    *count = signed(self.rest[0]).max(*count);
                }
                _ => {}
            }
        }
        number(7)
    }

    /// Advances the fencing counters, if any, and calls `grant` with the new count. Returns an
    /// error reply instead if a counter cannot be advanced.
    fn advance_counters(
        &self,
        server: &mut Server,
        grant: impl FnOnce(&mut Server, i64) -> Vec<u8>,
    ) -> Vec<u8> {
        let step = signed(self.holders());
        let mut count = 0;
        for name in &self.counters {
            let resume = || resume_from(server.clock, self.start());
            match server.counter(name).base(step, server.run, resume) {
                Ok(base) => count = count.max(base + step),
                Err(error) => return self.reply(error),
            }
        }
        self.counters.iter().for_each(|counter| server.set_counter(counter, count));
        grant(server, count)
    }

    /// Models the second round of a fenced acquire: raises each fencing counter to at least the
    /// fencing token that the client proposes. Returns the encoded reply.
    fn raise(&self, server: &mut Server) -> Vec<u8> {
        let proposed = signed(self.rest[0]);
        let mut highest = proposed;
        for name in &self.counters {
            match server.counter(name) {
                Counter::WrongType => return self.reply(Answer::WrongType),
                Counter::Hash { run, .. } if run != Some(server.run) => {
                    return self.reply(Answer::Gone);
                }
                Counter::Hash { count: Count::Number(count), .. } => highest = highest.max(count),
                Counter::Hash { .. } => return self.reply(Answer::CounterError),
            }
        }
        for name in &self.counters {
            server.set_counter(name, server.counter(name).number().max(proposed));
        }
        self.reply(Answer::Count(highest))
    }
}

fn index(number: u64) -> usize {
    number.try_into().expect("the number should be small")
}

fn first_line(value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    text.split('\n').next().unwrap_or_default().into()
}

const SHARED: &str = "shared:1";
const PERMITS: &str = "permits:1";
