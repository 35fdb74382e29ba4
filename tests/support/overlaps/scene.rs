//! Draws a scene from its seed, and describes it in words.

use std::{fmt, time::Duration};

use quorlock::{LockRequest, Locker};

use super::act::{Act, Event, FORCE_INTERVAL, LEADER_KINDS, SCENES_PER_ACT, in_turn};
use crate::{
    ms,
    random::Random,
    scenes::kind::{Kind, PLACES},
    secs,
};

/// The hash tag of every name. Its slot belongs to a cluster's first master.
pub(super) const TAG: &str = "{b}";
/// The TTL of a hung holder, which no rival can wait out.
const HUNG_TTL: Duration = secs(3600);

/// One lock, its holders and their rival.
pub(super) struct Scene {
    pub(super) seed: u64,
    /// It is leaked, because a campaign needs a static request.
    pub(super) name: &'static str,
    /// The kind of lock, from the rival's side: [`Kind::Write`] is a writer behind readers.
    pub(super) kind: Kind,
    pub(super) holder: Holder,
    /// When the work of each holder ends, unless it is told to stop. They fill the lock.
    pub(super) work_ends: Vec<Duration>,
    /// `true` if the holders use the same locker.
    pub(super) shares_locker: bool,
    pub(super) rival: Rival,
    /// `true` if the rival is `quorlock run`, which always waits.
    pub(super) rival_is_command: bool,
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
    /// The time of the event's first step for this lock.
    pub(super) event_at: Duration,
    /// The timeout of [`Event::Close`] and [`Event::LongClose`].
    pub(super) close_timeout: Option<Duration>,
    /// `true` if the leader of [`Event::DroppedLeader`] resigns and is kept.
    pub(super) resigns: bool,
    /// `true` if the holders of [`Event::Force`] have a long TTL and never react.
    pub(super) is_hung: bool,
    /// The time that work needs to stop after its lost signal, or `None` if it ignores the signal.
    pub(super) stops_in: Option<Duration>,
}

/// What the holders' work runs under.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Holder {
    /// `LockGuard::run_blocking`.
    Guard,
    /// A `Term` from `Leader::elected`.
    Term,
    /// `Leader::run_blocking`. The work ends with a panic.
    Leader,
    /// `quorlock run`.
    Command,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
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
        let kind = in_turn(act.event.kinds(), seed + act.shift);
        let rival = in_turn(&[Rival::Waiter, Rival::Trier, Rival::Newcomer], seed + act.shift);
        let holders = match kind {
            Kind::Write => random.pick(&[1, 3, 3]),
            Kind::Permit | Kind::Slot => PLACES,
            _ => 1,
        };
        let turn = if act.event == Event::Force { seed % SCENES_PER_ACT } else { 0 };
        let event_at = act.event_at + FORCE_INTERVAL * turn as u32;
        // The command has no slots, and a process for each try would overload the machine.
        let may_be_command = kind != Kind::Slot && rival != Rival::Trier;
        let rival_is_command =
            act.event == Event::CutOffRestart && may_be_command && random.permille(400);
        let holder = match act.event {
            Event::CutOff if LEADER_KINDS.contains(&kind) && random.permille(300) => Holder::Term,
            Event::CutOffRestart if !rival_is_command => Holder::Command,
            Event::DroppedLeader => Holder::Term,
            Event::PanickedLeader => Holder::Leader,
            _ => Holder::Guard,
        };
        let work = draw_work(act, &mut random);
        let stops_in = draw_stop(act.event, &mut random);
        let snapshot = random.pick(&[Snapshot::Nobody, Snapshot::Predecessors, Snapshot::Holders]);
        let prefers_waiting = rival == Rival::Waiter || (rival == Rival::Newcomer && random.coin());
        Self {
            seed,
            name: format!("{TAG}scene-{seed}-lock").leak(),
            kind,
            holder,
            work_ends: (0..holders).map(|_| work + ms(random.below(500))).collect(),
            shares_locker: holders == 1 || random.permille(650),
            rival,
            rival_is_command,
            rival_waits: prefers_waiting || rival_is_command,
            wants_part: kind == Kind::MultiResource && random.coin(),
            retry: ms(random.between(30, 150)),
            arrival: ms(random.about(300)),
            snapshot: (act.event == Event::SnapshotRestart).then_some(snapshot),
            event_at,
            close_timeout: draw_close_timeout(act.event, &mut random),
            resigns: act.event == Event::DroppedLeader && random.permille(300),
            is_hung: act.event == Event::Force && stops_in.is_none(),
            stops_in,
        }
    }

    /// Returns the keys of the held lock. A forced release hits the first.
    pub(super) fn keys(&self) -> Vec<String> {
        let name = self.name;
        match self.kind {
            Kind::Slot => (0..PLACES).map(|slot| format!("{name}:{slot}")).collect(),
            Kind::MultiResource => vec![name.to_owned(), format!("{name}/free")],
            _ => vec![name.to_owned()],
        }
    }

    pub(super) fn holder_request(&self, locker: &Locker) -> LockRequest<'static, Locker> {
        let request = match self.kind {
            Kind::MultiResource => self.kind.request(locker, self.name),
            _ => self.kind.blocker(locker, self.name),
        };
        if self.is_hung { request.ttl(HUNG_TTL) } else { request }
    }

    pub(super) fn rival_request(&self, locker: &Locker) -> LockRequest<'static, Locker> {
        if self.wants_part { locker.lock(self.name) } else { self.kind.request(locker, self.name) }
    }

    /// Returns the arguments with which `quorlock run` takes the lock of the holder `index`.
    pub(super) fn holder_arguments(&self, index: usize) -> Vec<String> {
        let keys = self.keys();
        // The command has no slots, but excludes them through their keys.
        let keys = if self.kind == Kind::Slot { &keys[index..=index] } else { &keys };
        self.arguments(keys, self.kind == Kind::Write)
    }

    /// Returns the arguments with which `quorlock run` takes the rival's lock.
    pub(super) fn rival_arguments(&self) -> Vec<String> {
        let keys = self.keys();
        let keys = if self.wants_part { &keys[..1] } else { &keys };
        self.arguments(keys, self.kind == Kind::Read)
    }

    fn arguments(&self, keys: &[String], is_shared: bool) -> Vec<String> {
        let mode = match self.kind {
            _ if is_shared => "--shared".to_owned(),
            Kind::Fenced | Kind::FencedInOneTrip => "--fencing".to_owned(),
            Kind::Permit => format!("--permits={PLACES}"),
            _ => "--exclusive".to_owned(),
        };
        keys.iter().map(|key| format!("--resource={key}")).chain([mode]).collect()
    }
}

