//! From a bare connection to a usable one: greet, authenticate, select, introduce, identify, load scripts.
//!
//! What we say is the greeting, and all of it goes out in one write. A server that knows no `HELLO` (Redis 5, some
//! proxies) is greeted a second time in plain RESP2, once every reply to the first greeting was consumed: no reply may
//! be left behind that a lock command could take for its own (go-redis CVE-2025-29923).
//!
//! A peer may be a proxy that knows some commands and hangs up at others, or never answers them. What is a courtesy is
//! left out the next time; what is not is named.
//!
//! A server's words are not repeated from here: Redis 5 echoes the password in them.

mod accepted;
mod broken_off;
mod identity;
mod permissions;
mod refused_greeting;
mod steps;

use std::{collections::VecDeque, time::Duration};

use bytes::BytesMut;

pub use self::{
    identity::Identity,
    refused_greeting::logged_in,
    steps::{Greeting, login},
};
use self::{
    refused_greeting::{Refusal, refusal},
    steps::Step,
};
use super::{
    acl::{self, Denied},
    compare_commands::Comparing,
    resp::{
        decode::{Kind, Reply},
        encode::command,
    },
    server_error::{ServerError, refuses, unwrapped},
};
use crate::{
    config::Credentials,
    error::{NodeError, ProtocolError},
};

#[derive(Debug)]
pub struct Handshake {
    greeting: Greeting,
    /// Time for which sentinels have named this server as the master. Zero if unknown.
    tenure: Duration,
    /// The replies still to come, in order, and how many bytes of the greeting go out behind each command.
    steps: VecDeque<(Step, usize)>,
    /// Whether to speak plain RESP2: learnt of the node, and remembered for its later connections.
    plain: bool,
    /// Whether the last greeting went through.
    was_greeted: bool,
    /// Courtesies that the node did not take: remembered too.
    left_out: Vec<Step>,
    /// Whether the node has ever said who it is, and whether it was cut off at that the last time.
    is_known: bool,
    is_shy: bool,
    /// Whether there is more to say, as the server is in cluster mode, and whether that was said.
    has_more: bool,
    has_said_all: bool,
    /// How many replies came since the last greeting.
    replies: usize,
    /// The first refusal that matters. It decides once all replies are in.
    refusal: Option<Refusal>,
    identity: Identity,
    /// Whether the server tells of keys that change, if it is asked to.
    tells: bool,
    /// Whether the connection leads to one server, and ends with it.
    is_own: bool,
    comparing: Comparing,
    /// The probed commands that this server refuses permanently.
    denied: Denied,
    /// Whether the user may not read the key that is nobody's, and whether it may write it.
    is_hidden: bool,
    is_written: bool,
}

/// What a node is, and can do.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Traits {
    pub identity: Identity,
    /// Whether it tells of keys that change, if it is asked to.
    pub tells: bool,
    /// What it does without a script.
    pub comparing: Comparing,
    /// The permissions that the user lacks.
    pub denied: Denied,
}

#[derive(Debug, Eq, PartialEq)]
pub enum Progress {
    /// No `HELLO` here: greet again.
    Again,
    /// Every reply was consumed and none was a refusal.
    Done,
    /// Replies are still to come.
    Waiting,
}

impl Handshake {
    pub fn new(greeting: Greeting) -> Self {
        Self {
            greeting,
            tenure: Duration::ZERO,
            steps: VecDeque::new(),
            plain: false,
            was_greeted: false,
            left_out: Vec::new(),
            is_known: false,
            is_shy: false,
            has_more: false,
            has_said_all: false,
            replies: 0,
            refusal: None,
            identity: Identity::default(),
            tells: false,
            is_own: false,
            comparing: Comparing::default(),
            denied: Denied::default(),
            is_hidden: false,
            is_written: false,
        }
    }

    /// The next greeting is for another server: what was learnt of the one before is of no use.
    pub fn meet_another(&mut self) {
        (self.plain, self.was_greeted, self.is_known, self.is_shy) = (false, false, false, false);
        self.left_out.clear();
    }

    /// Sets the master's tenure, which the next handshake passes to the marker script.
    pub fn set_tenure(&mut self, tenure: Duration) {
        self.tenure = tenure;
    }

