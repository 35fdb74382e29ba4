//! An oracle for one connection: parses the commands written to it and interprets each reply.
//!
//! It is written independently of the session that it checks. The two share only the RESP decoder.

use std::{
    borrow::Cow,
    collections::{BTreeSet, VecDeque},
    rc::Rc,
};

use quorlock::internal::{
    queue::{Answer, Message},
    resp::decode::{Decoder, Limits, Reply, ReplyKind},
    script::Script,
    time::Time,
};

use super::{
    lock_kinds,
    model::{
        command::{Command, ID_LEN, RawCommand},
        flush_marker::MarkerCommand,
    },
    notices,
};

pub struct Wire {
    /// The bytes of a partly written command. `since` is the time of its first byte.
    partial: Vec<u8>,
    since: Time,
    /// The commands that are completely written and await a reply.
    pub sent: VecDeque<Sent>,
    decoder: Decoder,
    /// The number of valid replies to lock commands, `PTTL` checks and calls of the queue script.
    pub answered: usize,
    /// Whether an error reply has shown the server to be unusable, so that the client may close the
    /// connection.
    pub stale: bool,
    /// Whether the handshake is known to have completed. It accepts any simple string in reply to a
    /// tracking command, whereas only `OK` is valid afterwards.
    pub is_ready: bool,
    /// Whether to check that the token ID in a reply matches the command's token.
    checks_token_ids: bool,
    /// The tokens of lost locks. The client has no record of them, so it cannot check their IDs.
    lost_tokens: BTreeSet<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub struct Sent {
    pub asked: Command,
    /// The time at which the command's first byte was written.
    pub at: Time,
    /// Whether the command was sent as a member of a batch.
    pub is_member: bool,
    /// The equivalent exclusive-lock command, if `asked` is a script of another lock kind that has
    /// one.
    exclusive: Option<Command>,
    /// The words of the command, which a member of a batch lacks.
    words: Rc<[Vec<u8>]>,
}

impl Sent {
    pub fn words(&self) -> Vec<&[u8]> {
        self.words.iter().map(Vec::as_slice).collect()
    }

    /// Returns the command as it applies to an exclusive lock.
    pub fn as_exclusive(&self) -> &Command {
        self.exclusive.as_ref().unwrap_or(&self.asked)
    }

    /// Returns the lock token, if the command has one.
    fn token(&self) -> Option<&[u8]> {
        match &self.asked {
            Command::ScriptCall(call) => Some(call.token.as_bytes()),
            other => Some(&other.claim()?.token),
        }
    }

    /// Returns the members if this is a batch, and otherwise the command itself.
    pub fn commands(&self) -> Vec<Cow<'_, Self>> {
        let Command::Batch(members) = &self.asked else {
            return vec![Cow::Borrowed(self)];
        };
        let sent = |asked| Self {
            asked,
            at: self.at,
            is_member: true,
            exclusive: None,
            words: Rc::default(),
        };
        members.iter().cloned().map(sent).map(Cow::Owned).collect()
    }
}

/// A valid input from the server.
pub enum Input<'a> {
    /// The reply to a command, or the result for one member of a batch.
    Reply(&'a Sent, Meaning),
    /// The value that a read has found in a key. It is empty if the key holds no string.
    Value { key: &'a [u8], value: &'a [u8] },
    /// A published notice from a wait queue.
    Message(Message),
}

/// The interpretation of a reply that is valid for its command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Meaning {
    /// A grant or confirmation with this value of the fencing counter.
    Counted(u64),
    /// The client is on a semaphore's list. Holds the round and the number of other entries.
    Entered(u32, usize),
    /// A notice in reply to the queue script.
    Queued(Answer),
    /// An error reply.
    Failed,
    Granted,
    /// The server does not have the script in its cache.
    NoScript,
    /// A release failed temporarily or as a member of a batch, and must be retried.
    Deferred,
    Refused,
    /// An extension has written this stamp.
    Stamped(u64),
    /// A valid reply to a command other than a lock command.
    Other,
}

impl Default for Wire {
    fn default() -> Self {
        Self {
            partial: Vec::new(),
            since: Time::from_nanos(0),
            sent: VecDeque::new(),
            decoder: Decoder::new(Limits::default()),
            answered: 0,
            stale: false,
            is_ready: false,
            checks_token_ids: false,
            lost_tokens: BTreeSet::new(),
        }
    }
}

