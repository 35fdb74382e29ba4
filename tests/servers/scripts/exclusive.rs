//! Differential test of the script model against real servers, for exclusive locks.
//!
//! Both get the same random operations, and must have equal replies and equal state after each one.

use std::{
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

use quorlock::{
    internal::script::Script,
    testing::{Answer as Reply, Server},
};
use test_support::{
    model::{
        scripts::{Answer, Count, Counter, Slot},
        server::RUN,
    },
    programs,
    random::Random,
};

use crate::scripts::counters::{self, MAX, run_id, sum_up};

/// A real server and the model that it must match.
struct Pair {
    server: Server,
    model: Slot<usize>,
    run_id: String,
}

impl Pair {
    fn start(program: Option<PathBuf>) -> Self {
        let builder = Server::builder();
        let builder = program.into_iter().fold(builder, |builder, program| builder.binary(program));
        let server = builder.start().unwrap();
        let run_id = run_id(&server);
        Self { server, model: Slot { key: None, counter: Counter::NONE }, run_id }
    }

    fn ask(&self, words: &[&str]) -> Reply {
        self.server.command(words).unwrap()
    }

    fn eval(&self, script: Script, keys: usize, args: &[&str]) -> Answer {
        let count = keys.to_string();
        let words = [&["EVAL", script.source(), &count], &[KEY, COUNTER][..keys], args].concat();
        read(self.ask(&words), args[0])
    }

    /// Returns the run ID argument for a script: the real ID or an empty string, which must be
    /// equivalent.
    fn told(&self, rng: &mut Random) -> &str {
        if rng.coin() { &self.run_id } else { "" }
    }

    /// Applies one random operation to the server and the model, and returns its description.
    fn step(&mut self, rng: &mut Random) -> String {
        let token = rng.below(TOKENS.len() as u64) as usize;
        let digits = TOKENS[token];
        let number = self.some_number(rng);
        let (name, real, model) = match rng.below(16) {
            0..5 => return self.acquire(token, rng),
            5..8 => {
                let args = [digits, &number.to_string(), TTL, self.told(rng)];
                let real = self.eval(Script::Confirm, 2, &args);
                (format!("confirm {number}"), real, self.model.confirm(token, RUN, number))
            }
            8 => {
                let real = self.eval(Script::Extend, 1, &[digits, TTL]);
                ("extend".into(), real, self.model.extend(token))
            }
            9..11 => {
                let real = self.eval(Script::Release, 1, &[digits]);
                ("release".into(), real, self.model.release(token))
            }
            11 if rng.coin() => {
                let real = self.eval(Script::Repair, 1, &[digits, TTL]);
                ("repair".into(), real, self.model.repair(token, None))
            }
            11 => {
                let real = self.eval(Script::Repair, 2, &[digits, TTL, &number.to_string(), TTL]);
                (format!("repair {number}"), real, self.model.repair(token, Some(number)))
            }
            12..14 => {
                self.ask(&["DEL", KEY]);
                self.model.key = None;
                return "the key is deleted".into();
            }
            _ => return self.meddle(rng),
        };
        assert_eq!(real, model, "{name}");
        format!("{name} by {token}: {real:?}")
    }

    /// Runs an acquire on both. If the server reseeds the counter from its clock, the model gets
    /// the same seed, which must be a time within this call.
    fn acquire(&mut self, token: usize, rng: &mut Random) -> String {
        let args = [TOKENS[token], TTL, TTL, "1", "0", "1", self.told(rng)];
        let earliest = micros();
        let real = self.eval(Script::Acquire, 2, &args);
        let latest = micros();
        let seed = match real {
            Answer::Set(count) => count - 1,
            _ => earliest,
        };
        let before = self.model.counter;
        let mut seeded = false;
        let model = self.model.acquire(token, RUN, || {
            seeded = true;
            seed
        });
        assert_eq!(real, model, "acquire");
        if let (true, Counter::Hash { count, .. }, Answer::Set(_)) = (seeded, before, real) {
            let count = if let Count::Number(count) = count { count } else { 0 };
            let due = count.max(earliest)..=count.max(latest);
            assert!(due.contains(&seed), "{before:?} went on from {seed}, at {due:?}");
        }
        format!("acquire by {token}: {real:?}, from the clock: {seeded}")
    }

    /// Replaces the counter with a random value.
    fn meddle(&mut self, rng: &mut Random) -> String {
        self.model.counter = counters::meddle(&self.server, COUNTER, &self.run_id, rng);
        format!("the counter is now {:?}", self.model.counter)
    }

    /// Returns a plausible proposal, which is close to the current counter.
    fn some_number(&self, rng: &mut Random) -> i64 {
        let count = match self.model.counter {
            Counter::Hash { count: Count::Number(count), .. } => count,
            _ => 3,
        };
        (count + rng.below(5) as i64 - 2).clamp(1, MAX)
    }

    fn assert_equal(&self) {
        let key = self.model.key.map(|token| TOKENS[token].to_owned());
        assert_eq!(self.server.get(KEY).unwrap(), key);
        if key.is_some() {
            let ttl = self.ask(&["PTTL", KEY]);
            assert!(matches!(ttl, Reply::Integer(1..=600_000)), "{ttl:?}");
        }
        let counter = counters::read(&self.server, COUNTER, &self.run_id);
        assert_eq!(counter, self.model.counter);
    }
}

/// Parses a script's reply, and checks that any token prefix in it belongs to `token`.
fn read(reply: Reply, token: &str) -> Answer {
    let text = match reply {
        Reply::Integer(number) => return Answer::Number(number),
        // Servers before version 7 add the script location to the error.
        Reply::Error(text) if text.contains("WRONGTYPE") => return Answer::WrongType,
        Reply::Error(text) if text.starts_with("FENCING ") => return Answer::CounterError,
        Reply::Text(text) => sum_up(&text),
        reply => panic!("{reply:?}"),
    };
    let words: Vec<_> = text.split(' ').collect();
    assert_eq!(*words.last().unwrap(), &token[..8]);
    match words[..] {
        ["set", count, _] => Answer::Set(count.parse().unwrap()),
        ["taken", _] => Answer::Taken,
        ["count", count, _] => Answer::Count(count.parse().unwrap()),
        ["gone", _] => Answer::Gone,
        _ => panic!("{text}"),
    }
}

fn micros() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as i64
}

