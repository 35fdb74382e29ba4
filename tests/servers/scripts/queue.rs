//! Differential test of the wait queue's model against the scripts that update and serve a queue.
//!
//! Both get the same random calls, and must have equal replies, messages and state after each one.
//! A prelude gives the script the test's clock and records expiry times instead of setting them.

use std::{
    collections::{BTreeSet, VecDeque},
    io::{Read, Write},
    os::unix::net::UnixStream,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    slice::from_ref,
    time::Duration,
};

use quorlock::{
    Drift, Token,
    internal::{
        command::Invocation,
        kind::Sharing,
        queue::{self, CHANNEL_PREFIX, Call, Entry, Offer, Operation, Peer, Ticket},
        script::Script,
        time::Time,
        ttl::Ttl,
    },
    testing::{Answer as Reply, Server},
};
use test_support::{
    calls,
    model::{
        command::{Command, RawCommand},
        list::millis,
        pubsub,
        queue::waiters::{self, Mode, Queue},
        scripts::Counter,
        server::Server as Model,
    },
    on_all, programs,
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
    /// The connections that subscribe to all channels.
    patterns: Vec<UnixStream>,
    has_resp3: bool,
    has_shard_channels: bool,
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

/// A restriction on the server during one call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Limit {
    None,
    Memory,
    NoMget,
    OnlyLockKeys,
}

impl Limit {
    /// Returns the commands that impose and lift the restriction.
    fn commands(self) -> Option<[&'static str; 2]> {
        Some(match self {
            Self::None => return None,
            Self::Memory => ["CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"],
            Self::NoMget => ["ACL SETUSER default -mget", "ACL SETUSER default +mget"],
            Self::OnlyLockKeys => [
                "ACL SETUSER default resetkeys ~lock ~second ~until:*",
                "ACL SETUSER default allkeys",
            ],
        })
    }
}