impl Wire {
    pub fn checking_token_ids() -> Self {
        Self { checks_token_ids: true, ..Self::default() }
    }

    /// Records that the client has lost the lock with `token`.
    pub fn record_loss(&mut self, token: &[u8]) {
        self.lost_tokens.insert(token.to_vec());
    }

    pub fn is_mid_reply(&self) -> bool {
        self.decoder.is_mid_reply()
    }

    /// Records written bytes, and returns the commands that they complete.
    pub fn wrote(&mut self, now: Time, bytes: &[u8]) -> Vec<Sent> {
        if self.partial.is_empty() {
            self.since = now;
        }
        self.partial.extend_from_slice(bytes);
        let mut rest = self.partial.as_slice();
        let mut complete = Vec::new();
        while let Some(words) = RawCommand::next(&mut rest) {
            let asked = Command::parse(&words);
            let exclusive = lock_kinds::exclusive_equivalent(&asked);
            let words = words.to_vecs().into();
            complete.push(Sent { asked, at: self.since, is_member: false, exclusive, words });
            self.since = now;
        }
        self.partial = rest.to_vec();
        self.sent.extend(complete.iter().cloned());
        complete
    }

    /// Returns `true` if a command is partly written.
    pub fn is_mid_command(&self) -> bool {
        !self.partial.is_empty()
    }

    pub fn front(&self) -> Option<&Sent> {
        self.sent.front()
    }

