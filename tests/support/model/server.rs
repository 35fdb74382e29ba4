//! The in-memory server, with shortcuts that read and change what locks store.

use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use quorlock::{
    internal::{
        flush_marker::{LIFETIME, NAME},
        queue::{QUEUE_SUFFIX, TAIL_SUFFIX},
        time::Time,
    },
    testing::memory::{self, Keys, resp::bulk},
};

use super::{flush_marker::FlushMarker, queue::waiters::Queue};

#[derive(Clone, Debug)]
pub struct Server {
    pub memory: memory::Server,
    /// Whether the server accepts connections.
    pub up: bool,
    /// The marker, which is not among the keys between commands.
    pub flush_marker: FlushMarker,
    /// Whether the server supports `DELEX` and `DELIFEQ`.
    pub has_compare_commands: bool,
}

/// The date at `Time` zero, a day in 2025. The scripts rely on its number of digits.
pub const EPOCH: Duration = Duration::from_secs(1_750_000_000);

impl Server {
    pub fn new(run_id: impl ToString) -> Self {
        let memory = memory::Server::new(&run_id.to_string(), EPOCH);
        Self { memory, up: true, flush_marker: FlushMarker::Old, has_compare_commands: false }
    }

    pub fn run_id(&self) -> &str {
        self.info.lines().find_map(|line| line.strip_prefix("run_id:")).unwrap()
    }

    /// Gives the server another run ID, as a restart does.
    pub fn set_run_id(&mut self, run_id: impl ToString) {
        self.info = Self::new(run_id).memory.info;
    }

    /// Executes a command and returns the encoded reply. Only scripts may call `TIME`, so that each
    /// test decides what clients know of the clock. `SUBSCRIBE` subscribes connection 0.
    pub fn execute(&mut self, now: Time, words: &[&[u8]]) -> Vec<u8> {
        match *words {
            [b"TIME"] => b"-ERR the server hides its clock\r\n".into(),
            [b"CLIENT", b"CACHING" | b"TRACKING", ..] => b"+OK\r\n".into(),
            [b"SUBSCRIBE", channel] => self.pubsub.subscribe(0, str::from_utf8(channel).unwrap()),
            [b"DELEX", key, b"IFEQ", value] | [b"DELIFEQ", key, value]
                if self.has_compare_commands =>
            {
                match self.live(now, key).is_some_and(|(stored, _)| stored == value) {
                    true => self.memory.execute(now, &[b"DEL", key]),
                    false => b":0\r\n".into(),
                }
            }
            [b"EVAL", _, _, key, ..] | [_, key, ..] if key.ends_with(NAME) => {
                self.execute_with_marker(now, key, words)
            }
            _ => self.memory.execute(now, words),
        }
    }

    fn execute_with_marker(&mut self, now: Time, key: &[u8], words: &[&[u8]]) -> Vec<u8> {
        let stored = match self.flush_marker {
            FlushMarker::Absent => None,
            FlushMarker::Old => Some((0, now.after(LIFETIME))),
            FlushMarker::Written { id, until } => Some((id, until)),
        };
        self.write(key, stored.map(|(id, until)| (id.to_string().into(), until)));
        let reply = self.memory.execute(now, words);
        if let Some((id, until)) = self.keys.remove(key).filter(|_| !self.written.is_empty()) {
            self.flush_marker = FlushMarker::Written { id: super::command::number(&id), until };
        }
        reply
    }

    /// Returns the milliseconds that the server's clock shows at `now`.
    pub fn date(&self, now: Time) -> u64 {
        (self.epoch + now.since(Time::default())).as_millis() as u64
    }

    /// Returns the reply to a `GET` of `key`.
    pub fn read(&self, now: Time, key: &[u8]) -> Vec<u8> {
        self.live(now, key).map_or_else(|| b"_\r\n".into(), |(value, _)| bulk(value))
    }

