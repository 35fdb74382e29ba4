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

    /// Returns when the reconnect that [`replace_if_idle`](Self::replace_if_idle) scheduled is due.
    pub(super) fn next_replacement(&self) -> Option<Time> {
        let due = self.servers.iter().filter_map(|server| {
            let during =
                server.replace_during.as_ref().filter(|_| server.has_unanswered_command())?;
            let at = during.start.max(server.silent_since()?.after(self.node_timeout()));
            during.contains(&at).then_some(at)
        });
        due.min()
    }

    /// Returns the oldest command, and the time at which to give up on it and answer it locally,
    /// normally with an error.
    ///
    /// Only a stalled command is returned. A command is stalled if replies to later commands are
    /// waiting for it, or if its own reply is held back.
    pub(super) fn next_stall(&self) -> Option<(CommandNumber, Time)> {
        let (number, status) = self.commands.oldest()?;
        let node_timeout = self.node_timeout();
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

    /// Gives up on commands that have stalled for too long, and answers them locally, normally with
    /// an error.
    ///
    /// A command stalls if replies to later commands are waiting for it. It also stalls while its
    /// own reply is held back for checks, such as whether the server is still a master.
    pub(super) fn abandon_stalled(&mut self, now: Time) {
        while let Some((number, _)) = self.next_stall().filter(|(_, due)| *due <= now) {
            self.servers.iter_mut().for_each(|server| server.abandon(number));
            let command = self.commands.get(number);
            let min_hold = command.min_hold;
            match (command.status, command.effect) {
                (Status::Held(route, answered_at), effect) => {
                    let reason = match self.verdict(route, effect, min_hold, answered_at) {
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