impl Pair {
    fn start(program: Option<PathBuf>) -> Self {
        let builder = program.into_iter().fold(Server::builder(), |it, path| it.binary(path));
        let server = builder.start().unwrap();
        let run_id = counters::run_id(&server);
        Self {
            has_resp3: !matches!(server.command(&["ACL", "WHOAMI"]).unwrap(), Reply::Error(_)),
            has_shard_channels: matches!(
                server.command(&["SPUBLISH", "c", ""]),
                Ok(Reply::Integer(_))
            ),
            server,
            model: Model::new(&run_id),
            run_id,
            now: Time::from_nanos(1_750_000_000_123_000_000),
            subscribers: Default::default(),
            patterns: Vec::new(),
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
                // The key of a list outlives its holders.
                let ttl = if value.contains('\n') { 2_000 } else { rng.pick(&[400, 2_000]) };
                self.write(LOCK, Some((&value, ttl)))
            }
            27..35 => self.toggle_subscriber(draw_locker(rng) as usize, rng),
            35 => {
                let counter = counters::meddle(&self.server, COUNTER, &self.run_id, rng);
                self.model.counters.insert(COUNTER.into(), counter);
                format!("the counter is now {counter:?}")
            }
            36 if self.has_resp3 => {
                self.model.pubsub.is_denied = rng.permille(300);
                let rule = if self.model.pubsub.is_denied { "-publish" } else { "+publish" };
                self.ask(&["ACL", "SETUSER", "default", rule]);
                self.ask(&["ACL", "SETUSER", "default", &rule.replace('p', "sp")]);
                rule.into()
            }
            37 | 38 => self.restart_queue(rng),
            39 => self.serve_readers(rng),
            40 if self.has_resp3 => self.toggle_pattern(rng),
            41..48 => self.serve_offers(rng),
            48..55 => self.release(rng),
            55..58 if self.has_resp3 => self.contend(rng),
            58 | 59 => self.write(RELEASED, rng.permille(700).then_some(("1", 2_000))),
            _ => self.call(rng),
        }
    }

    /// Advances the test's clock, and deletes the server's keys that have expired by it.
    fn pass(&mut self, time_ms: u64) -> String {
        self.now = self.now.after(Duration::from_millis(time_ms));
        for key in [LOCK, SECOND, QUEUE, RELEASED] {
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
                let ends = now + rng.pick(&[1, 400, 1_999]);
                format!("{list}\n{kind} {ends} {now} {index}{}", &token[1..])
            }),
        }
    }

    fn toggle_subscriber(&mut self, locker: usize, rng: &mut Random) -> String {
        if !self.has_resp3 || self.model.pubsub.is_denied {
            return "nothing happens".into();
        }
        let channel = self.channel(locker);
        let shard = if channel.ends_with('}') { "S" } else { "" };
        if let Some(mut stream) = self.subscribers[locker - 1].take_if(|_| rng.permille(400)) {
            exchange(&mut stream, &format!("{shard}UNSUBSCRIBE\r\n"));
            self.model.pubsub.disconnect(locker);
            return format!("locker {locker} goes away");
        }
        self.subscribe(locker);
        format!("locker {locker} subscribes")
    }

    fn subscribe(&mut self, locker: usize) {
        let channel = self.channel(locker);
        let shard = if channel.ends_with('}') { "S" } else { "" };
        let stream = self.subscribers[locker - 1].get_or_insert_with(|| connect(&self.server));
        let confirmation = exchange(stream, &format!("{shard}SUBSCRIBE {channel}\r\n"));
        assert_eq!(confirmation.as_bytes(), self.model.pubsub.subscribe(locker, &channel));
    }

    /// Returns the number of the channel of `locker`. The last one uses a shard channel if it can.
    fn channel_number(&self, locker: u64) -> u16 {
        if self.has_shard_channels && locker == LOCKERS as u64 { 899 } else { 0 }
    }

    fn channel(&self, locker: usize) -> String {
        match self.channel_number(locker as u64) {
            0 => format!("{CHANNEL_PREFIX}{locker:018}"),
            number => queue::shard_channel(locker as u64, number),
        }
    }

    fn toggle_pattern(&mut self, rng: &mut Random) -> String {
        if rng.permille(400) {
            let mut stream = connect(&self.server);
            exchange(&mut stream, "PSUBSCRIBE *\r\n");
            self.patterns.push(stream);
        } else if let Some(mut stream) = self.patterns.pop() {
            exchange(&mut stream, "PUNSUBSCRIBE\r\n");
        }
        self.model.pubsub.patterns = self.patterns.len();
        format!("{} clients subscribe to all channels", self.patterns.len())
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
            8 => (260, 1_000),
            // Around the lengths at which a tail begins and a surplus moves, and far beyond them.
            4 => (rng.between(5, 12), 1),
            5 => (rng.between(70, 80), 1),
            6 | 7 => (rng.pick(&[70, 130, 200]), 1),
            _ => return "the queue is deleted".into(),
        };
        let micros = self.waiters[rng.below(3) as usize].ticket.micros + 1;
        let entry = |index| {
            let mode = Mode { kind: rng.pick(&['x', 'x', 'r']), limit: 1 };
            let is_movable = label_len == 1 && rng.permille(950);
            waiters::QueuedWaiter {
                label: "l".repeat(label_len),
                is_movable,
                ..self.entry(micros + index, mode, rng)
            }
        };
        let entries = (0..count).map(entry).collect();
        self.set_queue(entries, rng.pick(&[3, 15, 32, 200]));
        format!("the queue has {count} other waiters")
    }

    /// Serves a short queue of readers after a downgrade.
    fn serve_readers(&mut self, rng: &mut Random) -> String {
        let (count, limit) = (rng.between(1, 4), rng.pick(&[3, 100]));
        let micros = millis(self.now) * 1000;
        let mode = Mode { kind: 'r', limit };
        let entries = (0..count).map(|index| self.entry(micros + index, mode, rng)).collect();
        self.set_queue(entries, 0);
        let list = format!("shared:1\nr 0 2000 {}", draw_token(rng).as_str());
        self.write(LOCK, Some((&list, 2_000)));
        format!("{count} readers wait for {limit} places; {}", self.serve())
    }

    /// Releases the lock while waiters have offers, some of them fenced.
    fn serve_offers(&mut self, rng: &mut Random) -> String {
        let count = rng.pick(&[3, 20]);
        let usual =
            rng.pick(&[WRITER, WRITER, Mode { kind: 'r', limit: 2 }, Mode { kind: 'p', limit: 2 }]);
        let entry = |index| {
            let mode = if rng.permille(800) { usual } else { WRITER };
            let (token, block) = (draw_token(rng), rng.pick(&[0, 0, 0, 1, 8]));
            let (round, ttl_ms, fresh_ms, counter_ttl_ms) = (1, 300, 50, 600_000);
            let offer = waiters::Offer { token, round, ttl_ms, fresh_ms, block, counter_ttl_ms };
            let entry = self.entry(millis(self.now) * 1000 + index, mode, rng);
            waiters::QueuedWaiter {
                offer: entry.channel.is_some().then_some(offer),
                is_movable: true,
                ..entry
            }
        };
        let entries = (0..count).map(entry).collect();
        self.set_queue(entries, rng.between(8, 14) as usize);
        self.write(LOCK, None);
        self.pass(rng.pick(&[0, 0, 0, 50, 51]));
        format!("{count} waiters have offers; {}", self.release(rng))
    }

    /// Lets subscribed waiters of one kind join, take turns and give up, which mostly needs only
    /// the short paths.
    fn contend(&mut self, rng: &mut Random) -> String {
        self.model.queues.clear();
        self.write(QUEUE, None);
        self.write(LOCK, rng.permille(200).then_some(("another holder", 2_000)));
        if !self.model.pubsub.is_denied {
            (1..=LOCKERS).for_each(|locker| self.subscribe(locker));
        }
        let mode = rng.pick(&["x1", "x1", "p1", "p3", "r2"]);
        let (len, block) = (rng.pick(&[2, 5, 14, 20]), rng.pick(&[0, 0, 1]));
        let (mut tokens, mut done) = (VecDeque::new(), Vec::new());
        for index in 0..len + 12 {
            let token = draw_token(rng).to_string();
            // Some waiters arrive late.
            let micros = millis(self.now) * 1000 + index * 10 - rng.pick(&[0, 0, 0, 0, 25]);
            let ticket = Ticket::new(micros, draw_locker(rng), 0);
            let mode = if rng.permille(50) { "x1" } else { mode };
            let terms = rng.permille(950).then(|| format!("1,4000,500,{block},600000"));
            done.push(self.join(ticket, mode, &token, terms.as_deref()));
            self.assert_equal();
            tokens.push_back(token);
            if index >= len {
                self.pass(rng.pick(&[0, 0, 1, 1, 51, 251]));
                done.push(self.end_hold(&tokens.pop_front().unwrap(), rng));
                self.assert_equal();
            }
            if index >= len && rng.permille(300) {
                done.extend(self.leave_front(rng));
                self.assert_equal();
            }
        }
        format!("{done:#?}")
    }

    /// Makes the first waiter leave the queue, if there is one.
    fn leave_front(&mut self, rng: &mut Random) -> Option<String> {
        let (queue, _) = self.model.queues.get(QUEUE.as_bytes())?;
        let ticket = queue.entries.first()?.ticket.to_string();
        let words =
            ["EVAL", Script::Queue.source(), "3", LOCK, QUEUE, COUNTER, "leave", &ticket, ""];
        let limit = if rng.permille(100) { Limit::Memory } else { Limit::None };
        Some(self.run("leave", &words, limit))
    }

    /// Joins the queue as a subscribed waiter, with a new offer if there are `terms`.
    fn join(&mut self, ticket: Ticket, mode: &str, token: &str, terms: Option<&str>) -> String {
        let wake = match self.channel_number(ticket.locker) {
            0 => "push".into(),
            number => number.to_string(),
        };
        let (source, ticket) = (Script::Queue.source(), ticket.to_string());
        let mut words = vec!["EVAL", source, "3", LOCK, QUEUE, COUNTER];
        words.extend(["join", &ticket, "", mode, &wake, "5000", ""]);
        match terms {
            Some(terms) => words.extend([token, terms, "1"]),
            None => words.push("-"),
        }
        self.run("reply", &words, Limit::None)
    }

    /// Releases `token` if it holds the lock, and serves the queue.
    fn end_hold(&mut self, token: &str, rng: &mut Random) -> String {
        let is_listed = self.stored(LOCK).is_some_and(|(value, _)| value.contains('\n'));
        if rng.coin() {
            let form = match is_listed {
                true => Some("listed"),
                false => rng.pick(&[None, None, None, Some("all"), Some("any")]),
            };
            let keys =
                if is_listed || form.is_none() { &["1", LOCK][..] } else { &["2", SECOND, LOCK] };
            let mut words = [&["EVAL", Script::Batch.source()], keys, &[token, ""]].concat();
            words.extend(form);
            let limit = match rng.below(20) {
                0 => Limit::Memory,
                1 => Limit::OnlyLockKeys,
                _ => Limit::None,
            };
            return self.run("release", &words, limit);
        }
        let script = if is_listed { Script::ReleaseListed } else { Script::Release };
        self.run("plain", &["EVAL", script.source(), "1", LOCK, token], Limit::None);
        self.serve()
    }

    /// Returns the entry of a waiter that never responds.
    fn entry(&self, micros: u64, mode: Mode, rng: &mut Random) -> waiters::QueuedWaiter {
        let locker = draw_locker(rng);
        waiters::QueuedWaiter {
            ticket: Ticket::new(micros, locker, 0),
            mode,
            channel: rng.permille(900).then(|| self.channel_number(locker)),
            is_called: false,
            is_movable: false,
            seen: millis(self.now),
            due: 0,
            offer: None,
            label: String::new(),
        }
    }

    /// Stores a queue that has `front_len` of its movable entries in the string.
    fn set_queue(&mut self, entries: Vec<waiters::QueuedWaiter>, front_len: usize) {
        let mut movable = 0;
        let (tail, entries) = entries.into_iter().partition(|entry: &waiters::QueuedWaiter| {
            movable += usize::from(entry.is_movable);
            entry.is_movable && movable > front_len
        });
        let queue = Queue { entries, tail, ..Queue::default() };
        self.model.write(QUEUE.as_bytes(), None);
        self.set(QUEUE, Some((&queue.to_string(), 3_000)));
        for entry in &queue.tail {
            self.ask(&["ZADD", TAIL, "0", &entry.to_string()]);
        }
        self.model.queues.insert(QUEUE.into(), (queue, self.now.after(Duration::from_secs(3))));
    }

    /// Runs the call of the queue script that follows the end of a hold.
    fn serve(&mut self) -> String {
        let (source, ticket) = (Script::Queue.source(), Ticket::NONE.to_string());
        let words = ["EVAL", source, "3", LOCK, QUEUE, COUNTER, "leave", &ticket, ""];
        self.run("reply", &words, Limit::None)
    }

    /// Runs a random call of the queue script.
    fn call(&mut self, rng: &mut Random) -> String {
        let index = rng.below(self.waiters.len() as u64) as usize;
        if rng.permille(200) {
            self.waiters[index].token = draw_token(rng);
        }
        let wire = encode(self.waiters[index], self.has_resp3, &self.run_id, rng);
        let words = RawCommand::next(&mut &*wire).unwrap();
        let is_shard = self.channel_number(self.waiters[index].ticket.locker) > 0;
        let words = words.iter().map(|it| std::str::from_utf8(it).unwrap());
        let words: Vec<_> =
            words.map(|it| if is_shard && it == "push" { "899" } else { it }).collect();
        let limit = if rng.permille(80) { Limit::Memory } else { Limit::None };
        let source = if words.contains(&"rejoin") { "rejoin" } else { "reply" };
        self.run(source, &words, limit)
    }

    /// Releases the lock with the serving script, alone or in a batch with another lock. A batch
    /// may extend the lock instead.
    fn release(&mut self, rng: &mut Random) -> String {
        let mut token = rng.pick(&self.waiters).token.to_string();
        match self.stored(LOCK).and_then(|(value, _)| value.get(..40)?.parse::<Token>().ok()) {
            _ if rng.permille(150) => {}
            Some(holder) => token = holder.to_string(),
            None => drop(self.write(LOCK, Some((&token, 2_000)))),
        }
        let run_id = rng.pick(&["", &self.run_id]).to_owned();
        let mut words = vec!["EVAL", Script::Batch.source()];
        let is_batch = rng.permille(400);
        if is_batch {
            self.write(SECOND, rng.permille(700).then_some((&*token, 2_000)));
            words.push("2");
            words.extend(rng.pick(&[[LOCK, SECOND], [SECOND, LOCK]]));
            words.extend([&*token; 2]);
            words.extend(rng.pick(&[&[][..], &["900"], &["900"], &["900", "1100"]]));
        } else {
            words.extend(["1", LOCK, &token]);
        }
        words.extend((is_batch || !run_id.is_empty()).then_some(&*run_id));
        let limit = match rng.below(8) {
            0 => Limit::Memory,
            1 if self.has_resp3 => Limit::NoMget,
            2 if self.has_resp3 => Limit::OnlyLockKeys,
            _ => Limit::None,
        };
        self.run(if is_batch { "batch" } else { "release" }, &words, limit)
    }

    /// Runs a script call on the server and the model, and compares the replies and messages.
    fn run(&mut self, source: &str, words: &[&str], limit: Limit) -> String {
        let what = format!("{source} {} ({limit:?})", words[2..].join(" "));
        let general_runs = calls(&self.server, "type");
        let reply = self.run_on_server(words, limit);
        // A join that starts with a deletion succeeds on a full server. Either outcome must be whole.
        let has_failed = reply.contains("OOM");
        let command = Command::parse(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>());
        let command = if limit == Limit::OnlyLockKeys { without_serving(command) } else { command };
        self.model.clock = i64::try_from(self.now.as_nanos() / 1000).unwrap();
        self.model.is_full = has_failed;
        let expected = String::from_utf8(self.model.execute(self.now, &command)).unwrap();
        assert!(
            reply == expected || has_failed && expected.contains("OOM"),
            "{what}: {reply}{expected}"
        );
        self.note(source, &reply);
        let is_short = calls(&self.server, "type") == general_runs;
        if is_short {
            self.note(&format!("short {source}"), &reply);
            let has_tail = self.ask(&["EXISTS", TAIL]) == Reply::Integer(1);
            self.seen.extend(has_tail.then(|| format!("short {source} with tail")));
        }

        let pushes = self.model.pubsub.take_pushes();
        for locker in 1..=LOCKERS {
            let Some(stream) = &mut self.subscribers[locker - 1] else { continue };
            let received = exchange(stream, "");
            let expected = pushes.iter().filter(|(receiver, _)| *receiver == locker);
            let expected: Vec<_> = expected.flat_map(|(_, push)| push).copied().collect();
            let mut both = [received.clone(), String::from_utf8(expected).unwrap()];
            // A failed script, and a short path that gives up, have tested connections in vain.
            let probe = String::from_utf8(pubsub::message(&self.channel(locker), b"")).unwrap();
            let [sent, needed] = both.each_ref().map(|it| it.matches(&probe).count());
            let may_give_up = !is_short || limit == Limit::Memory;
            if has_failed || may_give_up && (1..=4).contains(&sent.saturating_sub(needed)) {
                both = both.map(|it| it.replace(&probe, ""));
            }
            assert_eq!(both[0], both[1], "{what}: locker {locker}");
            self.assert_calls_stand(&received, &what);
            self.note("push", &received);
            if is_short {
                self.note(&format!("short push after {source}"), &received);
            }
            self.note(&format!("push after {source}"), &received);
            self.note(&format!("push with {limit:?}"), &received);
        }
        self.patterns.iter_mut().for_each(|stream| drop(exchange(stream, "")));
        if matches!(&command, Command::Queue(call) if call.waiter().is_some())
            && self.stored(QUEUE).is_some_and(|(value, _)| value.len() > 263_000)
        {
            self.seen.insert("full".into());
        }
        format!("{what}: {reply:?}")
    }

    /// Asserts that `received` tells no called waiter to wait. Nothing would call it again.
    fn assert_calls_stand(&self, received: &str, what: &str) {
        let entries = self.model.queues.values().flat_map(|(queue, _)| &queue.entries);
        for entry in entries.filter(|entry| entry.is_called) {
            for state in ["held", "listed", "reserved"] {
                let notice = format!("{} {state} ", entry.ticket);
                assert!(!received.contains(&notice), "{what}: {notice}");
            }
        }
    }

    /// Runs a script call under `limit`, and returns the encoded reply.
    fn run_on_server(&self, words: &[&str], limit: Limit) -> String {
        let configure =
            |line: &str| on_all(from_ref(&self.server), &Vec::from_iter(line.split(' ')));
        limit.commands().into_iter().for_each(|[impose, _]| configure(impose));
        let marking = format!("{RUN_GENERAL} real.call('TYPE', '{GENERAL}')");
        let source = words[1].replace(RUN_GENERAL, &marking);
        let reply = eval_at(&self.server, self.now, &[&["EVAL", &source], &words[2..]].concat());
        limit.commands().into_iter().for_each(|[_, lift]| configure(lift));
        reply
    }

    /// Records the kinds of notices in `text`.
    fn note(&mut self, source: &str, text: &str) {
        let kinds = COVERED.iter().filter_map(|kind| kind.strip_prefix(source));
        let found = kinds.filter(|kind| text.contains(kind.trim_start()));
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
        assert_eq!(self.stored(SECOND), live(SECOND), "the other lock of a batch");
        assert_eq!(self.stored(RELEASED), live(RELEASED), "the release record");

        let queue = self.model.queues.get(QUEUE.as_bytes()).filter(|(_, until)| self.now <= *until);
        let is_asked = |entry: &waiters::QueuedWaiter| !entry.is_called && entry.due > 0;
        let has_asked =
            queue.is_some_and(|(it, _)| it.entries.iter().filter(|it| is_asked(it)).count() > 1);
        let tail = queue.iter().flat_map(|(queue, _)| &queue.tail);
        let tail: Vec<_> = tail.map(|entry| Reply::Text(entry.to_string())).collect();
        let has_tail = !tail.is_empty();
        assert_eq!(self.ask(&["ZRANGE", TAIL, "0", "-1"]), Reply::Array(tail), "the tail");
        let queue = queue.map(|(queue, until)| (queue.to_string(), millis(*until)));
        assert_eq!(self.stored(QUEUE), live(QUEUE).or(queue), "the queue");

        let counter = self.model.counters.get(COUNTER.as_bytes()).copied().unwrap_or(Counter::NONE);
        assert_eq!(counters::read(&self.server, COUNTER, &self.run_id), counter);

        self.seen.extend(has_tail.then(|| "tail".into()));
        self.seen.extend(has_asked.then(|| "asked to respond".into()));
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
        if key == QUEUE {
            self.ask(&["DEL", TAIL]);
        }
        set_at(&self.server, self.now, key, value);
    }

    fn stored(&self, key: &str) -> Option<(String, u64)> {
        stored(&self.server, key)
    }

    fn ask(&self, words: &[&str]) -> Reply {
        self.server.command(words).unwrap()
    }
}

