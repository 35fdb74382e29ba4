//! Differential test of `lua/queue/pool.lua` against its model, by the method of [`super::queue`].

use std::{collections::BTreeSet, os::unix::net::UnixStream, time::Duration};

use quorlock::{
    internal::{
        queue::{CHANNEL_PREFIX, Ticket},
        script::Script,
        time::Time,
    },
    testing::{Answer, Server},
};
use test_support::{
    features::{TRACKING, lacks},
    model::{command::Command, list::millis, pubsub, server::Server as Model},
    random::Random,
};

use super::queue::{connect, eval_at, exchange, set_at, stored};

/// A real server and the model that it must match.
struct Pair {
    server: Server,
    model: Model,
    now: Time,
    /// The subscribed connection of each locker, if it has one. Locker 0 is not used.
    subscribers: [Option<UnixStream>; 4],
    /// The kinds of events that have occurred.
    seen: BTreeSet<&'static str>,
}

impl Pair {
    /// Returns `None` if the server cannot notify waiters.
    fn start() -> Option<Self> {
        let server = Some(Server::start().unwrap()).filter(|it| !lacks(it, TRACKING))?;
        let (model, now) = (Model::new("run"), Time::from_nanos(START_MICROS * 1000));
        Some(Self { server, model, now, subscribers: Default::default(), seen: [].into() })
    }

    /// Applies one random operation to the server and the model, and compares their keys.
    fn step(&mut self, rng: &mut Random) {
        let (slot, waiter) = (rng.below(SLOTS), rng.below(WAITERS));
        let ticket = Ticket::new(START_MICROS + waiter, 1 + waiter % 3, 0);
        let count = if waiter % 5 == 4 { 2 } else { SLOTS };
        match rng.below(100) {
            0..8 => self.pass(rng.pick(&[1, 149, 150, 151, 152, 301])),
            8..14 => self.write(&key(slot), Some((HOLDER, 2_000))),
            14..18 => self.write(&key(slot), None),
            18 => self.write(&queue_key(slot), Some(("another value", 100))),
            19..25 => self.set_subscribed(1 + waiter as usize % 3, rng.permille(700)),
            25..37 => {
                self.write(&key(slot), Some((HOLDER, 2_000)));
                self.run(&[Script::Batch.source(), "1", &key(slot), HOLDER]);
            }
            37..65 => self.call(count - 1, ticket, Some(("join", count))),
            65..69 => self.call(slot, ticket, Some(("join", 1))),
            69..71 => self.call(slot, ticket, Some(("claim", 1))),
            71..73 => self.call(slot, ticket, Some(("claim", count))),
            73..90 => self.call(count - 1, ticket, None),
            _ => self.call(slot, ticket, None),
        }
        self.compare_keys();
    }

    fn compare_keys(&mut self) {
        for slot in 0..SLOTS {
            let live = |key: &str| {
                let (value, until) = self.model.live(self.now, key.as_bytes())?;
                Some((String::from_utf8(value.clone()).unwrap(), millis(*until)))
            };
            let (key, queue_key) = (key(slot), queue_key(slot));
            assert_eq!(stored(&self.server, &key), live(&key), "{key}");
            let queue = self.model.queues.get(queue_key.as_bytes()).filter(|it| self.now <= it.1);
            let queue = queue.map(|(queue, until)| (queue.to_string(), millis(*until)));
            let text = queue.as_ref().map_or("", |(text, _)| text);
            let copies = if slot + 1 < SLOTS { text.matches(" x4 ").count() } else { 0 };
            self.seen.extend((copies > 2).then_some("many copies"));
            self.seen.extend((copies > 0 && text.contains(" x2 ")).then_some("two pools"));
            assert_eq!(stored(&self.server, &queue_key), live(&queue_key).or(queue), "{queue_key}");
        }
    }