/// Runs on the default server and on the other versions that `make test` fetched.
#[test]
#[ignore = "long: `make test-all`"]
fn long_model_matches_the_scripts_for_exclusive_locks() {
    let programs = programs().into_iter().map(Some);
    for program in std::iter::once(None).chain(programs) {
        let mut pair = Pair::start(program);
        let seed = micros() as u64;
        let mut rng = Random(seed);
        let mut done = Vec::new();
        for _ in 0..OPERATIONS {
            done.push(pair.step(&mut rng));
            let result = std::panic::catch_unwind(|| pair.assert_equal());
            let last = &done[done.len().saturating_sub(5)..];
            assert!(result.is_ok(), "seed {seed}, after {last:#?}");
        }
        for way in ["Set(", "Taken", "Count(", "Gone", "CounterError", "WrongType", "clock: true"] {
            let count = done.iter().filter(|what| what.contains(way)).count();
            assert!(count > 0, "nothing came to {way} with seed {seed}");
        }
    }
}

const KEY: &str = "lock:r";
const COUNTER: &str = "lock:r:fence";
const TTL: &str = "600000";
const TOKENS: [&str; 3] = [
    "a000000000000000000000000000000000000000",
    "b000000000000000000000000000000000000000",
    "c000000000000000000000000000000000000000",
];
const OPERATIONS: usize = 4000;
