//! Fuzzes a session with arbitrary bytes from its server. It must not panic, must behave the same
//! however the bytes are chunked, must not report more replies than there were commands, and must
//! interpret each reply and notice as the oracle in `wire.rs` does. Its short path for grants must
//! agree with its decoder, also for batches.
//!
//! The start of the input selects the session's state: in the handshake, or ready with commands in
//! flight that may be only partly written. The rest is the server's output.

use std::{collections::VecDeque, time::Duration};

use quorlock::internal::{
    Credentials, Secret,
    ballot::Ballot,
    command::{CommandArgs, Invocation, ScriptArgs, Verb, encode},
    handshake::HandshakeConfig,
    ids::{LeaseTag, RequestTag},
    kind::{LockKind, Sharing},
    names,
    queue::{Answer, Call, Entry, Message, Operation, Ticket},
    session::{Caller, Command, Output, Session, WaitQuery},
    slab::Slab,
    time::Time,
    token::Token,
    ttl::Ttl,
};

use super::{
    bytes::{Bytes, pieces},
    model::{command::Command as Asked, server::Server},
    wire::{Input, Meaning, Wire, is_lock_command},
};

pub fn check(data: &[u8]) {
    let mut bytes = Bytes(data);
    let setup = Setup::draw(&mut bytes);
    let seed = bytes.byte();
    let whole = setup.clone().run([bytes.0]);
    assert_eq!(setup.clone().run(bytes.0.chunks(1)), whole, "byte by byte");
    let pieces = || pieces(bytes.0, 2 + usize::from(seed >> 3), seed.into());
    assert_eq!(setup.clone().run(pieces()), whole, "in pieces");
    let decoded = setup.run_batched([bytes.0], false);
    assert_eq!(setup.run_batched([bytes.0], true), decoded, "by the short path");
    assert_eq!(setup.run_batched(pieces(), true), decoded, "by the short path, in pieces");
}

/// The state of the session before the server's bytes arrive.
#[derive(Clone)]
struct Setup {
    password: bool,
    db: u32,
    tracking: bool,
    ready: bool,
    plain: bool,
    commands: Vec<u8>,
    /// The number of outgoing bytes that are left unwritten.
    unwritten: usize,
}

impl Setup {
    fn draw(bytes: &mut Bytes<'_>) -> Self {
        let flags = bytes.byte();
        let count = bytes.index(8);
        Self {
            password: flags & 1 != 0,
            db: u32::from(flags >> 1 & 1),
            tracking: flags & 4 != 0,
            ready: flags & 8 != 0,
            plain: flags & 16 != 0,
            commands: bytes.take(count).to_vec(),
            unwritten: if flags & 32 != 0 { usize::from(bytes.byte()) * 4 } else { 0 },
        }
    }

    /// Feeds `pieces` to a new session in this state, and returns a transcript of its output.
    fn run<'a>(self, pieces: impl IntoIterator<Item = &'a [u8]>) -> String {
        let mut model = Model::new(&self);
        model.write(model.session.outgoing().len().saturating_sub(self.unwritten));
        for piece in pieces {
            if !model.feed(piece) {
                break;
            }
        }
        model.transcript
    }

    /// Feeds `pieces` to a new session that has merged its commands into batches, and returns a
    /// transcript of its output. If `takes_grants`, it recognizes grants without decoding them, as
    /// it does in the engine.
    fn run_batched<'a>(
        &self,
        pieces: impl IntoIterator<Item = &'a [u8]>,
        takes_grants: bool,
    ) -> String {
        let Model { mut session, now, .. } = Model::new(self);
        session.form_batches(now);
        session.wrote(now, session.outgoing().len().saturating_sub(self.unwritten));
        let mut transcript = String::new();
        for mut piece in pieces {
            if session.begin_input(now) && takes_grants {
                while let Some(command) = session.take_grant(now, &mut piece) {
                    transcript += &format!("{command:?} is granted\n");
                }
            }
            let mut result = session.feed(piece).and_then(|()| session.next(now));
            while let Ok(Some(output)) = result {
                transcript += &match output {
                    Output::Reply { command, ballot: Ballot::Granted, .. } => {
                        format!("{command:?} is granted\n")
                    }
                    output => format!("{output:?}\n"),
                };
                result = session.next(now);
            }
            if let Err(error) = result {
                return format!("{transcript}{error:?}");
            }
        }
        transcript
    }
}

/// A session together with the oracle's view of its connection.
struct Model {
    session: Session,
    now: Time,
    wire: Wire,
    /// The number of commands sent that expect a reported reply. `answered` counts the replies
    /// reported so far.
    asked: usize,
    answered: usize,
    /// The oracle's interpretation of lock replies that the session has not reported yet.
    meanings: VecDeque<Meaning>,
    /// The replies to the queue script, and the published notices, that are not reported yet.
    answers: VecDeque<Meaning>,
    messages: VecDeque<Message>,
    /// The caller of each unanswered call of the queue script.
    callers: VecDeque<Caller>,
    transcript: String,
}