/// Runs the `EVAL` in `words` as if the time were `now`, and returns the encoded reply.
pub(super) fn eval_at(server: &Server, now: Time, words: &[&str]) -> String {
    let script = format!("local NOW = {}\n{PRELUDE}\n{}", millis(now), words[1]);
    match server.command(&[&["EVAL", &script], &words[2..]].concat()).unwrap() {
        Reply::Text(text) => format!("${}\r\n{text}\r\n", text.len()),
        Reply::Integer(number) => format!(":{number}\r\n"),
        Reply::Error(text) => format!("-{text}\r\n"),
        reply => panic!("{:?}: {reply:?}", &words[2..]),
    }
}

/// Sets `key` to a value with a TTL in milliseconds from `now`, or deletes it.
pub(super) fn set_at(server: &Server, now: Time, key: &str, value: Option<(&str, u64)>) {
    let Some((value, ttl_ms)) = value else {
        server.command(&["DEL", key]).unwrap();
        return;
    };
    let until = (millis(now) + ttl_ms).to_string();
    server.command(&["MSET", key, value, &format!("until:{key}"), &until]).unwrap();
}

/// Returns the value and the recorded expiry time of `key`.
pub(super) fn stored(server: &Server, key: &str) -> Option<(String, u64)> {
    let get = |key: &str| match server.command(&["GET", key]).unwrap() {
        Reply::Text(text) => Some(text),
        _ => None,
    };
    Some((get(key)?, get(&format!("until:{key}"))?.parse().unwrap()))
}

