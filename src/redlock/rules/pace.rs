//! The pace of commands that can cause the very events that they answer.
//!
//! A write-back can make a full server evict another lock, and a watch's read can push another key
//! out of the tracking table. Such commands go in rounds, which grow while they do no harm. After
//! harm, a round has one command and follows a gap, which each harmless round halves.
//!
//! A full server evicts in bursts, so a few harmless rounds prove little. Each harm therefore doubles
//! the gap of the previous one, until no command has had to wait for a while.

use std::time::Duration;

use crate::types::Time;

/// The rounds of one kind of command on one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    /// The number of commands that the current round has sent, and that it may still send.
    sent: u32,
    left: u32,
    next_round_at: Time,
    /// The current gap, and the one that the latest harm has caused.
    gap: Duration,
    penalty: Duration,
    /// When the first command after a calm time was sent.
    started_at: Time,
    /// Until when harm is put down to the latest command.
    suspect_until: Time,
    is_harmed: bool,
}

impl Pace {
    /// Returns when the next command may go. That is in the past unless the round is exhausted.
    pub(crate) fn opens_at(&self) -> Time {
        if self.left > 0 { Time::default() } else { self.next_round_at }
    }

    pub(crate) fn started_at(&self) -> Time {
        self.started_at
    }

    /// Counts a command to a node at this `distance`, and returns `false` if it must wait. A round
    /// without a gap has at least `burst` commands, and no more once there has been harm.
    pub(crate) fn take(&mut self, now: Time, distance: Duration, burst: u32) -> bool {
        let round = ROUND + 2 * distance;
        if self.next_round_at <= now {
            self.begin_round(now, round, burst);
        }
        let Some(left) = self.left.checked_sub(1) else {
            return false;
        };
        self.left = left;
        self.sent += 1;
        self.suspect_until = now.after(round + SUSPICION);
        true
    }

    /// Records harm, which slows the pace if a recent command may have caused it. The gap then grows
    /// up to `gap_max`. Returns `true` in that case.
    pub(crate) fn record_harm(&mut self, now: Time, gap_max: Duration) -> bool {
        let is_caused = now < self.suspect_until;
        if is_caused && !self.is_harmed {
            self.is_harmed = true;
            self.penalty = (2 * self.penalty).clamp(2 * ROUND, gap_max);
            self.gap = self.penalty;
            self.close_until(now.after(self.gap));
        }
        is_caused
    }

    /// Lets no command go before `time`.
    pub(crate) fn close_until(&mut self, time: Time) {
        self.left = 0;
        self.next_round_at = self.next_round_at.max(time);
    }

    fn begin_round(&mut self, now: Time, round: Duration, burst: u32) {
        if now.since(self.next_round_at) > self.penalty + round + SUSPICION {
            *self = Self { started_at: now, ..Self::default() };
        } else if !self.is_harmed {
            self.gap = if self.gap > 2 * ROUND { self.gap / 2 } else { Duration::ZERO };
        }
        self.left = match (self.gap, self.penalty) {
            (Duration::ZERO, Duration::ZERO) => self.sent.saturating_mul(4).max(burst),
            (Duration::ZERO, _) => burst,
            _ => 1,
        };
        self.sent = 0;
        self.is_harmed = false;
        self.next_round_at = now.after(round.max(self.gap / 2));
    }
}

/// The length of a round on a nearby node. It covers the notice and the read that reveal harm.
const ROUND: Duration = Duration::from_millis(20);

/// How much later than that a busy client may find the harm.
const SUSPICION: Duration = Duration::from_millis(50);