    /// Calls the queue script for `slot` with an operation and its number of slots, or with `leave`.
    fn call(&mut self, slot: u64, ticket: Ticket, entry: Option<(&str, u64)>) {
        let keys = ["", ":wait-queue", ":fencing-counter"];
        let keys = keys.map(|suffix| key(slot) + suffix).join(" ");
        let arguments = match entry {
            Some(("join", count)) => format!("join {ticket} run x{count} push 5000 label -"),
            Some((_, limit)) => format!("claim {ticket} run x{limit} push 5000 label {HOLDER}"),
            None => format!("leave {ticket} run"),
        };
        let words = [Script::Queue.source(), "3"].into_iter().chain(keys.split(' '));
        let reply = self.run(&words.chain(arguments.split(' ')).collect::<Vec<_>>());
        if entry.is_some_and(|(_, count)| count > 1) {
            let flags = reply.trim_end().rsplit(' ').next().unwrap().parse::<u8>();
            self.seen.extend(flags.map(|it| if it >= 8 { "relayed" } else { "not relayed" }));
        }
    }

    /// Runs a script on the server and the model, compares the messages, and returns the reply.
    fn run(&mut self, words: &[&str]) -> String {
        let words = [&["EVAL"], words].concat();
        let reply = eval_at(&self.server, self.now, &words);
        let command = Command::parse(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>());
        let expected = self.model.execute(self.now, &command);
        assert_eq!(reply, String::from_utf8(expected).unwrap(), "{:?}", &words[2..]);
        let pushes = self.model.pubsub.take_pushes();
        for (locker, stream) in self.subscribers.iter_mut().enumerate() {
            let Some(stream) = stream else { continue };
            let expected = pushes.iter().filter(|(receiver, _)| *receiver == locker);
            let expected = expected.flat_map(|(_, push)| push).copied().collect();
            let probe = String::from_utf8(pubsub::message(&channel(locker), b"")).unwrap();
            let [received, expected] = [exchange(stream, ""), String::from_utf8(expected).unwrap()]
                .map(|it| it.replace(&probe, ""));
            assert_eq!(received, expected, "{:?}: locker {locker}", &words[2..]);
            let calls = received.matches(" turn ").count();
            self.seen.extend((calls > 1).then_some("several calls"));
        }
        reply
    }

    fn pass(&mut self, time_ms: u64) {
        self.now = self.now.after(Duration::from_millis(time_ms));
        for key in (0..SLOTS).flat_map(|slot| [key(slot), queue_key(slot)]) {
            if stored(&self.server, &key).is_some_and(|(_, until)| until < millis(self.now)) {
                set_at(&self.server, self.now, &key, None);
            }
        }
    }

    fn write(&mut self, key: &str, value: Option<(&str, u64)>) {
        set_at(&self.server, self.now, key, value);
        self.model.queues.remove(key.as_bytes());
        match value {
            Some((value, ttl)) => self.model.hold(self.now, key.as_bytes(), value.as_bytes(), ttl),
            None => self.model.write(key.as_bytes(), None),
        }
    }

    fn set_subscribed(&mut self, locker: usize, is_subscribed: bool) {
        if let Some(mut stream) = self.subscribers[locker].take_if(|_| !is_subscribed) {
            exchange(&mut stream, "UNSUBSCRIBE\r\n");
            return self.model.pubsub.disconnect(locker);
        }
        let stream = self.subscribers[locker].get_or_insert_with(|| connect(&self.server));
        exchange(stream, &format!("SUBSCRIBE {}\r\n", channel(locker)));
        self.model.pubsub.subscribe(locker, &channel(locker));
    }
}

fn key(slot: u64) -> String {
    format!("gpu:{slot}")
}

fn queue_key(slot: u64) -> String {
    key(slot) + ":wait-queue"
}

fn channel(locker: usize) -> String {
    format!("{CHANNEL_PREFIX}{locker:018}")
}

#[test]
fn model_matches_the_script_for_a_choice_of_slots() {
    let Some(mut pair) = Pair::start() else { return };
    let mut rng = Random(1);
    for step in 0..2_000 {
        if step == 1_500 {
            let reply = pair.server.command(&["ACL", "SETUSER", "default", "-mget"]).unwrap();
            assert!(!matches!(reply, Answer::Error(_)), "{reply:?}");
        }
        pair.step(&mut rng);
    }
    let all = ["many copies", "not relayed", "relayed", "several calls", "two pools"];
    assert_eq!(pair.seen, all.into());
}

