//! What a node's reply to a command of a lock says.

use smallvec::SmallVec;

use super::{
    cluster::router_error::{self, Instead},
    command::By,
    kind::Kind as Lock,
    resp::decode::{Kind, Reply},
    script::Script,
    server_error::{ServerError, unwrapped},
    verb::Verb,
};
use crate::{
    error::{NodeError, ProtocolError},
    types::{fencing::FencingToken, token::Token},
};

/// What a node's reply says.
#[derive(Debug)]
pub enum Ballot {
    Failed(NodeError),
    Granted,
    /// Granted or confirmed, with the fencing counter at `count`, in answer to the token that begins with `id`. It is 0 for
    /// a lock without.
    Counted {
        count: u64,
        id: [u8; ID_LEN],
    },
    /// Entered among those who have or want a permit, in answer to the token that begins with `id`.
    Entered {
        id: [u8; ID_LEN],
        entry: Box<Entry>,
    },
    /// The server does not have the script (any more), or takes none by its digest.
    NoScript,
    Refused,
    /// Refused or not confirmed, in answer to the token that begins with `id`.
    RefusedTo {
        id: [u8; ID_LEN],
        /// Which of several locks is taken, from 1. Of one that several may have: 1 if it is by them. Of a permit: 1 if the next one
        /// is kept for us. Else 0.
        what: u16,
    },
    /// No server was told anything of it.
    Unsent(NodeError),
}

/// A node's answer to one who wants a permit.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Entry {
    /// To which of the lease's rounds.
    pub round: u32,
    pub others: SmallVec<[Other; 4]>,
}

/// Somebody else who has a permit or wants one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Other {
    /// For how many milliseconds he has wanted it.
    pub waited: u64,
    pub token: Token,
}

/// How much of the token such a reply repeats.
pub const ID_LEN: usize = 8;

/// Reads a reply. Each verb has replies of its own shape, so that a reply that was meant for
/// another command is noticed, and closes the connection, rather than believed.
pub fn ballot(lock: Lock, verb: Verb, by: By, reply: Reply<'_>) -> Result<Ballot, ProtocolError> {
    let script = Script::of(lock, verb);
    let ballot = match (verb, reply.kind()) {
        (_, Kind::Error(text) | Kind::BulkError(text)) => Some(refusal(script, by, text)),
        (Verb::Acquire, Kind::Simple(b"OK")) if script.is_none() => Some(Ballot::Granted),
        (Verb::Acquire, Kind::Null) if script.is_none() => Some(Ballot::Refused),
        (_, Kind::Integer(_)) if script == Some(Script::ExtendPermit) => None,
        (Verb::Adopt | Verb::Extend, Kind::Integer(2)) => Some(Ballot::Granted),
        (Verb::Adopt | Verb::Extend, Kind::Integer(-2 | -3)) => Some(Ballot::Refused),
        (Verb::Release, Kind::Integer(1)) => Some(Ballot::Granted),
        (Verb::Release, Kind::Integer(0 | -1)) => Some(Ballot::Refused),
        (Verb::Repair, Kind::Integer(4)) => Some(Ballot::Granted),
        (Verb::Repair, Kind::Integer(-4)) => Some(Ballot::Refused),
        (_, Kind::Bulk(text)) if script.is_some() => in_words(lock, verb, text),
        _ => None,
    };
    ballot.ok_or(ProtocolError::UnexpectedReply)
}

/// The reply of a node that did as asked, where that has but one.
pub fn granted(lock: Lock, verb: Verb) -> Option<&'static [u8]> {
    match verb {
        Verb::Acquire if Script::of(lock, verb).is_none() => Some(b"+OK\r\n"),
        Verb::Acquire | Verb::AcquireFenced | Verb::Confirm => None,
        Verb::Adopt | Verb::Extend if lock == Lock::Permit => None,
        Verb::Adopt | Verb::Extend => Some(b":2\r\n"),
        Verb::Release => Some(b":1\r\n"),
        Verb::Repair => Some(b":4\r\n"),
    }
}

/// Reads what is said in words, each of them once and with a space between.
fn in_words(lock: Lock, verb: Verb, text: &[u8]) -> Option<Ballot> {
    let mut words = Words(std::str::from_utf8(text).ok()?.split(' '));
    let is_counted = verb != Verb::Acquire;
    let ballot = match (verb, words.next()?) {
        (Verb::Release | Verb::Repair, _) => return None,
        (_, "in") if lock == Lock::Permit => words.entered()?,
        (Verb::Acquire | Verb::AcquireFenced, "taken") | (Verb::Confirm, "gone") => {
            words.refused(lock)?
        }
        (Verb::Adopt | Verb::Extend, "gone") if lock == Lock::Permit => words.refused(lock)?,
        (Verb::Acquire | Verb::AcquireFenced, "set") | (Verb::Confirm, "count")
            if lock != Lock::Permit =>
        {
            let (count, id) = (words.number()?, words.id()?);
            let least = u64::from(is_counted);
            (least..=FencingToken::COUNT_MAX).contains(&count).then_some(())?;
            Ballot::Counted { count, id }
        }
        _ => return None,
    };
    words.next().is_none().then_some(ballot)
}