impl Model {
    fn new(setup: &Setup) -> Self {
        let secret = |text: &str| Some(Secret::new(text.into()));
        let greeting = HandshakeConfig {
            plain_marker: Some(b"run".as_slice().into()),
            credentials: Credentials {
                user: setup.password.then(|| secret("alice")).flatten(),
                password: setup.password.then(|| secret("hunter2")).flatten(),
            },
            db: setup.db,
            client_name: "quorlock".into(),
            uses_tls: false,
            tracking: setup.tracking,
            persistence: false,
            is_cluster_member: false,
            probe_key: None,
            marker: None,
            ..HandshakeConfig::default()
        };
        let now = Time::from_nanos(1_000_000_000);
        let mut session = Session::new(greeting, Duration::from_secs(1), now);
        session.start_connecting(now);
        session.connected(now);
        let wire = Wire::default();
        let (meanings, answers, messages, callers, transcript) = Default::default();
        let mut model = Self {
            session,
            now,
            wire,
            asked: 0,
            answered: 0,
            meanings,
            answers,
            messages,
            callers,
            transcript,
        };
        if setup.ready {
            model.become_ready(setup.plain);
            setup.commands.iter().for_each(|command| model.send(*command));
        }
        model
    }

    fn write(&mut self, len: usize) {
        let bytes = self.session.outgoing()[..len].to_vec();
        self.wire.wrote(self.now, &bytes);
        self.session.wrote(self.now, len);
    }

    /// Completes the handshake with correct replies. If `plain` is set, the server rejects `HELLO`.
    fn become_ready(&mut self, plain: bool) {
        while !self.session.is_ready() {
            let rest = self.session.outgoing().len();
            assert!(rest > 0, "the handshake has stalled");
            self.write(rest);
            while let Some(front) = self.wire.front() {
                let no_hello = plain && front.asked == Asked::Hello;
                let reply = if no_hello {
                    b"-ERR unknown command `HELLO`\r\n".to_vec()
                } else {
                    Server::new("0123").execute(self.now, &front.words())
                };
                assert!(self.wire.receive(&reply, |_| {}));
                self.session.feed(&reply).expect("a legal reply");
                let output = self.session.next(self.now).expect("a right reply");
                assert!(matches!(output, None | Some(Output::Ready)), "{output:?}");
            }
        }
    }

    fn send(&mut self, choice: u8) {
        let lease = Slab::<(), LeaseTag>::new().allocate().0;
        let request = Slab::<(), RequestTag>::new().allocate().0;
        let overdue = self.now.after(Duration::from_secs(1));
        let Some(verb) = VERBS[usize::from(choice % 8)] else {
            let check = self.asked.try_into().expect("few");
            let query = WaitQuery { request, check, key_index: 0, is_last: true };
            let (sharing, queue_ttl) = (Sharing::None, Duration::from_secs(5));
            let entry = Entry { sharing, max_holders: 1, queue_ttl, label: "" };
            self.asked += 1;
            let (operation, caller) = match choice >> 3 & 3 {
                1 => (Operation::Join(entry, None), Caller::Waiter(query)),
                2 if choice & 64 == 0 => (Operation::Leave, Caller::Lease(lease)),
                2 => (Operation::Claim(entry, Token::NONE), Caller::None),
                _ => {
                    return assert!(self.session.query_ttl(
                        self.now,
                        b"key",
                        choice & 32 != 0,
                        query,
                        overdue
                    ));
                }
            };
            let call = Call { key: b"key", ticket: Ticket::new(1, 2, 3), operation };
            assert!(self.session.call_queue(self.now, call, caller, overdue));
            return self.callers.push_back(caller);
        };
        let mut bytes = Vec::new();
        let kind = KINDS[usize::from(choice >> 5)];
        let by = match (kind, verb, choice & 24) {
            (LockKind::Exclusive, Verb::Release, 0) => Invocation::Serving,
            (.., 0 | 16) => Invocation::Digest,
            _ => Invocation::Source,
        };
        let is_counted = choice & 16 == 0 && kind == LockKind::Exclusive || verb.includes_run_id();
        let (mut key, mut counter) = (Vec::new(), Vec::new());
        match kind {
            LockKind::MultiResource => {
                [b"key", b"two"].iter().for_each(|name| names::push(&mut key, &[*name]))
            }
            _ => key.extend_from_slice(b"key"),
        }
        if is_counted {
            kind.write_keys(&mut counter, b"", &key, b"counter");
        }
        let (token, ttl, count) = (&Token::NONE, Ttl::ZERO, choice.into());
        let counter_ttl = Duration::from_secs(60);
        let subject = CommandArgs {
            kind,
            key: &key,
            counter: &counter,
            counter_ttl,
            token,
            label: "",
            ttl,
            keep_for: Duration::ZERO,
            count,
            run_id: "0123",
            script_args: ScriptArgs::default(),
        };
        encode(&mut bytes, verb, by, subject);
        let command = Command { lease, kind, verb, round: choice.into(), key_hash: choice.into() };
        let is_change = matches!(verb, Verb::Extend | Verb::Release);
        let may_batch = is_change && kind == LockKind::Exclusive && by != Invocation::Source;
        self.session.send(&bytes, command, by, may_batch, overdue).expect("there is room");
        self.asked += 1;
    }