/// Returns `command` as it acts if the wait queues are not accessible.
fn without_serving(mut command: Command) -> Command {
    match &mut command {
        Command::Release { serves, .. } => *serves = false,
        Command::ScriptCall(call) => call.serves = false,
        Command::Batch(members) => *members = members.drain(..).map(without_serving).collect(),
        _ => {}
    }
    command
}

pub(super) fn connect(server: &Server) -> UnixStream {
    let mut stream = UnixStream::connect(server.socket_path()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    exchange(&mut stream, "HELLO 3\r\n");
    stream
}

/// Sends inline `commands` and a `PING`, and returns everything that arrives before the `PONG`.
pub(super) fn exchange(stream: &mut UnixStream, commands: &str) -> String {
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
        ticket: match index {
            5 if rng.coin() => Ticket::of_try(draw_locker(rng), 7),
            _ => Ticket::new(now.as_nanos() / 1000 + index * 2_000, draw_locker(rng), 7),
        },
        sharing: if rng.permille(700) { usual } else { rng.pick(&modes) },
        max_holders: if rng.permille(800) { max_holders } else { 2 },
        token: draw_token(rng),
    };
    (0..6).map(waiter).collect()
}

/// Never returns zero, because the script counts pattern subscribers on that locker's channel.
fn draw_locker(rng: &mut Random) -> u64 {
    1 + rng.below(LOCKERS as u64)
}