/// With 100 dead waiters, the live one is in the tail of the line.
#[test]
fn waiter_behind_dead_ones_is_called_before_a_later_waiter_for_one_slot() {
    for dead in [1, 2, 5, 100] {
        let Some(mut pair) = Pair::start() else { return };
        (1..=2).for_each(|locker| pair.set_subscribed(locker, true));
        (0..SLOTS).for_each(|slot| pair.write(&key(slot), Some((HOLDER, 2_000))));
        let ticket = |index| Ticket::new(START_MICROS + index, if index < dead { 1 } else { 2 }, 0);
        (0..=dead).for_each(|index| pair.call(SLOTS - 1, ticket(index), Some(("join", SLOTS))));
        pair.call(0, ticket(dead + 1), Some(("join", 1)));
        pair.set_subscribed(1, false);
        pair.run(&[Script::Batch.source(), "1", &key(0), HOLDER]);
        let (queue, _) = stored(&pair.server, &queue_key(0)).unwrap();
        assert!(queue.contains(&format!("{} x4 push called", ticket(dead))), "{dead}: {queue}");
        assert!(!pair.seen.contains("several calls"), "{dead}");
    }
}

/// The other waiters for the last slot fill the front of its queue.
#[test]
fn waiter_behind_many_waiters_for_the_last_slot_is_called_for_another() {
    let Some(mut pair) = Pair::start() else { return };
    pair.set_subscribed(1, true);
    (0..SLOTS).for_each(|slot| pair.write(&key(slot), Some((HOLDER, 2_000))));
    let ticket = |index| Ticket::new(START_MICROS + index, 1, 0);
    (0..9).for_each(|index| pair.call(SLOTS - 1, ticket(index), Some(("join", 1))));
    pair.call(SLOTS - 1, ticket(9), Some(("join", SLOTS)));
    pair.run(&[Script::Batch.source(), "1", &key(0), HOLDER]);
    let (queue, _) = stored(&pair.server, &queue_key(0)).expect("the waiter has a copy");
    assert!(queue.contains(&format!("{} x4 push called", ticket(9))), "{queue}");
}

/// The waiters behind those for the last slot are in the tail, and must get copies in turn.
#[test]
fn waiters_in_the_tail_of_a_line_are_called_for_another_slot() {
    let Some(mut pair) = Pair::start() else { return };
    pair.set_subscribed(1, true);
    (0..SLOTS).for_each(|slot| pair.write(&key(slot), Some((HOLDER, 2_000))));
    let ticket = |index| Ticket::new(START_MICROS + index, 1, 0);
    pair.call(SLOTS - 1, ticket(0), Some(("join", SLOTS)));
    (1..25).for_each(|index| pair.call(SLOTS - 1, ticket(index), Some(("join", 1))));
    (25..30).for_each(|index| pair.call(SLOTS - 1, ticket(index), Some(("join", SLOTS))));
    for index in [0].into_iter().chain(25..30) {
        pair.run(&[Script::Batch.source(), "1", &key(0), HOLDER]);
        let (queue, _) = stored(&pair.server, &queue_key(0)).expect("the waiter has a copy");
        assert!(queue.contains(&format!("{} x4 push called", ticket(index))), "{index}: {queue}");
        pair.call(0, ticket(index), Some(("claim", SLOTS)));
        pair.write(&key(0), Some((HOLDER, 2_000)));
        pair.call(SLOTS - 1, ticket(index), None);
        pair.compare_keys();
    }
}

/// The third waiter takes the script's short path, unless the first slot has lost its copies.
#[test]
fn model_matches_the_script_for_joins_at_the_back_of_a_line() {
    for lost_before in [None, Some(2), Some(40)] {
        let Some(mut pair) = Pair::start() else { return };
        pair.set_subscribed(1, true);
        (0..SLOTS).for_each(|slot| pair.write(&key(slot), Some((HOLDER, 2_000))));
        for index in 0..42 {
            if lost_before == Some(index) {
                pair.write(&queue_key(0), None);
            }
            pair.call(SLOTS - 1, Ticket::new(START_MICROS + index, 1, 0), Some(("join", SLOTS)));
            pair.compare_keys();
        }
        // A waiter that has joined all queues is not relayed by another slot's.
        for index in 42..46 {
            pair.call(1, Ticket::new(START_MICROS + index, 1, 0), Some(("join", SLOTS)));
            pair.compare_keys();
        }
    }
}

const SLOTS: u64 = 4;
const WAITERS: u64 = 10;
const START_MICROS: u64 = 1_750_000_000_123_000;
const HOLDER: &str = "0123456789abcdef0123456789abcdef01234567";
