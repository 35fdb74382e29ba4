//! One simulated connection: two byte streams that can end independently.
//!
//! Written commands can still arrive and run after the client has closed, and replies can still
//! arrive after the node has crashed. The schedule therefore decides the order between an old
//! connection's last commands and a new connection's first.

use std::collections::VecDeque;

use quorlock::internal::queue::Ticket;

use crate::sim::{clock::At, model::tracking::Tracking, wire::Command};

#[derive(Debug, Default)]
pub struct Link {
    pub client: usize,
    pub node: usize,
    /// Whether the link leads to a master that a failover has replaced.
    pub is_former: bool,
    /// Whether the client's socket is connecting or connected.
    pub client_open: bool,
    /// Whether the node still reads from the link.
    pub node_open: bool,
    /// Whether the link is established but the engine has not been notified yet.
    pub accepted: bool,
    /// Whether the client's socket currently accepts no writes.
    pub full: bool,
    /// Whether the client sees a disconnect once it has read all delivered replies.
    pub broken: bool,

    /// The written part of an incomplete command.
    pub frame: Vec<u8>,
    pub written: u64,
    /// The number of the client's bytes that have reached the node.
    pub arrived: u64,
    /// The offset after which the client's bytes are lost.
    pub up_limit: u64,
    pub up_due: At,
    /// The time until which the network delays the bytes that were in flight when the client
    /// closed.
    pub held_until: At,
    /// Commands that were written and have not run yet.
    pub queue: VecDeque<Sent>,

    pub down: Vec<u8>,
    /// Offsets in `down`: `sent` bytes have left the node, `here` have reached the client's socket,
    /// and `fed` were passed to the engine.
    pub sent: usize,
    pub here: usize,
    pub fed: usize,
    pub down_limit: usize,
    pub down_due: At,
    /// The true meaning of each unread reply in `down`.
    pub replies: VecDeque<Reply>,
    /// The pushes that the running command has caused for its own connection.
    pub echoes: Vec<(Vec<u8>, Said)>,

    pub tracking: Tracking,
    /// Whether a lock command has been written, which means that the handshake is complete.
    pub ready: bool,
    /// For each unanswered command, the time on the client's clock at which it may close the link.
    /// A nudge has no such time.
    pub asked: VecDeque<Option<u64>>,
    pub nudges: usize,
    /// The number of commands whose replies the client has read.
    pub answered: usize,
    /// The tokens that the client has adopted, each with the number of commands before that.
    pub adoptions: Vec<(usize, usize)>,
    /// Whether the client has a reason to close the link at any time.
    pub excused: bool,
    /// Tokens that the node denied while commands were queued but not written, each with the end of
    /// those commands in the stream. The client could not have known of the denial when it queued
    /// them.
    pub queued_before_denial: Vec<(usize, u64)>,
    /// The tickets with which the client has joined wait queues.
    pub tickets: Vec<Ticket>,
    /// Whether a waiter's call of the queue script was rejected, other than for lack of memory, or
    /// found the script or its granted key gone.
    pub has_queue_failed: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// The offset in the stream at which the command ends.
    pub end: u64,
    pub command: Command,
    /// The oracle's index of the command's token.
    pub token: usize,
    /// The nodes whose grants the client had read when it wrote the command, as a bit set.
    pub known: u8,
    /// The index in [`World::calls`](crate::sim::world::World::calls), unless the command is one of
    /// [`Command::of_setup`].
    pub call: Option<usize>,
    /// The server process that the command's run ID names, if it has one.
    pub process: Option<u32>,
    /// The number of commands in the same batch, which is 1 without a batch.
    pub batch_len: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Reply {
    pub end: usize,
    pub said: Said,
    /// Whether the node sent it unprompted, so that it answers no command.
    pub is_push: bool,
}

/// The true meaning of a reply. The first field is the oracle's index of the token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Said {
    /// A reply that does not affect any lock.
    Courtesy,
    Granted(usize),
    /// A fenced grant, with the counter's value.
    Counted(usize, u64),
    /// A confirmation, with the counter's value and the command's [`known`](Sent::known) set.
    Confirmed(usize, u64, u8),
    /// A grant by the wait queue, with the counter's value, or 0 for a lock without fencing.
    Admitted(usize, u64),
    Repaired(usize),
    Refused(usize),
    SetFailed(usize),
    Extended(usize),
    Stamped(usize),
    Denied(usize),
    Deleted(usize),
    Absent(usize),
    ScriptFailed(usize),
    /// An error after which the client should reconnect.
    Stale,
    /// A reply that is invalid for its command.
    Wrong,
}

impl Link {
    /// Drops the client's bytes after `end`. Bytes that an earlier fault has dropped stay lost.
    pub fn lose_after(&mut self, end: u64) {
        self.up_limit = self.up_limit.min(end);
    }

    /// Reinitializes the link, reusing its buffers.
    pub fn reset(&mut self, client: usize, node: usize, now: At) {
        self.frame.clear();
        self.queue.clear();
        self.down.clear();
        self.replies.clear();
        self.asked.clear();
        *self = Self {
            client,
            node,
            client_open: true,
            up_limit: u64::MAX,
            down_limit: usize::MAX,
            up_due: now,
            down_due: now,
            frame: std::mem::take(&mut self.frame),
            queue: std::mem::take(&mut self.queue),
            down: std::mem::take(&mut self.down),
            replies: std::mem::take(&mut self.replies),
            asked: std::mem::take(&mut self.asked),
            ..Self::default()
        };
    }

    /// Removes and returns the next command if all of it has reached the node.
    pub fn next_command(&mut self) -> Option<Sent> {
        let front = self.queue.front().filter(|front| front.end <= self.arrived)?;
        let sent = *front;
        self.queue.pop_front();
        Some(sent)
    }

    /// Returns the commands for `token` that have not run but still can.
    pub fn to_come(&self, token: usize) -> impl Iterator<Item = Command> {
        let may_run =
            move |sent: &&Sent| self.node_open && sent.end <= self.up_limit && sent.token == token;
        self.queue.iter().filter(may_run).map(|sent| sent.command)
    }

    /// Returns `true` if the link loses nothing, and all bytes in flight arrive by `at`.
    pub fn passes_all_by(&self, at: At) -> bool {
        let is_whole = self.up_limit == u64::MAX && self.down_limit == usize::MAX;
        self.node_open && is_whole && self.up_due.max(self.down_due) <= at
    }

    pub fn has_work(&self) -> bool {
        self.node_open && self.queue.front().is_some_and(|front| front.end <= self.arrived)
    }

    pub fn say(&mut self, bytes: &[u8], said: Said) {
        self.down.extend_from_slice(bytes);
        self.replies.push_back(Reply { end: self.down.len(), said, is_push: false });
    }

    /// Sends the pushes in `echoes`, at the offset `at` in `down`. It must lie between two replies.
    pub fn insert_echoes(&mut self, at: usize) {
        if self.echoes.is_empty() {
            return;
        }
        let bytes = self.down.split_off(at);
        let later = self.replies.split_off(self.replies.partition_point(|reply| reply.end <= at));
        for (push, said) in std::mem::take(&mut self.echoes) {
            self.push(&push, said);
        }
        let shift = self.down.len() - at;
        self.down.extend(bytes);
        self.replies.extend(later.into_iter().map(|it| Reply { end: it.end + shift, ..it }));
    }

    pub fn push(&mut self, bytes: &[u8], said: Said) {
        self.down.extend_from_slice(bytes);
        self.replies.push_back(Reply { end: self.down.len(), said, is_push: true });
    }
}