    /// Decodes received bytes and calls `on_input` for each valid reply or notice. Returns `false`
    /// at the first reply that is malformed or does not match its command.
    pub fn receive(&mut self, bytes: &[u8], mut on_input: impl FnMut(Input<'_>)) -> bool {
        if self.decoder.feed(bytes).is_err() {
            return false;
        }
        loop {
            let reply = match self.decoder.decode() {
                Ok(Some(reply)) => reply,
                Ok(None) => return true,
                Err(_) => return false,
            };
            if matches!(reply.kind(), ReplyKind::Push(_)) {
                let is_subscribe = |sent: &Sent| matches!(sent.asked, Command::Subscribe { .. });
                if notices::confirms_subscription(reply)
                    && self.sent.front().is_some_and(is_subscribe)
                {
                    self.sent.pop_front();
                } else if let Some(message) = notices::message(reply) {
                    on_input(Input::Message(message));
                }
                continue;
            }
            let Some(front) = self.sent.front() else {
                return false;
            };
            if let Command::Batch(members) = &front.asked {
                let Some(meanings) = batch_meanings(members, reply.kind()) else {
                    return false;
                };
                for (member, meaning) in front.commands().iter().zip(meanings) {
                    on_input(Input::Reply(member, meaning));
                }
                self.answered += members.len();
                self.sent.pop_front();
                continue;
            }
            let is_strict = self.is_ready && matches!(front.asked, Command::Track(_));
            if is_strict && matches!(reply.kind(), ReplyKind::Simple(text) if text != b"OK") {
                return false;
            }
            let is_lost = front.token().is_some_and(|token| self.lost_tokens.contains(token));
            let Some(meaning) = meaning(&front.asked, reply, self.checks_token_ids && !is_lost)
            else {
                return false;
            };
            let is_lock = is_lock_command(&front.asked);
            let is_queue = matches!(front.asked, Command::Queue(_));
            self.stale |= (is_lock || is_queue) && is_stale(&front.asked, reply);
            let counts = is_lock
                || is_queue
                || matches!(front.asked, Command::Read { .. } | Command::Remaining { .. });
            self.answered += usize::from(counts);
            if let (Command::Read { key }, Some(value)) = (&front.asked, value_in(reply)) {
                on_input(Input::Value { key, value });
            }
            on_input(Input::Reply(front, meaning));
            self.sent.pop_front();
        }
    }
}

pub fn is_lock_command(asked: &Command) -> bool {
    asked.claim().is_some()
        || matches!(asked, Command::ScriptCall(call) if call.script != Script::Align)
}

/// Returns the value in the reply to a read, or `None` if the read has failed.
fn value_in(reply: Reply<'_>) -> Option<&[u8]> {
    match reply.kind() {
        ReplyKind::Bulk(value) => Some(value),
        ReplyKind::Error(text) | ReplyKind::BulkError(text) if error_code(text) != b"WRONGTYPE" => {
            None
        }
        _ => Some(&[]),
    }
}

fn releases(asked: &Command) -> bool {
    match asked {
        Command::Release { .. } => true,
        Command::ScriptCall(call) => lock_kinds::releases(call),
        _ => false,
    }
}

/// Interprets `reply`, or returns `None` if it is not a valid reply to `asked`.
fn meaning(asked: &Command, reply: Reply<'_>, checks_token_ids: bool) -> Option<Meaning> {
    let kind = reply.kind();
    if let Command::Subscribe { .. } = asked {
        let is_error = matches!(kind, ReplyKind::Error(_) | ReplyKind::BulkError(_));
        return is_error.then_some(Meaning::Other);
    }
    if let ReplyKind::Error(text) | ReplyKind::BulkError(text) = kind {
        return Some(match asked {
            Command::Queue(_) if error_code(text) == b"NOSCRIPT" => Meaning::NoScript,
            _ if is_lock_command(asked) => failure(asked, text),
            _ => Meaning::Other,
        });
    }
    match (asked, kind) {
        (Command::Time, _) => {
            let is_number = |part: &Reply<'_>| matches!(part.kind(), ReplyKind::Bulk(text @ [_, ..]) if text.iter().all(u8::is_ascii_digit));
            (reply.children().take(2).filter(is_number).count() == 2).then_some(Meaning::Other)
        }
        (Command::ScriptCall(call), kind) if call.script == Script::Align => {
            (kind == ReplyKind::Integer(7)).then_some(Meaning::Other)
        }
        (Command::ScriptCall(call), kind) => lock_kinds::meaning(call, kind, checks_token_ids),
        (Command::Queue(_), ReplyKind::Bulk(text)) => notices::answer(text).map(Meaning::Queued),
        (Command::Extend { .. }, ReplyKind::Bulk(text)) => lock_kinds::stamped(text),
        (Command::SetFenced { claim, .. }, ReplyKind::Bulk(text)) => {
            counted(text, b"set", b"taken", checks_token_ids.then_some(&claim.token))
        }
        (Command::Confirm { claim, .. }, ReplyKind::Bulk(text)) => {
            counted(text, b"count", b"gone", checks_token_ids.then_some(&claim.token))
        }
        (Command::Set { .. }, ReplyKind::Simple(b"OK"))
        | (Command::Extend { .. }, ReplyKind::Integer(2))
        | (Command::Release { .. }, ReplyKind::Integer(1))
        | (Command::Release { serves: true, .. }, ReplyKind::Integer(5))
        | (Command::Repair { .. }, ReplyKind::Integer(4)) => Some(Meaning::Granted),
        (Command::Release { serves: true, .. }, ReplyKind::Bulk(text)) => {
            text.starts_with(b"batch 1 ").then_some(Meaning::Granted)
        }
        (Command::Set { .. }, ReplyKind::Null)
        | (Command::Extend { .. }, ReplyKind::Integer(-2 | -3))
        | (Command::Release { .. }, ReplyKind::Integer(0 | -1))
        | (Command::Repair { .. }, ReplyKind::Integer(-4)) => Some(Meaning::Refused),
        (Command::Auth | Command::Select, ReplyKind::Simple(b"OK"))
        | (Command::Read { .. }, ReplyKind::Bulk(_) | ReplyKind::Null)
        | (Command::Hello, ReplyKind::Map(_) | ReplyKind::Array(_))
        | (Command::SetClientInfo | Command::GetRedir | Command::Track(_), ReplyKind::Simple(_))
        | (Command::GetRedir, ReplyKind::Integer(_))
        | (Command::Load, ReplyKind::Bulk(_))
        | (Command::Info, ReplyKind::Bulk(_) | ReplyKind::Verbatim(_))
        | (Command::Probe, ReplyKind::Integer(1))
        | (Command::Remaining { .. }, ReplyKind::Integer(-2..)) => Some(Meaning::Other),
        (Command::FlushMarker(command), kind) => match (command, kind) {
            (MarkerCommand::Read, ReplyKind::Bulk(_) | ReplyKind::Null)
            | (MarkerCommand::Remaining, ReplyKind::Integer(-2..)) => Some(Meaning::Other),
            (MarkerCommand::Read | MarkerCommand::Remaining, _) => None,
            (_, ReplyKind::Simple(b"OK") | ReplyKind::Bulk(b"OK"))
            | (_, ReplyKind::Null | ReplyKind::Integer(0..=1)) => Some(Meaning::Other),
            _ => None,
        },
        _ => None,
    }
}

/// Interprets the reply to a batch for each of its `members`, or returns `None` if it is not valid.
///
/// An error need not concern every member, so it is never the final reply to a release.
pub fn batch_meanings(members: &[Command], reply: ReplyKind<'_>) -> Option<Vec<Meaning>> {
    let marks = match reply {
        ReplyKind::Integer(6) => vec![b'1'; members.len()],
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => vec![b'?'; members.len()],
        ReplyKind::Bulk(text) => {
            text.strip_prefix(b"batch ")?.split(|it| *it == b' ').next()?.to_vec()
        }
        _ => return None,
    };
    if marks.len() != members.len() {
        return None;
    }
    let meaning = |(member, mark)| match mark {
        b'1' => Some(Meaning::Granted),
        b'0' => Some(Meaning::Refused),
        b'?' if releases(member) => Some(Meaning::Deferred),
        b'?' => Some(Meaning::Failed),
        _ => None,
    };
    members.iter().zip(marks).map(meaning).collect()
}

/// Returns the first word of an error reply.
fn error_code(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b' ').next().unwrap_or_default()
}

