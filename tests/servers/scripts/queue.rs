//! Differential test of the wait queue's model against `lua/queue.lua` on real servers.
//!
//! Both get the same random calls, and must have equal replies, messages and state after each one.
//! A prelude gives the script the test's clock and records expiry times instead of setting them.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    os::unix::net::UnixStream,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    time::Duration,
};

use quorlock::{
    Drift, Token,
    internal::{
        command::Invocation,
        kind::Sharing,
        queue::{self, CHANNEL_PREFIX, Call, Entry, Offer, Operation, Peer, Ticket},
        time::Time,
        ttl::Ttl,
    },
    testing::{Answer as Reply, Server},
};
use test_support::{
    model::{
        command::{Command, RawCommand},
        list::millis,
        queue::waiters::{self, Mode, Queue},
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
    now: Time,
    /// The subscribed connection of each locker, if it has one.
    subscribers: [Option<UnixStream>; LOCKERS],
    has_resp3: bool,
    waiters: Vec<Waiter>,
    /// The kinds of replies and messages that have occurred.
    seen: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Waiter {
    ticket: Ticket,
    sharing: Sharing,
    max_holders: u32,
    token: Token,
}

impl Pair {
    fn start(program: Option<PathBuf>) -> Self {
        let builder = program.into_iter().fold(Server::builder(), |it, path| it.binary(path));
        let server = builder.start().unwrap();
        let run_id = counters::run_id(&server);
        Self {
            has_resp3: !matches!(server.command(&["ACL", "WHOAMI"]).unwrap(), Reply::Error(_)),
            server,
            model: Model::new(&run_id),
            run_id,
            now: Time::from_nanos(1_750_000_000_123_000_000),
            subscribers: Default::default(),
            waiters: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Applies one random operation to the server and the model, and returns its description.
    fn step(&mut self, rng: &mut Random) -> String {
        if self.waiters.is_empty() {
            self.waiters = draw_waiters(self.now, rng);
        }
        match rng.below(100) {
            0..12 => self.pass(rng.pick(&[1, 1, 49, 50, 51, 299, 300, 301, 375, 376, 750, 751])),
            12..22 => self.write(LOCK, None),
            22..27 => {
                let value = self.lock_value(rng);
                self.write(LOCK, Some((&value, rng.pick(&[400, 2_000]))))
            }
            27..33 => self.toggle_subscriber(rng.below(LOCKERS as u64) as usize, rng),
            33 | 34 => {
                self.model.queue_markers.clear();
                self.model.contention_markers.insert(LOCK.into());
                self.set(MARKER, Some(("1", FOREVER_MS)));
                "an older client sets the marker".into()
            }
            35 => {
                let counter = counters::meddle(&self.server, COUNTER, &self.run_id, rng);
                self.model.counters.insert(COUNTER.into(), counter);
                format!("the counter is now {counter:?}")
            }
            36 if self.has_resp3 => {
                self.model.pubsub.is_denied = rng.permille(300);
                let rule = if self.model.pubsub.is_denied { "-publish" } else { "+publish" };
                self.ask(&["ACL", "SETUSER", "default", rule]);
                rule.into()
            }
            37 | 38 => self.restart_queue(rng),
            _ => self.call(rng),
        }
    }

    /// Advances the test's clock, and deletes the server's keys that have expired by it.
    fn pass(&mut self, time_ms: u64) -> String {
        self.now = self.now.after(Duration::from_millis(time_ms));
        for key in [LOCK, QUEUE, MARKER] {
            if self.stored(key).is_some_and(|(_, until)| until < millis(self.now)) {
                self.set(key, None);
            }
        }
        format!("{time_ms} ms pass")
    }

    /// Returns a value that a client could have written to the lock's key.
    fn lock_value(&self, rng: &mut Random) -> String {
        let admitted = self.model.queues.get(QUEUE.as_bytes()).and_then(|(it, _)| it.admitted);
        let other = rng.pick(&self.waiters).token;
        let token = admitted.filter(|_| rng.coin()).map_or(other, |(_, token)| token);
        let (token, now) = (token.as_str(), millis(self.now));
        let (heading, kind) = rng.pick(&[("shared:1", 'r'), ("permits:1", 'p')]);
        match rng.below(6) {
            0 | 1 => token.into(),
            2 => rng.pick(&["another library's value", "shared:1", "shared:2\nr 1 1 a"]).into(),
            3 => format!("{heading}\n{kind} 0 2000 {token}"),
            _ => (0..rng.between(1, 3)).fold(heading.into(), |list, index| {
                let (kind, ends) = (rng.pick(&[kind, kind, 'w']), now + rng.pick(&[1, 400, 1_999]));
                format!("{list}\n{kind} {ends} {now} {index}{}", &token[1..])
            }),
        }
    }

    fn toggle_subscriber(&mut self, locker: usize, rng: &mut Random) -> String {
        if !self.has_resp3 || self.model.pubsub.is_denied {
            return "nothing happens".into();
        }
        if let Some(mut stream) = self.subscribers[locker].take_if(|_| rng.permille(400)) {
            exchange(&mut stream, "UNSUBSCRIBE\r\n");
            self.model.pubsub.disconnect(locker);
            return format!("locker {locker} goes away");
        }
        let stream = self.subscribers[locker].get_or_insert_with(|| {
            let mut stream = UnixStream::connect(self.server.socket_path()).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            exchange(&mut stream, "HELLO 3\r\n");
            stream
        });
        let channel = format!("{CHANNEL_PREFIX}{locker:018}");
        let confirmation = exchange(stream, &format!("SUBSCRIBE {channel}\r\n"));
        assert_eq!(confirmation.as_bytes(), self.model.pubsub.subscribe(locker, &channel));
        format!("locker {locker} subscribes")
    }

    /// Replaces the queue with none, a foreign value or a long one, and draws new waiters.
    fn restart_queue(&mut self, rng: &mut Random) -> String {
        self.waiters = draw_waiters(self.now, rng);
        self.model.queues.clear();
        self.model.counters.clear();
        self.ask(&["DEL", COUNTER]);
        self.write(QUEUE, None);
        let (count, label_len) = match rng.below(12) {
            0 => return self.write(QUEUE, Some(("queue:2 0 - -", 300))),
            1 => (1_100, 0),
            // About `OFFER_BYTES_MAX` before the last waiters, and about `QUEUE_BYTES_MAX` in all.
            2 => (rng.between(68, 76), 100),
            3 => (rng.between(242, 247), 1_000),
            _ => return "the queue is deleted".into(),
        };
        let micros = self.waiters[rng.below(3) as usize].ticket.micros + 1;
        let entries = (0..count).map(|index| waiters::Entry {
            ticket: Ticket::new(micros + index, rng.below(LOCKERS as u64), 0),
            mode: Mode { kind: rng.pick(&['x', 'x', 'r']), limit: 1 },
            is_subscribed: rng.permille(900),
            is_called: false,
            seen: millis(self.now),
            due: 0,
            offer: None,
            label: "l".repeat(label_len),
        });
        let queue = Queue { entries: entries.collect(), ..Queue::default() };
        self.set(QUEUE, Some((&queue.to_string(), 3_000)));
        self.model.queues.insert(QUEUE.into(), (queue, self.now.after(Duration::from_secs(3))));
        format!("the queue has {count} other waiters")
    }

    /// Runs one random call on the server and the model, and compares the replies and messages.
    fn call(&mut self, rng: &mut Random) -> String {
        let index = rng.below(self.waiters.len() as u64) as usize;
        if rng.permille(200) {
            self.waiters[index].token = draw_token(rng);
        }
        let wire = encode(self.waiters[index], self.has_resp3, &self.run_id, rng);
        let words = RawCommand::next(&mut &*wire).unwrap();
        self.model.clock = i64::try_from(self.now.as_nanos() / 1000).unwrap();
        let expected = self.model.execute(self.now, &Command::parse(&words));

        let mut words: Vec<_> = words.iter().map(|it| std::str::from_utf8(it).unwrap()).collect();
        let script = format!("local NOW = {}\n{PRELUDE}\n{}", millis(self.now), words[1]);
        words[1] = &script;
        let what = words[2..].join(" ");
        let reply = match self.ask(&words) {
            Reply::Text(text) => format!("${}\r\n{text}\r\n", text.len()),
            Reply::Error(text) => format!("-{text}\r\n"),
            reply => panic!("{what}: {reply:?}"),
        };
        assert_eq!(reply, String::from_utf8(expected).unwrap(), "{what}");
        self.note("reply", &reply);

        let pushes = self.model.pubsub.take_pushes();
        for locker in 0..LOCKERS {
            let Some(stream) = &mut self.subscribers[locker] else { continue };
            let received = exchange(stream, "");
            let expected = pushes.iter().filter(|(receiver, _)| *receiver == locker);
            let expected: Vec<_> = expected.flat_map(|(_, push)| push).copied().collect();
            assert_eq!(received, String::from_utf8(expected).unwrap(), "{what}: locker {locker}");
            self.note("push", &received);
        }
        format!("{what}: {reply:?}")
    }

    /// Records the kinds of notices in `text`.
    fn note(&mut self, source: &str, text: &str) {
        let kinds = COVERED.iter().filter_map(|kind| kind.strip_prefix(source));
        let found = kinds.filter(|kind| text.contains(kind));
        self.seen.extend(found.map(|kind| format!("{source}{kind}")));
    }

    fn assert_equal(&mut self) {
        let live = |key: &str| {
            let (value, until) = self.model.live(self.now, key.as_bytes())?;
            Some((String::from_utf8(value.clone()).unwrap(), millis(*until)))
        };
        // The model stores no labels in the lock's key.
        let lock = self.stored(LOCK).map(|(value, until)| (value.replace(LABEL, ""), until));
        assert_eq!(lock, live(LOCK), "the lock");

        let queue = self.model.queues.get(QUEUE.as_bytes()).filter(|(_, until)| self.now <= *until);
        let has_gap = queue.is_some_and(|(queue, _)| queue.gap > 1);
        let queue = queue.map(|(queue, until)| (queue.to_string(), millis(*until)));
        assert_eq!(self.stored(QUEUE), live(QUEUE).or(queue), "the queue");

        let marker = self.stored(MARKER);
        let until = self.model.queue_markers.get(LOCK.as_bytes()).filter(|it| self.now <= **it);
        let is_set = self.model.contention_markers.contains(LOCK.as_bytes());
        assert_eq!(marker.as_ref().is_some_and(|(value, _)| value == "1"), is_set, "the marker");
        let marker = marker.filter(|_| !is_set);
        assert_eq!(marker, until.map(|until| ("queue".into(), millis(*until))), "the marker");

        let counter = self.model.counters.get(COUNTER.as_bytes()).copied().unwrap_or(Counter::NONE);
        assert_eq!(counters::read(&self.server, COUNTER, &self.run_id), counter);

        self.seen.extend(has_gap.then(|| "gap".into()));
        self.seen.extend(marker.map(|_| "marker".into()));
    }

    /// Writes or deletes an ordinary key on the server and in the model.
    fn write(&mut self, key: &str, value: Option<(&str, u64)>) -> String {
        self.set(key, value);
        match value {
            Some((value, ttl_ms)) => {
                self.model.hold(self.now, key.as_bytes(), value.as_bytes(), ttl_ms)
            }
            None => self.model.write(key.as_bytes(), None),
        }
        format!("{key} is now {value:?}")
    }

    /// Sets a key on the server to a value with a TTL in milliseconds, or deletes it.
    fn set(&self, key: &str, value: Option<(&str, u64)>) {
        let Some((value, ttl_ms)) = value else {
            self.ask(&["DEL", key]);
            return;
        };
        let until = (millis(self.now) + ttl_ms).to_string();
        self.ask(&["MSET", key, value, &format!("until:{key}"), &until]);
    }

    /// Returns the value and the recorded expiry time of a key on the server.
    fn stored(&self, key: &str) -> Option<(String, u64)> {
        let Reply::Array(both) = self.ask(&["MGET", key, &format!("until:{key}")]) else {
            panic!()
        };
        let [Reply::Text(value), Reply::Text(until)] = &both[..] else { return None };
        Some((value.clone(), until.parse().unwrap()))
    }

    fn ask(&self, words: &[&str]) -> Reply {
        self.server.command(words).unwrap()
    }
}

/// Sends inline `commands` and a `PING`, and returns everything that arrives before the `PONG`.
fn exchange(stream: &mut UnixStream, commands: &str) -> String {
    stream.write_all(format!("{commands}PING\r\n").as_bytes()).unwrap();
    let (mut received, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        if let Some(before) = received.strip_suffix(b"+PONG\r\n") {
            return String::from_utf8_lossy(before).into();
        }
        let len = stream.read(&mut buffer).unwrap();
        assert!(len > 0, "the server closed the connection");
        received.extend_from_slice(&buffer[..len]);
    }
}

/// Returns a few waiters in ticket order, which mostly want the lock in the same way.
fn draw_waiters(now: Time, rng: &mut Random) -> Vec<Waiter> {
    let modes = [Sharing::None, Sharing::None, Sharing::Readers, Sharing::Permits];
    let (usual, max_holders) = (rng.pick(&modes), rng.pick(&[1, 2, 3, 100]));
    let waiter = |index: u64| Waiter {
        ticket: Ticket::new(now.as_nanos() / 1000 + index * 2_000, rng.below(LOCKERS as u64), 7),
        sharing: if rng.permille(700) { usual } else { rng.pick(&modes) },
        max_holders,
        token: draw_token(rng),
    };
    (0..6).map(waiter).collect()
}

fn draw_token(rng: &mut Random) -> Token {
    format!("{:016x}{:024x}", rng.next(), rng.next()).parse().unwrap()
}

/// Encodes a random call that an engine could send for `waiter`.
fn encode(waiter: Waiter, has_resp3: bool, run_id: &str, rng: &mut Random) -> Vec<u8> {
    let Waiter { ticket, sharing, max_holders, token } = waiter;
    let label = if ticket.locker == 0 { LABEL.trim() } else { "" };
    let queue_ttl = Duration::from_millis(rng.pick(&[1_000, 75_000]));
    let entry = Entry { sharing, max_holders, queue_ttl, label };
    let offer = Offer {
        token,
        round: rng.below(4) as u32,
        ttl: Ttl::parse(Duration::from_millis(rng.pick(&[300, 4_000])), Drift::default()).unwrap(),
        fresh_for: Duration::from_millis(rng.pick(&[50, 300, 500])),
        fencing_block_len: rng.pick(&[0, 0, 1, 8]),
        counter_ttl: Duration::from_secs(600),
        is_new: rng.permille(700),
    };
    let operation = match rng.below(10) {
        0 | 1 => Operation::Leave,
        2 | 3 => Operation::Claim(entry, token),
        4 => Operation::Join(entry, None),
        _ => Operation::Join(entry, Some(offer).filter(|_| sharing == Sharing::None)),
    };
    let peer = Peer {
        by: Invocation::Source,
        is_cluster_mode: rng.permille(50),
        is_subscribed: has_resp3 && rng.permille(850),
        run_id: rng.pick(&["", run_id]),
    };
    let mut wire = Vec::new();
    let call = Call { key: LOCK.as_bytes(), ticket, operation };
    queue::encode(&mut wire, call, QUEUE.as_bytes(), peer);
    wire
}

/// Runs `steps` random operations, and returns the kinds of replies and messages that occurred.
fn compare(program: Option<PathBuf>, seed: u64, steps: usize) -> BTreeSet<String> {
    let (mut pair, mut rng, mut done) = (Pair::start(program), Random(seed), Vec::new());
    for _ in 0..steps {
        let result = catch_unwind(AssertUnwindSafe(|| {
            done.push(pair.step(&mut rng));
            pair.assert_equal();
        }));
        let last = &done[done.len().saturating_sub(5)..];
        assert!(result.is_ok(), "seed {seed}, after {last:#?}");
    }
    pair.seen
}

#[test]
fn model_matches_the_queue_script() {
    let can_push = Pair::start(None).has_resp3;
    let expected = COVERED.into_iter().filter(|kind| can_push || !kind.starts_with("push"));
    assert_eq!(compare(None, 1, 3_000), expected.map(String::from).collect());
}

/// Runs on the default server and on the other versions that `make test` fetched.
#[test]
#[ignore = "long: `make test-all`"]
fn long_model_matches_the_queue_script_on_all_servers() {
    let programs = std::iter::once(None).chain(programs().into_iter().map(Some));
    for (seed, program) in (2..).zip(programs) {
        assert!(compare(program, seed, 6_000).contains("reply grant"));
    }
}

/// The outcomes that a run must produce at least once.
const COVERED: [&str; 17] = [
    "gap",
    "marker",
    "push grant",
    "push held",
    "push listed",
    "push reserved",
    "push turn",
    "push yield",
    "reply another value",
    "reply busy",
    "reply full",
    "reply grant",
    "reply held",
    "reply idle",
    "reply listed",
    "reply reserved",
    "reply turn",
];

/// Replaces the server's clock with `NOW`, and keeps the expiry time of a key under `until:KEY`.
const PRELUDE: &str = "
local real = redis
local redis = {pcall = real.pcall, error_reply = real.error_reply}
function redis.call(name, key, ...)
  if name == 'TIME' then
    return {tostring(math.floor(NOW / 1000)), tostring(NOW % 1000 * 1000)}
  elseif name == 'PTTL' then
    return real.call('EXISTS', key) == 1 and real.call('GET', 'until:' .. key) - NOW or -2
  elseif name == 'SET' then
    local value, _, ttl = ...
    real.call('SET', key, value, 'PX', ttl)
    return real.call('MSET', key, value, 'until:' .. key, string.format('%.0f', NOW + ttl))
  end
  return real.call(name, key, ...)
end";

const LOCK: &str = "lock";
const QUEUE: &str = "lock:wait-queue";
const MARKER: &str = "lock:somebody-waits";
const COUNTER: &str = "lock:fencing-counter";
const LABEL: &str = " me@here:1";
const LOCKERS: usize = 4;
/// A TTL that outlasts the test's clock.
const FOREVER_MS: u64 = 1_000_000_000;
