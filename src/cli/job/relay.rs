//! The queue in which quorlock's signals wait until a [`Witness`] shows whether the job has
//! received them too.
//!
//! Many programs take a second `TERM` as an order to skip their clean-up. A lost signal is worse
//! still, so a signal is forwarded to the whole job if the witness is missing or does not answer.
//!
//! The job can also receive a signal twice if the sender reaches quorlock and the witness more than
//! [`SENDER_WAIT`] apart, or signals processes outside the group too. A signal for the witness alone
//! can be mistaken for one to the group. A process group that starts after a signal, or within
//! [`SENDER_WAIT`] before it, counts as clean-up and does not receive it.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::witness::Witness;
use crate::cli::system::signals::Event;

/// The processes of the job that still need a signal.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Recipients {
    All,
    /// The processes outside quorlock's process group, which received the signal after `since`.
    OtherGroups {
        since: Instant,
    },
}

impl Recipients {
    /// Returns `true` if a process needs the signal, given whether it is in quorlock's group.
    pub(super) fn include(self, shares_group: bool) -> bool {
        self == Self::All || !shares_group
    }
}

#[derive(Debug)]
pub(crate) struct Relay {
    witness: Option<Witness>,
    queue: VecDeque<Queued>,
    /// The signals of the witness that no signal of quorlock has matched yet, oldest first.
    reports: Vec<(Signal, Instant)>,
}

#[derive(Debug)]
struct Queued {
    event: Event,
    signal: Signal,
    arrived: Instant,
    ping: Option<u64>,
    /// Whether the same signal reached the group while this one was queued.
    is_covered: bool,
}

impl Relay {
    /// Creates the relay. The command must have been spawned, because it has missed any signal that
    /// `witness` received before that.
    pub(super) fn new(mut witness: Option<Witness>) -> Self {
        if let Some(witness) = &mut witness {
            witness.ping();
        }
        Self { witness, queue: VecDeque::new(), reports: Vec::new() }
    }

    /// Queues `event`, which carries `signal`.
    pub(crate) fn push(&mut self, event: Event, signal: Signal) {
        self.update_reports();
        let arrived = Instant::now();
        self.queue.push_back(Queued { event, signal, arrived, ping: None, is_covered: false });
    }

    /// Handles `CONT`, which cancels a pending stop as it does in the kernel.
    pub(crate) fn resume(&mut self) {
        self.queue.retain(|queued| queued.signal != Signal::TSTP);
        self.reports.retain(|(signal, _)| *signal != Signal::TSTP);
        if let Some(witness) = &mut self.witness {
            witness.signal(Signal::CONT);
        }
    }

    /// Returns the oldest event, if its recipients are known.
    pub(crate) fn pop(&mut self) -> Option<(Event, Recipients)> {
        self.update_reports();
        loop {
            let first = self.queue.front_mut()?;
            if let Some(witness) = &mut self.witness {
                if first.arrived.elapsed() < SENDER_WAIT {
                    return None;
                }
                let ping = *first.ping.get_or_insert_with(|| witness.ping());
                if !witness.has_answered(ping) && first.arrived.elapsed() < LAG_MAX {
                    return None;
                }
            }
            let Queued { event, signal, arrived, is_covered, .. } = self.queue.pop_front()?;
            if let Some(index) = self.reports.iter().position(|(seen, _)| *seen == signal) {
                self.reports.remove(index);
                // `timeout` signals quorlock and then the group, so quorlock can have two copies.
                self.queue.iter_mut().for_each(|it| it.is_covered |= it.signal == signal);
                let since = arrived.checked_sub(SENDER_WAIT).unwrap_or(arrived);
                return Some((event, Recipients::OtherGroups { since }));
            }
            if !is_covered {
                return Some((event, Recipients::All));
            }
        }
    }

    /// Returns the time until [`pop`](Self::pop) must be called again.
    pub(crate) fn timeout(&self) -> Duration {
        self.queue.front().map_or(Duration::MAX, |first| {
            let limit = if first.ping.is_some() { LAG_MAX } else { SENDER_WAIT };
            limit.saturating_sub(first.arrived.elapsed())
        })
    }

    fn update_reports(&mut self) {
        // A signal that missed quorlock (`pkill -P`) must not hide a later one.
        let oldest = self.queue.front().map_or_else(Instant::now, |first| first.arrived);
        self.reports.retain(|(_, at)| oldest.saturating_duration_since(*at) < LAG_MAX);
        while let Some(signal) = self.witness.as_mut().and_then(Witness::read) {
            self.reports.push((signal, Instant::now()));
        }
    }
}

/// The time for a sender to reach the witness after quorlock. One signal for the group needs none,
/// but `timeout`, systemd and an enclosing quorlock signal their child first. This is several time
/// slices, yet too short for a user to notice.
const SENDER_WAIT: Duration = Duration::from_millis(50);

/// The longest time by which the witness and quorlock may lag each other on a busy machine.
const LAG_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether each forwarded signal goes to the group too.
    fn includes_group(reports: &[(Signal, Instant)], terms: usize) -> Vec<bool> {
        let mut relay = Relay::new(None);
        relay.reports = reports.into();
        (0..terms).for_each(|_| relay.push(Event::Signal(Signal::TERM), Signal::TERM));
        std::iter::from_fn(|| Some(relay.pop()?.1.include(true))).collect()
    }

    #[test]
    fn only_a_recent_report_of_the_same_signal_spares_the_group() {
        let old = Instant::now() - LAG_MAX;
        let recent = Instant::now() + LAG_MAX * 3600;
        assert_eq!(includes_group(&[(Signal::TERM, recent)], 2), [false]);
        assert_eq!(includes_group(&[(Signal::TERM, recent); 2], 2), [false; 2]);
        assert_eq!(includes_group(&[(Signal::HUP, recent)], 2), [true; 2]);
        assert_eq!(includes_group(&[(Signal::TERM, old)], 1), [true]);
    }
}
