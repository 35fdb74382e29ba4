//! Differential test of the script model against real servers, for all lock kinds.
//!
//! Both get the same random commands, and must have equal replies and equal state after each one.
//! The test substitutes its own time into the scripts, so both see the same clock and no waiting is
//! needed.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    time::Duration,
};

use quorlock::{
    Drift,
    internal::{
        command::{CommandArgs, ExtendStep, Invocation, ScriptArgs, Verb, encode},
        kind::LockKind,
        lease::COUNTER_SUFFIX,
        names,
        script::Script,
        time::Time,
        ttl::Ttl,
    },
    testing::{Answer as Reply, Server},
};
use test_support::{
    model::{
        command::{Command, KeyAndToken, RawCommand},
        list::List,
        scripts::Counter,
        server::Server as Model,
    },
    programs,
    random::Random,
};

use crate::scripts::counters;

/// A real server and the model that it must match.
struct Pair {
    server: Server,
    model: Model,
    run_id: String,
    now_ms: u64,
    last: Lock,
}

/// A lock that a client holds or requests.
#[derive(Clone)]
struct Lock {
    kind: LockKind,
    key: Vec<u8>,
    token: &'static str,
}

impl Pair {
    fn start(program: Option<PathBuf>) -> Self {
        let builder = Server::builder();
        let builder = program.into_iter().fold(builder, |builder, program| builder.binary(program));
        let server = builder.start().unwrap();
        let run_id = counters::run_id(&server);
        Self {
            server,
            model: Model::new(&run_id),
            run_id,
            now_ms: 1_750_000_000_123,
            last: Lock::draw(&mut Random(0)),
        }
    }

    fn now(&self) -> Time {
        Time::from_nanos(self.now_ms * 1_000_000)
    }

    /// Applies one random operation to the server and the model, and returns its description.
    fn step(&mut self, rng: &mut Random) -> String {
        match rng.below(40) {
            0..5 => {
                let time = rng.pick(&[1, 9, 10, 11, 50_000, 99_999, 100_000, 100_001, 200_000]);
                self.pass(time);
                format!("{time} ms pass")
            }
            5 => {
                for key in KEYS {
                    self.server.command(&["DEL", key]).unwrap();
                    self.model.write(key.as_bytes(), None);
                }
                "all keys are deleted".into()
            }
            6 => {
                let name =
                    format!("{}{}", rng.pick(&KEYS), std::str::from_utf8(COUNTER_SUFFIX).unwrap());
                let counter = counters::meddle(&self.server, &name, &self.run_id, rng);
                self.model.counters.insert(name.clone().into(), counter);
                format!("{name} is now {counter:?}")
            }
            7 => {
                let key = rng.pick(&KEYS);
                let value = foreign(self.now_ms, rng);
                // The key expires with its last holder, as it does when a client writes it.
                let soon = self.now().after(Duration::from_millis(50_000));
                let list = List::read(self.now(), (value.as_bytes(), soon), "").written("");
                let until = list.map_or(soon, |(_, until)| until);
                let left = until.since(self.now()).as_millis() + SPARE_MS;
                self.server.command(&["SET", key, &value, "PX", &left.to_string()]).unwrap();
                self.model.write(key.as_bytes(), Some((value.clone().into(), until)));
                self.forget_stamps(key);
                format!("somebody writes {value:?} to {key}")
            }
            8 => self.reserve(rng),
            _ => self.ask(rng),
        }
    }

    /// Adds a reservation to a holder list, as the wait queue does.
    fn reserve(&mut self, rng: &mut Random) -> String {
        let (key, now) = (rng.pick(&KEYS[..2]), self.now());
        let (mut heading, mut list) = (rng.pick(&["shared:1", "permits:1"]), List::default());
        if let Some((value, until)) = self.model.live(now, key.as_bytes()) {
            let is_its = |heading: &&str| value.starts_with(format!("{heading}\n").as_bytes());
            let Some(its) = ["shared:1", "permits:1"].into_iter().find(is_its) else {
                return format!("{key} holds no list");
            };
            (heading, list) = (its, List::read(now, (value, *until), ""));
        }
        let since = self.now_ms - rng.pick(&[0, 10, 20]);
        list.add(now, 'w', rng.pick(&[1, 50_000]), &format!("{since} {}", "0".repeat(40)));
        let (value, until) = list.written(heading).unwrap();
        let (text, left) = (String::from_utf8_lossy(&value), until.since(now).as_millis());
        self.server.command(&["SET", key, &text, "PX", &(left + SPARE_MS).to_string()]).unwrap();
        let description = format!("a waiter writes {text:?} to {key}");
        self.model.write(key.as_bytes(), Some((value, until)));
        self.forget_stamps(key);
        description
    }

