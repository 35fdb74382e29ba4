//! The outcomes that a test can choose, and the changes to a node's keys that bring them about.

use std::{collections::HashSet, time::Duration};

use super::memory::{NO_MEMORY, ScriptCall, Server, resp::Reply};
#[cfg(doc)]
use super::{Cluster, Node};
use crate::{
    redlock::{
        kind::script::Script,
        wire::{flush_marker, queue::QUEUE_SUFFIX},
    },
    types::{Time, Token},
};

/// The simulated result of lock operations on a [`Cluster`] or on one of its [`Node`]s.
///
/// [`Granted`](Self::Granted) and [`NoQuorum`](Self::NoQuorum) affect only exclusive locks on a
/// single resource. With either outcome, shared, semaphore and multi-resource locks work normally,
/// as they do with [`Exclusive`](Self::Exclusive).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::{Locker, LostReason, testing::{Cluster, Outcome}};
///
/// let cluster = Cluster::new(1);
/// let locker = Locker::connect(cluster.urls())?;
/// cluster.set(Outcome::Granted);
/// let both = [locker.lock("r").try_acquire()?, locker.lock("r").try_acquire()?];
/// assert!(both.iter().all(|guard| guard.is_valid()));
///
/// cluster.set(Outcome::LostAfter(Duration::from_millis(10)));
/// let request = locker.lock("other").ttl(Duration::from_secs(3));
/// let guard = request.try_acquire()?;
/// assert_eq!(guard.lost_signal().wait(), LostReason::Refused);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Outcome {
    /// Every free lock appears to be held by another client. Locks that are already held are not
    /// affected.
    Contended,
    /// The first client to request a lock gets it, as on healthy servers. This is the default.
    #[default]
    Exclusive,
    /// Every request and extension succeeds, even if another client holds the lock.
    Granted,
    /// Like [`Exclusive`](Self::Exclusive), but a lock's key disappears this long after it was
    /// created, or when its initial TTL ends if that is earlier. Extensions succeed until then, but
    /// do not postpone the expiry.
    ///
    /// The holder notices the loss at its next read or extension of the lock, which comes within a
    /// third of the TTL.
    LostAfter(Duration),
    /// The nodes reject acquires and extensions with an out-of-memory error.
    NoQuorum,
}

/// Changes a node's keys around each command, so that the command has the chosen outcome.
#[derive(Debug, Default)]
pub(super) struct Rigging {
    outcome: Outcome,
    /// The keys that [`Outcome::Granted`] has given to a second holder.
    shared_keys: HashSet<Vec<u8>>,
}

