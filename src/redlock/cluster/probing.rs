//! Schedules and sends probes, and applies their results.

use std::{mem, ops::RangeInclusive};

use super::{
    Cluster,
    flushes::FlushCheck,
    ids::ServerId,
    server::{Purpose, Server},
};
use crate::{
    error::NodeError,
    redlock::{
        rules::CONTACT_INTERVAL,
        util::hash_slot::{slot_of, without},
        wire::{
            cluster::probe::{self, Findings, Keys, MIGRATING_SLOTS_MAX},
            handshake::Identity,
        },
    },
    types::Time,
};

/// Tracks the probes of one cluster server: the last result, the probe in flight, and whether
/// another is needed.
///
/// A probe detects failovers while the connection stays open.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// The send time and outcome of the last probe. `None` if no probe has completed or the last
    /// probe was inconclusive. A change to `self.keys` also resets it to `None`.
    pub(super) last: Option<(Time, Result<(), NodeError>)>,
    /// The results read so far from the replies to the probe in flight.
    pub(super) findings: Findings,
    /// Whether to write the slot record after the next successful probe. The write is skipped if
    /// the key had the same value when it was last read.
    pub(super) stores_record: bool,
    /// The send time of the probe in flight, and the hash slot of the failover marker that it uses.
    pub(super) in_flight: Option<(Time, Option<u16>)>,
    /// The time since which the server must have been probed for a failover. A probe that was sent
    /// earlier is too old, so a new one is needed.
    pub(super) needed_since: Option<Time>,
    /// The key names of this master's failover marker and slot record. `None` if the master has no
    /// usable hash slot for those keys.
    pub(super) keys: Option<Keys>,
    /// The hash slots that appear to be migrating, because the server redirected an access to one
    /// of `self.keys` there. New names for `self.keys` avoid these slots.
    pub(super) migrating: Vec<u16>,
    pub(super) flush_check: FlushCheck,
}

impl Probe {
    /// Requests a probe, unless one was sent at or after `since`.
    pub(super) fn request_since(&mut self, since: Time) {
        self.needed_since = self.needed_since.max(Some(since));
    }

    /// Handles a change of the server's hash slots to `slots`. Forgets which slots were migrating,
    /// and chooses new names for its failover marker and slot record.
    ///
    /// `marker` is the name of the failover marker, without a hash tag.
    pub(super) fn set_slots(&mut self, slots: &[RangeInclusive<u16>], marker: Option<&[u8]>) {
        self.migrating.clear();
        self.choose_keys(slots, marker);
    }

    /// Chooses names for this server's failover marker and slot record. Each name hashes to one of
    /// `slots`, avoiding any slot that is known to be migrating. If the names change, the last
    /// probe's result is discarded.
    pub(super) fn choose_keys(&mut self, slots: &[RangeInclusive<u16>], marker: Option<&[u8]>) {
        let slots = self.migrating.iter().fold(slots.to_vec(), |left, slot| without(&left, *slot));
        let keys = match marker {
            Some(marker) if self.migrating.len() < MIGRATING_SLOTS_MAX => {
                Keys::within(&slots, marker)
            }
            _ => None,
        };
        if keys != self.keys {
            self.keys = keys;
            self.flush_check = FlushCheck::default();
            self.last = None;
            self.stores_record = true;
        }
    }

    /// Returns `true` if a probe has tried to read the slot record. The probe must have completed
    /// after the key's name last changed. A probe that ended in an error counts too.
    pub(super) fn has_read_record(&self) -> bool {
        self.keys.is_some() && self.last.is_some()
    }

    /// Returns `true` if the server needs a new probe: none is in flight, and the last result is
    /// missing or older than requested.
    pub(super) fn is_due(&self) -> bool {
        let is_current = self.last.as_ref().is_some_and(|(at, _)| Some(*at) >= self.needed_since);
        self.in_flight.is_none() && !is_current
    }
}

impl Server {
    /// Returns when to probe a new master only to keep its connection in use.
    pub(super) fn next_contact(&self) -> Option<Time> {
        let age = self.history.startup?;
        let (probed_at, _) = self.probe.last.as_ref()?;
        let at = probed_at.after(CONTACT_INTERVAL);
        let can_probe = self.is_master() && self.is_ready() && self.probe.in_flight.is_none();
        (can_probe && !age.is_past_limit(at)).then_some(at)
    }
}

