//! A simulated cluster server, which runs commands for its own slots and redirects the rest as in
//! the Redis cluster specification.

use std::collections::{BTreeMap, BTreeSet};

use quorlock::{
    internal::{
        hash_slot::{SLOTS, slot_of},
        time::Time,
    },
    testing::memory::Hash,
};

use super::SHARDS;
use crate::sim::{
    model::{bulk, command::RawCommand, server},
    random::Random,
};

#[derive(Clone)]
pub struct Server {
    place: usize,
    pub shard: usize,
    data: server::Server,
    /// The last released lock of each key, which a lagging replica still has.
    released: BTreeMap<Vec<u8>, (Vec<u8>, Time)>,
    /// The markers and slot records.
    notes: BTreeMap<Vec<u8>, String>,
    /// The number of the failover that last promoted this server, or 0.
    promotion: u32,
    /// This server's view of which shard owns each block of slots.
    pub owners: [usize; BLOCKS],
    /// This server's view of each shard's master.
    pub masters: [usize; SHARDS],
    pub importing: BTreeSet<usize>,
    pub migrating: BTreeMap<usize, usize>,
    /// Whether a migrating server replies `TRYAGAIN` if it has only some of a command's keys, as
    /// some versions do.
    splits: bool,
}

/// The contents of a key: a lock, a counter or a note.
type Data = (Option<(Vec<u8>, Time)>, Option<(Hash, Time)>, Option<String>);

impl Server {
    pub fn new(place: usize, splits: bool) -> Self {
        let (importing, migrating, notes, released) = Default::default();
        Self {
            place,
            shard: place % SHARDS,
            data: server::Server::new(place),
            released,
            notes,
            promotion: 0,
            owners: std::array::from_fn(|block| block * 3 / BLOCKS),
            masters: std::array::from_fn(|shard| shard),
            importing,
            migrating,
            splits,
        }
    }

    /// Returns the server at `place` as this master's successor, with some keys stale or missing.
    pub fn promoted_copy(&self, place: usize, promotion: u32, random: &mut Random) -> Self {
        let mut copy = Self { place, promotion, ..self.clone() };
        copy.data.set_run_id(place);
        for key in self.keys().into_iter().filter(|_| random.coin()) {
            copy.give(key);
            copy.data.write(key, self.released.get(key).cloned());
        }
        copy
    }

    fn is_master(&self) -> bool {
        self.masters[self.shard] == self.place
    }

    pub fn end_move(&mut self, block: usize, to: usize) {
        self.owners[block] = to;
        self.importing.remove(&block);
        self.migrating.remove(&block);
    }

    /// Returns the keys of all locks on this server.
    pub fn locks(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.data.keys.keys()
    }

    /// Returns all keys, in an order that does not vary between runs.
    pub fn keys(&self) -> BTreeSet<&Vec<u8>> {
        self.locks().chain(self.data.hashes.keys()).chain(self.notes.keys()).collect()
    }

    pub fn give(&mut self, key: &[u8]) -> Data {
        (self.data.keys.remove(key), self.data.hashes.remove(key), self.notes.remove(key))
    }

    pub fn take(&mut self, now: Time, key: Vec<u8>, (lock, counter, note): Data) {
        let lock = lock.filter(|(_, until)| now <= *until);
        self.data.keys.extend(lock.map(|lock| (key.clone(), lock)));
        self.notes.extend(note.map(|note| (key.clone(), note)));
        self.data.hashes.extend(counter.map(|counter| (key, counter)));
    }

    /// Runs a pipeline of whole commands and returns the replies.
    pub fn run(&mut self, now: Time, mut bytes: &[u8], traced: bool) -> Vec<u8> {
        let (mut replies, mut asking) = (Vec::new(), false);
        while let Some(words) = RawCommand::next(&mut bytes) {
            let reply = self.answer(now, &words, asking);
            asking = *words == [b"ASKING"];
            if traced {
                let shown = |bytes: &[u8]| bytes[..bytes.len().min(80)].escape_ascii().to_string();
                let words: Vec<_> = words.iter().map(|word| shown(word)).collect();
                println!("          {}: {}", words.join(" "), shown(&reply));
            }
            replies.extend(reply);
        }
        replies
    }