    fn forget_stamps(&mut self, key: &str) {
        self.model.stamps.retain(|holder, _| holder.key != key.as_bytes());
        self.model.lost.retain(|holder| holder.key != key.as_bytes());
    }

    /// Asserts that the live holders in the `value` of `key` have the model's stamps and marks.
    fn assert_stamps(&mut self, key: &str, value: &str, until: Time) {
        // Any command makes the model drop the stamps of expired holders.
        self.model.execute(self.now(), &Command::Probe);
        let live = self.meaning(value, until);
        for token in TOKENS {
            let holder = KeyAndToken { key: key.into(), token: token.into() };
            let is_stamped = live.contains(&format!("{token}{STAMP}"));
            assert_eq!(is_stamped, self.model.stamps.contains_key(&holder), "{key}: {value}");
            let is_lost = live.replace(STAMP, "").contains(&format!("{token}{LOST}"));
            assert_eq!(is_lost, self.model.lost.contains(&holder), "{key}: {value}");
        }
    }

    /// Advances the test's time by `time` milliseconds, and adjusts the server's expiries to match.
    fn pass(&mut self, time: u64) {
        self.now_ms += time;
        for key in KEYS {
            match self.left(key) {
                Some(left) => {
                    self.server.command(&["PEXPIRE", key, &(left + SPARE_MS).to_string()]).unwrap()
                }
                None => self.server.command(&["DEL", key]).unwrap(),
            };
        }
    }

    fn left(&self, key: &str) -> Option<u128> {
        let there = self.model.live(self.now(), key.as_bytes());
        there.map(|(_, until)| until.since(self.now()).as_millis())
    }

    /// Runs one random command on the server and the model, and compares the replies.
    fn ask(&mut self, rng: &mut Random) -> String {
        if rng.permille(300) {
            self.last = Lock::draw(rng);
        }
        let wire = command(&self.last, &self.run_id, rng);
        let words = RawCommand::next(&mut &*wire).unwrap();
        let (asked, asked_in) = (Command::parse(&words), words[1]);
        let left = self.left(std::str::from_utf8(words[3]).unwrap()).unwrap_or(0);
        let lefts = KEYS.map(|key| format!("{key}={}", self.left(key).unwrap_or(0))).join(",");
        self.model.clock = i64::try_from(self.now_ms * 1000).unwrap();
        let expected = self.model.execute(self.now(), &asked);
        let (seconds, micros) = (self.now_ms / 1000, self.now_ms % 1000 * 1000);
        let time = format!("({{'{seconds}','{micros}'}})");
        let edits = [
            ("redis.call('TIME')", time),
            ("redis.call('PTTL', KEYS[1])", left.to_string()),
            ("redis.call('PTTL', key or KEYS[1])", left.to_string()),
            ("redis.call('PTTL',key or KEYS[1])", left.to_string()),
            ("redis.pcall('PTTL', key)", format!("({{{lefts}}})[key]")),
            (
                "function update_key(key,old,new,ttl)",
                format!("function update_key(key,old,new,ttl) ttl=('%.0f'):format(ttl+{SPARE_MS})"),
            ),
            ("(others, key_ttl)", format!("(others, '{}')", left + SPARE_MS)),
            ("ends - now + 1", format!("ends - now + 1 + {SPARE_MS}")),
        ];
        // Some scripts are sent without needless spaces.
        let told = |word: &&[u8]| {
            edits.iter().fold(String::from_utf8_lossy(word).into_owned(), |word, (old, new)| {
                word.replace(old, new).replace(&old.replace(' ', ""), new)
            })
        };
        let words: Vec<_> = words.iter().map(told).collect();
        let words: Vec<_> = words.iter().map(|word| &**word).collect();
        let reply = said(self.server.command(&words).unwrap());
        let what = format!("{} {}: {reply}", name(asked_in), words[2..].join(" "));
        assert_eq!(reply, text(&expected), "{what}");
        what
    }

