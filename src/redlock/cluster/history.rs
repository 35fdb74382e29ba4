//! The failover history of one server and its slots, as established by probes.

use std::{ops::RangeInclusive, time::Duration};

use crate::{
    config::RestartGuard,
    redlock::{
        rules::{Age, restart::UPTIME_PRECISION},
        wire::{
            cluster::{probe::Findings, slot_record::SlotRecord},
            failover::marker::Marker,
            handshake::Identity,
        },
    },
    types::Time,
};

/// A time in milliseconds on the client's clock. Negative if it precedes the clock's origin.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Moment(i64);

impl Moment {
    /// Converts a time to whole milliseconds, rounding up.
    pub(super) fn at(time: Time) -> Self {
        Self(millis(time) + 1)
    }

    pub(super) fn before(self, age: Duration) -> Self {
        Self(self.0.saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX)))
    }

    /// Returns the time from this moment to `now`, or zero if the moment is later.
    pub(super) fn age(self, now: Time) -> Duration {
        Duration::from_millis(millis(now).saturating_sub(self.0).try_into().unwrap_or(0))
    }
}

/// The known restarts and failovers of one cluster server. It also covers failovers elsewhere that
/// may have affected a hash slot before the slot migrated to this server. The history is kept
/// across reconnects.
///
/// Clients share this knowledge through the server's failover marker and slot record.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The time at which the server became the master, if that followed a failover or restart that
    /// may have lost locks. It comes from the failover marker.
    pub(super) failover: Option<Moment>,
    /// The time of a failover that the client assumes without proof.
    ///
    /// If the server appears promoted or restarted, the assumption lasts until the client has read
    /// the server's failover marker. With `RestartGuard::Always` or `TrustPersisted`, the client
    /// assumes a failover for every server, even after reading the marker.
    pub(super) assumed_failover: Option<Moment>,
    /// Whether the server appeared in place of a master that has left the slot map.
    pub(super) is_replacement: bool,
    /// Number of restarts and replacements observed.
    pub(super) restarts: u64,
    /// `true` if the client has read the failover marker since the server's replication ID last
    /// changed.
    pub(super) has_marker: bool,
    /// The ID of the server's current run as master, and the time at which clients first saw that
    /// run. Both come from the last read of the failover marker.
    run: Option<(Box<str>, Moment)>,
    /// Whether the last read of that marker showed that the server has never been flushed.
    is_unflushed: bool,
    /// The time by which the server's process was running, if it reports its uptime.
    pub(super) started_by: Option<Moment>,
    /// The age from which the server's start-up quarantine counts, if it has one.
    pub(super) startup: Option<Age>,
    /// When the latest handshake read the server's uptime.
    ready_at: Time,
    /// The server's `run_id` when its role was last checked.
    process: Box<str>,
    /// The server's `master_replid` when its role was last checked.
    replication_id: Option<Box<str>>,
    /// This client's copy of the slot record. It can have changes that are not stored on the server
    /// yet.
    record: Option<SlotRecord>,
    /// The encoded slot record as last read from the server.
    stored: Option<Vec<u8>>,
    /// Lower and upper bound of `server clock - client clock`, in milliseconds.
    pub(super) clock_offset: (i64, i64),
}

impl History {
    /// Updates the history with the `findings` of one probe.
    ///
    /// `identity` is from the connection's handshake. The probe ran at some time in the range
    /// `during`.
    pub(super) fn update(
        &mut self,
        findings: Findings,
        identity: &Identity,
        during: RangeInclusive<Time>,
        guard: RestartGuard,
    ) {
        let now = Moment::at(*during.end());
        let clock = findings.clock_ms;
        self.clock_offset =
            (clock.saturating_sub(now.0), clock.saturating_sub(millis(*during.start()) - 1));
        let process = identity.run_id.as_deref().unwrap_or("-");
        let is_strict = matches!(guard, RestartGuard::Always | RestartGuard::TrustPersisted);
        let was_restarted = self.is_new_process(identity);
        let replication_id = findings.replication.id().unwrap_or_default();
        if was_restarted || self.replication_id.as_deref() != Some(replication_id) {
            self.process = process.into();
            self.has_marker = false;
            self.replication_id = Some(replication_id.into());
            let uptime = identity.uptime_secs.map(Duration::from_secs);
            self.started_by = uptime.map(|it| now.before(it.saturating_sub(UPTIME_PRECISION)));
            if findings.replication.is_promoted() || was_restarted || is_strict {
                self.assumed_failover = Some(now);
            }
        }
        if let Some(marker) = findings.marker {
            self.apply_marker(now, marker, is_strict);
            self.date_startup(*during.end(), identity, guard);
        }
        // An unchanged value is not parsed again, so the copy in memory survives a failed write.
        if findings.record != self.stored {
            self.stored = findings.record;
            let read = self.stored.as_ref().and_then(|it| SlotRecord::parse(it, process, clock));
            self.record = read.or_else(|| self.record.take());
        }
    }

    /// Returns `true` if `identity` shows another process than the latest probe has.
    pub(super) fn is_new_process(&self, identity: &Identity) -> bool {
        self.replication_id.is_some() && *self.process != *identity.run_id.as_deref().unwrap_or("-")
    }

