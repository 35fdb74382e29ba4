//! Makes a waiter pause between checks while the nodes are overloaded.
//!
//! A crowd that polls, or that reacts to every change of a key, can send more than the nodes can
//! answer. Each waiter therefore backs off exponentially while replies take much longer than the
//! distance of the nodes explains. A notice from a node ends the pause.
//!
//! A waiter far back checks too seldom to learn that way, but a locker can have thousands. If their
//! checks delay the front by a whole [call](queue::CALL), every turn lapses, which causes further
//! checks. They therefore *make way* while the locker's queue calls are very late.
//!
//! This limits the waiters that are already there, which may never give up. The locker's
//! [budget](super::budget) limits new ones.

use std::time::Duration;

use super::{
    Waiting,
    availability::{BACKUP_STEP, NodeReport, Status},
    history::{PATIENCE_MIN, RECHECK_GROWTH},
    queued::Queued,
    waiter::{State, Waiter},
};
use crate::{
    redlock::{
        util::RequestId,
        wire::queue::{self, Place},
    },
    types::{Time, node_timeout::NEARBY_TIMEOUT_MAX},
};

impl Waiting<'_> {
    /// Updates the distance with which request `id` compares its checks.
    pub(super) fn record_distance(&mut self, now: Time, id: RequestId) {
        self.sessions.iter_mut().for_each(|session| session.remember_distance(now));
        let ready = self.sessions.iter().filter(|session| session.is_ready());
        if ready.clone().count() >= self.quorum.needed().into() {
            let farthest = ready.map(|session| session.distance()).max();
            let known = &mut self.waiter(id).history.congestion.distance;
            *known = farthest.into_iter().chain(*known).min();
        }
    }

    /// Adapts to the time in which a quorum has answered the check of request `id`.
    pub(super) fn adapt_to_load(&mut self, now: Time, id: RequestId) {
        let Waiter { state, history, presence, .. } = self.waiters.by_request.at(id.slot());
        // Report the time to every session: many waiters load all nodes alike, and the slowest node
        // has yet to reply.
        self.sessions.iter_mut().for_each(|it| it.record_reply_time(now, history.round_trip));
        let recheck = self.settings.recheck;
        let (limit, results) = match state {
            State::Polling(results) => match history.outgrows(POLLING_PAUSE_MAX) {
                true => (recheck, results),
                false => (recheck.min(POLLING_PAUSE_MAX), results),
            },
            State::Queued(_) if presence.ticket.is_none() => {
                // A delayed join would let later requests go first.
                history.adapt_pause(recheck);
                return;
            }
            State::Queued(Queued { results, .. }) => {
                let place = results.best_place(self.quorum);
                (place.map_or(Duration::ZERO, |place| longest_pause(place, recheck)), results)
            }
            _ => return,
        };
        let pause = history.adapt_pause(limit);
        if !pause.is_zero() {
            results.quiet_until = now.after(self.random.delay(pause, pause * 2).min(limit));
        }
    }

    /// Postpones the [precautions](super::timer::Timer::is_precaution) of request `id` and returns
    /// `true`, if it is behind the front and this locker's queue calls are very late.
    ///
    /// A lasting delay postpones them by at most one `recheck` for each waiter ahead, and never
    /// beyond the longest interval between rechecks.
    pub(super) fn make_way(&mut self, now: Time, id: RequestId) -> bool {
        // Without an unanswered call, the measurement may date from a delay that has ended.
        let delay = self.quorum_time(|session| match session.has_queue_call_before(Time::NEVER) {
            true => session.reply_delay(now),
            false => Duration::ZERO,
        });
        let Waiter { state, timers, .. } = self.waiters.by_request.at(id.slot());
        let State::Queued(Queued { results, .. }) = state else {
            return false;
        };
        let ahead = u32::from(results.reports().filter_map(waiters_ahead).min().unwrap_or(0));
        let limit = results.sent_at.after(self.settings.recheck * ahead.min(RECHECK_GROWTH));
        let latest = limit.min(timers.next_needed());
        if delay <= NEARBY_TIMEOUT_MAX || latest <= now {
            return false;
        }
        let pause = self.random.delay(BACKUP_STEP * ahead, BACKUP_STEP * ahead * 2);
        self.timers.set(id.slot(), latest.min(now.after(pause)));
        true
    }
}

/// Returns the number of waiters on whom a waiter can rely according to `report`, if that shows its
/// place. Without a subscription, only its own checks would report its turn.
fn waiters_ahead(report: &NodeReport) -> Option<u16> {
    if report.status == Status::Open {
        return Some(0);
    }
    let place = report.last_place()?;
    Some(if place.is_subscribed { place.position } else { 0 })
}

/// Returns the longest pause of a queued waiter at `place`.
///
/// It is proportional to the position, so that the front answers its calls in time, and the checks
/// per second grow only with the logarithm of the queue's length.
fn longest_pause(place: Place, recheck: Duration) -> Duration {
    // On an overloaded node, called waiters miss their turns, so the node reports every waiter as
    // next in line. A subscribed waiter can still pause, because it is notified when its turn
    // really comes.
    let may_be_far_back = place.is_subscribed && place.state == queue::State::Reserved;
    let shortest = if may_be_far_back { recheck } else { Duration::ZERO };
    (PATIENCE_MIN * place.position.into()).clamp(shortest, recheck * RECHECK_GROWTH)
}

/// The longest pause of a polling waiter, unless the nodes cannot even keep up with that. No notice
/// ends the pause, so a lock can stay free for this long after the delay has ended. That is no
/// longer than a reconnect may take.
const POLLING_PAUSE_MAX: Duration = Duration::from_secs(1);