/// Draws the time at which the holders' work ends.
fn draw_work(act: &Act, random: &mut Random) -> Duration {
    let after_event = match act.event {
        // These outlast the default TTL of 15 s.
        Event::SlowWork | Event::LongClose | Event::LongFlush | Event::DroppedLeader => {
            ms(random.between(16_000, 19_000))
        }
        // This outlasts the TTL and the longest quarantine, which is 21 s.
        Event::CutOff | Event::CutOffRestart => secs(24),
        Event::PanickedLeader => Duration::ZERO,
        // This outlasts the longest stop time and the time that a rival may take after it.
        Event::Force => secs(10),
        // Some work outlasts the longest quarantine.
        event if event.replaces_server() && random.permille(200) => secs(22),
        // Most ends within the TTL, so that only the event can cause an overlap.
        _ => ms(random.between(2000, 4000)),
    };
    act.event_end() + after_event
}

/// Draws the time that work needs to stop, or `None` if it ignores its signal.
fn draw_stop(event: Event, random: &mut Random) -> Option<Duration> {
    // Both are within the default stop time of 3.75 s.
    let in_time = random.pick(&[secs(1), secs(3)]);
    match event {
        Event::CutOff | Event::CutOffRestart => Some(in_time),
        Event::LongClose | Event::DroppedLeader | Event::Force => {
            random.permille(600).then_some(in_time)
        }
        Event::LongFlush => None,
        // The longer time outlasts a newcomer's quarantine on loopback, which could hide a missing
        // write-back.
        _ => Some(random.pick(&[secs(1), secs(4)])),
    }
}

fn draw_close_timeout(event: Event, random: &mut Random) -> Option<Duration> {
    match event {
        // The short timeout ends before the holders have stopped.
        Event::Close => Some(random.pick(&[secs(5), secs(5), ms(200)])),
        // The first lets the work finish, the second signals it, and the third ends long before it.
        Event::LongClose => Some(random.pick(&[secs(25), secs(18), secs(2)])),
        _ => None,
    }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kind::{:?}, Holder::{:?}", self.kind, self.holder)?;
        write!(f, ", work until {:?}", self.work_ends)?;
        match self.stops_in {
            Some(time) => write!(f, ", stops in {time:?}")?,
            None if self.is_hung => write!(f, ", hangs with a TTL of {HUNG_TTL:?}")?,
            None => write!(f, ", ignores its signal")?,
        }
        if self.resigns {
            write!(f, ", resigns")?;
        }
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
        if self.rival_is_command {
            write!(f, " as a command")?;
        }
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
