//! Keeps one slow server from delaying the replies of the others.
//!
//! The session reads replies in command order. If the oldest command holds up later replies for
//! three quarters of the node timeout, the router answers it with an error. The connection stays
//! open, so a release still follows the abandoned acquire.

use super::{
    Cluster, commands::Status, ids::CommandNumber, parse::Effect, routing::unavailable,
    trust::Verdict,
};
use crate::{error::NodeError, redlock::connection::session::IDLE_MIN, types::Time};

impl Cluster {
    /// Schedules a reconnect in case an idle connection to a server has been dropped silently. If
    /// such a server leaves a command unanswered for the node timeout, the router closes all its
    /// connections, no earlier than halfway to `deadline`. Any reply from the server cancels this,
    /// and so does reaching `deadline` first.
    ///
    /// The node's session cannot detect the dropped connection itself, because it still gets
    /// replies from the other servers and from the router.
    pub fn replace_if_idle(&mut self, now: Time, deadline: Time) {
        let halfway = now.after(deadline.since(now) / 2);
        for server in self.servers.iter_mut().filter(|it| now.since(it.replied_at) >= IDLE_MIN) {
            server.replace_during = Some(halfway..deadline);
        }
    }

    /// Returns when the reconnect that [`replace_if_idle`](Self::replace_if_idle) scheduled is due.
    pub(super) fn next_replacement(&self) -> Option<Time> {
        let due = self.servers.iter().filter_map(|server| {
            let during =
                server.replace_during.as_ref().filter(|_| server.has_unanswered_command())?;
            let at = during.start.max(server.silent_since()?.after(self.settings.node_timeout));
            during.contains(&at).then_some(at)
        });
        due.min()
    }

    /// Returns the oldest command and the time at which the router stops waiting and answers it
    /// itself, normally with an error. Returns `None` unless that command blocks later replies or
    /// its own reply is held back.
    pub(super) fn next_stall(&self) -> Option<(CommandNumber, Time)> {
        let (number, status) = self.commands.oldest()?;
        let node_timeout = self.settings.node_timeout;
        let since = match status {
            Status::Held(_, answered_at) if !self.commands.is_blocked() => answered_at,
            _ if !self.commands.is_blocked() => return None,
            Status::Held(route, _) => route.sent_at,
            Status::Parked { server, until, .. } => {
                if self.servers[server.index()].is_unreachable {
                    return Some((number, until.before(node_timeout)));
                }
                until.before(node_timeout)
            }
            Status::Sent(route) => self.servers[route.server().index()].silent_since()?,
            Status::Broadcast(_) => {
                let awaited = self.servers.iter().filter(|server| server.awaits_reply(number));
                awaited.filter_map(|server| server.silent_since()).max()?
            }
            Status::Answered | Status::Queued | Status::Paused(_) | Status::Unsent => return None,
        };
        Some((number, since.after(node_timeout - node_timeout / 4)))
    }

    /// Answers commands, normally with an error, if they have blocked later replies for too long,
    /// or if the router has waited too long for the evidence that it needs to trust their replies.
    pub(super) fn abandon_stalled(&mut self, now: Time) {
        while let Some((number, _)) = self.next_stall().filter(|(_, due)| *due <= now) {
            self.servers.iter_mut().for_each(|server| server.abandon(number));
            let command = self.commands.get(number);
            match (command.status, command.effect) {
                (Status::Held(route, answered_at), effect) => {
                    let reason = match self.verdict(route, effect, answered_at) {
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
