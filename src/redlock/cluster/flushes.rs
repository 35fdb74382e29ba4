//! Finds the flush of a master for a session that gets no notice of it.
//!
//! The flush marker is on one master only. The router therefore reads each master's failover marker
//! wherever a session would read the flush marker of a plain node: ahead of an acquire, and at each
//! poll of a holder. A flush deletes that marker, and the next probe writes it with a later time.

use std::{mem, time::Duration};

use super::{
    Cluster,
    ids::{CommandNumber, ServerId},
    parse::ParsedCommand,
    routing::Answer,
    server::{Purpose, Server},
};
use crate::{
    config::RestartGuard,
    redlock::{
        rules::flush::POLL_INTERVAL,
        util::hash_slot::slot_of,
        wire::{
            cluster::endpoint::Endpoint,
            resp::decode::{Reply, ReplyKind},
        },
    },
    types::Time,
};

/// The reads of one master's failover marker under its current name.
#[derive(Debug, Default)]
pub(super) struct FlushCheck {
    /// The result of the latest successful read, if there was one.
    latest: Option<Marker>,
    /// When the latest read was sent, and the offset in the outgoing stream at which it starts.
    sent: Option<(Time, u64)>,
    /// When to send the read that a poll has asked for.
    pub(super) due: Option<Time>,
}

/// The state of a failover marker.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Marker {
    Absent,
    Present(Box<[u8]>),
}

/// The reply to one read of a failover marker.
pub(super) enum Reading {
    Failed,
    /// The marker's slot is migrating, or has another master.
    Moved,
    Found(Marker),
}

impl Reading {
    /// Parses the `reply` of the server `by` to a read.
    pub(super) fn parse(reply: Reply<'_>, by: &Endpoint) -> Self {
        match reply.kind() {
            ReplyKind::Null => Self::Found(Marker::Absent),
            ReplyKind::Bulk(value) => Self::Found(Marker::Present(value.into())),
            _ if matches!(Answer::read(reply, by), Answer::Redirected(_)) => Self::Moved,
            _ => Self::Failed,
        }
    }
}

impl Server {
    /// Reads the failover marker ahead of the next command.
    pub(super) fn check_for_flush(&mut self, now: Time) {
        self.probe.flush_check.due = None;
        if let Some(key) = self.probe.keys.as_ref().map(|keys| keys.marker.clone())
            && self.is_ready()
        {
            self.probe.flush_check.sent = Some((now, self.connection.position()));
            self.send(now, Purpose::FlushCheck(slot_of(&key)), &[b"GET", &key]);
        }
    }

    /// Records a `reading` of the marker in `slot`. Returns `true` if it shows a flush.
    pub(super) fn record_flush_check(&mut self, now: Time, slot: u16, reading: Reading) -> bool {
        if self.probe.keys.as_ref().is_none_or(|keys| slot_of(&keys.marker) != slot) {
            return false;
        }
        let marker = match reading {
            Reading::Failed => return false,
            Reading::Moved => {
                // No reply counts until a probe has read the marker under another name.
                self.probe.last = None;
                self.history.has_marker = false;
                self.probe.request_since(now);
                return false;
            }
            Reading::Found(marker) => marker,
        };
        // The next probe writes an absent marker again.
        self.history.has_marker &= marker != Marker::Absent;
        let latest = &mut self.probe.flush_check.latest;
        let is_flushed = matches!(latest, Some(known @ Marker::Present(_)) if *known != marker);
        *latest = Some(marker);
        if is_flushed {
            self.probe.request_since(now);
        }
        is_flushed
    }
}

impl Cluster {
    /// Sets whether the session gets the servers' notices of a flush.
    pub(crate) fn set_notified(&mut self, is_notified: bool) {
        self.checks_flushes = !is_notified && self.settings.restart_guard != RestartGuard::Off;
    }

    /// Returns `true`, once, if a read has shown a flush. The caller must process this ahead of the
    /// [`replies`](Self::replies).
    pub(crate) fn take_flush_notice(&mut self) -> bool {
        mem::take(&mut self.has_flush_notice)
    }

    /// Records that a probe has found a marker of this `age` on the server `id`, which may have been
    /// flushed.
    pub(super) fn record_marker_age(&mut self, now: Time, id: ServerId, age: Duration) {
        let written_at = now.before(age);
        self.flushed_at = self.flushed_at.max(Some(written_at));
        // A marker with a new name or master has no earlier reading that would show the flush.
        let is_unread = self.servers[id.index()].probe.flush_check.latest.is_none();
        let is_new = self.first_opened_at.is_some_and(|at| at < written_at);
        self.has_flush_notice |= self.checks_flushes && is_unread && is_new;
    }

    /// Checks the server `id` ahead of a command that can take a lock, unless the same write does.
    pub(super) fn guard_against_flush(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        let written = server.connection.written();
        if self.checks_flushes && server.probe.flush_check.sent.is_none_or(|(_, at)| at < written) {
            server.check_for_flush(now);
            self.is_timer_stale = true;
        }
    }

    /// Plans a check of each master if the command `number` is for the flush marker. A master is
    /// checked once per [`POLL_INTERVAL`] that way, however often the session reads.
    pub(super) fn follow_poll(&mut self, now: Time, number: CommandNumber) {
        let command = || ParsedCommand::read(self.commands.bytes(number));
        if !(self.checks_flushes && command().is_some_and(|it| it.is_for_flush_marker())) {
            return;
        }
        for server in self.servers.iter_mut().filter(|it| it.is_master() && it.is_ready()) {
            let check = &mut server.probe.flush_check;
            check.due = Some(check.sent.map_or(now, |(at, _)| at.after(POLL_INTERVAL)));
        }
        self.is_timer_stale = true;
    }
}