    fn answer(&mut self, now: Time, words: &[&[u8]], asking: bool) -> Vec<u8> {
        let keys: &[&[u8]] = match words {
            [b"ASKING"] => return b"+OK\r\n".into(),
            [b"SSUBSCRIBE", name] => {
                return self.data.pubsub.subscribe(0, std::str::from_utf8(name).unwrap());
            }
            [b"CLUSTER", b"SLOTS"] => return self.map(),
            [b"EVAL" | b"EVALSHA", _, b"2", rest @ ..] => &rest[..2],
            [b"EVAL" | b"EVALSHA", _, b"1", rest @ ..] => &rest[..1],
            [b"SET" | b"GET" | b"GETRANGE" | b"DEL" | b"PEXPIRE" | b"PTTL", key, ..] => &[*key],
            _ => &[],
        };
        if let Some(redirection) = keys.first().and_then(|key| self.sent_on(now, key, keys, asking))
        {
            return redirection;
        }
        // Each server's clock has its own offset.
        let clock = now.as_nanos() / 1_000_000 + 1_000_000 + self.place as u64 * 700;
        match *words {
            [b"TIME"] => {
                let [secs, micros] = [clock / 1000, clock % 1000 * 1000].map(|it| it.to_string());
                [b"*2\r\n".into(), bulk(&secs), bulk(&micros)].concat()
            }
            [b"INFO", b"replication"] => {
                let role = if self.is_master() { "master" } else { "slave" };
                let id = self.promotion;
                bulk(&format!(
                    "role:{role}\r\nslave_read_only:1\r\nmaster_replid:a{id}\r\nmaster_replid2:{id}"
                ))
            }
            [b"EVAL", _, _, key, b"part", _] => self.mark(key, clock),
            [b"GET", key] if self.notes.contains_key(key) => bulk(&self.notes[key]),
            [b"SET", key, value] => {
                self.notes.insert(key.into(), String::from_utf8(value.into()).unwrap());
                b"+OK\r\n".into()
            }
            _ => {
                let before = keys.first().and_then(|key| self.data.live(now, key).cloned());
                let reply = self.data.execute(now, words);
                if let Some(lock) = before.filter(|_| self.data.live(now, keys[0]).is_none()) {
                    self.released.insert(keys[0].into(), lock);
                }
                reply
            }
        }
    }

    /// Models `mark.lua`.
    fn mark(&mut self, key: &[u8], clock: u64) -> Vec<u8> {
        let run = format!("{}x{} ", self.place, self.promotion);
        let known = self.notes.get(key).and_then(|note| note.strip_prefix(&run)?.parse().ok());
        let since = known.unwrap_or(clock);
        self.notes.insert(key.into(), format!("{run}{since}"));
        let kind = if self.promotion > 0 { "again" } else { "first" };
        bulk(&format!("{run}{} {kind}", clock - since))
    }

    /// Returns the `MOVED`, `ASK` or `TRYAGAIN` error for a command that this server cannot run.
    fn sent_on(&self, now: Time, key: &[u8], keys: &[&[u8]], asking: bool) -> Option<Vec<u8>> {
        let (slot, block) = (slot_of(key), block_of(key));
        let is_there = |key: &&&[u8]| {
            self.data.live(now, key).is_some()
                || self.data.hashes.contains_key(**key)
                || self.notes.contains_key(**key)
        };
        let missing = keys.len() - keys.iter().filter(is_there).count();
        let to =
            |word: &str, to: usize| format!("-{word} {slot} {}\r\n", address(self.masters[to]));
        let again = || "-TRYAGAIN Multiple keys request during rehashing of slot\r\n".to_owned();
        let owner = self.owners[block];
        let said = match self.migrating.get(&block) {
            _ if !self.is_master() => to("MOVED", owner),
            Some(_) if missing == 0 => return None,
            Some(_) if self.splits && missing < keys.len() => again(),
            Some(target) => to("ASK", *target),
            None if owner == self.shard => return None,
            None if asking && self.importing.contains(&block) => {
                if keys.len() < 2 || missing == 0 {
                    return None;
                }
                again()
            }
            None => to("MOVED", owner),
        };
        Some(said.into())
    }

    fn map(&self) -> Vec<u8> {
        let mut ranges = Vec::new();
        let mut first = 0;
        for blocks in self.owners.chunk_by(|a, b| a == b) {
            let (last, port) = (first + blocks.len() * BLOCK - 1, PORT + self.masters[blocks[0]]);
            let len = HOST.len();
            ranges.push(format!(
                "*3\r\n:{first}\r\n:{last}\r\n*2\r\n${len}\r\n{HOST}\r\n:{port}\r\n"
            ));
            first = last + 1;
        }
        format!("*{}\r\n{}", ranges.len(), ranges.concat()).into()
    }
}

pub fn address(place: usize) -> String {
    format!("{HOST}:{}", PORT + place)
}

pub fn block_of(key: &[u8]) -> usize {
    usize::from(slot_of(key)) / BLOCK
}

/// Slots migrate in blocks, which keeps slot maps small.
pub const BLOCKS: usize = 16;
const BLOCK: usize = SLOTS as usize / BLOCKS;

pub const HOST: &str = "10.0.0.1";
pub const PORT: usize = 7000;
