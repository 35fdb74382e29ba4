//! A model server and its connection, which executes commands only when a test requests it.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::{Deref, DerefMut},
    time::Duration,
};

use quorlock::internal::{
    command::{CommandArgs, Invocation, ScriptArgs, Verb, encode},
    kind::LockKind,
    queue::{self, CHANNEL_PREFIX, Call, Peer, queue_key},
    script::{PROBE, Script},
    time::Time,
    token::Token,
    ttl::Ttl,
};

use crate::model::{
    self,
    command::{RawCommand, script},
    invalidation,
    server::Server,
    tracking::Tracking,
};

/// The numbers of the engine's connection and of all other clients' in the server's subscriptions.
pub const ENGINE: usize = 0;
const OTHERS: usize = 1;

/// The scripts that a new node has, so that tests can inject replies to their first calls.
const CACHED: [Script; 6] = [
    Script::Acquire,
    Script::Batch,
    Script::Confirm,
    Script::Extend,
    Script::Release,
    Script::Repair,
];

/// A node's reply to a nudge.
pub const NUDGE_REPLY: &[u8] = b"*2\r\n$1\r\n1\r\n$1\r\n0\r\n";
/// Stands for a nudge in an inbox, where it would look like any other `TIME`.
const MARKED_NUDGE: &[u8] = b"*1\r\n$5\r\nNUDGE\r\n";

/// A command as its name followed by its arguments.
pub type Command = Vec<Vec<u8>>;
pub type Instead = Box<dyn FnMut(&Command) -> Option<Vec<u8>>>;

/// A model server together with the engine's connection to it.
pub struct Node {
    server: Server,
    pub connected: bool,
    /// Received bytes that the server has not executed yet.
    pub inbox: Vec<u8>,
    /// Replies that have not reached the engine.
    pub outbox: Vec<u8>,
    /// Commands executed since the last `take_log`, except for handshake, tracking, `SUBSCRIBE`
    /// and `PTTL` commands.
    pub log: Vec<Command>,
    /// The number of writes that the engine has made to this node. `commands` is the number of
    /// commands that the node has executed.
    pub writes: usize,
    pub commands: usize,
    /// The number of those commands that concern the flush marker.
    pub marker_commands: usize,
    /// The number of nudges that the engine has written. The log and the other counts omit them.
    pub nudges: usize,
    /// The digests of the scripts in the server's script cache.
    pub scripts: HashSet<Vec<u8>>,
    /// The scripts whose sources the server has received, in order.
    pub sources: Vec<Script>,
    tracking: Tracking,
    /// The keys that the server tracks for invalidation notifications.
    pub watched: BTreeSet<Vec<u8>>,
    /// A hook that sees every command. If it returns a reply, the command is not executed.
    pub instead: Option<Instead>,
    /// Returns the lines of `INFO` after the run ID. By default, they show a long uptime.
    pub info: Option<Box<dyn Fn(Time) -> String>>,
}

impl Node {
    pub(super) fn new(server: Server) -> Self {
        Self {
            server,
            connected: false,
            inbox: Vec::new(),
            outbox: Vec::new(),
            log: Vec::new(),
            writes: 0,
            commands: 0,
            marker_commands: 0,
            nudges: 0,
            scripts: CACHED.iter().map(|script| script.digest().to_vec()).collect(),
            sources: Vec::new(),
            tracking: Tracking::default(),
            watched: BTreeSet::new(),
            instead: None,
            info: None,
        }
    }

