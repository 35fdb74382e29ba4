//! Decides when a session next needs attention, and when a reply is overdue.

use std::time::Duration;

use super::{Purpose, Session};
use crate::{
    redlock::{
        connection::{LateHandshake, State},
        kind::Verb,
    },
    types::Time,
};

impl Session {
    /// Returns the next time at which the session needs attention without any input: to reconnect,
    /// to time out, to check the role, or to resend commands that the node rejected temporarily.
    /// This is [`Time::NEVER`] if there is no such time.
    #[inline]
    pub fn timeout(&self) -> Time {
        match self.connection.state() {
            State::Ready => self
                .reply_deadline()
                .min(self.parked.retry_at.unwrap_or(Time::NEVER))
                .min(self.leftovers.retry_at.unwrap_or(Time::NEVER))
                .min(self.current.role.poll_at),
            State::Disconnected { retry_at } => retry_at,
            _ if self.awaits_transport() => self.connect_deadline,
            _ => self.patience.extend(self.connect_deadline),
        }
    }

    /// Returns `true` while the transport is being opened. A cluster's router times that itself.
    fn awaits_transport(&self) -> bool {
        matches!(self.connection.state(), State::Connecting { .. }) && !self.is_cluster
    }

    /// Records that a reply has taken `elapsed`, during which the event loop ran.
    pub fn record_reply_time(&mut self, now: Time, elapsed: Duration) {
        self.patience.record_delay(
            now,
            elapsed.saturating_sub(self.distance()),
            self.connect_timeout,
        );
    }

    /// Records the round trip of a refused acquire, even if its attempt has timed out.
    ///
    /// A late refusal is the first sign of a crowd, whose joins can occupy the server for longer
    /// than the connect timeout. Each waiter that reconnected would repeat its commands.
    pub(super) fn record_refusal_time(&mut self, now: Time) {
        if let Some(elapsed) = self.connection.timer().latest() {
            self.record_reply_time(now, elapsed);
        }
    }

    /// Records that the server has answered a handshake after its timeout.
    pub(crate) fn record_late(&mut self, now: Time, handshake: LateHandshake) {
        self.patience.record_late(now, handshake, self.connect_timeout);
    }

    /// Ends the extra time for replies soon if the latest round trip was short.
    #[inline]
    pub(super) fn record_recovery(&mut self, now: Time) {
        self.patience.record_reply(now, || self.connection.timer().latest(), self.connect_timeout);
    }

    /// Records that the connection is about to be closed because of a timeout.
    pub fn record_timeout(&mut self, now: Time) {
        if !self.awaits_transport() {
            self.patience.record_timeout(now, self.connect_timeout);
        }
    }

    /// Returns `true` if the time returned by [`timeout`](Self::timeout) has been reached.
    pub fn is_due(&self, now: Time) -> bool {
        self.timeout() <= now
    }

    /// Returns `true` if the connection is ready and no reply is overdue.
    ///
    /// A responsive session can still be past its [`timeout`](Self::timeout). That only means that
    /// it is time to check the role, or to resend commands that the node rejected temporarily.
    pub fn is_responsive(&self, now: Time) -> bool {
        self.is_ready() && self.reply_deadline() > now
    }

    /// Extends the reply deadline of the oldest unanswered command if this process noticed the
    /// deadline late. The process may have stalled, so the command may only just have been written.
    /// Each deadline is extended at most once.
    pub fn extend_missed_deadline(&mut self, now: Time) {
        if self.current.is_deadline_extended {
            return;
        }
        let Some(first) = self.connection.oldest_mut() else {
            return;
        };
        if let Some(until) =
            self.patience.extend(first.deadline).grace_deadline(now, self.connect_timeout)
        {
            first.deadline = until;
            self.current.is_deadline_extended = true;
        }
    }

    /// Returns `true` if the node has yet to answer a command that can take a lock: an acquire, an
    /// offer, an adoption or a repair.
    pub fn may_take_lock(&self) -> bool {
        self.current.queue.has_offer()
            || self.connection.pending().iter().chain(&self.current.postponed).any(|it| {
                match it.purpose {
                    Purpose::Command(sent) => sent.verb.takes_lock() || sent.verb == Verb::Repair,
                    _ => false,
                }
            })
    }

    /// Schedules a reconnect at `at` if a reply is outstanding on a connection that had been idle.
    /// A firewall or NAT may have dropped such a connection without notifying either end. Any input
    /// before `at` cancels the reconnect.
    ///
    /// Does nothing if an acquire is unanswered. That lock's release would go over the new
    /// connection, and a paused server could run the release first and the acquire afterwards.
    pub fn replace_if_idle(&mut self, now: Time, at: Time) {
        // Time spent waiting for a reply is not idle time: that connection may only be slow.
        let idle_until = self.silent_since.min(now);
        let is_idle = self.has_pending_replies() && idle_until.since(self.input_at) >= IDLE_MIN;
        let is_earlier = self.current.replace_at.is_none_or(|scheduled| at < scheduled);
        if is_idle && is_earlier && !self.may_take_lock() {
            self.current.replace_at = Some(at);
        }
    }

    /// Dates the input that has been read so far to `time` at the latest.
    pub(crate) fn backdate_input(&mut self, time: Time) {
        self.input_at = self.input_at.min(time);
    }

    /// Returns the time at which the connection is closed unless a reply arrives first.
    pub fn reply_deadline(&self) -> Time {
        let replace_at = self.current.replace_at.unwrap_or(Time::NEVER);
        let Some(mut deadline) = self.oldest().map(|oldest| oldest.deadline) else {
            return Time::NEVER;
        };
        // The session's own checks must not shorten the time for the command that they precede.
        for entry in self.connection.pending().iter().take(CHECKS_MAX) {
            deadline = deadline.max(entry.deadline);
            if !entry.purpose.is_check() {
                break;
            }
        }
        self.patience.extend(deadline).min(replace_at)
    }
}

/// A bound on the checks that precede one command.
const CHECKS_MAX: usize = 16;

/// The time without input after which a connection counts as idle. A connection with more recent
/// input is assumed to be slow rather than dropped.
pub(crate) const IDLE_MIN: Duration = Duration::from_secs(1);
