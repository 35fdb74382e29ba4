//! Keeps one slow server from delaying the replies of the others.
//!
//! The session reads replies in command order. If the oldest command holds up later replies for
//! three quarters of the node timeout, the router postpones its reply. At the end of the stall
//! timeout, or at once if the node timeout is explicit, it answers with an error. The connection
//! stays open, so a release still follows the abandoned acquire.

use std::time::Duration;

use super::{
    Cluster, commands::Status, ids::CommandNumber, parse::Effect, routing::unavailable,
    trust::Verdict,
};
use crate::{error::NodeError, redlock::connection::session::IDLE_MIN, types::Time};

impl Cluster {
    /// Schedules a reconnect, in case a connection to a cluster server died unnoticed while it was
    /// idle.
    ///
    /// If that server then leaves a command unanswered for the node timeout, the connections to all
    /// servers of the cluster are closed. This happens no earlier than halfway to `deadline`. The
    /// reconnect is cancelled if the server replies or `deadline` comes first.
    ///
    /// The `Session` that sends commands to this `Cluster` cannot detect the dead connection. It
    /// still gets replies, both from the other servers and from `Cluster` itself.
    pub fn replace_if_idle(&mut self, now: Time, deadline: Time) {
        let halfway = now.after(deadline.since(now) / 2);
        for server in self.servers.iter_mut().filter(|it| now.since(it.replied_at) >= IDLE_MIN) {
            server.replace_during = Some(halfway..deadline);
        }
    }

    /// Dates the input that has been read so far to `time` at the latest.
    pub(crate) fn backdate_input(&mut self, time: Time) {
        self.servers.iter_mut().for_each(|it| it.replied_at = it.replied_at.min(time));
    }

    /// Returns when the reconnect that [`replace_if_idle`](Self::replace_if_idle) scheduled is due.
    pub(super) fn next_replacement(&self) -> Option<Time> {
        let due = self.servers.iter().filter_map(|server| {
            let during = server.replace_during.as_ref()?;
            if !server.has_unanswered_command() {
                return None;
            }
            let at = during.start.max(server.silent_since()?.after(self.node_timeout()));
            during.contains(&at).then_some(at)
        });
        due.min()
    }

    /// Returns `true` if the next [`handle_timeout`](Self::handle_timeout) will stop waiting for a
    /// server's replies.
    pub(crate) fn is_giving_up(&self, now: Time) -> bool {
        let ready = self.servers.iter().filter(|server| server.is_ready());
        let closes = ready.filter_map(|server| self.deadline(server));
        let abandonment = self.next_abandonment().map(|(_, due)| due);
        closes.chain(self.next_replacement()).chain(abandonment).any(|due| due <= now)
    }

    /// Returns when [`abandon_stalled`](Self::abandon_stalled) next has work.
    pub(super) fn next_stall(&self) -> Option<Time> {
        Time::earliest(self.next_abandonment().map(|(_, due)| due), self.next_postponement())
    }

    /// Returns when to postpone the oldest command, if it holds up later replies.
    fn next_postponement(&self) -> Option<Time> {
        let (number, status) = self.commands.oldest()?;
        if !self.commands.is_blocked() {
            return None;
        }
        let node_timeout = self.node_timeout();
        let since = self.waits_since(number, status)?;
        let has_slot = !matches!(status, Status::Broadcast(_));
        has_slot.then(|| since.after(node_timeout - node_timeout / 4))
    }

    /// Returns the next command to give up on, and when to do so. That is a command that is
    /// postponed, holds up later replies, or has its own reply held back.
    fn next_abandonment(&self) -> Option<(CommandNumber, Time)> {
        let due = |(number, status), is_blocking: bool| {
            let (since, timeout) = match status {
                Status::Held(_, answered_at) if !is_blocking => (answered_at, self.stall_timeout()),
                _ if !is_blocking => return None,
                Status::Parked { server, .. } if self.servers[server.index()].is_unreachable => {
                    (self.waits_since(number, status)?, Duration::ZERO)
                }
                Status::Broadcast(_) => (self.waits_since(number, status)?, self.node_timeout()),
                _ => (self.waits_since(number, status)?, self.stall_timeout()),
            };
            Some((number, since.after(timeout.saturating_sub(self.node_timeout() / 4))))
        };
        let postponed = self.commands.oldest_postponed().and_then(|it| due(it, true));
        let oldest = self.commands.oldest().and_then(|it| due(it, self.commands.is_blocked()));
        postponed.into_iter().chain(oldest).min_by_key(|(_, due)| *due)
    }

    /// Returns the time since which a command has been waiting for a server, if it is.
    fn waits_since(&self, number: CommandNumber, status: Status) -> Option<Time> {
        match status {
            Status::Held(route, _) => Some(route.sent_at),
            Status::Parked { until, .. } => Some(until.before(self.stall_timeout())),
            Status::Sent(route) => self.servers[route.server().index()].silent_since(),
            Status::Broadcast(_) => {
                let awaited = self.servers.iter().filter(|server| server.awaits_reply(number));
                awaited.filter_map(|server| server.silent_since()).max()
            }
            Status::Answered | Status::Queued | Status::Paused(_) | Status::Unsent => None,
        }
    }

    /// Postpones the commands that hold up later replies. Gives up on those that have stalled for
    /// too long, and answers them locally, normally with an error.
    pub(super) fn abandon_stalled(&mut self, now: Time) {
        while self.next_stall().is_some_and(|due| due <= now) {
            let Some((number, _)) = self.next_abandonment().filter(|(_, due)| *due <= now) else {
                self.commands.postpone_oldest(&mut self.replies);
                continue;
            };
            // A command without a slot cannot be postponed, so it is given up long before a stall.
            let has_slot = !matches!(self.commands.get(number).status, Status::Broadcast(_));
            for server in &mut self.servers {
                server.is_stalled |= server.abandon(number) && has_slot;
            }
            let command = self.commands.get(number);
            let key_ttl = command.key_ttl;
            match (command.status, command.effect) {
                (Status::Held(route, answered_at), effect) => {
                    let reason = match self.verdict(route, effect, key_ttl, answered_at) {
                        Verdict::Pending(id, missing) => unavailable(self.describe(id, missing)),
                        Verdict::Rejected(reason) => reason,
                        Verdict::Counts => NodeError::Timeout,
                    };
                    self.reject(now, number, &reason);
                }
                (Status::Parked { server, .. }, _) => {
                    self.not_sent(now, number, &self.unavailable_error(server));
                }
                // Reported as not sent, so that the engine retries a release.
                (Status::Sent(_), Effect::None) => self.not_sent(now, number, &NodeError::Timeout),
                (Status::Broadcast(_), _) => self.end_broadcast(now, number),
                _ => self.reject(now, number, &NodeError::Timeout),
            }
        }
    }
}