    pub fn take_log(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.log)
    }

    /// Appends one write of the engine to the inbox.
    pub(super) fn receive(&mut self, mut bytes: &[u8], starts_with_nudge: bool) {
        if starts_with_nudge {
            bytes = bytes.strip_prefix(crate::NUDGE.as_bytes()).unwrap();
            self.inbox.extend_from_slice(MARKED_NUDGE);
            self.nudges += 1;
        }
        self.inbox.extend_from_slice(bytes);
        self.writes += usize::from(!bytes.is_empty());
    }

    /// Removes the nudges of a closed connection. The next connection shares the inbox, and would
    /// get their replies.
    pub(super) fn drop_nudges(&mut self) {
        while let Some(at) =
            self.inbox.windows(MARKED_NUDGE.len()).position(|bytes| bytes == MARKED_NUDGE)
        {
            self.inbox.drain(at..at + MARKED_NUDGE.len());
        }
    }

    /// Closes the client's end of the connection. Commands already received can still be executed.
    pub(super) fn hang_up(&mut self) {
        self.connected = false;
        self.tracking = Tracking::default();
        self.server.pubsub.disconnect(ENGINE);
        self.outbox.clear();
        self.drop_nudges();
    }

    /// Subscribes another client to the channel of the locker with the ID `locker`, so that the
    /// wait queue finds that locker alive.
    pub fn subscribe_other(&mut self, locker: u64) {
        self.server.pubsub.subscribe(OTHERS, &format!("{CHANNEL_PREFIX}{locker:018}"));
    }

    /// Runs the queue script for another client and returns the encoded reply. The messages and the
    /// invalidations that it causes for the engine are appended to the outbox.
    pub fn call_as_other(&mut self, now: Time, call: Call<'_>) -> Vec<u8> {
        let peer = Peer {
            by: Invocation::Digest,
            is_cluster_mode: false,
            is_subscribed: true,
            run_id: "",
        };
        let (mut bytes, queue) = (Vec::new(), queue_key(call.key, false).unwrap());
        queue::encode(&mut bytes, call, &queue, peer);
        let queue_before = self.keys.get(&*queue).cloned();
        let words = RawCommand::next(&mut bytes.as_slice()).unwrap();
        let before = self.server.live(now, call.key).cloned();
        let reply = self.server.execute(now, &words);
        self.send_messages();
        let is_changed = self.server.live(now, call.key) != before.as_ref();
        if is_changed && self.watched.remove(call.key) && self.connected {
            self.outbox.extend(invalidation(call.key));
        }
        let is_changed = self.keys.get(&*queue) != queue_before.as_ref();
        if is_changed && self.watched.remove(&*queue) && self.connected {
            self.outbox.extend(invalidation(&queue));
        }
        reply
    }

    /// Appends the messages that were published to the engine's channel to the outbox.
    fn send_messages(&mut self) {
        for (connection, push) in self.server.pubsub.take_pushes() {
            if connection == ENGINE && self.connected {
                self.outbox.extend(push);
            }
        }
    }

    pub(super) fn serve(&mut self, now: Time) {
        let inbox = std::mem::take(&mut self.inbox);
        let mut rest = inbox.as_slice();
        while let Some(words) = RawCommand::next(&mut rest) {
            if words[0] == b"NUDGE" {
                self.outbox.extend_from_slice(NUDGE_REPLY);
                continue;
            }
            let is_for_marker = model::flush_marker::MarkerCommand::try_parse(&words).is_some();
            self.commands += 1;
            self.marker_commands += usize::from(is_for_marker);
            let command = words.to_vecs();
            let reply = self.instead.as_mut().and_then(|instead| instead(&command));
            let reply = reply.unwrap_or_else(|| self.execute(now, &words));
            self.send_messages();
            if self.connected {
                self.outbox.extend_from_slice(&reply);
            }
            let greets = matches!(
                words[0],
                b"HELLO" | b"CLIENT" | b"INFO" | b"SCRIPT" | b"AUTH" | b"PTTL" | b"SUBSCRIBE"
            );
            let is_of_a_lock = words.get(2).is_none_or(|keys| *keys != b"0") && !is_for_marker;
            if !greets && is_of_a_lock {
                self.log.push(command);
            }
        }
        self.inbox = rest.to_vec();
    }

    fn execute(&mut self, now: Time, words: &[&[u8]]) -> Vec<u8> {
        let is_remembered = self.tracking.tracks_next_command();
        match *words {
            [b"PTTL", key] | [b"MGET", _, key] | [b"GETRANGE", key, _, _] if is_remembered => {
                self.watched.insert(key.to_vec());
            }
            [b"EVALSHA", digest, ..]
                if Script::named(digest).is_some() && !self.scripts.contains(digest) =>
            {
                return model::NO_SCRIPT.into();
            }
            [b"INFO", _] => {
                if let Some(info) = &self.info {
                    return model::bulk(&format!("run_id:{}\r\n{}", self.run_id(), info(now)));
                }
            }
            [b"SCRIPT", b"LOAD", source] if source == PROBE.as_bytes() => {}
            // Handshake scripts, such as the probe for scripting support, bypass the script cache.
            [_, _, b"0"] | [_, _, b"1", _] | [_, _, b"2", _, _] => {}
            [b"EVAL", _, b"1", key, ..]
                if key.ends_with(quorlock::internal::flush_marker::NAME) => {}
            [b"SCRIPT", b"LOAD", source] | [b"EVAL", source, ..] => {
                self.sources.push(script(source));
                self.scripts.insert(script(source).digest().to_vec());
            }
            _ => {}
        }
        match model::command::Command::parse(words) {
            model::command::Command::Track(told) => self.tracking.apply(told).into(),
            // The subscription would end with the connection.
            model::command::Command::Subscribe { .. } if !self.connected => Vec::new(),
            _ => self.execute_tracked(now, words),
        }
    }

    /// Executes a command, and reports the changes to tracked keys ahead of its reply.
    fn execute_tracked(&mut self, now: Time, words: &[&[u8]]) -> Vec<u8> {
        let value = |server: &Server, key: &[u8]| server.live(now, key).cloned();
        // A command can change only the keys that it names, and those that extend their names.
        let mut before = BTreeMap::new();
        for word in words.iter().filter(|word| !word.is_empty()) {
            for key in self.watched.range(word.to_vec()..).take_while(|key| key.starts_with(word)) {
                before.insert(key.clone(), value(&self.server, key));
            }
        }
        let reply = self.server.execute(now, words);
        before.retain(|key, old| value(&self.server, key) != *old);
        for key in before.into_keys() {
            self.watched.remove(&key);
            self.outbox.extend(invalidation(&key).into_iter().filter(|_| self.connected));
        }
        reply
    }
}

impl Deref for Node {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}

/// Returns the command that the engine sends for `verb` on an exclusive lock.
pub fn command(verb: Verb, by: Invocation, resource: &str, token: &Token, ttl: Ttl) -> Command {
    let mut bytes = Vec::new();
    let key = format!("lock:{resource}");
    let subject = CommandArgs {
        kind: LockKind::Exclusive,
        script_args: ScriptArgs::default(),
        key: key.as_bytes(),
        counter: &[],
        counter_ttl: ttl.duration(),
        token,
        label: "",
        ttl,
        keep_for: Duration::ZERO,
        count: 0,
        run_id: "",
    };
    encode(&mut bytes, verb, by, subject);
    RawCommand::next(&mut bytes.as_slice()).unwrap().to_vecs()
}
