//! What the scripts do that are about several locks, or about one that several have: written once more, as [`scripts`] are.
//!
//! [`scripts`]: super::scripts

use super::{
    bulk,
    call::Call,
    list::{List, millis},
    scripts::{Answer, COUNT_MAX, Count, Counter, Slot},
    server::{RUN, Server},
};
use crate::{redlock::wire::script::Script, types::time::Time};

impl Call {
    pub fn run(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let id = &self.token[..8];
        match self.script {
            Script::Acquire => self.acquire_all(now, server),
            Script::Confirm if self.keys.iter().any(|key| !self.has(now, server, key)) => {
                bulk(&format!("gone {id}"))
            }
            Script::Confirm => self.raise(server),
            Script::ExtendAll => self.extend_all(now, server),
            Script::ReleaseAll => self.release_all(now, server),
            Script::ReleaseAny => {
                let ours = self.keys.iter().find(|key| self.has(now, server, key));
                ours.into_iter().for_each(|key| drop(server.keys.remove(key)));
                number(ours.is_some().into())
            }
            Script::AcquireShared => self.acquire_shared(now, server),
            Script::AcquireWriting => self.acquire_writing(now, server),
            Script::ConfirmShared => match self.list(now, server).own {
                Some(own) if own.kind == 'r' => self.raise(server),
                _ => bulk(&format!("gone {id}")),
            },
            Script::Permit => self.permit(now, server),
            Script::ExtendListed => self.extend_listed(now, server),
            Script::ReleaseListed => self.release_listed(now, server),
            Script::ExtendPermit => self.extend_permit(now, server),
            Script::Repair => self.repair_all(now, server),
            Script::RepairListed => self.repair_listed(now, server),
            Script::Extend | Script::Release => unreachable!("one lock's"),
        }
    }
}

// Several locks.
impl Call {
    fn acquire_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let id = &self.token[..8];
        if let Some(taken) = self.keys.iter().position(|key| server.live(now, key).is_some()) {
            let what = if taken > 0 { format!(" {}", taken + 1) } else { String::new() };
            return bulk(&format!("taken {id}{what}"));
        }
        self.count(server, |server, count| {
            for key in &self.keys {
                server.hold(now, key, self.token.as_bytes(), self.rest[0]);
            }
            bulk(&format!("set {count} {id}"))
        })
    }

    fn extend_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let lost = self.keys.iter().find(|key| !self.has(now, server, key));
        if let Some(key) = lost {
            return number(if server.live(now, key).is_some() { -3 } else { -2 });
        }
        for key in &self.keys {
            server.hold(now, key, self.token.as_bytes(), self.rest[0]);
        }
        number(2)
    }

    fn repair_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let absent: Vec<_> = self.keys.iter().filter(|key| !self.has(now, server, key)).collect();
        if !absent.iter().all(|key| server.is_vacant(now, key)) {
            return number(-4);
        }
        for name in &self.counters {
            let counter = server.counters.get(name).copied().unwrap_or(Counter::NONE);
            let mut slot = Slot::<()> { key: None, counter };
            if let Err(error) = slot.raise(i64::try_from(self.rest[1]).expect("a count")) {
                return error.reply(b"");
            }
            server.counters.insert(name.clone(), slot.counter);
        }
        absent.iter().for_each(|key| server.hold(now, key, self.token.as_bytes(), self.rest[0]));
        number(4)
    }

    fn release_all(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let mut done = 1;
        for key in &self.keys {
            if !self.has(now, server, key) {
                done = if server.live(now, key).is_some() { -1 } else { done.min(0) };
            } else if let Some(stays) = self.rest.first() {
                server.hold(now, key, self.token.as_bytes(), *stays);
            } else {
                server.keys.remove(key);
            }
        }
        number(done)
    }
}

// One lock that several have.
impl Call {
    fn acquire_shared(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let id = &self.token[..8];
        if !self.is_listed(now, server, SHARED) {
            return bulk(&format!("taken {id}"));
        }
        if self.counters.is_empty() && server.live(now, &self.keys[0]).is_none() {
            self.come_alone(now, server, (SHARED, 'r'), 0);
            return bulk(&format!("set 0 {id}"));
        }
        let mut list = self.list(now, server);
        if list.own.is_some() || list.wish() > 0 || list.holders() >= index(self.rest[1]) {
            return bulk(&format!("taken {id} 1"));
        }
        self.count(server, |server, count| {
            list.add(now, 'r', self.rest[0], &self.since(millis(now)));
            server.write(&self.keys[0], list.written(SHARED));
            bulk(&format!("set {count} {id}"))
        })
    }