    /// Feeds one chunk and checks the session's output. Returns `false` once the session has
    /// failed.
    fn feed(&mut self, piece: &[u8]) -> bool {
        let Self { wire, meanings, answers, messages, .. } = self;
        let legal = wire.receive(piece, |input| match input {
            Input::Reply(sent, meaning) if matches!(sent.asked, Asked::Queue(_)) => {
                answers.push_back(meaning)
            }
            Input::Reply(sent, meaning) => {
                meanings.extend(is_lock_command(&sent.asked).then_some(meaning))
            }
            Input::Message(message) => messages.push_back(message),
            Input::Value { .. } => {}
        });
        let mut result = self.session.feed(piece).map(|()| None);
        while result.is_ok() {
            result = self.session.next(self.now);
            match &result {
                Ok(None) => break,
                Ok(Some(output)) => {
                    let credited = matches!(
                        output,
                        Output::Reply { .. } | Output::Ttl { .. } | Output::Queue { .. }
                    );
                    self.answered += usize::from(credited);
                    if let Output::Reply { ballot, by, .. } = output {
                        let meaning = self.meanings.pop_front().expect("a reply that means it");
                        let right = ballot_matches(ballot, *by == Invocation::Source, meaning);
                        assert!(right, "{ballot:?} for {meaning:?}");
                    }
                    self.check_notice(output);
                    self.transcript.push_str(&format!("{output:?}\n"));
                }
                Err(_) => {}
            }
        }
        assert!(self.answered <= self.asked, "more answers than questions");
        let replies = self.wire.answered;
        assert!(self.answered <= replies, "more answers than replies to what was written");
        assert!(legal || result.is_err(), "an invalid reply was accepted: {}", self.transcript);
        match &result {
            Ok(_) => {
                assert_eq!(self.answered, replies, "a reply was not matched to a command");
                assert_eq!(self.messages.front(), None, "a notice was not reported");
            }
            Err(error) => {
                let words = format!("{error} {error:?}");
                assert!(self.session.is_ready() || !words.contains("hunter2"), "{words}");
                self.transcript.push_str(&words);
            }
        }
        result.is_ok()
    }

    /// Compares an output that comes from a wait queue with the oracle's interpretation.
    fn check_notice(&mut self, output: &Output) {
        match output {
            Output::Queue { caller, answer, .. } => {
                assert_eq!(Some(*caller), self.callers.pop_front(), "another call's reply");
                let meaning = self.answers.pop_front();
                match answer {
                    Answer::Notice { .. } => assert_eq!(meaning, Some(Meaning::Queued(*answer))),
                    // The session reports a `NOSCRIPT` that it cannot cure as a failure.
                    Answer::NoScript | Answer::Failed | Answer::Unrouted => {
                        let is_error = matches!(meaning, Some(Meaning::NoScript | Meaning::Other));
                        assert!(is_error, "{answer:?} for {meaning:?}");
                    }
                }
            }
            Output::Message(message) => {
                assert_eq!(Some(message), self.messages.pop_front().as_ref())
            }
            _ => {}
        }
    }
}

/// Returns `true` if the session's ballot matches the oracle's interpretation of the reply.
fn ballot_matches(ballot: &Ballot, by_source: bool, meaning: Meaning) -> bool {
    match (ballot, meaning) {
        (Ballot::Counted { count, .. }, Meaning::Counted(counted)) => *count == counted,
        (Ballot::Stamped(stamp), Meaning::Stamped(stamped)) => *stamp == stamped,
        (Ballot::Listed { entry, .. }, Meaning::Entered(round, others)) => {
            (entry.round, entry.others.len()) == (round, others)
        }
        (Ballot::Failed(_) | Ballot::Unsent(_), Meaning::Failed | Meaning::Deferred)
        | (Ballot::Granted, Meaning::Granted)
        | (Ballot::SharedEntry, Meaning::Refused)
        | (Ballot::Refused | Ballot::RefusedByScript { .. }, Meaning::Refused) => true,
        // `NOSCRIPT` in reply to `EVAL` is an ordinary error.
        (Ballot::NoScript, Meaning::NoScript) => !by_source,
        (Ballot::NoScript, Meaning::Failed) => by_source,
        _ => false,
    }
}

/// The lock kinds to choose from, weighted towards exclusive locks.
const KINDS: [LockKind; 8] = [
    LockKind::Exclusive,
    LockKind::Exclusive,
    LockKind::Exclusive,
    LockKind::Exclusive,
    LockKind::Shared,
    LockKind::MultiResource,
    LockKind::Shared,
    LockKind::Permit,
];

/// The commands to choose from. `None` stands for a `PTTL` check or a call of the queue script.
const VERBS: [Option<Verb>; 8] = [
    Some(Verb::Acquire),
    Some(Verb::Extend),
    Some(Verb::Release),
    None,
    Some(Verb::AcquireFenced),
    Some(Verb::Confirm),
    Some(Verb::Repair),
    None,
];
