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

mod identity;
mod permissions;
mod refusal;
mod steps;

use std::{collections::VecDeque, io, time::Duration};

use bytes::BytesMut;

pub use self::{
    identity::Identity,
    refusal::logged_in,
    steps::{Greeting, login},
};
use self::{
    refusal::{Refusal, config, refusal, server},
    steps::Step,
};
use super::{
    acl::{self, Denied, Permission},
    cluster::{endpoint::Endpoint, map::shards},
    command::By,
    compare_commands::Comparing,
    failover::marker::Marker,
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

    /// A server in cluster mode is as good as any as long as it is the only master there.
    fn count_masters(&mut self, reply: Reply<'_>) -> Result<(), NodeError> {
        let masters = shards(reply, &Endpoint::new("", 0))?.len();
        let refusal = match masters {
            0 => server("in a cluster of which nobody has any slot"),
            1 => return Ok(()),
            _ => config(&format!(
                "one of {masters} masters of a cluster, which is one node: name it by redis+cluster://"
            )),
        };
        self.refusal.get_or_insert(refusal);
        Ok(())
    }

    fn accept(&mut self, step: Step, kind: Kind<'_>) -> Result<(), ProtocolError> {
        match (step, kind) {
            (Step::Auth | Step::Select, Kind::Simple(b"OK"))
            | (Step::Hello, Kind::Map(_) | Kind::Array(_))
            // Some proxies say `OK` to whatever begins with `CLIENT`.
            | (Step::Introduce | Step::Redirection, Kind::Simple(_))
            // `acl::denies` has checked the reply type.
            | (Step::Probe(_), _)
            | (Step::Read, Kind::Null)
            | (Step::Expire, Kind::Integer(0))
            | (Step::RunDigest | Step::RunSource, Kind::Integer(1)) => Ok(()),
            (Step::Delete, Kind::Integer(0)) => {
                self.is_written = true;
                Ok(())
            }
            (Step::DelEx, Kind::Integer(0)) => {
                self.comparing.deletes = Some(By::DelEx);
                Ok(())
            }
            (Step::DelIfEq, Kind::Integer(0)) => {
                self.comparing.deletes = Some(By::DelIfEq);
                Ok(())
            }
            // A digest, and not what comes behind.
            (Step::Load, Kind::Bulk(digest)) if digest.len() <= 40 => Ok(()),
            (Step::Redirection, Kind::Integer(_)) => {
                self.is_own = true;
                Ok(())
            }
            (Step::Track, Kind::Simple(_)) => {
                self.tells = true;
                Ok(())
            }
            (Step::Info, Kind::Bulk(text) | Kind::Verbatim(text)) => {
                let late = self.greeting.late_word();
                let refusal = self.identity.read(&String::from_utf8_lossy(text), late);
                self.refusal = self.refusal.take().or(refusal);
                Ok(())
            }
            (Step::Mark, Kind::Bulk(text)) => {
                let marker = Marker::read(text).ok_or(ProtocolError::UnexpectedReply)?;
                self.identity.marker = Some(marker);
                Ok(())
            }
            _ => Err(ProtocolError::UnexpectedReply),
        }
    }
}

// Interrupted handshakes.
impl Handshake {
    /// The connection ended before the greeting was through, for this reason as far as is known. Says why if there is
    /// more to say: servers that take no more clients say so and hang up.
    pub fn broke_off(&mut self, noticed: NodeError) -> NodeError {
        match self.refusal.take() {
            Some(Refusal::Node(error)) => return error,
            Some(Refusal::NoHello) => self.plain = true,
            // It may be a proxy that knows no `HELLO` (twemproxy), so the next greeting is of the other kind.
            None if self.replies == 0 && !noticed.is_permanent() => self.plain = !self.plain,
            None => {}
        }
        let Some(&(step, _)) = self.steps.front() else {
            return noticed;
        };
        if std::mem::take(&mut self.was_greeted) {
            return noticed; // It took all of it before: this may be its end, and not the command's fault.
        }
        let hung_up = matches!(noticed, NodeError::Closed | NodeError::Io(_));
        if self.replies == 0 {
            return if hung_up { silent(step, self.greeting.is_secured) } else { noticed };
        }
        let did = match &noticed {
            _ if hung_up => Some("hung up at"),
            // The next reply came in its place. If that is the first at all, this may be no server.
            NodeError::Protocol(ProtocolError::UnexpectedReply) => {
                Some("did not answer").filter(|_| self.replies > 1)
            }
            NodeError::Timeout => None, // It may have been paused.
            _ => return noticed,
        };
        self.leave_out(step);
        did.map_or(noticed, |did| {
            let command = step.command();
            broken(format!("{did} {command} when greeted: it may be a proxy that does not know it"))
        })
    }

    /// Does without a command at which the node stopped, where that is possible.
    fn leave_out(&mut self, step: Step) {
        match step {
            Step::Hello => self.plain = true,
            Step::Introduce | Step::Redirection | Step::Track => {
                self.left_out.extend([Step::Introduce, Step::Redirection, Step::Track]);
            }
            // Their replies look alike, so the unanswered probe may be an earlier one.
            Step::Probe(_) => {
                self.left_out.extend(Permission::ALL.iter().copied().map(Step::Probe))
            }
            // Else a restart would go unnoticed, for a connection that broke just there.
            Step::Info if self.is_known || !std::mem::replace(&mut self.is_shy, true) => {}
            Step::DelEx
            | Step::DelIfEq
            | Step::Delete
            | Step::Expire
            | Step::Info
            | Step::Load
            | Step::Read => {
                self.left_out.push(step);
            }
            Step::Auth
            | Step::Mark
            | Step::RunDigest
            | Step::RunSource
            | Step::Select
            | Step::Shards => {}
        }
    }
}

/// The error for a peer that has hung up, and not said a word.
fn silent(step: Step, is_secured: bool) -> NodeError {
    let why = match is_secured {
        true => "it may be a proxy that does not know it",
        false => "the port may want TLS (rediss://), or a proxy not know that command",
    };
    broken(format!("hung up at {} and said nothing: {why}", step.command()))
}

fn broken(text: String) -> NodeError {
    io::Error::new(io::ErrorKind::ConnectionAborted, text).into()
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
