//! Compares the recorded times of a wait with the promises.

use std::time::{Duration, Instant};

use quorlock::AcquireError;

use super::{
    holder::Freed,
    play::{Record, Request, WaitRecord},
};
use crate::ms;

/// How far a timeout may be from its deadline. A waiter may give up two round trips early.
const PUNCTUAL: Duration = ms(150);
/// The time in which an available lock must be acquired. It allows for one missed turn.
pub(super) const PROMPT: Duration = ms(500);
/// The time after a fault from which [`PROMPT`] counts. A locker may wait a second to reconnect,
/// and remembers very late replies for as long.
pub(super) const RECOVERY: Duration = ms(1300);
/// The shortest round trip of a probe that can explain a late result. From about this delay on, a
/// locker takes the nodes for severely overloaded. The lasting delays alone stay below 20 ms.
const STALL_MIN: Duration = ms(25);

/// The verdicts, from the best to the worst.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Verdict {
    Kept,
    /// The scene ran so late that the lock was not free in good time.
    Unchecked,
    /// The result was late, but the machine has stalled at the time.
    Disturbed(String),
    Wrong(String),
}

/// Judges `wait`, including the request that was ahead of it.
pub(super) fn judge(record: &Record, wait: &WaitRecord) -> Verdict {
    let judge =
        |subject, request, other| Case { record, subject, request, other }.judge(&wait.freed);
    let own = judge("it", &wait.own, wait.ahead.as_ref());
    match &wait.ahead {
        Some(ahead) => own.max(judge("the request ahead of it", ahead, Some(&wait.own))),
        None => own,
    }
}

struct Case<'a> {
    record: &'a Record,
    subject: &'a str,
    request: &'a Request,
    /// The other request in the same line.
    other: Option<&'a Request>,
}

impl Case<'_> {
    fn judge(&self, freed: &Freed) -> Verdict {
        let Request { asked_at, deadline, ended_at, ref result } = *self.request;
        match result {
            Ok(_) => {}
            Err(AcquireError::DeadlineExceeded(_)) if deadline <= ended_at + PUNCTUAL => {}
            // A stall makes nothing happen early, so it excuses neither of these.
            Err(AcquireError::DeadlineExceeded(_)) => {
                return self.wrong(&format!("{:.2?} before its deadline", deadline - ended_at));
            }
            Err(_) => return self.wrong("which is no timeout"),
        }
        let free_at = match (freed, result) {
            (Freed::Never, Ok(_)) => return self.wrong("while the lock was held"),
            (Freed::Within(period), Ok(_)) if ended_at < period.start => {
                return self.wrong("while the lock was held");
            }
            (Freed::Never, Err(_)) => return self.in_time(deadline, PUNCTUAL, "its deadline"),
            (Freed::Within(period), _) => period.end.max(asked_at),
            (Freed::Always, _) => asked_at,
        };
        let due = self.due(free_at);
        if result.is_err() && ended_at <= due + PROMPT {
            return Verdict::Unchecked;
        }
        self.in_time(due, PROMPT, "the lock was due")
    }

    /// Returns from when on nothing kept the request from a lock that was free at `free_at`.
    fn due(&self, free_at: Instant) -> Instant {
        let mut due = free_at;
        if let Some(end) = self.record.fault_end {
            due = due.max(end + RECOVERY);
        }
        match self.other {
            Some(Request { result: Ok(released_at), ended_at, .. })
                if *ended_at < self.request.ended_at =>
            {
                due.max(*released_at)
            }
            _ => due,
        }
    }

    /// Checks that the request has ended within `bound` of `due`, which `event` names.
    fn in_time(&self, due: Instant, bound: Duration, event: &str) -> Verdict {
        let lateness = self.request.ended_at.saturating_duration_since(due);
        if lateness <= bound {
            return Verdict::Kept;
        }
        // A stall is a fault too, so it has the same time for recovery. One that began after the
        // bound had passed explains nothing.
        let probes = self.record.probes.iter();
        let probes = probes.filter(|it| due < it.end + RECOVERY && it.start < due + bound);
        let slowest = probes.map(|it| it.end - it.start).max().unwrap_or_default();
        let complaint = format!("{lateness:.2?} after {event} (slowest probe: {slowest:.1?})");
        if slowest >= STALL_MIN {
            Verdict::Disturbed(self.describe(&complaint))
        } else {
            self.wrong(&complaint)
        }
    }

    fn wrong(&self, complaint: &str) -> Verdict {
        Verdict::Wrong(self.describe(complaint))
    }

    fn describe(&self, complaint: &str) -> String {
        let subject = self.subject;
        let at = self.request.ended_at - self.record.start;
        match &self.request.result {
            Ok(_) => format!("{subject} acquired at {at:.3?}, {complaint}"),
            Err(error) => format!("{subject} failed at {at:.3?}, {complaint}: {error}"),
        }
    }
}
