//! The wait queue's scripts, on the in-memory server.
//!
//! Each call runs twice: with the short paths for common cases, and with only the general rules. Both
//! must have the same reply, messages and stored data.

mod pool;
mod queue;

use std::collections::BTreeSet;

use quorlock::internal::{queue::CHANNEL_PREFIX, script::Script, time::Time};
use test_support::{
    model::{pubsub, server::Server},
    ms,
};

struct Twins {
    shipped: Server,
    general: Server,
    now: Time,
    /// The words of each reply and message so far, each after "short" if a short path has sent it.
    seen: BTreeSet<String>,
    /// The messages of the latest call.
    messages: String,
}

impl Twins {
    fn new() -> Self {
        let mut server = Server::new("run");
        server.pubsub.subscribe(0, "general");
        let (now, seen, messages) = Default::default();
        Self { shipped: server.clone(), general: server, now, seen, messages }
    }

    fn change(&mut self, change: impl Fn(&mut Server, Time)) {
        change(&mut self.shipped, self.now);
        change(&mut self.general, self.now);
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now.after(ms(millis));
    }

    fn hold(&mut self, key: &str, value: &str) {
        self.change(|server, now| server.hold(now, key.as_bytes(), value.as_bytes(), 2_000));
    }

    fn delete(&mut self, key: &str) {
        self.change(|server, _| server.remove(key.as_bytes()));
    }

    /// Connects or disconnects `locker`, which must not be zero.
    fn set_subscribed(&mut self, locker: u64, is_subscribed: bool) {
        self.change(|server, _| match is_subscribed {
            true => _ = server.pubsub.subscribe(locker as usize, &channel(locker)),
            false => server.pubsub.disconnect(locker as usize),
        });
    }

    /// Returns a ticket of `locker` that arrives `micros` after the current millisecond.
    fn ticket(&self, micros: u64, locker: u64) -> String {
        format!("{:016}{locker:018}000000", self.shipped.date(self.now) * 1000 + micros)
    }

    fn stored(&self, key: &str) -> String {
        let value = self.shipped.live(self.now, key.as_bytes());
        value.map_or_default(|(value, _)| String::from_utf8_lossy(value).into())
    }

    /// Calls the queue script for the lock `key` with `args`.
    fn call(&mut self, key: &str, args: &str) -> String {
        self.run(Script::Queue, &format!("3 {key} {key}:wait-queue {key}:fencing-counter {args}"))
    }

    /// Runs `script` with the words of `args` on both servers, and returns the reply.
    fn run(&mut self, script: Script, args: &str) -> String {
        let marked = prefixed(script.source(), "run_general", "redis.call('PUBLISH','general','')");
        let skip = |source: String, name| prefixed(&source, name, "do return end");
        let general =
            ["hand_off", "join_at_back", "leave_front"].into_iter().fold(marked.clone(), skip);
        let (reply, pushes) = eval(&mut self.shipped, self.now, &marked, args);
        let (expected, expected_pushes) = eval(&mut self.general, self.now, &general, args);
        let is_short = pushes.iter().all(|(receiver, _)| *receiver != 0);
        self.messages = notices(pushes);
        assert_eq!((&reply, &self.messages), (&expected, &notices(expected_pushes)), "{args}");
        assert_eq!(self.contents(&self.shipped), self.contents(&self.general), "{args}");
        self.assert_calls_stand(args);
        let words = reply.split_whitespace().chain(self.messages.split_whitespace());
        let path = if is_short { "short " } else { "" };
        self.seen.extend(words.filter(|word| word.len() < 10).map(|word| format!("{path}{word}")));
        reply
    }

    fn contents(&self, server: &Server) -> String {
        let live = server.keys.iter().filter(|(_, (_, until))| self.now <= *until);
        let line = |(key, (value, until)): (&Vec<u8>, &(Vec<u8>, Time))| {
            format!("{} {} {until:?}\n", key.escape_ascii(), value.escape_ascii())
        };
        let tails = server.sets.values().filter(|(_, until)| self.now <= *until);
        let tails = tails.flat_map(|(members, _)| members).map(|it| it.escape_ascii().to_string());
        live.map(line).chain(tails).collect::<String>() + &format!("{:?}", server.hashes)
    }

    /// Asserts that no called waiter was last told to wait. Nothing would call it again.
    fn assert_calls_stand(&self, args: &str) {
        for (key, (queue, _)) in self.shipped.queues() {
            let lock = String::from_utf8(key).unwrap().replace(":wait-queue", "");
            for entry in queue.entries.iter().filter(|entry| entry.is_called) {
                let told: Vec<_> = self.messages.split(&entry.ticket.to_string()).skip(1).collect();
                let last = told.iter().rfind(|it| it.lines().nth(1) == Some(&lock));
                assert!(last.is_none_or(|notice| notice.starts_with(" turn ")), "{args}: {last:?}");
            }
        }
    }
}

/// Inserts `code` at the start of the function `name`, if the script has it.
fn prefixed(source: &str, name: &str, code: &str) -> String {
    let Some(start) = source.find(&format!("local function {name}(")) else { return source.into() };
    let (head, body) = source.split_at(start + source[start..].find(')').unwrap() + 1);
    format!("{head} {code} {body}")
}

type Pushes = Vec<(usize, Vec<u8>)>;

fn eval(server: &mut Server, now: Time, source: &str, args: &str) -> (String, Pushes) {
    let words = ["EVAL", source].into_iter().chain(args.split(' '));
    let reply = server.execute(now, &Vec::from_iter(words.map(str::as_bytes)));
    (String::from_utf8(reply).unwrap(), server.pubsub.take_pushes())
}

/// Returns the messages for lockers, without the empty ones that test a connection.
fn notices(mut pushes: Pushes) -> String {
    pushes.retain(|(to, push)| *to != 0 && *push != pubsub::message(&channel(*to as u64), b""));
    pushes.sort_by_key(|(receiver, _)| *receiver);
    String::from_utf8(pushes.into_iter().flat_map(|(_, push)| push).collect()).unwrap()
}

fn channel(locker: u64) -> String {
    format!("{CHANNEL_PREFIX}{locker:018}")
}

const HOLDER: &str = "0123456789abcdef0123456789abcdef01234567";
