//! The commands that scripts call, in the forms that they use.

use std::{
    ops::Bound::{self, Excluded, Included, Unbounded},
    ops::RangeBounds,
    time::Duration,
};

use super::{
    Server,
    resp::{Reply, parse},
    store::NEVER,
};
use crate::types::Time;

/// A reply, or the text of an error.
type Outcome = Result<Reply, &'static str>;

impl Server {
    /// Runs one command.
    pub(super) fn run(&mut self, now: Time, words: &[&[u8]]) -> Reply {
        let may_grow = matches!(words, [b"HINCRBY" | b"HSET" | b"SET" | b"ZADD", ..]);
        let may_write = may_grow || matches!(words, [b"DEL" | b"PEXPIRE" | b"ZREMRANGEBYLEX", ..]);
        let outcome = if may_write && self.is_read_only {
            Err("READONLY You can't write against a read only replica.")
        } else if may_grow && self.is_full && !self.is_dirty {
            Err(NO_MEMORY)
        } else {
            self.is_dirty |= may_write;
            self.dispatch(now, words)
        };
        outcome.unwrap_or_else(|error| Reply::Error(error.into()))
    }

    fn dispatch(&mut self, now: Time, words: &[&[u8]]) -> Outcome {
        Ok(match *words {
            [b"DEL", ref keys @ ..] => count(keys.iter().filter(|key| self.delete(now, key))),
            [b"EXISTS", ref keys @ ..] => {
                count(keys.iter().filter_map(|key| self.expiry(now, key)))
            }
            [b"GET", key] => self.read(&self.keys, now, key)?.into(),
            [b"GETRANGE", key, b"0", last] => {
                let value = self.read(&self.keys, now, key)?.map_or_default(Vec::as_slice);
                Reply::Bulk(value[..value.len().min(integer::<usize>(last)? + 1)].into())
            }
            [b"HGET", key, field] => self.field(now, key, field)?.into(),
            [b"HINCRBY", key, field, step] => self.increment(now, key, field, integer(step)?)?,
            [b"HMGET", key, ref fields @ ..] => {
                let values =
                    fields.iter().map(|field| self.field(now, key, field).map(Reply::from));
                Reply::Array(values.collect::<Result<_, _>>()?)
            }
            [b"HSET", key, ref pairs @ ..] if let (pairs @ [_, ..], []) = pairs.as_chunks() => {
                let hash = self.write(|server| &mut server.hashes, now, key)?;
                let old =
                    pairs.iter().map(|&[field, value]| hash.insert(field.into(), value.into()));
                count(old.filter(Option::is_none))
            }
            [b"HSET", ..] => return Err("ERR wrong number of arguments for 'hset' command"),
            [b"INFO", ..] => Reply::Bulk(self.info.clone().into()),
            [b"MGET", ref keys @ ..] => {
                let value = |key: &&[u8]| self.live(now, key).map(|(value, _)| value).into();
                Reply::Array(keys.iter().map(value).collect())
            }
            [b"PEXPIRE", key, ttl] => self.expire(now, key, integer(ttl)?, Time::default()),
            [b"PEXPIRE", key, ttl, b"GT"] => {
                self.expire(now, key, integer(ttl)?, self.expiry(now, key).unwrap_or(NEVER))
            }
            [b"PTTL", key] => Reply::Integer(match self.expiry(now, key) {
                None => -2,
                Some(NEVER) => -1,
                Some(until) => millis(until) - millis(now),
            }),
            [b"PUBLISH" | b"SPUBLISH", channel, message] => {
                let receivers = self.pubsub.publish(&String::from_utf8_lossy(channel), message);
                count(0..receivers.ok_or("NOPERM No permissions to access a channel")?)
            }
            [b"SET", key, value, ref options @ ..] => self.set(now, key, value, options)?,
            [b"TIME"] => {
                let time = self.epoch + now.since(Time::default());
                let parts = [time.as_secs(), time.subsec_micros().into()];
                Reply::Array(parts.map(|part| Reply::Bulk(part.to_string().into())).into())
            }
            [b"ZADD", key, b"0", member] => {
                let is_new =
                    self.read(&self.sets, now, key)?.is_none_or(|set| !set.contains(member));
                if is_new {
                    self.write(|server| &mut server.sets, now, key)?.insert(member.into());
                }
                Reply::Integer(is_new.into())
            }
            [b"ZADD", ..] => return Err("ERR value is not a valid float"),
            [b"ZLEXCOUNT", key, min, max] => count(self.range(now, key, min, max)?),
            [b"ZRANGEBYLEX", key, min, max] => array(self.range(now, key, min, max)?),
            [b"ZRANGEBYLEX", key, min, max, b"LIMIT", offset, len] => {
                array(self.range(now, key, min, max)?.skip(integer(offset)?).take(integer(len)?))
            }
            [b"ZREMRANGEBYLEX", key, min, max] => self.remove_range(now, key, min, max)?,
            _ => return Err("ERR unknown command"),
        })
    }