fn failure(asked: &Command, text: &[u8]) -> Meaning {
    let by_source = match asked {
        Command::ScriptCall(call) => call.by_source,
        Command::Confirm { by_source, .. }
        | Command::Extend { by_source, .. }
        | Command::Release { by_source, .. }
        | Command::Repair { by_source, .. }
        | Command::SetFenced { by_source, .. } => *by_source,
        // Not a script, so `NOSCRIPT` is an ordinary error.
        _ => true,
    };
    match error_code(text) {
        b"BUSY" | b"LOADING" | b"MASTERDOWN" | b"MISCONF" | b"NOAUTH" | b"OOM" | b"READONLY"
            if releases(asked) =>
        {
            Meaning::Deferred
        }
        b"NOSCRIPT" if !by_source => Meaning::NoScript,
        b"WRONGTYPE" if has_only_lock_keys(asked) => Meaning::Refused,
        _ => Meaning::Failed,
    }
}

/// Returns `true` if `asked` can name no fencing counter, so that a type error concerns the lock.
fn has_only_lock_keys(asked: &Command) -> bool {
    match asked {
        Command::Set { .. } | Command::Extend { .. } | Command::Release { .. } => true,
        Command::ScriptCall(call) => call.counters.is_empty() && !lock_kinds::repairs(call),
        _ => false,
    }
}

/// Parses `GRANTED COUNT ID` or `REFUSED ID`, where the first word depends on the command. The
/// count is positive and has at most 53 bits. If `token` is given, the ID must be its prefix.
fn counted(
    text: &[u8],
    granted: &[u8],
    refused: &[u8],
    token: Option<&Vec<u8>>,
) -> Option<Meaning> {
    let words: Vec<_> = text.split(|byte| *byte == b' ').collect();
    let (meaning, id) = match *words {
        [word, count, id] if word == granted => {
            let count = lock_kinds::count(std::str::from_utf8(count).ok()?)?;
            let count = Some(count).filter(|count| (1..1 << 53).contains(count))?;
            (Meaning::Counted(count), id)
        }
        [word, id] if word == refused => (Meaning::Refused, id),
        _ => return None,
    };
    let fits = id.len() == ID_LEN && token.is_none_or(|token| token.starts_with(id));
    fits.then_some(meaning)
}

/// Returns `true` if an error reply shows the server to be unusable. That includes `NOPERM` for a
/// release, because a client that cannot release must not acquire.
fn is_stale(asked: &Command, reply: Reply<'_>) -> bool {
    let (ReplyKind::Error(text) | ReplyKind::BulkError(text)) = reply.kind() else {
        return false;
    };
    let words = [&b"MASTERDOWN"[..], b"NOAUTH", b"READONLY"];
    let is_denied = releases(asked) && text.starts_with(b"NOPERM");
    is_denied || words.iter().any(|word| text.starts_with(word))
}
