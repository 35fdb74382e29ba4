//! Tracks when a server's next probe is due and which keys it uses.

use std::ops::RangeInclusive;

use crate::{
    error::NodeError,
    redlock::{
        util::hash_slot::without,
        wire::cluster::probe::{Findings, Keys, MIGRATING_SLOTS_MAX},
    },
    types::time::Time,
};

/// The state of probing on one connection.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// Send time and outcome of the last conclusive probe.
    pub(super) last: Option<(Time, Result<(), NodeError>)>,
    /// The replies to the probe in flight.
    pub(super) findings: Findings,
    /// Whether to write the slot record after the next probe, if it differs from the stored one.
    pub(super) stores_record: bool,
    /// Send time of the probe in flight, and the slot of its keys.
    pub(super) in_flight: Option<(Time, Option<u16>)>,
    /// The earliest send time that satisfies all requests.
    pub(super) needed_since: Option<Time>,
    pub(super) keys: Option<Keys>,
    /// The slots in which the keys were redirected.
    pub(super) migrating: Vec<u16>,
}

impl Probe {
    /// Requests a probe unless one was sent at or after `since`.
    pub(super) fn request_since(&mut self, since: Time) {
        self.needed_since = self.needed_since.max(Some(since));
    }

    /// Chooses the keys after the server's slots have changed.
    pub(super) fn set_slots(&mut self, slots: &[RangeInclusive<u16>], marker: Option<&[u8]>) {
        self.migrating.clear();
        self.choose_keys(slots, marker);
    }

    pub(super) fn choose_keys(&mut self, slots: &[RangeInclusive<u16>], marker: Option<&[u8]>) {
        let slots = self.migrating.iter().fold(slots.to_vec(), |left, slot| without(&left, *slot));
        let marker = marker.filter(|_| self.migrating.len() < MIGRATING_SLOTS_MAX);
        let keys = marker.and_then(|marker| Keys::within(&slots, marker));
        if keys != self.keys {
            (self.keys, self.last, self.stores_record) = (keys, None, true);
        }
    }

    pub(super) fn has_read_record(&self) -> bool {
        self.keys.is_some() && self.last.is_some()
    }

    pub(super) fn is_due(&self) -> bool {
        let is_current = self.last.as_ref().is_some_and(|(at, _)| Some(*at) >= self.needed_since);
        self.in_flight.is_none() && !is_current
    }
}
