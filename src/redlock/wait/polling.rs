//! A waiter that cannot use the wait queues. It reads the key's TTL, and races for the lock when a
//! quorum may be free.

use std::time::Duration;

use super::{
    Waiting,
    outlook::Status,
    waiter::{Pace, Waiter},
};
use crate::{
    redlock::{
        connection::session::WaitQuery,
        util::{NodeId, RequestId},
        wire::{notification::RemainingTtl, queue::Place},
    },
    types::Time,
};

impl Waiting<'_> {
    pub(super) fn send_poll(&mut self, now: Time, node: NodeId, query: WaitQuery) {
        if let Some(view) = self.query_ttl(now, node, query) {
            view.status = Status::Asked;
        }
    }

    /// Handles the reply of `node` to the current `query` of a polling waiter.
    pub(super) fn poll_answered(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        ttl: RemainingTtl,
    ) {
        let taken = |ttl| Status::Taken { place: Place::held(ttl), at: now };
        let status = match ttl {
            // A node that fails acquires would always seem free.
            _ if self.waiter(query.request).failing.contains(node) => Status::Unknown,
            RemainingTtl::ExpiresIn(ttl) => taken(Some(ttl)),
            RemainingTtl::NoExpiry => taken(None),
            RemainingTtl::Gone => Status::Open,
            RemainingTtl::Unknown => Status::Unknown,
        };
        if self.record_reply(now, node, query, status) {
            self.relieve_nodes(now, query.request);
        }
    }

    /// Remembers the lowest distance of the nodes that request `id` has seen. A connection's own
    /// estimate rises with a lasting overload.
    pub(super) fn record_distance(&mut self, id: RequestId) {
        let ready = self.sessions.iter().filter(|session| session.is_ready());
        if ready.clone().count() >= self.quorum.needed().into() {
            let farthest = ready.map(|session| session.distance().as_millis()).max().unwrap_or(0);
            let known = self.waiter(id).pace.distance_ms.get_or_insert(u16::MAX);
            *known = farthest.try_into().unwrap_or(u16::MAX).min(*known);
        }
    }

    /// Makes request `id` pause in proportion to the time by which replies keep exceeding the
    /// distance of the nodes. A racing crowd would otherwise split the votes without end.
    fn relieve_nodes(&mut self, now: Time, id: RequestId) {
        let Waiter { state, pace, position, .. } = self.waiters.by_request.at(id.slot());
        let distance = pace.distance_ms.map_or(pace.turn, |it| Duration::from_millis(it.into()));
        let backlog = pace.turn.saturating_sub(distance * 2 + BACKLOG_IGNORED);
        let limit = self.settings.recheck.min(now.since(position.rank));
        let wanted = (backlog * PAUSE_PER_BACKLOG).min(limit).as_millis();
        // The pause shrinks gradually, because quick replies may be due to the crowd's pauses.
        pace.pause_ms = u16::try_from(wanted).unwrap_or(u16::MAX).max(pace.pause_ms / 4 * 3);
        if let Some(survey) = state.survey().filter(|_| pace.pause_ms > 0) {
            let longest = Duration::from_millis(pace.pause_ms.into());
            survey.quiet_until = now.after(self.random.delay(Duration::ZERO, longest));
        }
    }
}

/// Returns the longest random delay before a polling waiter's attempt on a lock that seems free.
/// `is_timed` means that the attempt is planned for the key's expiry.
///
/// The delay is zero at first, and grows each time that such an attempt fails. Without it, racing
/// waiters would split the votes repeatedly. It returns to zero periodically, so that newcomers do
/// not always win.
pub(super) fn max_jitter(pace: &Pace, ttl: Duration, is_timed: bool) -> Duration {
    let grown = match pace.misses % JITTER_CYCLE {
        0 => Duration::ZERO,
        misses => pace.jitter_unit() * (1 << (2 * misses.min(3))),
    };
    // Frequent extensions of a short lock look like lost races.
    grown.min(ttl / 8).max(if is_timed { EXPIRY_JITTER } else { Duration::ZERO })
}

/// The delay of replies that a busy machine can cause without any crowd.
const BACKLOG_IGNORED: Duration = Duration::from_millis(10);

/// The longest pause of a waiter, as a multiple of the further delay.
const PAUSE_PER_BACKLOG: u32 = 256;

/// The minimum range of the random delay before an attempt that is timed for a key's expiry. All
/// waiters know that time to the millisecond, and would collide.
const EXPIRY_JITTER: Duration = Duration::from_millis(5);

/// The number of lost races after which a waiter's delay returns to zero. About twelve of a hundred
/// waiters then retry without delay, which is few enough for one of them to win a quorum.
const JITTER_CYCLE: u32 = 8;
