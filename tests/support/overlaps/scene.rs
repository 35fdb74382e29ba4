//! Draws a scene from its seed, and describes it in words.

use std::{fmt, time::Duration};

use quorlock::{LockRequest, Locker};

use super::act::{Act, Event, in_turn};
use crate::{
    ms,
    random::Random,
    scenes::kind::{Kind, PLACES},
    secs,
};

/// The hash tag of every name. Its slot belongs to a cluster's first master.
pub(super) const TAG: &str = "{b}";

/// One lock, its holders and their rival.
pub(super) struct Scene {
    pub(super) seed: u64,
    pub(super) name: String,
    /// The kind of lock, from the rival's side: [`Kind::Write`] is a writer behind readers.
    pub(super) kind: Kind,
    /// When the work of each holder ends, unless it is told to stop. They fill the lock.
    pub(super) work_ends: Vec<Duration>,
    /// `true` if the holders use the same locker.
    pub(super) shares_locker: bool,
    pub(super) rival: Rival,
    /// `true` if the rival calls `acquire`, and `false` if it repeats `try_acquire`.
    pub(super) rival_waits: bool,
    /// `true` if the rival of a [`Kind::MultiResource`] wants only one of the resources.
    wants_part: bool,
    /// The pause after each failed request of the rival.
    pub(super) retry: Duration,
    /// The time from the end of the event until a [`Rival::Newcomer`] connects.
    pub(super) arrival: Duration,
    /// Whose keys the snapshot of [`Event::SnapshotRestart`] has.
    pub(super) snapshot: Option<Snapshot>,
    /// The timeout of [`Event::Close`].
    pub(super) close_timeout: Option<Duration>,
    /// The time that work needs to stop after its lost signal.
    pub(super) stop_time: Duration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Rival {
    /// It is queued before the event.
    Waiter,
    /// It is connected before the event, and tries repeatedly.
    Trier,
    /// It connects after the event, so it knows as little as a new process.
    Newcomer,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Snapshot {
    Nobody,
    /// Earlier holders, which have released the lock since.
    Predecessors,
    Holders,
}

impl Scene {
    pub(super) fn draw(seed: u64, act: &Act) -> Self {
        let mut random = Random(seed);
        // The numbers of kinds and rivals are coprime, so the cycle has every pair.
        let kind = in_turn(&Kind::ALL, seed + act.shift);
        let rival = in_turn(&[Rival::Waiter, Rival::Trier, Rival::Newcomer], seed + act.shift);
        let holders = match kind {
            Kind::Write => random.pick(&[1, 3, 3]),
            Kind::Permit | Kind::Slot => PLACES,
            _ => 1,
        };
        let work = draw_work(act, &mut random);
        let snapshot = random.pick(&[Snapshot::Nobody, Snapshot::Predecessors, Snapshot::Holders]);
        // The short timeout ends before the holders have stopped.
        let close_timeout = random.pick(&[secs(5), secs(5), ms(200)]);
        Self {
            seed,
            name: format!("{TAG}scene-{seed}-lock"),
            kind,
            work_ends: (0..holders).map(|_| work + ms(random.below(500))).collect(),
            shares_locker: holders == 1 || random.permille(650),
            rival,
            rival_waits: rival == Rival::Waiter || (rival == Rival::Newcomer && random.coin()),
            wants_part: kind == Kind::MultiResource && random.coin(),
            retry: ms(random.between(30, 150)),
            arrival: ms(random.about(300)),
            snapshot: (act.event == Event::SnapshotRestart).then_some(snapshot),
            close_timeout: (act.event == Event::Close).then_some(close_timeout),
            // The longer time outlasts a newcomer's quarantine on loopback, which could hide a
            // missing write-back.
            stop_time: random.pick(&[secs(1), secs(4)]),
        }
    }

    pub(super) fn holder_request(&self, locker: &Locker) -> LockRequest<'_, Locker> {
        match self.kind {
            Kind::MultiResource => self.kind.request(locker, &self.name),
            _ => self.kind.blocker(locker, &self.name),
        }
    }

    pub(super) fn rival_request(&self, locker: &Locker) -> LockRequest<'_, Locker> {
        if self.wants_part {
            locker.lock(&self.name)
        } else {
            self.kind.request(locker, &self.name)
        }
    }
}

/// Draws the time at which the holders' work ends.
fn draw_work(act: &Act, random: &mut Random) -> Duration {
    if act.event == Event::SlowWork {
        // The default TTL is 10 s.
        return ms(random.between(11_000, 14_000));
    }
    // Most work ends within the TTL, so that only the event can cause an overlap. Some outlasts the
    // longest quarantine, which is 16 s.
    let is_long = act.event.replaces_server() && random.permille(200);
    act.event_end() + if is_long { secs(17) } else { ms(random.between(2000, 4000)) }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kind::{:?}, work until {:?}", self.kind, self.work_ends)?;
        write!(f, ", stops in {:?}", self.stop_time)?;
        if !self.shares_locker {
            write!(f, " on separate lockers")?;
        }
        if let Some(snapshot) = self.snapshot {
            write!(f, ", Snapshot::{snapshot:?}")?;
        }
        if let Some(timeout) = self.close_timeout {
            write!(f, ", close({timeout:?})")?;
        }
        write!(f, "; Rival::{:?}", self.rival)?;
        if self.rival == Rival::Newcomer {
            write!(f, " after {:?}", self.arrival)?;
        }
        if self.rival_waits {
            write!(f, " waits")?;
        } else {
            write!(f, " tries every {:?}", self.retry)?;
        }
        if self.wants_part {
            write!(f, " for one resource")?;
        }
        Ok(())
    }
}