    /// Records a handshake that has read `identity` and ends `now`.
    pub(super) fn record_handshake(&mut self, now: Time, identity: &Identity, guard: RestartGuard) {
        self.ready_at = now;
        self.date_startup(now, identity, guard);
    }

    fn date_startup(&mut self, now: Time, identity: &Identity, guard: RestartGuard) {
        if guard != RestartGuard::AfterStart {
            return;
        }
        let is_current = *self.process == *identity.run_id.as_deref().unwrap_or("-");
        let run = self.run.as_ref().filter(|_| is_current && self.has_marker);
        let marked = run.map(|(_, since)| since.age(self.ready_at));
        self.startup = Age::at_startup(identity, marked, self.ready_at);
        // Only a server that accepts writes can have created the marker.
        if let (Some(age), Some((_, since))) = (&mut self.startup, run) {
            age.record_writable(now, since.age(now));
        }
    }

    /// Updates the failover time and the restart count from `marker`, which was read at `now`.
    fn apply_marker(&mut self, now: Moment, marker: Marker, is_strict: bool) {
        let mut since = now.before(marker.age);
        match &self.run {
            Some((run, known)) if *run == marker.run => since = since.min(*known),
            known => {
                let has_changed = known.is_some() || self.is_replacement;
                let is_renamed = known.as_ref().is_some_and(|(run, _)| marker.is_renamed_from(run));
                self.restarts += u64::from(has_changed && !is_renamed);
                self.failover = (marker.is_successor || has_changed).then_some(since);
            }
        }
        self.run = Some((marker.run, since));
        self.is_unflushed = marker.is_unflushed;
        self.has_marker = true;
        self.assumed_failover = is_strict.then_some(since);
    }

    /// Returns when clients first met the server, if nothing shows a failover, restart or flush.
    pub(super) fn first_met(&self) -> Option<Moment> {
        let (_, since) = self.run.as_ref()?;
        (self.has_marker && self.is_unflushed && self.failover.is_none()).then_some(*since)
    }

    pub(super) fn has_record(&self) -> bool {
        self.record.is_some()
    }

    /// Returns `true` if `slot` is in the slot record.
    pub(super) fn lists_slot(&self, slot: u16) -> bool {
        self.record.as_ref().is_some_and(|record| record.entry(slot).is_some())
    }

    /// Returns `true` if the slot record lists `slots` and no others.
    pub(super) fn lists_exactly(&self, slots: &[RangeInclusive<u16>]) -> bool {
        self.record.as_ref().is_some_and(|record| record.lists(slots))
    }

    /// Returns the time of the latest failover that may have lost locks in `slot` on a previous
    /// owner, before the slot migrated to this server.
    pub(super) fn inherited(&self, slot: u16) -> Option<Moment> {
        self.record.as_ref()?.entry(slot)?.failover.map(|time| self.client_time(time))
    }

    /// Returns the time of the latest failover that may have lost locks in one of this server's
    /// slots. Only failovers from before that slot migrated here count.
    pub(super) fn latest_inherited(&self) -> Option<Moment> {
        self.record.as_ref()?.latest_inherited().map(|time| self.client_time(time))
    }

    /// Returns the time of the latest failover anywhere in the cluster, according to this server's
    /// slot record.
    pub(super) fn latest_recorded(&self) -> Option<Moment> {
        self.record.as_ref()?.latest_failover.map(|time| self.client_time(time))
    }

    /// Replaces the slots in the slot record with `slots`. Each slot that is new to the record is
    /// marked as having possibly lost locks at the time `failover`.
    pub(super) fn record_slots(&mut self, slots: &[RangeInclusive<u16>], failover: Option<Moment>) {
        let failover = failover.map(|moment| self.server_time(moment));
        self.record = Some(self.record.take().unwrap_or_default().with_slots(slots, failover));
    }

    /// Adds `latest`, the time of the cluster's latest known failover, to the slot record.
    ///
    /// Returns the value to write to the key, or `None` if there is no record or it equals the
    /// value last read.
    pub(super) fn value_to_store(&mut self, latest: Option<Moment>) -> Option<String> {
        let latest = latest.map(|moment| self.server_time(moment));
        let record = self.record.as_mut()?;
        record.latest_failover = record.latest_failover.max(latest);
        let value = record.encode(&self.process);
        (self.stored.as_deref() != Some(value.as_bytes())).then_some(value)
    }

    pub(super) fn forget_record(&mut self) {
        self.record = None;
        self.stored = None;
    }

    /// Converts a time on the server's clock to the client's clock, erring towards later.
    fn client_time(&self, time: i64) -> Moment {
        Moment(time.saturating_sub(self.clock_offset.0))
    }

    /// Converts a time on the client's clock to the server's clock, erring towards later.
    fn server_time(&self, moment: Moment) -> i64 {
        moment.0.saturating_add(self.clock_offset.1)
    }
}

fn millis(time: Time) -> i64 {
    i64::try_from(time.as_nanos() / 1_000_000).unwrap_or(0)
}