/// What a command does with one lock's key.
#[derive(Clone, Copy)]
enum Use<'a> {
    /// Acquires an exclusive lock on one resource.
    Acquire,
    /// Joins the `queue` of such a lock.
    Join {
        queue: &'a [u8],
        has_offer: bool,
    },
    /// Extends such a lock, if it has this value.
    Extend(&'a [u8]),
    /// Confirms or repairs it.
    Keep(&'a [u8]),
    Release(&'a [u8]),
    /// Reads the key, or uses it for another kind of lock.
    Other,
}

impl Rigging {
    pub(super) fn new(outcome: Outcome) -> Self {
        Self { outcome, shared_keys: HashSet::new() }
    }

    /// Returns the keys that [`Outcome::Contended`] has created on `server`.
    pub(super) fn imaginary_locks(server: &Server) -> Vec<Vec<u8>> {
        let locks = server.keys.iter().filter(|(_, (value, _))| *value == OTHER_TOKEN);
        locks.map(|(key, _)| key.clone()).collect()
    }

    /// Returns `true` if `key` has several holders. Their watches must get no answer, because the
    /// first holder would find the other's token.
    pub(super) fn is_shared(&self, key: &[u8]) -> bool {
        self.shared_keys.contains(key)
    }

    pub(super) fn forget(&mut self, key: &[u8]) {
        self.shared_keys.remove(key);
    }

    /// Executes a command on `server`, and returns the reply.
    pub(super) fn execute(&mut self, server: &mut Server, now: Time, words: &[&[u8]]) -> Vec<u8> {
        let uses = if self.outcome == Outcome::Exclusive { Vec::new() } else { uses(words) };
        let mut limits = Vec::new();
        for (key, usage) in uses {
            let held_until = held_until(server, now, key);
            match (self.outcome, usage) {
                (Outcome::NoQuorum, Use::Release(_) | Use::Other) => {}
                (Outcome::NoQuorum, _) => return Reply::Error(NO_MEMORY.into()).encode(),
                (Outcome::Contended, _) if held_until.is_none() => {
                    server.keys.insert(key.into(), (OTHER_TOKEN.into(), now.after(LONG_TTL)));
                }
                (Outcome::Granted, _) => {
                    make_room(server, now, key, usage);
                    if held_until.is_some() && server.live(now, key).is_none() {
                        self.shared_keys.insert(key.into());
                    }
                }
                (Outcome::LostAfter(time), _) => {
                    limits.push((key, held_until.unwrap_or_else(|| now.after(time))));
                }
                _ => {}
            }
        }
        let reply = server.execute(now, words);
        for (key, limit) in limits {
            if let Some((_, until)) = server.keys.get_mut(key) {
                *until = limit.min(*until);
            }
        }
        reply
    }
}

/// Changes `key` so that `usage` succeeds.
fn make_room(server: &mut Server, now: Time, key: &[u8], usage: Use<'_>) {
    match usage {
        Use::Acquire => server.remove(key),
        Use::Join { queue, has_offer: true } => {
            server.remove(key);
            server.remove(queue);
        }
        // An extension never shortens a key.
        Use::Extend(value) => _ = server.keys.insert(key.into(), (value.into(), now)),
        Use::Keep(value) | Use::Release(value) => {
            server.keys.insert(key.into(), (value.into(), now.after(LONG_TTL)));
        }
        Use::Join { .. } | Use::Other => {}
    }
}

/// Returns the expiry time of the lock `key`, unless it is absent or only reserved for waiters.
fn held_until(server: &Server, now: Time, key: &[u8]) -> Option<Time> {
    let (value, until) = server.live(now, key)?;
    let mut entries = value.split(|byte| *byte == b'\n').skip(1).peekable();
    let is_held = entries.peek().is_none() || entries.any(|entry| !entry.starts_with(b"w "));
    is_held.then_some(*until)
}

/// Returns the lock keys of a command, each with its use. A lock on many resources has only its first.
fn uses<'a>(words: &'a [&'a [u8]]) -> Vec<(&'a [u8], Use<'a>)> {
    let mut uses = match *words {
        [b"SET", key, value, ..] if value.len() >= Token::LEN => vec![(key, Use::Acquire)],
        [b"GET" | b"GETRANGE" | b"MGET" | b"PTTL", key, ..] => vec![(key, Use::Other)],
        _ => ScriptCall::parse(words).map_or_default(script_uses),
    };
    uses.retain(|(key, _)| !key.ends_with(QUEUE_SUFFIX) && !key.ends_with(flush_marker::NAME));
    uses
}

fn script_uses<'a>(call: ScriptCall<'a>) -> Vec<(&'a [u8], Use<'a>)> {
    let (Some(script), Some(key)) = (call.script, call.keys.first()) else { return Vec::new() };
    let usage = match (script, call.keys, call.args) {
        // The second key is the counter of a fenced lock.
        (Script::Acquire, [_, _], [_, _, _, ..]) => Use::Acquire,
        (Script::Confirm, [_, _], [value, ..])
        | (Script::Repair, [_], [value, ..])
        | (Script::Repair, [_, _], [value, _, _, ..]) => Use::Keep(value),
        (Script::Extend, _, [token, ..]) => Use::Extend(token),
        (Script::Release, _, [token, ..]) | (Script::Batch, [_], [token] | [token, _]) => {
            Use::Release(token)
        }
        (Script::Batch, _, [_, _, b"all" | b"any" | b"listed"]) => Use::Other,
        (Script::Batch, keys, args) => {
            let extensions = args.len() - keys.len() - 1;
            let member = |index: usize| {
                let usage = if index < extensions { Use::Extend } else { Use::Release };
                (keys[index], usage(args[index]))
            };
            return (0..keys.len()).map(member).collect();
        }
        (Script::Queue, [_, queue, ..], [_, _, _, [b'x', ..], _, _, _, _, offer @ ..]) => {
            Use::Join { queue, has_offer: !offer.is_empty() }
        }
        _ => Use::Other,
    };
    vec![(key, usage)]
}

/// The lock token of the imaginary client that holds every free lock under `Outcome::Contended`. It
/// is well-formed, but no locker generates it in practice.
const OTHER_TOKEN: [u8; Token::LEN] = [b'0'; Token::LEN];

/// The TTL of the keys that a node creates to simulate `Outcome::Granted` or `Outcome::Contended`.
/// It is meant to outlast the test.
const LONG_TTL: Duration = Duration::from_hours(1);