struct Words<'a>(std::str::Split<'a, char>);

impl<'a> Words<'a> {
    fn next(&mut self) -> Option<&'a str> {
        self.0.next()
    }

    fn number(&mut self) -> Option<u64> {
        self.next().and_then(digits)
    }

    fn id(&mut self) -> Option<[u8; ID_LEN]> {
        self.next()?.as_bytes().try_into().ok()
    }

    /// Reads "ID", and what is taken where that can be one or the other.
    fn refused(&mut self, lock: Lock) -> Option<Ballot> {
        let id = self.id()?;
        let what = match lock {
            Lock::Exclusive => 0,
            _ => self.next().map_or(Some(0), |word| digits(word)?.try_into().ok())?,
        };
        Some(Ballot::RefusedTo { id, what })
    }

    /// Reads "ROUND ID", and the others.
    fn entered(&mut self) -> Option<Ballot> {
        let (round, id) = (self.number()?.try_into().ok()?, self.id()?);
        let others = self.0.by_ref().map(other).collect::<Option<_>>()?;
        Some(Ballot::Entered { id, entry: Box::new(Entry { round, others }) })
    }
}

/// Reads "WAITED:TOKEN".
fn other(word: &str) -> Option<Other> {
    let (waited, token) = word.split_once(':')?;
    Some(Other { waited: digits(waited)?, token: token.parse().ok()? })
}

/// Reads a number without a sign.
fn digits(digits: &str) -> Option<u64> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