    fn assert_equal(&mut self) {
        for key in KEYS {
            let value = self.server.get(key).unwrap().map(|value| value.replace(LABEL, ""));
            let expected = self.model.live(self.now(), key.as_bytes());
            let until = expected.map_or_else(|| self.now(), |(_, until)| *until);
            let expected = expected.map(|(value, _)| String::from_utf8_lossy(value).into_owned());
            self.assert_stamps(key, value.as_deref().unwrap_or_default(), until);
            let value = value.map(|value| value.replace(STAMP, "").replace(LOST, ""));
            let meant = |value: Option<String>| value.map(|value| self.meaning(&value, until));
            assert_eq!(meant(value.clone()), meant(expected), "{key}");
            // The model drops expired entries earlier, and the release of one shows whether it is
            // still stored. Both must therefore start each step with the same bytes.
            self.model.write(key.as_bytes(), value.map(|value| (value.into(), until)));
            if let Some(left) = self.left(key) {
                let Reply::Integer(real) = self.server.command(&["PTTL", key]).unwrap() else {
                    panic!()
                };
                // Some real time has also passed on the server.
                let real = u128::try_from(real).unwrap();
                let passed = (left + 2 * SPARE_MS - real) % SPARE_MS;
                assert!(passed <= SLACK_MS, "{key}: {real} of {left} ms");
            }
            let name = [key.as_bytes(), COUNTER_SUFFIX].concat();
            let expected = self.model.counters.get(&name).copied().unwrap_or(Counter::NONE);
            let name = String::from_utf8(name).unwrap();
            assert_eq!(counters::read(&self.server, &name, &self.run_id), expected, "{name}");
        }
    }
}

impl Pair {
    /// Normalizes a key's value for comparison, because expired entries may or may not remain in a
    /// list.
    fn meaning(&self, value: &str, until: Time) -> String {
        match value.split_once('\n') {
            Some((what, _)) => {
                let list = List::read(self.now(), (value.as_bytes(), until), "");
                format!("{what} {list:?}")
            }
            _ => value.into(),
        }
    }
}

/// Returns the name of the script with this source, or "SET" if it is not a script.
fn name(source: &[u8]) -> String {
    let script = Script::ALL.into_iter().find(|script| script.source().as_bytes() == source);
    script.map_or_else(|| "SET".into(), |script| format!("{script:?}"))
}

impl Lock {
    fn draw(rng: &mut Random) -> Self {
        use LockKind::{Exclusive, MultiResource, Permit, Shared};
        let kind = rng.pick(&[
            Exclusive,
            Permit,
            MultiResource,
            MultiResource,
            MultiResource,
            Shared,
            Shared,
            Permit,
        ]);
        let mut key = Vec::new();
        if kind == MultiResource {
            let (first, count) = (rng.below(3) as usize, rng.pick(&[1, 2, 2, 3]));
            let of = KEYS.iter().cycle().skip(first).take(count);
            of.for_each(|name| names::push(&mut key, &[name.as_bytes()]));
        } else {
            key.extend_from_slice(rng.pick(&KEYS[..2]).as_bytes());
        }
        Self { kind, key, token: rng.pick(&TOKENS) }
    }
}