    fn acquire_writing(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let id = &self.token[..8];
        if !self.is_listed(now, server, SHARED) {
            return bulk(&format!("taken {id}"));
        }
        let mut list = self.list(now, server);
        if list.own.as_ref().is_some_and(|own| own.kind == 'r') {
            return bulk(&format!("taken {id} 1"));
        }
        if list.holders() > 0 {
            if list.wish() < millis(now) + self.rest[1].div_ceil(2) {
                list.add(now, 'w', self.rest[1], &self.since(millis(now)));
                server.write(&self.keys[0], list.written(SHARED));
            }
            return bulk(&format!("taken {id} 1"));
        }
        self.count(server, |server, count| {
            server.hold(now, &self.keys[0], self.token.as_bytes(), self.rest[0]);
            bulk(&format!("set {count} {id}"))
        })
    }

    fn permit(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let id = &self.token[..8];
        let [ttl, most, waited, round, wish] = self.rest[..] else { panic!("five numbers") };
        if !self.is_listed(now, server, PERMITS) {
            return bulk(&format!("taken {id}"));
        }
        if server.live(now, &self.keys[0]).is_none() {
            self.come_alone(now, server, (PERMITS, 'p'), waited);
            return bulk(&format!("in {round} {id}"));
        }
        let mut list = self.list(now, server);
        if list.own.is_some() {
            return bulk(&format!("taken {id}"));
        }
        let since = millis(now).saturating_sub(waited);
        let is_first = list.first().is_none_or(|first| since < first + 10);
        if list.holders() + usize::from(!is_first) >= index(most) {
            if is_first && wish > 0 && list.wish() < millis(now) + wish.div_ceil(2) {
                list.add(now, 'w', wish, &self.since(since));
                server.write(&self.keys[0], list.written(PERMITS));
            }
            return bulk(&format!("taken {id}{}", if is_first { " 1" } else { "" }));
        }
        list.keep(|line| line.kind != 'w' || line.since + 10 <= since);
        let reply = self.entered(now, round, &list);
        list.add(now, 'p', ttl, &self.since(since));
        server.write(&self.keys[0], list.written(PERMITS));
        reply
    }

    fn extend_permit(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let mut list = self.list(now, server);
        let Some(own) = list.own.take().filter(|own| own.kind == 'p') else {
            return bulk(&format!("gone {}", &self.token[..8]));
        };
        let reply = self.entered(now, self.rest[1], &list);
        list.add(now, 'p', self.rest[0], &own.rest);
        server.write(&self.keys[0], list.written(PERMITS));
        reply
    }

    /// Returns the reply that names the other entries of a semaphore.
    fn entered(&self, now: Time, round: u64, list: &List) -> Vec<u8> {
        let others =
            list.others().iter().filter(|other| other.kind != 'w').map(|other| {
                format!(" {}:{}", millis(now).saturating_sub(other.since), other.token)
            });
        bulk(&format!("in {round} {}{}", &self.token[..8], others.collect::<String>()))
    }

    fn repair_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let (key, permits) = (&self.keys[0], self.rest.get(1));
        let (heading, kind) = if permits.is_some() { (PERMITS, 'p') } else { (SHARED, 'r') };
        let mut list = if self.is_listed(now, server, heading) {
            self.list(now, server)
        } else if server.is_vacant(now, key) {
            List::default()
        } else {
            return number(if self.has(now, server, key) { 4 } else { -4 });
        };
        if list.own.as_ref().is_none_or(|own| own.kind != kind) {
            if permits.is_some_and(|permits| list.holders() >= index(*permits)) {
                return number(-4);
            }
            list.add(now, kind, self.rest[0], &self.since(millis(now)));
            server.write(key, list.written(heading));
        }
        number(4)
    }

    fn extend_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let key = &self.keys[0];
        let Some(value) = server.live(now, key).map(|(value, _)| value.clone()) else {
            return number(-2);
        };
        let mut list = self.list(now, server);
        let (what, kind, rest) = match &list.own {
            _ if value == self.token.as_bytes() => {
                (SHARED.to_owned(), 'r', self.since(millis(now)))
            }
            Some(own) if own.kind == 'r' => (first_line(&value), own.kind, own.rest.clone()),
            _ => return number(-3),
        };
        list.add(now, kind, self.rest[0], &rest);
        server.write(key, list.written(&what));
        number(2)
    }

    fn release_listed(&self, now: Time, server: &mut Server) -> Vec<u8> {
        let key = &self.keys[0];
        let Some(value) = server.live(now, key).map(|(value, _)| value.clone()) else {
            return number(0);
        };
        let (mut list, [stays, waits]) = (
            self.list(now, server),
            [0, 1].map(|place| self.rest.get(place).copied().unwrap_or(0)),
        );
        let is_alone = value == self.token.as_bytes();
        if List::alone(&value).is_some_and(|token| token == self.token) && stays + waits == 0 {
            server.keys.remove(key);
            return number(1);
        }
        match list.own.clone() {
            _ if is_alone && stays > 0 => {
                server.hold(now, key, &value, stays);
                return number(1);
            }
            None if !is_alone => return number(-1),
            Some(own) if stays > 0 => list.add(now, own.kind, stays, &own.rest),
            _ => {}
        }
        if waits > 0 {
            let rest = list.own.as_ref().map(|own| own.rest.clone());
            list.add(now, 'w', waits, &rest.unwrap_or_else(|| self.since(millis(now))));
        }
        let what = if is_alone { SHARED.to_owned() } else { first_line(&value) };
        server.write(key, list.written(&what));
        number(1)
    }
}

