//! Differential test of `lua/parts/pool.lua` against its model, by the method of [`super::queue`].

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
            19..25 => self.toggle_subscriber(1 + waiter as usize % 3, rng),
            25..37 => {
                self.write(&key(slot), Some((HOLDER, 2_000)));
                self.run(&[Script::Batch.source(), "1", &key(slot), HOLDER]);
            }
            37..65 => self.call(count - 1, ticket, Some(("join", count))),
            65..69 => self.call(slot, ticket, Some(("join", 1))),
            69..73 => self.call(slot, ticket, Some(("claim", 1))),
            73..90 => self.call(count - 1, ticket, None),
            _ => self.call(slot, ticket, None),
        }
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
        let keys = ["", ":wait-queue", ":somebody-waits", ":fencing-counter"];
        let keys = keys.map(|suffix| key(slot) + suffix).join(" ");
        let arguments = match entry {
            Some(("join", count)) => format!("join {ticket} run x{count} push 5000 label -"),
            Some(_) => format!("claim {ticket} run x1 push 5000 label {HOLDER}"),
            None => format!("leave {ticket} run"),
        };
        let words = [Script::Queue.source(), "4"].into_iter().chain(keys.split(' '));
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
            let call = format!("turn 0 300 1\n{}", key(0));
            let is_relayed = words[3] != key(0) && received.replace(" 0\n", " 1\n").contains(&call);
            self.seen.extend(is_relayed.then_some("call for another slot"));
        }
        reply
    }

    fn pass(&mut self, time_ms: u64) {
        self.now = self.now.after(Duration::from_millis(time_ms));
        let markers = (0..SLOTS).map(|slot| key(slot) + ":somebody-waits");
        for key in (0..SLOTS).flat_map(|slot| [key(slot), queue_key(slot)]).chain(markers) {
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

    fn toggle_subscriber(&mut self, locker: usize, rng: &mut Random) {
        if let Some(mut stream) = self.subscribers[locker].take_if(|_| rng.permille(300)) {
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
    let server = Server::start().unwrap();
    if lacks(&server, TRACKING) {
        return;
    }
    let (model, now) = (Model::new("run"), Time::from_nanos(START_MICROS * 1000));
    let mut pair = Pair { server, model, now, subscribers: Default::default(), seen: [].into() };
    let mut rng = Random(1);
    for step in 0..1_500 {
        if step == 1_000 {
            let reply = pair.server.command(&["ACL", "SETUSER", "default", "-mget"]).unwrap();
            assert!(!matches!(reply, Answer::Error(_)), "{reply:?}");
        }
        pair.step(&mut rng);
    }
    let all = ["call for another slot", "many copies", "not relayed", "relayed", "two pools"];
    assert_eq!(pair.seen, all.into());
}

const SLOTS: u64 = 4;
const WAITERS: u64 = 10;
const START_MICROS: u64 = 1_750_000_000_123_000;
const HOLDER: &str = "0123456789abcdef0123456789abcdef01234567";