    /// Sets `key` to `value` with a TTL.
    pub fn hold(&mut self, now: Time, key: &[u8], value: &[u8], ttl_ms: u64) {
        self.write(key, Some((value.into(), now.after(Duration::from_millis(ttl_ms)))));
    }

    /// Sets the value and expiry time of `key`, or deletes the key if `value` is `None`.
    pub fn write(&mut self, key: &[u8], value: Option<(Vec<u8>, Time)>) {
        self.remove(key);
        self.keys.extend(value.map(|value| (key.into(), value)));
    }

    /// Deletes all data but the flush marker.
    pub fn wipe(&mut self) {
        self.keys.clear();
        self.hashes.clear();
        self.sets.clear();
    }
}

// Locks.
impl Server {
    /// Returns the strings other than wait queues, which are locks and records.
    pub fn locks(&self) -> Keys<Vec<u8>> {
        let locks = self.keys.iter().filter(|(key, _)| !is_queue(key));
        locks.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Replaces the [`locks`](Self::locks).
    pub fn set_locks(&mut self, locks: Keys<Vec<u8>>) {
        self.delete_locks();
        self.keys.extend(locks);
    }

    pub fn delete_locks(&mut self) {
        self.keys.retain(|key, _| is_queue(key));
    }

    /// Returns `true` if a holder has a stamp, and so awaits the commit of an extension.
    pub fn has_stamp(&self) -> bool {
        self.keys.values().any(|(value, _)| value.windows(7).any(|word| word == b" stamp "))
    }
}

// Wait queues.
impl Server {
    /// Returns the wait queue under `key`, even if it has expired.
    pub fn queue(&self, key: &[u8]) -> Option<Queue> {
        let (value, _) = self.keys.get(key)?;
        let tail = self.sets.get(&[key, TAIL_SUFFIX].concat());
        Queue::parse(value, tail.into_iter().flat_map(|(members, _)| members))
    }

    pub fn queues(&self) -> Keys<Queue> {
        let queues = self.keys.iter().filter(|(key, _)| is_queue(key));
        queues
            .filter_map(|(key, (_, until))| Some((key.clone(), (self.queue(key)?, *until))))
            .collect()
    }

    /// Replaces the [`queues`](Self::queues).
    pub fn set_queues(&mut self, queues: Keys<Queue>) {
        self.delete_queues();
        for (key, (queue, until)) in queues {
            if !queue.tail.is_empty() {
                let members = queue.tail.iter().map(|entry| entry.to_string().into()).collect();
                self.sets.insert([&key, TAIL_SUFFIX].concat(), (members, until));
            }
            self.keys.insert(key, (queue.to_string().into(), until));
        }
    }

    pub fn delete_queues(&mut self) {
        self.keys.retain(|key, _| !is_queue(key));
        self.sets.clear();
    }
}

// Fencing counters.
impl Server {
    /// Returns the count of the counter `key`, or 0.
    pub fn count(&self, key: &[u8]) -> i64 {
        let count = self.hashes.get(key).and_then(|(fields, _)| fields.get(&b"count"[..]));
        count.map_or(0, |count| str::from_utf8(count).unwrap().parse().unwrap())
    }

    /// Sets a counter, as if the current server process had written it.
    pub fn set_counter(&mut self, key: &[u8], count: i64) {
        let fields = [("count", count.to_string()), ("run", self.run_id().into())];
        let fields = fields.map(|(name, value)| (name.into(), value.into()));
        self.hashes.insert(key.into(), (fields.into(), Time::from_nanos(u64::MAX)));
    }
}

/// Returns `true` for the key of a wait queue. In cluster mode, that can end in a hash tag.
pub fn is_queue(key: &[u8]) -> bool {
    let untagged = key.iter().rposition(|byte| *byte == b'{').filter(|_| key.ends_with(b"}"));
    key[..untagged.unwrap_or(key.len())].ends_with(QUEUE_SUFFIX)
}

impl Deref for Server {
    type Target = memory::Server;

    fn deref(&self) -> &memory::Server {
        &self.memory
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut memory::Server {
        &mut self.memory
    }
}