    /// Deletes `key`, and returns `true` if it existed.
    fn delete(&mut self, now: Time, key: &[u8]) -> bool {
        let exists = self.expiry(now, key).is_some();
        if exists {
            self.remove(key);
            self.written.push(key.into());
        }
        exists
    }

    fn set(&mut self, now: Time, key: &[u8], value: &[u8], options: &[&[u8]]) -> Outcome {
        let old = self.expiry(now, key);
        let until = match options {
            [] => NEVER,
            [b"KEEPTTL"] => old.unwrap_or(NEVER),
            [b"PX", ttl] | [b"NX", b"PX", ttl] => {
                end(now, integer(ttl)?).ok_or("ERR invalid expire time in 'set' command")?
            }
            _ => return Err("ERR syntax error"),
        };
        if old.is_some() && matches!(options, [b"NX", ..]) {
            return Ok(Reply::Null);
        }
        self.remove(key);
        self.keys.insert(key.into(), (value.into(), until));
        self.written.push(key.into());
        Ok(Reply::Ok)
    }

    /// Gives an existing `key` the `ttl`, if that ends after `floor`.
    fn expire(&mut self, now: Time, key: &[u8], ttl: i64, floor: Time) -> Reply {
        let until = end(now, ttl);
        let applies = self.expiry(now, key).is_some() && until.unwrap_or(now) > floor;
        match until {
            _ if !applies => {}
            Some(until) => self.set_expiry(key, until),
            None => _ = self.delete(now, key),
        }
        Reply::Integer(applies.into())
    }

    fn field(&self, now: Time, key: &[u8], field: &[u8]) -> Result<Option<&Vec<u8>>, &'static str> {
        Ok(self.read(&self.hashes, now, key)?.and_then(|hash| hash.get(field)))
    }

    fn increment(&mut self, now: Time, key: &[u8], field: &[u8], step: i64) -> Outcome {
        let old = self.field(now, key, field)?.map_or(Some(0), |value| parse::<i64>(value));
        let old = old.ok_or("ERR hash value is not an integer")?;
        let new = old.checked_add(step).ok_or("ERR increment or decrement would overflow")?;
        let hash = self.write(|server| &mut server.hashes, now, key)?;
        hash.insert(field.into(), new.to_string().into());
        Ok(Reply::Integer(new))
    }

    /// Iterates over the members of the sorted set `key` from `min` to `max`.
    fn range<'a>(
        &'a self,
        now: Time,
        key: &[u8],
        min: &'a [u8],
        max: &'a [u8],
    ) -> Result<impl Iterator<Item = &'a Vec<u8>> + use<'a>, &'static str> {
        let from = (bound(min, b"-")?, Unbounded);
        let to = (Unbounded, bound(max, b"+")?);
        let members = self.read(&self.sets, now, key)?.map(|set| set.range::<[u8], _>(from));
        let is_within = move |member: &&Vec<u8>| RangeBounds::<[u8]>::contains(&to, &member[..]);
        Ok(members.into_iter().flatten().take_while(is_within))
    }

    fn remove_range(&mut self, now: Time, key: &[u8], min: &[u8], max: &[u8]) -> Outcome {
        let members: Vec<_> = self.range(now, key, min, max)?.cloned().collect();
        if !members.is_empty() {
            let set = self.write(|server| &mut server.sets, now, key)?;
            for member in &members {
                set.remove(member);
            }
            if set.is_empty() {
                self.remove(key);
            }
        }
        Ok(count(members.iter()))
    }
}

/// Parses one end of a range of members. `open` is the word for no limit.
fn bound<'a>(word: &'a [u8], open: &[u8]) -> Result<Bound<&'a [u8]>, &'static str> {
    match word {
        [b'[', member @ ..] => Ok(Included(member)),
        [b'(', member @ ..] => Ok(Excluded(member)),
        _ if word == open => Ok(Unbounded),
        _ => Err("ERR min or max not valid string range item"),
    }
}

/// Returns the end of a `ttl` in milliseconds, or `None` unless that is positive.
fn end(now: Time, ttl: i64) -> Option<Time> {
    let ttl = u64::try_from(ttl).ok().filter(|ttl| *ttl > 0)?;
    Some(now.after(Duration::from_millis(ttl)))
}

fn millis(time: Time) -> i64 {
    (time.as_nanos() / 1_000_000).cast_signed()
}

fn integer<T: std::str::FromStr>(word: &[u8]) -> Result<T, &'static str> {
    parse(word).ok_or("ERR value is not an integer or out of range")
}

fn count(items: impl Iterator) -> Reply {
    Reply::Integer(items.count().try_into().expect("a count should fit in i64"))
}

fn array<'a>(values: impl Iterator<Item = &'a Vec<u8>>) -> Reply {
    Reply::Array(values.cloned().map(Reply::Bulk).collect())
}

/// The error of a server whose memory is full.
pub(in crate::testing) const NO_MEMORY: &str =
    "OOM command not allowed when used memory > 'maxmemory'.";