/// Encodes a random command that an engine could send for `lock`.
fn command(lock: &Lock, run_id: &str, rng: &mut Random) -> Vec<u8> {
    let &Lock { kind, ref key, token } = lock;
    let verb = match rng.below(14) {
        0..3 => rng.pick(&[Verb::Acquire, Verb::AcquireFenced]),
        3..5 => Verb::Confirm,
        5..7 | 10..12 => Verb::Extend,
        12.. => Verb::Adopt,
        7 => Verb::Repair,
        _ => Verb::Release,
    };
    let is_fenced = verb.includes_run_id() || verb != Verb::Acquire && rng.coin();
    let (mut wire, mut counter) = (Vec::new(), Vec::new());
    if kind != LockKind::Permit && is_fenced {
        kind.write_keys(&mut counter, b"", key, COUNTER_SUFFIX);
    }
    let millis = |rng: &mut Random| Duration::from_millis(rng.pick(&[100_000, 200_000, 300_000]));
    let subject = CommandArgs {
        kind,
        key,
        counter: &counter,
        counter_ttl: Duration::from_secs(600),
        token: &token.parse().unwrap(),
        label: if token == TOKENS[0] { LABEL.trim() } else { "" },
        ttl: Ttl::parse(millis(rng), Drift::default()).unwrap(),
        keep_for: if rng.permille(200) { millis(rng) } else { Duration::ZERO },
        count: rng.pick(&[1, 2, 8, 1 << 40]),
        run_id: rng.pick(&["", run_id]),
        script_args: ScriptArgs {
            lacks_hincrby: false,
            checks_key: false,
            source: (kind == LockKind::Shared && rng.coin())
                .then(|| rng.pick(&TOKENS).parse().unwrap()),
            step: rng.pick(&STEPS),
            stand_ins: rng.pick(&[0, 0, 1, 2]),
            stand_in_ttl: Duration::from_secs(50),
            fencing_block_len: rng.pick(&[1, 1, 8]),
            max_holders: rng.pick(&[1, 2, 3, 100]),
            is_lost: verb == Verb::Repair && rng.coin(),
            stores_limit: kind == LockKind::Permit && rng.permille(800),
            waited: Duration::from_millis(rng.pick(&[0, 1, 9, 10, 11, 100_000])),
            round: rng.below(3) as u32,
        },
    };
    encode(&mut wire, verb, Invocation::Source, subject);
    wire
}

/// Returns a malformed holder list: truncated, too long, or with invalid fields.
fn foreign(now_ms: u64, rng: &mut Random) -> String {
    let what =
        ["shared:1\n", "permits:1\n", "shared:1", "shared:2\n", "\n", "", "shared:1\nshared:1\n"];
    let mut list = rng.pick(&what).to_owned();
    for _ in 0..rng.pick(&[0, 1, 2, 3, 4, 5, 6, 110]) {
        let ends = now_ms + rng.pick(&[0, 1, 50_000, 100_000]);
        let other = rng.pick(&["", "-5", "1e9", "0x5", "9999999999999"]);
        let ends = if rng.coin() { ends.to_string() } else { other.into() };
        let kind = rng.pick(&["r", "r", "p", "w", "R", "x", "rr", "", "r "]);
        let token = rng.pick(&[TOKENS[0], TOKENS[1], TOKENS[2], "no token", ""]);
        // Only the wait queue writes a reservation.
        let token = if kind == "w" { "0".repeat(40) } else { token.into() };
        let end = rng.pick(&["\n", "\n", "\n", "\r\n", "!\n", " label\n", "", "\n\n"]);
        list += &format!("{kind} {ends} {} {token}{end}", now_ms - rng.below(20));
    }
    if rng.permille(300) {
        list.truncate(rng.below(list.len() as u64 + 1) as usize);
    }
    list
}

/// Converts a server's reply to text, reducing errors to their kind. Servers before version 7 add
/// the script location to an error.
fn said(reply: Reply) -> String {
    match reply {
        Reply::Error(text) => error(&text),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "null".into(),
        Reply::Text(text) => counters::sum_up(&text),
        Reply::Array(_) => panic!("no script gives an array"),
    }
}

/// Converts the model's RESP reply to text, reducing errors to their kind.
fn text(reply: &[u8]) -> String {
    let reply = std::str::from_utf8(reply).unwrap().trim_end();
    match reply.split_at(1) {
        ("-", text) => error(text),
        ("$", text) => text.split_once("\r\n").unwrap().1.into(),
        ("_", "") => "null".into(),
        (_, text) => text.into(),
    }
}

fn error(text: &str) -> String {
    let known =
        ["WRONGTYPE", "FENCING", "not an integer"].into_iter().find(|word| text.contains(word));
    known.unwrap_or_else(|| panic!("{text}")).into()
}

/// Runs on the default server and on the other versions that `make test` fetched. The variable
/// `SEED` selects other operations.
#[test]
#[ignore = "long: `make test-all`"]
fn long_model_matches_the_scripts_for_all_lock_kinds() {
    let programs = programs().into_iter().map(Some);
    let mut done = Vec::new();
    let first = std::env::var("SEED").map_or(SEED, |seed| seed.parse().unwrap());
    for (seed, program) in (first..).zip(std::iter::once(None).chain(programs)) {
        let mut pair = Pair::start(program);
        let mut rng = Random(seed);
        for _ in 0..OPERATIONS {
            let result = catch_unwind(AssertUnwindSafe(|| {
                done.push(pair.step(&mut rng));
                pair.assert_equal();
            }));
            let last = &done[done.len().saturating_sub(5)..];
            assert!(result.is_ok(), "seed {seed}, after {last:#?}");
        }
    }
    for (script, replies) in REPLIES {
        let is_said = |reply: &&&str| {
            let said = format!(": {reply}");
            done.iter().any(|what| what.starts_with(script) && what.contains(&said))
        };
        let missing: Vec<_> = replies.iter().filter(|reply| !is_said(reply)).collect();
        assert!(missing.is_empty(), "{script}never said {missing:?}");
    }
}