fn draw_token(rng: &mut Random) -> Token {
    format!("{:016x}{:024x}", rng.next(), rng.next()).parse().unwrap()
}

/// Encodes a random call that an engine could send for `waiter`.
fn encode(waiter: Waiter, has_resp3: bool, run_id: &str, rng: &mut Random) -> Vec<u8> {
    let Waiter { ticket, sharing, max_holders, token } = waiter;
    let label = if ticket.locker == 1 { LABEL.trim() } else { "" };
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
    let operation = match rng.below(12) {
        0 | 1 => Operation::Leave,
        2 | 3 => Operation::Claim(entry, token),
        4 => Operation::Join(entry, None),
        5 | 6 => Operation::Rejoin(entry, rng.permille(800).then_some(offer)),
        _ => Operation::Join(entry, Some(offer)),
    };
    let is_observer = matches!(operation, Operation::Leave) && rng.permille(150);
    let ticket = if is_observer { Ticket::OBSERVER } else { ticket };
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
    let needs_pushes =
        |kind: &str| ["push", "asked", "short"].iter().any(|it| kind.starts_with(it));
    let seen = compare(None, 5, 3_000);
    let expected = COVERED.iter().filter(|kind| can_push || !needs_pushes(kind));
    let missing: Vec<_> = expected.filter(|kind| !seen.contains(**kind)).collect();
    assert!(missing.is_empty(), "never occurred: {missing:?}");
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
const COVERED: &[&str] = &[
    "asked to respond",
    "batch batch 01",
    "batch batch 10",
    "batch :6",
    "push after batch grant",
    "push after release grant",
    "push after release turn",
    "push reserved 0 0 0",
    "push with Memory grant",
    "push with NoMget turn",
    "rejoin held",
    "rejoin listed",
    "rejoin deserted",
    "rejoin released",
    "rejoin vanished",
    "release :-1",
    "release :0",
    "release :1",
    "reply OOM",
    "push among",
    "reply among",
    "full",
    "tail",
    "push grant",
    "push held",
    "push listed",
    "push reserved",
    "push turn",
    "push yield",
    "reply another value",
    "reply grant",
    "reply held",
    "reply left",
    "reply listed",
    "reply reserved",
    "reply turn",
    "short leave with tail",
    "short push after leave held",
    "short push after leave listed",
    "short push after release among",
    "short push after release grant",
    "short push after release listed",
    "short push after reply among",
    "short push after reply grant",
    "short push after reply held",
    "short push after reply listed",
    "short reply held",
    "short reply listed",
    "short reply with tail",
];

/// Replaces the server's clock with `NOW`, and keeps the expiry time of a key under `until:KEY`.
const PRELUDE: &str = "
local real = redis
local redis = {error_reply = real.error_reply}
function redis.pcall(name, ...)
  return (name == 'PTTL' and (... == 'lock' or ... == 'second') and redis.call or real.pcall)(name, ...)
end
function redis.call(name, key, ...)
  if name == 'TIME' then
    return {tostring(math.floor(NOW / 1000)), tostring(NOW % 1000 * 1000)}
  elseif name == 'PTTL' then
    return real.call('EXISTS', key) == 1 and real.call('GET', 'until:' .. key) - NOW or -2
  elseif name == 'PEXPIRE' then
    real.call('PEXPIRE', key, 600000)
    return real.call('SET', 'until:' .. key, string.format('%.0f', NOW + ...))
  elseif name == 'SET' then
    local value, _, ttl = ...
    real.call('SET', key, value, 'PX', ttl)
    return real.call('MSET', key, value, 'until:' .. key, string.format('%.0f', NOW + ttl))
  end
  return real.call(name, key, ...)
end";

/// The start of the function that runs the general rules, and a key whose type a test reads there.
const RUN_GENERAL: &str = "local function run_general(keys,args,stored,now)";
const GENERAL: &str = "until:general";

const LOCK: &str = "lock";
const SECOND: &str = "second";
const QUEUE: &str = "lock:wait-queue";
const TAIL: &str = "lock:wait-queue:tail";
const RELEASED: &str = "lock:wait-queue:released";
const COUNTER: &str = "lock:fencing-counter";
const LABEL: &str = " me@here:1";
const WRITER: Mode = Mode { kind: 'x', limit: 1 };
const LOCKERS: usize = 4;