fn refusal(script: Option<Script>, by: By, text: &[u8]) -> Ballot {
    match router_error::heard(text) {
        Some(Instead::Done(why)) => return Ballot::Failed(why),
        Some(Instead::NotSent(why)) => return Ballot::Unsent(why),
        None => {}
    }
    let text = unwrapped(text);
    match ServerError::of(text) {
        ServerError::NoDigest | ServerError::NoScript if script.is_some() => Ballot::NoScript,
        // Another server may answer by now, or the user may not use it any more. There is the script.
        error if by.is_special() && (error == ServerError::Denied || !error.puts_off()) => {
            Ballot::NoScript
        }
        // What stands where the counter should be: only a person can tell what it is.
        ServerError::NotALock if matches!(script, Some(Script::Acquire | Script::Confirm)) => {
            Ballot::Failed(ServerError::Counter.to_node_error(text))
        }
        error => Ballot::Failed(error.to_node_error(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::wire::resp::decode::{Decoder, Limits};

    const LOCKS: [Lock; 5] =
        [Lock::Exclusive, Lock::Writing, Lock::Several, Lock::Shared, Lock::Permit];

    #[test]
    fn each_verb_has_replies_of_its_own() {
        let replies = [
            ("+OK", "Acquire Granted"),
            ("_", "Acquire Refused"),
            (":2", "Extend Granted, Adopt Granted"),
            (":-2", "Extend Refused, Adopt Refused"),
            (":-3", "Extend Refused, Adopt Refused"),
            (":1", "Release Granted"),
            (":0", "Release Refused"),
            (":-1", "Release Refused"),
            (":4", "Repair Granted"),
            (":-4", "Repair Refused"),
            ("$14\r\nset 7 abcdefgh", "AcquireFenced 7 for abcdefgh"),
            ("$14\r\ntaken abcdefgh", "AcquireFenced no for abcdefgh"),
            ("$16\r\ncount 7 abcdefgh", "Confirm 7 for abcdefgh"),
            ("$13\r\ngone abcdefgh", "Confirm no for abcdefgh"),
            ("+QUEUED", ""),
            (":3", ""),
            ("*0", ""),
        ];
        for (reply, expected) in replies {
            let all = Verb::ALL.iter().filter_map(|verb| {
                let ballot = told(Lock::Exclusive, *verb, reply).ok()?;
                Some(format!("{verb:?} {ballot}"))
            });
            assert_eq!(all.collect::<Vec<_>>().join(", "), expected, "{reply}");
            let line = format!("{reply}\r\n");
            for (lock, verb) in LOCKS.iter().flat_map(|lock| Verb::ALL.map(|verb| (*lock, verb))) {
                let is_granted = told(lock, verb, reply).is_ok_and(|ballot| ballot == "Granted");
                let is_known = granted(lock, verb) == Some(line.as_bytes());
                assert_eq!(is_known, is_granted, "{lock:?} {verb:?} {reply}");
            }
        }
    }

    #[test]
    fn a_fenced_reply_has_a_count_and_the_start_of_the_token() {
        for (text, expected) in [
            ("set 1 abcdefgh", Some("1 for abcdefgh")),
            ("set 9007199254740991 abcdefgh", Some("9007199254740991 for abcdefgh")),
            ("set 9007199254740992 abcdefgh", None),
            ("set 0 abcdefgh", None),
            ("set +1 abcdefgh", None),
            ("set  abcdefgh", None),
            ("set 1 abcdefg", None),
            ("set 1 abcdefgh ", None),
            ("taken abcdefghi", None),
            ("taken abcdefgh 3", Some("3 is, not for abcdefgh")),
            ("taken abcdefgh 65536", None),
            ("taken abcdefgh 3 4", None),
            ("taken", None),
            ("", None),
        ] {
            let told = told(Lock::Several, Verb::AcquireFenced, &bulk(text));
            assert_eq!(told.as_deref().ok(), expected, "{text}");
        }
        let told = told(Lock::Shared, Verb::Acquire, &bulk("set 0 abcdefgh"));
        assert_eq!(told.as_deref(), Ok("0 for abcdefgh"), "it has no counter");
    }

    #[test]
    fn who_wants_a_permit_is_told_of_the_others() {
        let token = "0123456789abcdef0123456789abcdef01234567";
        let other = |waited| Other { waited, token: token.parse().unwrap() };
        for (text, expected) in [
            ("in 2 abcdefgh".into(), Some((2, vec![]))),
            (format!("in 0 abcdefgh 5:{token} 0:{token}"), Some((0, vec![other(5), other(0)]))),
            (format!("in 0 abcdefgh 5:{}", &token[1..]), None),
            (format!("in 0 abcdefgh {token}"), None),
            ("in 0".into(), None),
            ("set 0 abcdefgh".into(), None),
        ] {
            for verb in [Verb::Acquire, Verb::Confirm] {
                let entry = match read(Lock::Permit, verb, &bulk(&text)) {
                    Ok(Ballot::Entered { entry, .. }) => Some(entry),
                    Err(_) => None,
                    Ok(ballot) => panic!("{text}: {ballot:?}"),
                };
                let entry = entry.map(|entry| (entry.round, entry.others.to_vec()));
                assert_eq!(entry, expected, "{text}");
            }
        }
    }

    #[test]
    fn an_error_is_no_refusal() {
        let server = |text| format!("Failed(Server({text:?}))");
        for (verbs, reply, expected) in [
            (&Verb::ALL[..1], "-NOSCRIPT x", server("NOSCRIPT x")),
            (&Verb::ALL[1..], "-NOSCRIPT x", "NoScript".into()),
            (&Verb::ALL[1..], "-ERR unknown command 'EVALSHA'", "NoScript".into()),
            (&Verb::ALL[1..3], "-WRONGTYPE x", "Failed(Config(\"WRONGTYPE x\"))".into()),
            (&Verb::ALL[3..], "-WRONGTYPE x", server("WRONGTYPE x")),
            (&Verb::ALL[..], "!6\r\nBUSY x", server("BUSY x")),
        ] {
            for verb in verbs {
                let told = told(Lock::Exclusive, *verb, reply).unwrap();
                assert_eq!(told, expected, "{verb:?} {reply}");
            }
        }
    }

    fn bulk(text: &str) -> String {
        format!("${}\r\n{text}", text.len())
    }

    fn read(lock: Lock, verb: Verb, reply: &str) -> Result<Ballot, ProtocolError> {
        let mut decoder = Decoder::new(Limits::default());
        decoder.feed(format!("{reply}\r\n").as_bytes()).unwrap();
        ballot(lock, verb, By::Digest, decoder.decode().unwrap().unwrap())
    }

    /// What the node has said, in a word or a few.
    fn told(lock: Lock, verb: Verb, reply: &str) -> Result<String, ProtocolError> {
        Ok(match read(lock, verb, reply)? {
            Ballot::Counted { count, id } => format!("{count} for {}", id.escape_ascii()),
            Ballot::RefusedTo { id, what: 0 } => format!("no for {}", id.escape_ascii()),
            Ballot::RefusedTo { id, what } => format!("{what} is, not for {}", id.escape_ascii()),
            other => format!("{other:?}"),
        })
    }
}