/// No script may modify a key that is not a string, or a list with an out-of-range expiry.
#[test]
fn scripts_leave_foreign_values_unchanged() {
    let pair = Pair::start(None);
    let endless = format!("shared:1\nr {} 1 {}\n", "9".repeat(400), "e".repeat(40));
    for key in KEYS {
        for write in [&["LPUSH", key, "x"][..], &["SET", key, &endless]] {
            KEYS.iter().for_each(|key| drop(pair.server.command(&["DEL", key]).unwrap()));
            pair.server.command(write).unwrap();
            let before = pair.server.command(&["DUMP", key]).unwrap();
            let mut rng = Random(7);
            for _ in 0..200 {
                let wire = command(&Lock::draw(&mut rng), &pair.run_id, &mut rng);
                let words = RawCommand::next(&mut &*wire).unwrap();
                let words: Vec<_> =
                    words.iter().map(|word| String::from_utf8_lossy(word)).collect();
                let words: Vec<_> = words.iter().map(|word| &**word).collect();
                pair.server.command(&words).unwrap();
                assert_eq!(pair.server.command(&["DUMP", key]).unwrap(), before, "{words:?}");
            }
        }
    }
}

#[test]
fn truncated_entry_does_not_keep_a_list_after_its_last_release() {
    let (server, token) = (Server::builder().start().unwrap(), TOKENS[0]);
    let entries = format!("r 9000000000000 1750000000000 {token}\nr 9000000000001 1750000000000 ");
    server.command(&["SET", "k", &format!("shared:1\n{entries}"), "PX", "60000"]).unwrap();
    let reply = server.command(&["EVAL", Script::ReleaseListed.source(), "1", "k", token]).unwrap();
    assert_eq!((said(reply), server.get("k").unwrap()), ("1".into(), None));
}

/// The replies that each script must produce at least once. The empty name matches any script.
const REPLIES: [(&str, &[&str]); 13] = [
    ("Acquire ", &["set", "taken"]),
    ("AcquireShared ", &["set", "taken"]),
    ("Confirm ", &["count", "gone"]),
    ("ConfirmShared ", &["count", "gone"]),
    ("ExtendAll ", &["2", "-2", "-3", "stamped"]),
    ("ExtendListed ", &["2", "-2", "-3", "stamped"]),
    ("ExtendPermit ", &["in", "gone", "stamped"]),
    ("Repair ", &["4", "-4"]),
    ("RepairListed ", &["4", "-4"]),
    ("Permit ", &["in", "taken"]),
    ("ReleaseAll ", &["1", "0", "-1"]),
    ("ReleaseListed ", &["1", "8", "0", "-1"]),
    ("", &["FENCING"]),
];

const STEPS: [ExtendStep; 5] = {
    use ExtendStep::{Commit, Prepare, Raise};
    [Raise, Prepare(1), Prepare(1), Commit(1), Commit(2)]
};
const KEYS: [&str; 3] = ["a", "b", "c"];
const STAMP: &str = " stamp 1";
const LOST: &str = " was lost";
const LABEL: &str = " me@here:1";
/// A token that ended in zeros would be taken for a stand-in.
const TOKENS: [&str; 3] = [
    "a000000000000000000000000000000000000001",
    "b000000000000000000000000000000000000001",
    "c000000000000000000000000000000000000001",
];
/// The tolerance for real time that passes on the server. It is less than any TTL.
const SLACK_MS: u128 = 40_000;
/// Extra lifetime for keys on the server, so that they never expire in real time.
const SPARE_MS: u128 = 1_000_000_000_000_000;
/// Its operations include the release of an expired entry beside another one.
const SEED: u64 = 30_149_668_585_912;
const OPERATIONS: usize = 2000;