impl Call {
    /// Into the key of a lock that nobody has.
    fn come_alone(&self, now: Time, server: &mut Server, (what, kind): (&str, char), waited: u64) {
        let list = format!("{what}\n{kind} 0 {}", self.since(self.rest[0] + waited));
        server.hold(now, &self.keys[0], list.as_bytes(), self.rest[0]);
    }

    /// What stands of it in a list.
    fn since(&self, since: u64) -> String {
        format!("{since} {}", self.token)
    }

    fn has(&self, now: Time, server: &Server, key: &[u8]) -> bool {
        server.live(now, key).is_some_and(|(value, _)| value == self.token.as_bytes())
    }

    /// Whether the key has a list of this kind, or nothing.
    fn is_listed(&self, now: Time, server: &Server, what: &str) -> bool {
        let is_listed = |value: &[u8]| {
            value.starts_with(what.as_bytes()) && value.get(what.len()) == Some(&b'\n')
        };
        server.live(now, &self.keys[0]).is_none_or(|(value, _)| is_listed(value))
    }

    fn list(&self, now: Time, server: &Server) -> List {
        let there = server.live(now, &self.keys[0]);
        there
            .map(|(value, until)| List::read(now, (value, *until), &self.token))
            .unwrap_or_default()
    }

    /// For how many holders in a row it counts.
    pub fn holders(&self) -> u64 {
        let holders = self.rest.get(2).filter(|_| self.script == Script::Acquire);
        holders.copied().unwrap_or(1)
    }

    /// Counts, if there are counters, and does the rest if that could be done.
    fn count(
        &self,
        server: &mut Server,
        rest: impl FnOnce(&mut Server, i64) -> Vec<u8>,
    ) -> Vec<u8> {
        let (mut highest, by) = (0, i64::try_from(self.holders()).expect("a few"));
        for name in &self.counters {
            let counter = server.counters.get(name).copied().unwrap_or(Counter::NONE);
            let Counter::Hash { count, run } = counter else {
                return Answer::WrongType.reply(b"");
            };
            let is_known = run == Some(RUN);
            let before = counter.number().max(if is_known { i64::MIN } else { server.clock });
            if count == Count::Text || !(0..=COUNT_MAX - by).contains(&before) {
                return Answer::CounterError.reply(b"");
            }
            highest = highest.max(before);
        }
        let count = highest + if self.counters.is_empty() { 0 } else { by };
        self.counters.iter().for_each(|counter| server.count(counter, count));
        rest(server, count)
    }

    /// Raises the counters to what is proposed.
    fn raise(&self, server: &mut Server) -> Vec<u8> {
        let proposed = i64::try_from(self.rest[0]).expect("a count");
        let mut highest = proposed;
        for name in &self.counters {
            match server.counters.get(name).copied().unwrap_or(Counter::NONE) {
                Counter::WrongType => return Answer::WrongType.reply(b""),
                Counter::Hash { count: Count::Number(count), run: Some(RUN) } => {
                    highest = highest.max(count);
                }
                Counter::Hash { run: Some(RUN), .. } => return Answer::CounterError.reply(b""),
                Counter::Hash { .. } => return bulk(&format!("gone {}", &self.token[..8])),
            }
        }
        for name in &self.counters {
            let count = server.counters.get(name).map_or(0, |counter| counter.number());
            server.count(name, count.max(proposed));
        }
        bulk(&format!("count {highest} {}", &self.token[..8]))
    }
}

fn number(number: i64) -> Vec<u8> {
    format!(":{number}\r\n").into()
}

fn index(number: u64) -> usize {
    number.try_into().expect("a few")
}

fn first_line(value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    text.split('\n').next().unwrap_or_default().into()
}

const SHARED: &str = "shared:1";
const PERMITS: &str = "permits:1";
