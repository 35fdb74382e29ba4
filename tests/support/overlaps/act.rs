//! Draws what the scenes of an act share: the nodes and the event.

use std::{fmt, time::Duration};

use crate::{deployment::Nodes, ms, random::Random, scenes::kind::Kind};

/// Enough to save most of the servers' start-up time, and few enough that all holders can react to
/// the event at once.
pub(super) const SCENES_PER_ACT: u64 = 14;
/// The interval between the forced releases of an act, so that the start of one command does not
/// delay the write-back after another.
pub(super) const FORCE_INTERVAL: Duration = ms(200);

/// The kinds whose holders can campaign. A campaign makes [`Kind::Plain`] a fenced lock.
pub(super) const LEADER_KINDS: [Kind; 5] =
    [Kind::Plain, Kind::FencedInOneTrip, Kind::Read, Kind::Slot, Kind::MultiResource];

pub(super) struct Act {
    pub(super) event: Event,
    pub(super) nodes: Nodes,
    pub(super) address: Address,
    /// The time from the last holder's acquire to the event. The watches start well before it ends.
    pub(super) event_at: Duration,
    /// The interval between the restarts of [`Event::RollingRestart`].
    pub(super) interval: Duration,
    /// The `maxmemory-policy` of [`Event::Eviction`].
    pub(super) policy: &'static str,
    /// Shifts the cycle of lock kinds and rivals, so that it is not tied to that of the events.
    pub(super) shift: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Event {
    /// Nothing happens, but the work outlasts the TTL.
    SlowWork,
    EmptyRestart,
    SnapshotRestart,
    RollingRestart,
    /// The master dies, and a replica that lacks the locks takes its place.
    Promotion,
    Flush,
    Delete,
    Eviction,
    Close,
    /// The holders' route silently drops everything, and the servers stay healthy.
    CutOff,
    /// The holders are cut off, and the servers restart empty. Either the holders or the rival is
    /// the command, so the quarantine of one default TTL must outlast a lock of the other.
    CutOffRestart,
    /// A `close` beside work that outlasts the TTL.
    LongClose,
    /// A flush under work that ignores its signal and outlasts the last validity.
    LongFlush,
    /// A leader is dropped or resigns while its term still works.
    DroppedLeader,
    /// The work of a leader panics, and another owner keeps the `Leader`.
    PanickedLeader,
    /// An operator runs `quorlock release --force`.
    Force,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Address {
    Loopback,
    Other,
}

impl Act {
    /// Draws the act with this number. Events, nodes and addresses come in turn, so that every run
    /// of 128 acts has all their combinations.
    pub(super) fn draw(number: u64) -> Self {
        let events = Event::ALL.len() as u64;
        let event = in_turn(&Event::ALL, number);
        let turn = number / events + number % events;
        let nodes = event.nodes();
        let addresses = event.addresses();
        // The complement keeps this sequence apart from that of the scene with the same number.
        let mut random = Random(!number);
        Self {
            event,
            nodes: in_turn(nodes, turn),
            address: in_turn(addresses, turn / nodes.len() as u64),
            event_at: ms(random.between(300, 1300)),
            interval: ms(random.between(1000, 3000)),
            policy: random.pick(&["volatile-lru", "allkeys-lru"]),
            shift: random.below(1000),
        }
    }

    /// Returns the planned time of the event's last step.
    pub(super) fn event_end(&self) -> Duration {
        match self.event {
            Event::RollingRestart => self.event_at + 2 * self.interval,
            Event::Force => self.event_at + FORCE_INTERVAL * SCENES_PER_ACT as u32,
            _ => self.event_at,
        }
    }
}

impl Event {
    const ALL: [Self; 16] = [
        Self::SlowWork,
        Self::EmptyRestart,
        Self::SnapshotRestart,
        Self::RollingRestart,
        Self::Promotion,
        Self::Flush,
        Self::Delete,
        Self::Eviction,
        Self::Close,
        Self::CutOff,
        Self::CutOffRestart,
        Self::LongClose,
        Self::LongFlush,
        Self::DroppedLeader,
        Self::PanickedLeader,
        Self::Force,
    ];

    /// Returns `true` if the keys of all scenes vanish from a server that keeps running.
    pub(super) fn is_deletion(self) -> bool {
        matches!(self, Self::Flush | Self::LongFlush | Self::Delete | Self::Eviction)
    }

    /// Returns `true` if another server process takes over, which the holders can reach.
    pub(super) fn replaces_server(self) -> bool {
        matches!(
            self,
            Self::EmptyRestart | Self::SnapshotRestart | Self::RollingRestart | Self::Promotion
        )
    }

    pub(super) fn cuts_route(self) -> bool {
        matches!(self, Self::CutOff | Self::CutOffRestart)
    }

    pub(super) fn needs_command(self) -> bool {
        matches!(self, Self::CutOffRestart | Self::Force)
    }

    /// Returns the kinds of lock that the event can hit. Their number is coprime to that of the
    /// rivals, so a cycle through both has every pair.
    pub(super) fn kinds(self) -> &'static [Kind] {
        match self {
            Self::DroppedLeader | Self::PanickedLeader => &LEADER_KINDS,
            _ => &Kind::ALL,
        }
    }

    /// Returns the addresses at which the event is within the guarantees.
    fn addresses(self) -> &'static [Address] {
        match self {
            // On loopback, a newcomer waits only 2 s for a write-back, which cannot come.
            Self::CutOffRestart => &[Address::Other],
            _ => &[Address::Loopback, Address::Other],
        }
    }

    /// Returns the nodes on which the event can happen.
    fn nodes(self) -> &'static [Nodes] {
        match self {
            Self::RollingRestart => &[Nodes::Three, Nodes::Cluster],
            Self::Promotion => &[Nodes::One, Nodes::Sentinel, Nodes::Cluster],
            _ => &[Nodes::One, Nodes::Three, Nodes::Sentinel, Nodes::Cluster],
        }
    }
}

/// Returns the value whose turn it is, in a cycle through `values`.
pub(super) fn in_turn<T: Copy>(values: &[T], turn: u64) -> T {
    values[(turn % values.len() as u64) as usize]
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.event)?;
        match self.event {
            Event::RollingRestart => write!(f, " every {:?}", self.interval)?,
            Event::Eviction => write!(f, " by {}", self.policy)?,
            _ => {}
        }
        write!(f, " on Nodes::{:?} at Address::{:?}", self.nodes, self.address)
    }
}
