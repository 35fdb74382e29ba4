//! Judges the record of a scene.

use std::{fmt, ptr, time::Duration};

use super::{
    act::{Act, Event},
    record::Record,
    scene::{Holder, Scene, Snapshot},
    workers::Work,
};
use crate::{
    ms,
    scenes::kind::{Kind, PLACES},
    secs,
};

pub(super) enum Failure {
    /// More work ran at once than the lock allows, from this time on.
    Overlap(Duration),
    /// The rival never got the lock, and this was its last error.
    Starved(String),
    /// The rival got the lock, but it should have had it by this time.
    Late(Duration),
    /// Work was told to stop at this time, when it should have been left alone.
    Interrupted(Duration),
    /// A term was not told that its leader had stepped down.
    Untold,
    /// A call failed with this error, although the lock became free in time.
    CallFailed(String),
    /// A call reported a free lock at this time, while the holders still kept it.
    CallPremature(Duration),
    /// This key existed after the last guard was dropped.
    Residue(String),
}

/// The stop time of the default TTL.
const STOP_TIME: Duration = ms(3750);
/// The stop time of a hung holder's TTL.
const STOP_TIME_MAX: Duration = secs(5);
/// The time in which a rival gets a free lock on a busy machine. It is far below a TTL, so a lock
/// that expires instead of being released is noticed.
const HANDOFF_TIME_MAX: Duration = secs(3);
/// The time in which `close` confirms a release on a busy machine.
const RELEASE_TIME_MAX: Duration = ms(500);
/// How much earlier than planned a timer may fire.
const TIMER_SLACK: Duration = ms(100);

pub(super) fn judge(act: &Act, scene: &Scene, record: &Record) -> Vec<Failure> {
    let failures = [
        find_overlap(scene, record),
        find_delay(act, scene, record),
        find_wrong_signal(act, scene, record),
        find_wrong_call(scene, record),
        find_residue(scene, record),
    ];
    failures.into_iter().flatten().collect()
}

/// Looks for an overlap at the start of each work, because one can begin only then.
fn find_overlap(scene: &Scene, record: &Record) -> Option<Failure> {
    let kind = scene.kind;
    let holders = record.holders.iter().map(|work| (work, kind == Kind::Write));
    let rival = record.rival.iter().map(|work| (work, kind == Kind::Read));
    let works: Vec<(&Work, bool)> = holders.chain(rival).collect();
    // Without the holders' slots, only their number can be checked.
    let is_counted = kind == Kind::Permit || (kind == Kind::Slot && scene.holder != Holder::Guard);
    let limit = if is_counted { PLACES as usize } else { 1 };
    for (work, _) in &works {
        let time = work.period.start;
        let mut running = works.clone();
        running.retain(|(other, _)| other.period.contains(&time));
        running.retain(|(other, _)| is_counted || other.slot == work.slot);
        if is_cleared(scene, record, time) {
            running.retain(|(other, _)| !forced(record).any(|hung| ptr::eq(hung, *other)));
        }
        if running.len() > limit && !running.iter().all(|(_, is_reader)| *is_reader) {
            return Some(Failure::Overlap(time));
        }
    }
    None
}

/// Returns `true` if a hung holder has had its stop time by `time`, and keeps nobody out any more.
fn is_cleared(scene: &Scene, record: &Record, time: Duration) -> bool {
    scene.is_hung && record.calls.iter().all(|call| time >= call.period.start + STOP_TIME_MAX)
}

/// Returns the work that a forced release hits. A second slot stays taken.
fn forced(record: &Record) -> impl Iterator<Item = &Work> {
    record.holders.iter().filter(|work| work.slot.unwrap_or(0) == 0)
}

/// Looks for a rival that never gets the lock, or long after the holders could release it.
fn find_delay(act: &Act, scene: &Scene, record: &Record) -> Option<Failure> {
    let rival = match &record.rival {
        Ok(work) => work,
        Err(error) => return Some(Failure::Starved(error.clone())),
    };
    let free_at = match act.event {
        Event::Force if scene.is_hung => {
            let told = forced(record).filter_map(|work| work.loss.as_ref().map(|(at, _)| *at));
            told.min().unwrap_or(scene.event_at) + STOP_TIME_MAX
        }
        Event::Force => forced(record).map(|work| work.period.end).max()?,
        Event::Close
        | Event::LongClose
        | Event::LongFlush
        | Event::DroppedLeader
        | Event::PanickedLeader => record.holders.iter().map(|work| work.period.end).max()?,
        _ => return None,
    };
    let deadline = free_at + HANDOFF_TIME_MAX;
    (rival.period.start > deadline).then_some(Failure::Late(deadline))
}

/// Looks for a lost signal that comes too early, or not at all.
fn find_wrong_signal(act: &Act, scene: &Scene, record: &Record) -> Option<Failure> {
    if act.event == Event::DroppedLeader && record.holders.iter().any(|work| work.loss.is_none()) {
        return Some(Failure::Untold);
    }
    let calm_until = match (act.event, scene.close_timeout) {
        (Event::SlowWork | Event::PanickedLeader, _) => Duration::MAX,
        (_, Some(timeout)) => scene.event_at + timeout - STOP_TIME.min(timeout / 2) - TIMER_SLACK,
        _ => return None,
    };
    let told = record.holders.iter().filter_map(|work| work.loss.as_ref().map(|(at, _)| *at));
    told.min().filter(|at| *at < calm_until).map(Failure::Interrupted)
}

/// Looks for a `close` or a forced release whose result contradicts the holders' work.
fn find_wrong_call(scene: &Scene, record: &Record) -> Option<Failure> {
    let first_end = record.holders.iter().map(|work| work.period.end).min()?;
    let last_end = record.holders.iter().map(|work| work.period.end).max()?;
    record.calls.iter().find_map(|call| {
        let returned = call.period.end;
        let may_fail = scene
            .close_timeout
            .is_some_and(|timeout| call.period.start + timeout < last_end + RELEASE_TIME_MAX);
        match &call.result {
            Ok(()) if returned < first_end && !is_cleared(scene, record, returned) => {
                Some(Failure::CallPremature(returned))
            }
            Err(error) if !may_fail => Some(Failure::CallFailed(error.clone())),
            _ => None,
        }
    })
}

/// Looks for a key that has come back, or that has stayed although its holder could release it.
fn find_residue(scene: &Scene, record: &Record) -> Option<Failure> {
    for looks in record.residue.windows(2) {
        if let Some(key) = looks[1].difference(&looks[0]).next() {
            return Some(Failure::Residue(key.clone()));
        }
    }
    // Nobody has the tokens of these keys, so they can only expire.
    if scene.snapshot == Some(Snapshot::Predecessors) {
        return None;
    }
    let key = record.residue.last()?.first()?;
    Some(Failure::Residue(key.clone()))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Overlap(at) => write!(f, "work overlaps at {at:.3?}"),
            Self::Starved(error) => write!(f, "the rival never got the lock: {error}"),
            Self::Late(deadline) => write!(f, "the rival did not have the lock by {deadline:.3?}"),
            Self::Interrupted(at) => write!(f, "work was told to stop too early, at {at:.3?}"),
            Self::Untold => write!(f, "a term was not told to stop"),
            Self::CallFailed(error) => write!(f, "the call failed: {error}"),
            Self::CallPremature(at) => write!(f, "the call reported a free lock at {at:.3?}"),
            Self::Residue(key) => write!(f, "{key} exists after the last guard was dropped"),
        }
    }
}