    /// For the next greeting.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        self.greeting.credentials = credentials;
    }

    /// What it has found out of the server.
    pub fn traits(&self) -> Traits {
        let Self { identity, tells, comparing, denied, .. } = self;
        Traits {
            identity: identity.clone(),
            tells: *tells,
            comparing: *comparing,
            denied: denied.clone(),
        }
    }

    /// Somebody else has greeted the node, and has found this.
    pub fn vouch(&mut self, traits: Traits) {
        Traits {
            identity: self.identity,
            tells: self.tells,
            comparing: self.comparing,
            denied: self.denied,
        } = traits;
        (self.is_own, self.identity.marker) = (false, None);
    }

    /// What the next greeting is about: a key to try the user's rights on, and the marker's, if any.
    pub fn set_keys(&mut self, nobodys: Option<Box<[u8]>>, marker: Option<Box<[u8]>>) {
        (self.greeting.nobodys_key, self.greeting.marker) = (nobodys, marker);
    }

    /// Appends what a connection in use logs in again with. Says whether there is anything.
    pub fn log_in_again(&self, out: &mut BytesMut) -> bool {
        let before = out.len();
        self.greeting.authenticate(&mut |_, args| command(out, args));
        out.len() > before
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn tells(&self) -> bool {
        self.tells
    }

    /// The server's run, if that is the same for as long as the connection lasts; else empty. Whoever makes another
    /// server the master ends all connections to both.
    pub fn run(&self) -> &str {
        let own = self.identity.run_id.as_deref().filter(|_| self.is_own);
        let marker = self.identity.marker.as_ref().map(|marker| &*marker.run);
        marker.or(own).unwrap_or_default()
    }

    /// What it does without a script.
    pub fn comparing(&self) -> Comparing {
        self.comparing
    }

    /// Appends the whole greeting, for a new connection or for another try on this one.
    pub fn greet(&mut self, out: &mut BytesMut) {
        let has_more = std::mem::take(&mut self.has_more);
        self.has_said_all = has_more;
        let Self { greeting, steps, left_out, plain, .. } = self;
        steps.clear();
        let mut say = |step, args: &[&[u8]]| {
            if !left_out.contains(&step) {
                command(out, args);
                steps.push_back((step, out.len()));
            }
        };
        if has_more {
            greeting.say_to_cluster(&mut say);
        } else {
            greeting.say(*plain, self.tenure, &mut say);
        }
        let end = out.len();
        steps.iter_mut().for_each(|(_, behind)| *behind = end - *behind);
        if has_more {
            // What is asked again is not known yet.
            for permission in steps.iter().filter_map(|(step, _)| step.permission()) {
                self.denied.set(permission, false);
            }
            return;
        }
        self.replies = 0;
        self.refusal = None;
        self.identity = Identity::default();
        self.tells = false;
        self.is_own = false;
        self.comparing = Comparing::default();
        self.denied = Denied::default();
        (self.is_hidden, self.is_written) = (false, false);
    }

    /// Takes the next reply. To a command of which some is among the `unwritten` bytes there is none.
    pub fn reply(&mut self, reply: Reply<'_>, unwritten: usize) -> Result<Progress, NodeError> {
        self.replies += 1;
        let (step, behind) = *self.steps.front().ok_or(ProtocolError::Unasked)?;
        if unwritten > behind {
            return Err(unasked(step, reply, self.greeting.db));
        }
        if let Step::Probe(permission) = step {
            self.denied.set(permission, acl::denies(permission, reply)? == Some(true));
        }
        match reply.kind() {
            Kind::Error(text) | Kind::BulkError(text) => {
                self.refused(step, text);
                self.heed_last_words(text)?;
            }
            _ if step == Step::Shards => self.count_masters(reply)?,
            kind => self.accept(step, kind)?,
        }
        // Answered only if the reply fits.
        self.steps.pop_front();
        if !self.steps.is_empty() {
            return Ok(Progress::Waiting);
        }
        match self.refusal.take() {
            None if self.identity.has_slots && !self.has_said_all && self.greeting.has_more() => {
                self.has_more = true;
                Ok(Progress::Again)
            }
            None => {
                self.was_greeted = true;
                self.is_known |= self.identity.is_told();
                Ok(Progress::Done)
            }
            Some(Refusal::Node(error)) => Err(error),
            Some(Refusal::NoHello) => {
                self.plain = true;
                Ok(Progress::Again)
            }
        }
    }

    /// What a server says to whom it does not let in answers no command, and nothing comes behind it.
    fn heed_last_words(&mut self, text: &[u8]) -> Result<(), NodeError> {
        let are_last = matches!(ServerError::of(text), ServerError::Full | ServerError::Protected);
        match self.refusal.take() {
            Some(Refusal::Node(error)) if are_last => Err(error),
            refusal => {
                self.refusal = refusal;
                Ok(())
            }
        }
    }

    fn refused(&mut self, step: Step, text: &[u8]) {
        let error = ServerError::of(text);
        let is_missing = match step {
            Step::Delete | Step::Expire | Step::Read => refuses(text, step.command()),
            // The script that is to be run by its digest may not be there, which is an answer too.
            Step::Load | Step::RunDigest | Step::RunSource => {
                !error.passes() && error != ServerError::NoScript
            }
            Step::Info => error == ServerError::Denied,
            _ => false,
        };
        if let Some(permission) = step.permission().filter(|_| is_missing) {
            self.denied.set(permission, true);
        }
        self.is_hidden |= step == Step::Read && error == ServerError::KeyDenied;
        let text = if step == Step::Mark { unwrapped(text) } else { text };
        let denial = if step == Step::Mark { self.marker_denial(text) } else { None };
        if let Some(refusal) = denial.or_else(|| refusal(step, text, self.greeting.db)) {
            self.refusal.get_or_insert(refusal);
        }
    }
}

/// The error for a reply that nothing was asked for. A server that takes no client says so at once.
fn unasked(step: Step, reply: Reply<'_>, db: u32) -> NodeError {
    match reply.kind() {
        Kind::Error(text) => match refusal(step, text, db) {
            Some(Refusal::Node(error)) => error,
            Some(Refusal::NoHello) | None => ProtocolError::Unasked.into(),
        },
        _ => ProtocolError::Unasked.into(),
    }
}