impl Cluster {
    /// Sends a probe if one is due.
    ///
    /// A new master is probed even if no command needs the result. Its quarantine starts only when
    /// a probe writes its failover marker.
    pub(super) fn send_probe(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        if server.next_contact().is_some_and(|at| at <= now) {
            server.probe.request_since(now);
        }
        if server.probe.flush_check.due.is_some_and(|at| at <= now) {
            server.check_for_flush(now);
            self.is_timer_stale = true;
        }
        let is_needed = server.has_master_handshake || server.probe.needed_since.is_some();
        if !(server.is_ready() && is_needed && server.probe.is_due()) {
            return;
        }
        let keys = server.probe.keys.take();
        server.probe.in_flight = Some((now, keys.as_ref().map(|keys| slot_of(&keys.marker))));
        let reads_marker = !server.history.has_marker || server.probe.last.is_none();
        let Identity { replication, run_id, .. } = &server.connection.capabilities().identity;
        let ids = reads_marker.then(|| replication.describe(run_id.as_deref()));
        probe::commands(keys.as_ref(), ids.as_deref(), |step, args| {
            server.send(now, Purpose::Probe(step), args);
        });
        server.probe.keys = keys;
        if reads_marker && self.checks_flushes {
            server.check_for_flush(now);
        }
        self.is_timer_stale = true;
    }

    /// Applies the result of a probe of server `id`. Call this after all of the probe's replies
    /// have arrived. If the result is inconclusive, the server will be probed again.
    pub(super) fn probed(&mut self, now: Time, id: ServerId) -> Result<(), NodeError> {
        self.is_timer_stale = true;
        let is_open = self.is_open();
        let server = &mut self.servers[id.index()];
        let mut findings = mem::take(&mut server.probe.findings);
        let Some((sent_at, slot)) = server.probe.in_flight.take() else {
            return Ok(());
        };
        if let Some(error) = findings.error.take() {
            if error.is_permanent() || !is_open {
                return Err(error);
            }
            server.probe.last = Some((sent_at, Err(error)));
            self.mark_map_stale(now);
            return Ok(());
        }
        server.probe.last = None;
        if findings.was_redirected {
            server.probe.migrating.extend(slot);
            server.probe.choose_keys(&server.slots, self.settings.handshake.marker.as_deref());
            return Ok(());
        }
        server.probe.stores_record |= findings.record.is_none();
        // The marker script may have relied on the outdated IDs that it was sent.
        if findings.replication.id() != server.connection.capabilities().identity.replication.id() {
            findings.marker = None;
            server.connection.handshake_mut().set_replication(findings.replication.clone());
        }
        if let Some(marker) = &findings.marker
            && !marker.is_unflushed
        {
            self.record_marker_age(now, id, marker.age);
        }
        let server = &mut self.servers[id.index()];
        let identity = &server.connection.capabilities().identity;
        server.history.update(findings, identity, sent_at..=now, self.settings.restart_guard);
        if !server.history.has_marker && server.probe.keys.is_some() {
            return Ok(());
        }
        server.probe.last = Some((sent_at, Ok(())));
        server.succeeded();
        if mem::take(&mut server.probe.stores_record) {
            self.store_record(now, id);
        }
        self.publish_failover(now, id);
        self.reconcile_record(now, id);
        Ok(())
    }

    /// Copies the time of the last failover of server `id` to every master, if that failover is
    /// later than any known so far. Clients can then still learn of that failover after server `id`
    /// has lost its last hash slot.
    ///
    /// This only schedules the writes. Each master stores the time in its slot record.
    fn publish_failover(&mut self, now: Time, id: ServerId) {
        let failover = self.servers[id.index()].history.failover;
        if failover > self.latest_failover {
            self.latest_failover = failover;
            self.is_interrupted = true;
            for server in self.servers.iter_mut().filter(|server| server.is_master()) {
                server.probe.stores_record = true;
                server.probe.request_since(now);
            }
        }
    }

    /// Updates the slot record on master `id`, if the record has changed.
    ///
    /// The reply is ignored. If the write fails, a client that finds a slot missing from the record
    /// checks all masters for failovers itself.
    pub(super) fn store_record(&mut self, now: Time, id: ServerId) {
        let server = &mut self.servers[id.index()];
        let key = match &server.probe.keys {
            Some(keys) if server.is_ready() => keys.record.clone(),
            _ => None,
        };
        if let Some((key, value)) = key.zip(server.history.value_to_store(self.latest_failover)) {
            server.send(now, Purpose::Discard, &[b"SET", &key, value.as_bytes()]);
            self.is_timer_stale = true;
        }
    }
}
